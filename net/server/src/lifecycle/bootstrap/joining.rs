//! Queries the existing members for their member list and versions before this member joins them.

use super::difference::difference;
use crate::config::{Config, ETCD_VERSION, Url, WaitingResolver};
use crate::replica::peer::http::{
    CLUSTER_ID, ORIGIN, PeerClient, REEVE_VERSION, RESTORED, STANDBY, read_listing,
};
use crate::runtime::tls::Credentials;
use reeve_node::MemberRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of one peer request when joining a cluster, and when bootstrapping a new one. The values are etcd's.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster as reported by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RemoteCluster {
    /// The cluster ID.
    pub(super) id: u64,
    pub(super) members: Vec<MemberRecord>,
    /// Whether the responding member runs Reeve.
    pub(super) is_reeve: bool,
    /// Whether the cluster was restored or migrated from etcd.
    pub(super) began_with_data: bool,
}

/// Why no peer provided a member list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("could not retrieve cluster information from the given URLs")]
    Unreachable,
    #[error("failed to get raft cluster member(s) from the given URLs")]
    NoMembers,
    #[error("the member at {0} is switching from etcd")]
    Standby(String),
}

/// How `--initial-cluster` differs from the cluster's member list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("member count is unequal{difference}")]
    Count { difference: String },
    #[error("PeerURLs: no match found for existing member ({member:x}, [{urls}])")]
    Urls { member: u64, urls: String },
    #[error("couldn't find local name {own:?} in the initial cluster configuration")]
    Name { own: String },
}

/// Why a member cannot join a running cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("cannot fetch cluster info from peer urls: {failure}")]
    Fetch { failure: FetchError },
    #[error("error validating peerURLs {cluster}: {error}")]
    Members { cluster: String, error: Mismatch },
    #[error(
        "the members at {urls} run etcd, and Reeve cannot join an etcd cluster: start a new cluster and copy the keys to it \
         (etcdctl make-mirror)"
    )]
    Etcd { urls: String },
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    #[error("incompatible with current running cluster")]
    Version,
}

/// Fetches the cluster that this member is joining, and finds this member's ID in it.
///
/// # Errors
/// Why the member cannot join, with etcd's message.
pub(super) fn join(
    config: &Config,
    listed: &BTreeMap<String, Vec<Url>>,
    credentials: &Arc<Credentials>,
) -> Result<(RemoteCluster, u64), JoinError> {
    let urls = remote_urls(listed, &config.member.name);
    let client = PeerClient {
        timeout: JOIN_TIMEOUT,
        credentials: Arc::clone(credentials),
    };
    let responses = urls
        .iter()
        .map(|url| fetch(&client, std::slice::from_ref(url), true));
    let (remote, own) = choose(responses, |remote| validate(config, listed, &urls, remote))?;
    check_versions(&client, &remote, own)?;
    Ok((remote, own))
}

/// Selects the first member list that has a place for a new member, and returns it with that member's ID. A lagging peer's list may
/// lack this member, or still have its predecessor at the same URL, so one unsuitable list is no reason to give up.
fn choose(
    responses: impl Iterator<Item = Result<RemoteCluster, FetchError>>,
    validate: impl Fn(&RemoteCluster) -> Result<u64, JoinError>,
) -> Result<(RemoteCluster, u64), JoinError> {
    let (mut started, mut invalid, mut failure) = (None, None, FetchError::Unreachable);
    for response in responses {
        match response.map(|remote| (validate(&remote), remote)) {
            Ok((Ok(own), remote)) => {
                let is_new =
                    |member: &MemberRecord| member.id == own && member.client_urls.is_empty();
                if remote.members.iter().any(is_new) {
                    return Ok((remote, own));
                }
                started.get_or_insert((remote, own));
            }
            Ok((Err(reason), _)) => invalid = invalid.or(Some(reason)),
            Err(FetchError::Unreachable) => {}
            Err(error) => failure = error,
        }
    }
    // The caller reports that a started member has lost its data.
    started.ok_or_else(|| invalid.unwrap_or(JoinError::Fetch { failure }))
}

/// Checks that this member can join a cluster with this member list, and returns its ID. `urls` are those of the other members.
fn validate(
    config: &Config,
    listed: &BTreeMap<String, Vec<Url>>,
    urls: &[Url],
    remote: &RemoteCluster,
) -> Result<u64, JoinError> {
    let own = find_own(&remote.members, listed, &config.member.name).map_err(|error| {
        JoinError::Members {
            cluster: describe(remote),
            error,
        }
    })?;
    if !remote.is_reeve {
        return Err(JoinError::Etcd {
            urls: url_strings(urls).join(","),
        });
    }
    let learners = remote.members.iter().filter(|member| member.learner);
    if learners.count() as u64 > config.cluster.max_learners {
        return Err(JoinError::TooManyLearners);
    }
    Ok(own)
}

/// Lazily fetches the member list from each of these URLs. One response is not enough, because a lagging member may have a stale
/// list.
pub(super) fn fetch_from_each<'a>(
    urls: &'a [Url],
    credentials: &Arc<Credentials>,
) -> impl Iterator<Item = Result<RemoteCluster, FetchError>> + 'a {
    let client = PeerClient {
        timeout: BOOTSTRAP_TIMEOUT,
        credentials: Arc::clone(credentials),
    };
    let ask = move |url| fetch(&client, std::slice::from_ref(url), false);
    urls.iter().map(ask)
}

/// The peer URLs of all other members, sorted.
fn remote_urls(listed: &BTreeMap<String, Vec<Url>>, own: &str) -> Vec<Url> {
    let others = listed.iter().filter(|(name, _)| *name != own);
    let mut urls: Vec<Url> = others.flat_map(|(_, urls)| urls.iter().cloned()).collect();
    urls.sort_by_key(ToString::to_string);
    urls
}

/// Fetches the member list from the first URL that responds.
pub(super) fn fetch(
    client: &PeerClient,
    urls: &[Url],
    log_failures: bool,
) -> Result<RemoteCluster, FetchError> {
    let warn = |message: &str, url: &Url, error: &dyn std::fmt::Display| {
        if log_failures {
            crate::warn!(message, "address" => format!("{url}/members"), "error" => error.to_string());
        }
    };
    let mut failure = FetchError::Unreachable;
    for url in urls {
        let response = match client.get(url, "/members") {
            Ok(response) => response,
            Err(error) => {
                warn("failed to get cluster response", url, &error);
                continue;
            }
        };
        if response.header(STANDBY).is_some() {
            failure = FetchError::Standby(url.to_string());
            continue;
        }
        let members = match read_listing(&response.body) {
            Ok(members) => members,
            Err(error) => {
                warn("failed to unmarshal cluster response", url, &error);
                continue;
            }
        };
        let id = response.header(CLUSTER_ID).unwrap_or_default();
        let id = match u64::from_str_radix(id, 16) {
            Ok(id) => id,
            Err(error) => {
                warn("failed to parse cluster ID", url, &error);
                continue;
            }
        };
        if members.is_empty() {
            return Err(FetchError::NoMembers);
        }
        return Ok(RemoteCluster {
            id,
            members,
            is_reeve: response.header(REEVE_VERSION).is_some(),
            began_with_data: response
                .header(RESTORED)
                .or(response.header(ORIGIN))
                .is_some(),
        });
    }
    Err(failure)
}

/// Matches the cluster's members with those of `--initial-cluster` by peer URL, and returns the ID of the one named `own`.
fn find_own(
    existing: &[MemberRecord],
    listed: &BTreeMap<String, Vec<Url>>,
    own: &str,
) -> Result<u64, Mismatch> {
    if existing.len() != listed.len() {
        let ours: Vec<MemberRecord> = listed.iter().map(as_record).collect();
        let difference = difference(&ours, existing);
        let difference = difference.map_or(String::new(), |text| format!(": {text}"));
        return Err(Mismatch::Count { difference });
    }
    let mut found = None;
    let resolver = WaitingResolver::new();
    let mut unmatched: Vec<MemberRecord> = listed.iter().map(as_record).collect();
    // Pair identical URLs first, so that the name of a member that is down needs no lookup.
    let is_literal = |member: &MemberRecord, entry: &MemberRecord| {
        BTreeSet::from_iter(&member.peer_urls) == BTreeSet::from_iter(&entry.peer_urls)
    };
    let mut existing: Vec<&MemberRecord> = existing.iter().collect();
    existing.sort_by_key(|member| !unmatched.iter().any(|entry| is_literal(member, entry)));
    for member in existing {
        let is_equivalent =
            |entry: &MemberRecord| resolver.urls_equivalent(&member.peer_urls, &entry.peer_urls);
        let literal = unmatched.iter().position(|entry| is_literal(member, entry));
        let Some(index) = literal.or_else(|| unmatched.iter().position(is_equivalent)) else {
            return Err(Mismatch::Urls {
                member: member.id,
                urls: member.peer_urls.join(" "),
            });
        };
        if unmatched.remove(index).name == own {
            found = Some(member.id);
        }
    }
    found.ok_or_else(|| Mismatch::Name {
        own: own.to_owned(),
    })
}

/// Converts an entry of `--initial-cluster`.
fn as_record((name, urls): (&String, &Vec<Url>)) -> MemberRecord {
    MemberRecord {
        name: name.clone(),
        peer_urls: url_strings(urls),
        ..MemberRecord::default()
    }
}

/// Rejects a cluster whose version is newer than this member's. At least one peer must report the cluster version.
fn check_versions(client: &PeerClient, remote: &RemoteCluster, own: u64) -> Result<(), JoinError> {
    // A restored cluster has no version until its first election, which may need this member's vote.
    let mut known = remote.began_with_data;
    for member in remote.members.iter().filter(|member| member.id != own) {
        let urls = member
            .peer_urls
            .iter()
            .filter_map(|url| Url::parse(url).ok());
        let mut responses = urls.filter_map(|url| client.get(&url, "/version").ok());
        let Some(response) = responses.next() else {
            crate::warn!("failed to get version", "remote-member-id" => format!("{:x}", member.id));
            continue;
        };
        let versions: serde_json::Value =
            serde_json::from_slice(&response.body).unwrap_or_default();
        let cluster = versions
            .get("etcdcluster")
            .and_then(serde_json::Value::as_str);
        let (Some(cluster), Some(newest)) =
            (cluster.and_then(major_minor), major_minor(ETCD_VERSION))
        else {
            continue;
        };
        if cluster > newest || cluster.0 < 3 {
            crate::warn!(
                "cluster version of remote member is not compatible",
                "remote-member-id" => format!("{:x}", member.id),
                "remote-member-cluster-version" => format!("{}.{}", cluster.0, cluster.1),
            );
            return Err(JoinError::Version);
        }
        known = true;
    }
    if known {
        Ok(())
    } else {
        Err(JoinError::Version)
    }
}

/// Parses the major and minor version.
fn major_minor(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Formats URLs as they are advertised to peers.
pub(super) fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// Formats the cluster as etcd does in its "error validating peerURLs" message.
fn describe(cluster: &RemoteCluster) -> String {
    let member = |member: &MemberRecord| {
        format!(
            "&{{ID:{:x} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
            member.id,
            member.peer_urls.join(" "),
            member.learner,
            member.name,
            member.client_urls.join(" "),
        )
    };
    let members: Vec<String> = cluster.members.iter().map(member).collect();
    format!(
        "{{ClusterID:{:x} Members:[{}] RemovedMemberIDs:[]}}",
        cluster.id,
        members.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(pairs: &[(&str, &str)]) -> BTreeMap<String, Vec<Url>> {
        let pair =
            |(name, url): &(&str, &str)| ((*name).to_owned(), vec![Url::parse(url).unwrap()]);
        pairs.iter().map(pair).collect()
    }

    fn member(id: u64, url: &str) -> MemberRecord {
        MemberRecord {
            peer_urls: vec![url.to_owned()],
            ..MemberRecord::bare(id)
        }
    }

    #[test]
    fn members_are_found_by_their_peer_urls() {
        let existing = [
            member(7, "http://127.0.0.1:1"),
            member(8, "http://127.0.0.1:2"),
        ];
        let own = |pairs: &[(&str, &str)]| find_own(&existing, &listed(pairs), "b");
        let (a, b) = (("a", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2"));
        assert_eq!(own(&[a, b]), Ok(8));
        assert_eq!(
            own(&[a, ("b", "http://localhost:2")]),
            Ok(8),
            "host names are resolved before URLs are compared"
        );
        assert_eq!(
            own(&[b]).unwrap_err().to_string(),
            "member count is unequal: --initial-cluster lacks http://127.0.0.1:1"
        );
        let other = own(&[a, ("b", "http://127.0.0.1:3")])
            .unwrap_err()
            .to_string();
        assert_eq!(
            other,
            "PeerURLs: no match found for existing member (8, [http://127.0.0.1:2])"
        );
        assert!(own(&[a, ("c", "http://127.0.0.1:2")]).is_err());
    }

    #[test]
    fn the_list_of_a_lagging_peer_is_passed_over() {
        let (a, b) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
        let listed = listed(&[("a", a), ("b", b)]);
        let own_id = |lists: &[&[MemberRecord]]| {
            let response = |members: &&[MemberRecord]| {
                Ok(RemoteCluster {
                    id: 1,
                    members: members.to_vec(),
                    is_reeve: true,
                    began_with_data: false,
                })
            };
            let validate = |remote: &RemoteCluster| {
                find_own(&remote.members, &listed, "b").map_err(|error| JoinError::Members {
                    cluster: describe(remote),
                    error,
                })
            };
            choose(lists.iter().map(response), validate).map(|(_, own)| own)
        };
        let predecessor = MemberRecord {
            client_urls: vec!["http://127.0.0.1:9".to_owned()],
            ..member(8, b)
        };
        let before_removal = [member(7, a), predecessor];
        let before_addition = [member(7, a)];
        let current = [member(7, a), member(9, b)];
        assert_eq!(own_id(&[&before_addition, &current]), Ok(9));
        assert_eq!(own_id(&[&before_removal, &current]), Ok(9));
        assert_eq!(own_id(&[&before_removal]), Ok(8));
        assert!(
            own_id(&[&before_addition])
                .unwrap_err()
                .to_string()
                .contains("unequal")
        );
        assert!(
            own_id(&[])
                .unwrap_err()
                .to_string()
                .contains("cannot fetch")
        );
    }

    #[test]
    fn peer_urls_are_sorted() {
        let listed = listed(&[
            ("b", "http://127.0.0.1:9"),
            ("a", "http://127.0.0.1:3"),
            ("c", "http://127.0.0.1:2"),
        ]);
        let urls = url_strings(&remote_urls(&listed, "a"));
        assert_eq!(urls, ["http://127.0.0.1:2", "http://127.0.0.1:9"]);
    }

    #[test]
    fn fetching_from_an_unreachable_cluster_fails() {
        let client = PeerClient {
            timeout: Duration::from_millis(500),
            credentials: Credentials::for_peers(&Config::default()).unwrap(),
        };
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = Url::parse(&format!("http://{}", closed.local_addr().unwrap())).unwrap();
        drop(closed);
        let fetched = fetch(&client, &[url], false);
        let expected = "could not retrieve cluster information from the given URLs";
        assert_eq!(fetched.unwrap_err().to_string(), expected);
    }

    #[test]
    fn versions_are_compared_by_major_and_minor() {
        assert_eq!(major_minor("3.7.0"), Some((3, 7)));
        assert!(major_minor("3.10.0") > major_minor("3.9.9"));
        assert_eq!(major_minor("not_decided"), None);
    }
}
