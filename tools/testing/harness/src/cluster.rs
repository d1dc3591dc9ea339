//! Forms and starts clusters of real processes.

use crate::server::{Launch, Membership, Server};

/// The membership of `member` in a new cluster with these advertised peer URLs. `name` maps an index to a member's name.
pub fn membership(member: usize, peer_urls: &[String], name: fn(usize) -> String) -> Membership {
    let entries: Vec<String> = peer_urls
        .iter()
        .enumerate()
        .map(|(index, url)| format!("{}={url}", name(index)))
        .collect();
    Membership {
        name: name(member),
        peer_url: peer_urls[member].clone(),
        initial_cluster: entries.join(","),
    }
}

/// Makes these servers the members `m0`, `m1`, ... of one new cluster.
pub fn form(launches: impl IntoIterator<Item = Launch>) -> Vec<Launch> {
    let launches = Vec::from_iter(launches);
    let peer_urls: Vec<String> = launches
        .iter()
        .map(|launch| launch.cluster_config().peer_url)
        .collect();

    let name = |member| format!("m{member}");
    launches
        .into_iter()
        .enumerate()
        .map(|(member, launch)| launch.membership(membership(member, &peer_urls, name)))
        .collect()
}

/// Starts all members before it waits for any, because none becomes ready without a quorum.
pub fn start_all(launches: Vec<Launch>) -> Vec<Server> {
    let mut members: Vec<Server> = launches.into_iter().map(Launch::spawn).collect();
    for member in &mut members {
        assert!(
            member.wait_until_ready(),
            "timed out: a member did not become ready:\n{}",
            member.printed()
        );
    }
    members
}
