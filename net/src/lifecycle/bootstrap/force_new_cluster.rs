//! Safeguards for `--force-new-cluster`, which is meant for a single start but is easily left in a systemd unit file.
//!
//! Forcing a new cluster loses the writes that the other members have acknowledged since this member stopped. The flag is therefore
//! rejected if the other members still have a quorum. To prevent accidents, a flag that has already taken effect is ignored, unless
//! the member's only peer is down. Such a peer cannot have acknowledged anything without this member, and two-node Pacemaker setups
//! pass the flag at every failover.

use crate::config::Url;
use crate::replica::peer::http::{CLUSTER_ID, PeerClient};
use crate::replica::storage::FatalError;
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::names::FORCED;
use reeve_engine::pages::PageAccessError;
use reeve_node::{MemberRecord, NodeError};
use std::path::Path;

const MARKER_TEXT: &str = "This member became a single-member cluster through --force-new-cluster. While this file exists, the flag is ignored unless \
 the member's only peer is down. A start without the flag removes this file.\n";

/// Why the flag is rejected, or cannot be checked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForceError {
    #[error(transparent)]
    Marker(#[from] Failure),
    #[error(transparent)]
    Store(#[from] PageAccessError),
    #[error(transparent)]
    Log(#[from] NodeError),
    #[error(
        "--force-new-cluster: the other members still have a quorum (checked at {url}), and their acknowledged writes would be \
         lost. Start this member without the flag. To make a separate cluster from a copy of its data, run `reeveutl snapshot \
         restore --skip-hash-check` on member/snap/db, or start the copy on a host that cannot reach the other members"
    )]
    PeersHaveQuorum { url: String },
}

impl From<ForceError> for FatalError {
    fn from(error: ForceError) -> Self {
        FatalError::Other(error.to_string())
    }
}

/// Whether this start should force a new cluster. `others` returns the last known peers.
///
/// # Errors
/// The peers still have a quorum, or the marker cannot be read or removed.
pub(crate) fn should_apply(
    flag_is_set: bool,
    directory: &Path,
    cluster: u64,
    client: &PeerClient,
    others: impl FnOnce() -> Result<Vec<MemberRecord>, ForceError>,
) -> Result<bool, ForceError> {
    let marker = directory.join(FORCED);
    if !flag_is_set {
        files::remove(&marker)?;
        return Ok(false);
    }
    let was_done = marker.try_exists();
    let was_done = was_done.map_err(files::at(&marker))?;
    let others = others()?;
    if was_done {
        let is_running = |peer| responding_url(cluster, peer, client, "/members").is_some();
        if !matches!(&others[..], [peer] if !is_running(peer)) {
            crate::warn!(
                "--force-new-cluster already took effect on an earlier start and is ignored: remove it. To force a new cluster \
                 again, first delete the marker file",
                "marker" => marker.display().to_string(),
            );
            return Ok(false);
        }
    } else if let Some(url) = find_peer_with_quorum(cluster, &others, client) {
        return Err(ForceError::PeersHaveQuorum { url });
    }
    crate::warn!(
        "--force-new-cluster: removing all other members to form a single-member cluster. Remove the flag after this start"
    );
    Ok(true)
}

/// Writes the marker. Call this before any member can join.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn mark_done(directory: &Path) -> Result<(), Failure> {
    files::replace(&directory.join(FORCED), MARKER_TEXT.as_bytes())
}

/// The URL of a peer that still has a quorum, if there is one. Queries the peers in parallel, and each peer's URLs in turn.
/// Blocks for at most the client's timeout per URL.
fn find_peer_with_quorum(
    cluster: u64,
    others: &[MemberRecord],
    client: &PeerClient,
) -> Option<String> {
    // This request is linearizable, so a response proves that the peer has a quorum.
    let probe = |other| responding_url(cluster, other, client, "/downgrade/enabled");
    std::thread::scope(|scope| {
        let probes: Vec<_> = others
            .iter()
            .map(|other| scope.spawn(move || probe(other)))
            .collect();
        let mut found = probes
            .into_iter()
            .filter_map(|probe| probe.join().ok().flatten());
        found.next()
    })
}

/// The URL at which a member of this cluster responds successfully to a request for `path`.
fn responding_url(
    cluster: u64,
    member: &MemberRecord,
    client: &PeerClient,
    path: &str,
) -> Option<String> {
    let urls = member.peer_urls.iter();
    let mut urls = urls.filter_map(|url| Url::parse(url).ok());
    let cluster_id = format!("{cluster:x}");
    let responds = |url: &Url| {
        let result = client.request("GET", url, path);
        result.is_ok_and(|response| {
            response.status == 200 && response.header(CLUSTER_ID) == Some(&cluster_id)
        })
    };
    urls.find(responds).map(|url| url.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::runtime::tls::Credentials;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::time::Duration;

    fn client() -> PeerClient {
        PeerClient {
            timeout: Duration::from_secs(5),
            credentials: Credentials::for_peers(&Config::default()).unwrap(),
        }
    }

    /// A fake member of cluster 7 that sends one response with this status.
    fn member(status: &'static str) -> MemberRecord {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 1024];
            assert!(stream.read(&mut request).unwrap() > 0);
            let result = format!("HTTP/1.0 {status}\r\n{CLUSTER_ID}: 7\r\n\r\nfalse");
            stream.write_all(result.as_bytes()).unwrap();
        });
        MemberRecord {
            peer_urls: vec![url],
            ..MemberRecord::bare(1)
        }
    }

    #[test]
    fn the_flag_is_rejected_if_the_peers_have_a_quorum() {
        let directory = tempfile::tempdir().unwrap();
        let should_apply = |cluster, status| {
            let others = || Ok(vec![member("500 No"), member(status)]);
            should_apply(true, directory.path(), cluster, &client(), others)
        };
        assert!(should_apply(7, "500 No").unwrap());
        assert!(should_apply(8, "200 OK").unwrap(), "foreign cluster ID");
        let refused = should_apply(7, "200 OK").unwrap_err().to_string();
        assert!(refused.contains("without the flag"), "{refused}");
        assert!(refused.contains("--skip-hash-check"), "{refused}");
    }

    #[test]
    fn the_flag_takes_effect_once_until_a_start_without_it() {
        let directory = tempfile::tempdir().unwrap();
        let should_apply = |flag_is_set| {
            let others = || Ok(Vec::new());
            should_apply(flag_is_set, directory.path(), 7, &client(), others).unwrap()
        };
        assert!(!should_apply(false));
        assert!(should_apply(true));
        assert!(should_apply(true), "no marker was written yet");
        mark_done(directory.path()).unwrap();
        assert!(!should_apply(true));
        assert!(!should_apply(true));
        assert!(!should_apply(false));
        assert!(should_apply(true));
    }

    #[test]
    fn the_flag_takes_effect_again_only_if_the_only_peer_is_down() {
        let directory = tempfile::tempdir().unwrap();
        mark_done(directory.path()).unwrap();
        let should_apply =
            |others| should_apply(true, directory.path(), 7, &client(), || Ok(others)).unwrap();
        assert!(should_apply(vec![member("500 No")]));
        assert!(!should_apply(vec![member("200 OK")]));
        // Two peers may have acknowledged writes before they went down.
        assert!(!should_apply(vec![
            MemberRecord::bare(1),
            MemberRecord::bare(2)
        ]));
    }
}
