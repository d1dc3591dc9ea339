//! Detects another process that is serving as the member, such as the original of a cloned disk. A rebuild would remove it.

use crate::config::Url;
use crate::replica::peer::http::{CLUSTER_ID, PeerClient, REPORT};
use reeve_doctor::metrics;
use reeve_node::MemberRecord;
use std::time::{Duration, Instant};

/// The timeout of one request. The member's own URLs usually lead nowhere.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the other members get to notice that the member's previous process has ended.
pub(super) const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The evidence that the member is running. This process does not listen on the member's URLs yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InUse {
    #[error("its peer URL {0} responds")]
    Responds(Url),
    #[error("member {0:x} is connected to it")]
    Connected(u64),
}

/// Why the member may not be removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(transparent)]
    InUse(InUse),
    #[error(
        "cannot confirm that no other process is serving as this member: {needed} other voters must report their connections, and \
         {reported} did. Check that this host can reach their peer URLs. Nothing was changed"
    )]
    Unconfirmed { reported: usize, needed: usize },
}

/// Asks the member itself and the other members. Neither is enough alone: on a cloned host the member's URL may lead to the
/// clone, and a running member may be cut off from the others.
pub(super) fn check(
    client: &PeerClient,
    cluster: u64,
    member: &MemberRecord,
    members: &[MemberRecord],
    timeout: Duration,
) -> Result<(), Obstacle> {
    let client = PeerClient {
        timeout: REQUEST_TIMEOUT,
        ..client.clone()
    };
    let deadline = Instant::now() + timeout;
    let needed = members.iter().filter(|member| !member.learner).count() / 2 + 1;
    loop {
        let responds = |url: &Url| {
            let response = client.get(url, "/members");
            response
                .is_ok_and(|response| response.header(CLUSTER_ID) == Some(&format!("{cluster:x}")))
        };
        if let Some(url) = urls(member).find(responds) {
            return Err(Obstacle::InUse(InUse::Responds(url)));
        }
        let others = members.iter().filter(|other| other.id != member.id);
        let reports: Vec<_> = others
            .filter_map(|other| Some((other, reported_metrics(&client, cluster, other)?)))
            .collect();
        let reported = reports.iter().filter(|(other, _)| !other.learner).count();
        let obstacle = match reports
            .iter()
            .find(|(_, report)| is_connected(report, member.id))
        {
            Some((witness, _)) => Obstacle::InUse(InUse::Connected(witness.id)),
            None if reported < needed => Obstacle::Unconfirmed { reported, needed },
            None => return Ok(()),
        };
        if Instant::now() >= deadline {
            return Err(obstacle);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The metrics in another member's report.
pub(super) fn reported_metrics(
    client: &PeerClient,
    cluster: u64,
    other: &MemberRecord,
) -> Option<String> {
    let client = PeerClient {
        timeout: REQUEST_TIMEOUT,
        ..client.clone()
    };
    let report = urls(other).find_map(|url| {
        let response = client.get(&url, REPORT).ok()?;
        let is_of_cluster = response.header(CLUSTER_ID) == Some(&format!("{cluster:x}"));
        (response.status == 200 && is_of_cluster).then_some(response.body)
    })?;
    let report: serde_json::Value = serde_json::from_slice(&report).unwrap_or_default();
    let text = report.get("metrics").and_then(serde_json::Value::as_str);
    Some(text.unwrap_or_default().to_owned())
}

fn urls(member: &MemberRecord) -> impl Iterator<Item = Url> {
    member
        .peer_urls
        .iter()
        .filter_map(|url| Url::parse(url).ok())
}

/// Whether another member's metrics list a connection to `member`.
pub(super) fn is_connected(text: &str, member: u64) -> bool {
    let member = format!("{member:x}");
    metrics::lines(text, "etcd_network_active_peers")
        .any(|(labels, value)| value > 0.0 && metrics::label(labels, "Remote") == Some(&member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::runtime::tls::Credentials;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    /// A voter of `cluster` that responds to one request with this status, or closes the connection if that is 0.
    fn voter(id: u64, (status, cluster): (u16, u64)) -> MemberRecord {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer_urls = vec![format!("http://{}", listener.local_addr().unwrap())];
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            if status != 0 {
                let head = format!(
                    "HTTP/1.1 {status} X\r\n{CLUSTER_ID}: {cluster:x}\r\nContent-Length: 0\r\n\r\n"
                );
                socket.write_all(head.as_bytes()).unwrap();
            }
        });
        MemberRecord {
            peer_urls,
            ..MemberRecord::bare(id)
        }
    }

    #[test]
    fn a_quorum_must_report_that_the_member_is_gone() {
        let client = PeerClient {
            timeout: REQUEST_TIMEOUT,
            credentials: Credentials::for_peers(&Config::default()).unwrap(),
        };
        let check = |third| {
            let members = [MemberRecord::bare(1), voter(2, (200, 7)), voter(3, third)];
            check(&client, 7, &members[0], &members, Duration::ZERO)
        };
        check((200, 7)).unwrap();
        for third in [(0, 7), (404, 7), (503, 7), (200, 8)] {
            let result = check(third);
            assert!(
                matches!(result, Err(Obstacle::Unconfirmed { needed: 2, .. })),
                "{third:?}: {result:?}"
            );
        }
    }
}
