//! Invalid peer traffic from members and unknown peers. The traffic must be rejected with a clear message in the logs of the sender
//! and the receiver, and must not affect healthy members.

mod handshakes;
mod noise;
mod raw_peer;
mod replay;
mod sizes;

use std::time::Duration;

use reeve_api::etcdserverpb::StatusResponse;

use crate::members::{Cluster, statuses};
use reeve_testing::server::Server;
use reeve_testing::{run, wait};

/// Time limit for a message to appear in a log.
const LOG_TIMEOUT: Duration = Duration::from_secs(20);

/// Asserts that the server logs a line that contains all of `words`.
pub fn assert_logs(server: &Server, words: &[&str]) {
    let has_all = |line: &String| words.iter().all(|word| line.contains(word));
    let logged = server
        .stderr
        .wait(LOG_TIMEOUT, |lines| lines.iter().any(has_all));
    assert!(
        logged,
        "timed out waiting for {words:?} in:\n{}",
        server.stderr.lines_so_far().concat()
    );
}

/// The leader and term reported by each queried member.
#[derive(Debug, PartialEq, Eq)]
pub struct LeaderView(Vec<(u64, u64)>);

impl LeaderView {
    /// Queries these members, all of which must respond.
    pub fn of(cluster: &Cluster, members: &[usize]) -> LeaderView {
        let endpoints = cluster.endpoints();
        let queried_endpoints: Vec<String> =
            members.iter().map(|at| endpoints[*at].clone()).collect();
        let leader_view = |status: StatusResponse| (status.leader, status.raft_term);
        LeaderView(
            responses(&queried_endpoints)
                .into_iter()
                .map(leader_view)
                .collect(),
        )
    }
}

/// The status of each endpoint. Retries, because a busy member may be slow to respond.
fn responses(queried_endpoints: &[String]) -> Vec<StatusResponse> {
    wait::until_ok(LOG_TIMEOUT, || {
        let responses = run(statuses(queried_endpoints));
        let all: Option<Vec<StatusResponse>> = responses.iter().cloned().collect();
        all.ok_or((queried_endpoints, responses))
    })
}

/// The cluster ID and the member IDs, as the members report them.
pub fn identifiers(cluster: &Cluster) -> (u64, Vec<u64>) {
    let responses = responses(&cluster.endpoints());
    let headers = responses
        .into_iter()
        .map(|status| status.header.expect("missing header"));
    let pairs: Vec<(u64, u64)> = headers
        .map(|header| (header.cluster_id, header.member_id))
        .collect();
    (pairs[0].0, pairs.iter().map(|pair| pair.1).collect())
}
