//! The InitialCorruptCheck feature gate: before a member serves, it compares the hash of its key-value history (as shown by
//! `etcdctl endpoint hashkv`) with the hashes of its peers.
//!
//! As in etcd, startup fails if a peer has a different hash at the same revision and compact revision. A peer that is unreachable,
//! or that has a different range of history, is skipped with a warning.
//!
//! This check reads all stored data. By contrast, the always-on corruption check in `reeve_node` hashes each change only when it is
//! applied.

use crate::config::Url;
use crate::replica::peer::http::{CLUSTER_ID, PeerClient, REEVE_VERSION};
use crate::replica::storage::FatalError;
use crate::runtime::parallel;
use reeve_engine::btree::Reader;
use reeve_engine::mvcc::{Budget, HashKvTask, KvHash, Refusal};
use reeve_engine::pages::{PageAccessError, PageSpace};
use reeve_engine::rows::run_to_end;
use reeve_node::MemberRecord;

/// Why the check has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    #[error(transparent)]
    Store(#[from] PageAccessError),
    #[error("{0}")]
    Refused(Refusal),
    #[error(
        "{own:x} found data inconsistency with peers: at revision {revision} its hash differs from that of {peers}. Run `etcdctl \
         endpoint hashkv --rev {revision}` against the other members to find the diverged ones, and rebuild those with `reeve \
         rebuild`"
    )]
    Differs {
        own: u64,
        revision: i64,
        peers: String,
    },
}

impl From<CheckError> for FatalError {
    fn from(error: CheckError) -> Self {
        match error {
            // A hash that differs from one peer's can be the right one, so this does not count as corruption.
            CheckError::Differs { .. } => FatalError::NeedsRepair(error.to_string()),
            CheckError::Store(_) | CheckError::Refused(_) => FatalError::Other(error.to_string()),
        }
    }
}

/// A peer's response to a hash request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RemoteHash {
    /// The peer's hash.
    Hash { hash: u32, compact_revision: i64 },
    /// The request failed for this reason.
    Unavailable(String),
}

/// Hashes the whole stored history. Blocks.
///
/// # Errors
/// The store cannot be read.
pub(crate) fn hash(reader: &Reader, space: &PageSpace) -> Result<KvHash, CheckError> {
    let mut task = HashKvTask::new(0);
    // No writes are applied yet, so every view sees the same version of the store.
    let hash = run_to_end(space, || {
        task.step(&reader.view(), &mut Budget::unlimited())
    });
    hash?.map_err(CheckError::Refused)
}

/// Queries all peers in parallel and compares their hashes with the local one. Blocks for at most the client's timeout per peer
/// URL.
///
/// # Errors
/// A peer's hash differs. The message starts like etcd's.
pub(crate) fn compare(
    cluster: u64,
    own: u64,
    stored: &KvHash,
    peers: &[MemberRecord],
    client: &PeerClient,
) -> Result<(), CheckError> {
    let remote = parallel::map(peers, |peer| {
        fetch_hash(cluster, stored.hash_revision, peer, client)
    });
    let mut differing = Vec::new();
    for (peer, remote) in peers.iter().zip(remote) {
        if differs(own, stored, peer.id, &remote) {
            differing.push(format!("{:x}", peer.id));
        }
    }
    if differing.is_empty() {
        crate::info!(
            "initial corruption checking passed; no corruption",
            "local-member-id" => format!("{own:x}"),
        );
        return Ok(());
    }
    Err(CheckError::Differs {
        own,
        revision: stored.hash_revision,
        peers: differing.join(", "),
    })
}

/// Whether a peer's hash proves an inconsistency. Logs a warning for any result other than a matching hash.
fn differs(own: u64, stored: &KvHash, peer: u64, remote: &RemoteHash) -> bool {
    let (message, differs) = match remote {
        RemoteHash::Unavailable(reason) => {
            crate::warn!(
                "cannot fetch hash from remote peer",
                "local-member-id" => format!("{own:x}"),
                "remote-peer-id" => format!("{peer:x}"),
                "local-member-revision" => stored.hash_revision,
                "error" => reason.clone(),
            );
            return false;
        }
        RemoteHash::Hash { hash, .. } if *hash == stored.hash => return false,
        RemoteHash::Hash {
            compact_revision, ..
        } if *compact_revision == stored.compact_revision => {
            ("found different hash values from remote peer", true)
        }
        RemoteHash::Hash { .. } => (
            "found different compact revision values from remote peer",
            false,
        ),
    };
    crate::warn!(
        message,
        "local-member-id" => format!("{own:x}"),
        "local-member-revision" => stored.hash_revision,
        "local-member-compact-revision" => stored.compact_revision,
        "local-member-hash" => u64::from(stored.hash),
        "remote-peer-id" => format!("{peer:x}"),
        "remote-peer" => format!("{remote:?}"),
    );
    differs
}

/// Requests the hash from one peer, trying its URLs in order.
fn fetch_hash(cluster: u64, revision: i64, peer: &MemberRecord, client: &PeerClient) -> RemoteHash {
    let mut last_error = "the member has no peer URL".to_owned();
    let urls = peer.peer_urls.iter();
    for url in urls.filter_map(|url| Url::parse(url).ok()) {
        let body = format!("{{\"revision\":{revision}}}");
        let cluster = format!("{cluster:x}");
        let headers = [(CLUSTER_ID, &*cluster)];
        let response = client.request("GET", &url, "/members/hashkv", &headers, &body);
        match response {
            // Skip a peer that still runs etcd, because old etcd versions compute the hash differently.
            Ok(response) if response.status == 200 && response.header(REEVE_VERSION).is_none() => {
                last_error = format!("{url} runs etcd");
            }
            Ok(response) if response.status == 200 => match read(&response.body) {
                Some(remote) => return remote,
                None => last_error = format!("{url}: the response contains no hash"),
            },
            Ok(response) => {
                last_error = String::from_utf8_lossy(&response.body)
                    .trim_end()
                    .to_owned();
            }
            Err(error) => last_error = error.to_string(),
        }
    }
    RemoteHash::Unavailable(last_error)
}

fn read(body: &[u8]) -> Option<RemoteHash> {
    let response: serde_json::Value = serde_json::from_slice(body).ok()?;
    let hash = response.get("hash").and_then(serde_json::Value::as_u64)?;
    let compact_revision = response.get("compact_revision");
    Some(RemoteHash::Hash {
        hash: u32::try_from(hash).ok()?,
        compact_revision: compact_revision
            .and_then(serde_json::Value::as_i64)
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_different_hash_of_the_same_history_is_an_inconsistency() {
        let stored = KvHash {
            hash: 7,
            compact_revision: 3,
            hash_revision: 9,
            revision: 9,
        };
        let remote = |hash, compact_revision| RemoteHash::Hash {
            hash,
            compact_revision,
        };
        let cases = [
            (remote(7, 3), false),
            (remote(7, 4), false),
            (remote(8, 4), false),
            (remote(8, 3), true),
            (RemoteHash::Unavailable("gone".to_owned()), false),
        ];
        for (remote, expected) in cases {
            assert_eq!(differs(1, &stored, 2, &remote), expected, "{remote:?}");
        }
    }

    #[test]
    fn responses_are_parsed_and_invalid_ones_rejected() {
        let response = br#"{"header":{"revision":9},"hash":4294967295,"compact_revision":-1}"#;
        let expected = RemoteHash::Hash {
            hash: u32::MAX,
            compact_revision: -1,
        };
        assert_eq!(read(response), Some(expected));
        for nonsense in [
            &b""[..],
            b"{}",
            b"[]",
            br#"{"hash":4294967296}"#,
            br#"{"hash":-1}"#,
        ] {
            assert_eq!(read(nonsense), None);
        }
    }
}
