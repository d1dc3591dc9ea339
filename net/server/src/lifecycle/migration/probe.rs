//! Tests whether a peer URL carries Reeve's peer protocol. etcd's members use HTTP, so their peer URLs may lead through an HTTP
//! reverse proxy, which would keep the members of a Reeve cluster from connecting.
//!
//! The prober sends [`PROBE`], which starts like a peer connection. A member in standby echoes it, appends the reason if it would
//! reject a peer connection from the prober, and closes the connection.

use crate::config::Url;
use crate::replica::peer::http::{PeerClient, STANDBY};
use reeve_node::MemberRecord;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Ends with an empty line, so that an HTTP server responds at once.
pub(super) const PROBE: &[u8] = b"\0REEVE\r\nprobe from a member in standby\r\n\r\n";

/// The value of the header [`STANDBY`] from a member that responds to probes. Earlier releases send `1`.
pub(super) const RESPONDS_TO_PROBES: &str = "2";

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The retry interval for a member that HTTP does not reach either. Some networks do not let a member connect to its own peer URL,
/// and each attempt then waits for a timeout.
const UNREACHABLE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Why a member that HTTP reaches would not get peer connections.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error(
        "the peer URL {url} carries HTTP but not Reeve's peer protocol ({outcome}). If it leads through an HTTP reverse proxy, make \
         the proxy forward TCP, or start etcd on this member again and change the URL with `etcdctl member update`"
    )]
    WrongProtocol { url: String, outcome: String },
    #[error("the member at {url} would reject peer connections from this member: {reason}")]
    Rejected { url: String, reason: String },
}

enum Probed {
    Passed,
    Failed(ProbeError, Instant),
    /// No URL leads to a member in standby that responds to probes.
    Unknown(Instant),
}

/// The latest result for each member.
pub(super) struct Probes<'a> {
    client: &'a PeerClient,
    results: BTreeMap<u64, Probed>,
}

impl<'a> Probes<'a> {
    pub(super) fn new(client: &'a PeerClient) -> Self {
        let results = BTreeMap::new();
        Probes { client, results }
    }

    /// Probes a member, unless it has passed or was probed recently. Blocks.
    pub(super) fn check(&mut self, member: &MemberRecord, is_own: bool) -> Result<(), ProbeError> {
        let is_due = match self.results.get(&member.id) {
            None => true,
            Some(Probed::Passed) => false,
            Some(Probed::Failed(_, when)) => when.elapsed() >= RETRY_INTERVAL,
            Some(Probed::Unknown(when)) => when.elapsed() >= UNREACHABLE_RETRY_INTERVAL,
        };
        if is_due {
            let result = self.probe_member(member, is_own);
            self.results.insert(member.id, result);
        }
        match self.results.get(&member.id) {
            Some(Probed::Failed(error, _)) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// One working URL is enough, because peers try each in turn.
    fn probe_member(&self, member: &MemberRecord, is_own: bool) -> Probed {
        let mut failure = None;
        for url in member.peer_urls.iter().flat_map(|url| Url::parse(url)) {
            let response = self.client.get(&url, "/members");
            if !response.is_ok_and(|response| response.header(STANDBY) == Some(RESPONDS_TO_PROBES))
            {
                continue;
            }
            match self.probe(&url) {
                Ok(()) => return Probed::Passed,
                // A member's connection to itself may come from an address that its certificate does not list.
                Err(ProbeError::Rejected { .. }) if is_own => return Probed::Passed,
                Err(error) => failure = Some(error),
            }
        }
        let now = Instant::now();
        failure.map_or(Probed::Unknown(now), |error| Probed::Failed(error, now))
    }

    fn probe(&self, url: &Url) -> Result<(), ProbeError> {
        let response = self.client.exchange(url, PROBE);
        let url = url.to_string();
        let outcome = match response {
            Ok(response) => match response.strip_prefix(PROBE) {
                Some([]) => return Ok(()),
                Some(reason) => {
                    let reason = String::from_utf8_lossy(reason).into_owned();
                    return Err(ProbeError::Rejected { url, reason });
                }
                None if response.is_empty() => "the connection was closed".to_owned(),
                None => {
                    let text = String::from_utf8_lossy(&response);
                    format!("the response is {:?}", text.lines().next().unwrap_or(""))
                }
            },
            Err(error) => error.to_string(),
        };
        Err(ProbeError::WrongProtocol { url, outcome })
    }
}

/// Whether something other than etcd or Reeve responds to a probe at all of a member's URLs. A proxy that is written in Go responds
/// like etcd, so only a member in standby detects it.
pub(super) fn leads_to_http_proxy(client: &PeerClient, member: &MemberRecord) -> bool {
    const ETCD_BAD_REQUEST: &[u8] = b"Connection: close\r\n\r\n400 Bad Request";
    let mut urls = member.peer_urls.iter().flat_map(|url| Url::parse(url));
    urls.all(|url| {
        let response = client.exchange(&url, PROBE);
        response.is_ok_and(|response| {
            response.starts_with(b"HTTP/") && !response.ends_with(ETCD_BAD_REQUEST)
        })
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_probe_starts_like_a_peer_connection() {
        assert!(super::PROBE.starts_with(reeve_peer::MAGIC));
    }
}
