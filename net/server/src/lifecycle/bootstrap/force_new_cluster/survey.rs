//! Asks the last known peers what a forced cluster would lose.

use super::markers::Flag;
use crate::config::Url;
use crate::replica::peer::http::{CLUSTER_ID, LAST_ENTRY, PeerClient};
use crate::runtime::parallel;
use reeve_node::MemberRecord;
use reeve_raft::LogPoint;

/// This member's role in the latest configuration in its Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    Learner,
    /// The log contains its removal, or ends before its addition.
    Unlisted,
}

/// What a peer has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// No member of this cluster has responded at its URLs.
    Silent,
    /// It responds, but was not asked for its log, or has not reported it.
    Running,
    /// It has no quorum, and its Raft log ends here.
    LastEntry(LogPoint),
    Quorum,
}

/// This member's Raft log, and the answers of its peers.
pub(crate) struct Survey {
    pub(super) role: Role,
    pub(super) last_entry: LogPoint,
    /// Each peer's description for messages, and its answer.
    pub(super) peers: Vec<(String, Answer)>,
}

/// The member that takes a [`Survey`].
pub(crate) struct Surveyor {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) last_entry: LogPoint,
    pub(crate) client: PeerClient,
}

impl Surveyor {
    /// Queries the other `members` in parallel. Blocks for at most the client's timeout per request.
    pub(crate) fn survey(&self, members: &[MemberRecord], flag: Flag) -> Survey {
        let role = match members.iter().find(|member| member.id == self.member) {
            Some(own) if own.learner => Role::Learner,
            Some(_) => Role::Voter,
            None => Role::Unlisted,
        };

        let others = Vec::from_iter(members.iter().filter(|member| member.id != self.member));
        // A spent flag is ignored in a larger cluster, whose unreachable members must not delay every start.
        let answers = if flag == Flag::Unspent || others.len() == 1 {
            parallel::map(&others, |peer| self.ask(peer, flag))
        } else {
            vec![Answer::Silent; others.len()]
        };
        let peers = others.into_iter().map(describe).zip(answers).collect();

        Survey {
            role,
            last_entry: self.last_entry,
            peers,
        }
    }

    fn ask(&self, peer: &MemberRecord, flag: Flag) -> Answer {
        let mut urls = peer.peer_urls.iter().filter_map(|url| Url::parse(url).ok());
        let Some(url) = urls.find(|url| self.get(url, "/members").is_some()) else {
            return Answer::Silent;
        };
        if flag != Flag::Unspent {
            return Answer::Running;
        }

        // The log is requested first. Without a quorum the next request takes seconds, in which the peer may be restarted.
        let entry = self
            .get(&url, LAST_ENTRY)
            .and_then(|body| parse_entry(&body));

        // This request is linearizable, so a response proves that the peer has a quorum.
        if self.get(&url, "/downgrade/enabled").is_some() {
            return Answer::Quorum;
        }
        entry.map_or(Answer::Running, Answer::LastEntry)
    }

    /// The body of a successful response from a member of this cluster.
    fn get(&self, url: &Url, path: &str) -> Option<Vec<u8>> {
        let response = self.client.get(url, path).ok()?;
        let is_own_cluster = response.header(CLUSTER_ID) == Some(&format!("{:x}", self.cluster));
        (response.status == 200 && is_own_cluster).then_some(response.body)
    }
}

fn describe(peer: &MemberRecord) -> String {
    format!(
        "member {:x} ({}={})",
        peer.id,
        peer.name,
        peer.peer_urls.join(",")
    )
}

fn parse_entry(body: &[u8]) -> Option<LogPoint> {
    let entry: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(LogPoint {
        index: entry.get("index")?.as_u64()?,
        term: entry.get("term")?.as_u64()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::runtime::tls::Credentials;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::time::Duration;

    /// A fake member of cluster 7 that sends one response with each status.
    fn member(statuses: &'static [u16]) -> MemberRecord {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for status in statuses {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
                let body = r#"{"term":2,"index":9}"#;
                let response = format!("HTTP/1.0 {status} X\r\n{CLUSTER_ID}: 7\r\n\r\n{body}");
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        MemberRecord {
            peer_urls: vec![url],
            ..MemberRecord::bare(1)
        }
    }

    #[test]
    fn only_successful_responses_of_this_cluster_count() {
        let last_entry = LogPoint { index: 9, term: 2 };
        for (cluster, statuses, expected) in [
            (7, &[200, 200, 200][..], Answer::Quorum),
            (7, &[200, 404, 200], Answer::Quorum),
            (7, &[200, 200, 500], Answer::LastEntry(last_entry)),
            // The peer stops during the check for a quorum.
            (7, &[200, 200], Answer::LastEntry(last_entry)),
            (7, &[200, 404, 500], Answer::Running),
            (7, &[502], Answer::Silent),
            (8, &[200], Answer::Silent),
        ] {
            let client = PeerClient {
                timeout: Duration::from_secs(60),
                credentials: Credentials::for_peers(&Config::default()).unwrap(),
            };
            let surveyor = Surveyor {
                cluster,
                member: 2,
                last_entry,
                client,
            };
            assert_eq!(surveyor.ask(&member(statuses), Flag::Unspent), expected);
        }
    }
}
