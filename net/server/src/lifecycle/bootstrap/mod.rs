//! How a member enters its cluster: as one of the initial members (a *founder*), by joining later, or by restarting.
//!
//! [`Bootstrap`] holds the member's identity and initial peers, and `record` stores it next to the WAL. Founders without a member
//! list find each other through `discovery`, and a new member of an existing cluster queries its peers (`joining`). `rebuild`
//! replaces a corrupt member, and `wiped` one whose data was deleted. `copied` detects a copy of the data directory. Before serving,
//! a member may check with its peers again (`initial_check`, `force_new_cluster`), and it then publishes its attributes (`publication`).

mod command_format;
mod copied;
mod difference;
mod discovery;
mod error;
pub(crate) mod force_new_cluster;
pub(crate) mod initial_check;
mod joining;
mod localhost;
mod publication;
mod rebuild;
mod record;
mod wiped;

pub use rebuild::{ClientOptionError, ClientOptions, rebuild};

pub(crate) use command_format::command_format;
pub(crate) use copied::{is_copy, is_first_start_here, record_origin};
pub(crate) use discovery::find_by_srv;
pub(crate) use error::BootstrapError;
pub(crate) use localhost::with_known_peer_url;
pub(crate) use publication::{publish, request_promotion};
pub(crate) use rebuild::{RebuildError, rebuild_alone};
pub(crate) use record::RecordError;
pub(crate) use wiped::Wiped;

use crate::config::{ClusterState, Config, Url, urls_equivalent};
use crate::replica::storage::FatalError;
use crate::runtime::tls::Credentials;
use difference::difference;
use joining::{FetchError, RemoteCluster, url_strings};
use reeve_datadir::layout::has_wal;
use reeve_engine::disk::{Access, FileDisk};
use reeve_engine::wal::{Identity, Wal};
use reeve_node::{MemberRecord, identity};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// A member's identity and initial peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The cluster ID.
    pub cluster: u64,
    /// This member's ID.
    pub member: u64,
    /// The initial members of a new cluster, including this one, sorted by ID. Ignored once the WAL has entries. Empty for a member
    /// that joins an existing cluster.
    pub founders: Vec<MemberRecord>,
    /// The peers to connect to until the Raft log provides the membership: the initial members, or the members of the cluster being
    /// joined.
    pub peers: Vec<MemberRecord>,
    /// Set if this member replaces a corrupt one.
    pub rebuilt: Option<Rebuilt>,
    /// Whether a WAL has ever existed under this member ID. Losing that WAL loses the member's votes and acknowledged entries, so
    /// the ID must not be used again without it.
    pub begun: bool,
}

/// The role of the member that a rebuilt member replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebuilt {
    /// A voter: the rebuilt member requests promotion as soon as it has caught up.
    Voter,
    /// A learner: the rebuilt member remains one.
    Learner,
}

impl Bootstrap {
    /// Determines the identity of a member that has a WAL. The IDs come from the WAL, and the initial peers from the bootstrap
    /// record in the directory `member`.
    ///
    /// # Errors
    /// The WAL cannot be read.
    pub(crate) fn from_wal(
        config: &Config,
        member: &Path,
        wal_directory: &Path,
    ) -> Result<Self, FatalError> {
        let Some(Identity {
            cluster_id,
            member_id,
        }) = wal_identity(wal_directory)?
        else {
            let path = wal_directory.to_owned();
            return Err(BootstrapError::WalDisappeared { path }.into());
        };
        let saved = Self::load(member).unwrap_or_else(|error| {
            // The record is needed only while the WAL is empty.
            crate::warn!("failed to read the bootstrap record", "error" => error.to_string());
            None
        });
        let saved = saved.filter(|saved| saved.cluster == cluster_id && saved.member == member_id);
        Ok(saved.unwrap_or_else(|| Self::restarting(config, cluster_id, member_id)))
    }

    /// Determines the identity of a member that has never had data from the bootstrap record in the directory `member`.
    ///
    /// Returns `None` if there is no record, or if the flags override it. Until the member has run, the flags override every record
    /// except one written by discovery or by a rebuild.
    ///
    /// # Errors
    /// The record is unreadable.
    pub(crate) fn from_record(
        config: &Config,
        member: &Path,
    ) -> Result<Option<Self>, BootstrapError> {
        let saved =
            Self::load(member).map_err(|error| BootstrapError::UnreadableRecord { error })?;
        Ok(saved.filter(|saved| saved.rebuilt.is_some() || saved.matches_discovery(config)))
    }

    /// Whether this record is the result of the discovery that the flags request.
    fn matches_discovery(&self, config: &Config) -> bool {
        let uses_discovery = config.discovery.is_wanted() || !config.discovery.srv.is_empty();
        let own = self.founders.iter().find(|member| member.id == self.member);
        uses_discovery
            && own.is_some_and(|own| {
                let token = &config.cluster.initial_cluster_token;
                self.member == identity::bootstrap_member_id(&own.peer_urls, token)
                    && urls_equivalent(
                        &own.peer_urls,
                        &url_strings(&config.cluster.initial_advertise_peer_urls),
                    )
            })
    }

    /// Checks with the peers that this member, which has no WAL, has never run. If it has, it has lost its votes and acknowledged
    /// entries. Blocks while it queries the peers.
    ///
    /// If the peers have restored this cluster or migrated it from etcd, clears `founders`, so that this member receives their data.
    ///
    /// # Errors
    /// The member has run before, was removed from the cluster, or would bootstrap a second cluster. The message tells the operator
    /// what to do.
    pub(crate) fn check_never_started(
        &mut self,
        credentials: &Arc<Credentials>,
    ) -> Result<(), BootstrapError> {
        let others = self.peers.iter().filter(|member| member.id != self.member);
        let urls = others.flat_map(|member| &member.peer_urls);
        let urls: Vec<Url> = urls.filter_map(|url| Url::parse(url).ok()).collect();
        let serves = |member: &MemberRecord| !member.client_urls.is_empty();
        let mut with_data = Vec::new();
        for remote in joining::fetch_from_each(&urls, credentials) {
            let remote = match remote {
                Ok(remote) => remote,
                Err(error @ FetchError::Standby(_)) if !self.founders.is_empty() => {
                    return Err(BootstrapError::PeerInStandby { error });
                }
                Err(_) => continue,
            };
            self.check_same_cluster(&remote)?;
            let own = remote
                .members
                .iter()
                .find(|member| member.id == self.member);
            // A member has run if it has published client URLs, or if it was rebuilt and has since been promoted to a voter.
            let has_run =
                own.is_some_and(|own| serves(own) || (self.rebuilt.is_some() && !own.learner));
            if has_run {
                return Err(BootstrapError::AlreadyStarted {
                    member: self.member,
                });
            }
            // If any member is serving, the initial membership, which included this member, was committed. So a missing entry means
            // that this member was removed.
            let was_removed = own.is_none()
                && remote.id == self.cluster
                && !self.founders.is_empty()
                && remote.members.iter().any(serves);
            if was_removed {
                return Err(BootstrapError::Removed {
                    member: self.member,
                    cluster: self.cluster,
                });
            }
            if remote.began_with_data && remote.id == self.cluster {
                with_data.extend(remote.members);
            }
        }
        if !with_data.is_empty() && !self.founders.is_empty() {
            // A restored peer that has never had a leader cannot know whether this member has run. Only a migration begins with
            // learners.
            if !with_data
                .iter()
                .any(|member| serves(member) || member.learner)
            {
                return Err(BootstrapError::PeerRestored);
            }
            self.founders.clear();
        }
        Ok(())
    }

    /// Refuses to bootstrap a new cluster if a cluster with another ID is already serving at the initial members' addresses. If
    /// that cluster is not serving yet, either member could have the wrong flags, so the difference is only logged.
    ///
    /// If only `--initial-cluster-token` differs, the member also just logs a warning: operators change the token to replace a
    /// cluster with an empty one, one member at a time. But a restore changes the token too, and leaves the old one in the flags.
    fn check_same_cluster(&self, remote: &RemoteCluster) -> Result<(), BootstrapError> {
        if self.founders.is_empty() || remote.id == self.cluster {
            return Ok(());
        }
        let is_serving = |member: &MemberRecord| !member.client_urls.is_empty();
        let difference = difference(&self.founders, &remote.members);
        // A cluster ID is derived from the IDs of the initial members. If the remote cluster's membership has changed since, its ID
        // differs from ours even with the same token.
        let remote_ids: Vec<u64> = remote.members.iter().map(|member| member.id).collect();
        let has_initial_members = identity::cluster_id(&remote_ids) == remote.id;
        let only_token_differs =
            difference.is_none() && has_initial_members && !remote.began_with_data;
        if remote.members.iter().any(is_serving) && !only_token_differs {
            return Err(BootstrapError::OtherCluster { cluster: remote.id });
        }
        crate::warn!(
            "another member was started with different bootstrap flags: the two will not form a cluster",
            "remote-cluster-id" => format!("{:x}", remote.id),
            "local-cluster-id" => format!("{:x}", self.cluster),
            "difference" => difference.unwrap_or_else(|| "--initial-cluster-token".to_owned()),
        );
        Ok(())
    }

    /// The identity of a new member, from its flags. Blocks while it queries the peers.
    ///
    /// # Errors
    /// Why this member cannot start.
    pub(crate) fn from_flags(
        config: &Config,
        credentials: &Arc<Credentials>,
    ) -> Result<Self, BootstrapError> {
        let mut bootstrap = match config.cluster.initial_cluster_state {
            ClusterState::Existing => Self::joining(config, credentials)?,
            ClusterState::New => {
                let founding = Self::founding(config)?;
                if config.discovery.is_wanted() {
                    Self::discovered(config, &config.verify_bootstrap()?, founding.member)?
                } else {
                    founding
                }
            }
        };
        bootstrap.check_never_started(credentials)?;
        Ok(bootstrap)
    }

    /// Bootstraps a new cluster through a discovery service. `own` lists only this member.
    fn discovered(
        config: &Config,
        own: &BTreeMap<String, Vec<Url>>,
        member: u64,
    ) -> Result<Self, BootstrapError> {
        let pair = |name: &String, url: &Url| format!("{name}={url}");
        let addresses: Vec<String> = own
            .iter()
            .flat_map(|(name, urls)| urls.iter().map(move |url| pair(name, url)))
            .collect();
        let initial_cluster = if config.discovery.url.is_empty() {
            crate::info!("Bootstrapping cluster using v3 discovery.");
            discovery::join(&config.discovery, member, &addresses.join(","))?
        } else {
            crate::info!("Bootstrapping cluster using v2 discovery.");
            discovery::join_v2(&config.discovery.url, member, &addresses.join(","))?
        };
        let mut config = config.clone();
        config.cluster.initial_cluster = initial_cluster;
        let founding = Self::founding(&config)?;
        if founding.member != member {
            return Err(BootstrapError::DuplicateName {
                members: config.cluster.initial_cluster,
            });
        }
        Ok(founding)
    }

    /// Joins an existing cluster, which has assigned this member's ID.
    fn joining(config: &Config, credentials: &Arc<Credentials>) -> Result<Self, BootstrapError> {
        let listed = config.verify_join()?;
        let (remote, member) = joining::join(config, &listed, credentials)?;
        Ok(Self {
            cluster: remote.id,
            member,
            founders: Vec::new(),
            peers: remote.members,
            rebuilt: None,
            begun: false,
        })
    }

    /// The identity of a restarting member that has no bootstrap record. It may have been stopped before it wrote its first WAL
    /// entry, so it takes the initial members from the flags if they produce the same cluster and member IDs.
    fn restarting(config: &Config, cluster: u64, member: u64) -> Self {
        let founding = match config.cluster.initial_cluster_state {
            ClusterState::New => Self::founding(config).ok(),
            ClusterState::Existing => None,
        };
        let founding = founding.filter(|found| found.cluster == cluster && found.member == member);
        let founders = founding.map_or(Vec::new(), |founding| founding.founders);
        Self {
            cluster,
            member,
            peers: founders.clone(),
            founders,
            rebuilt: None,
            begun: true,
        }
    }

    /// Bootstraps a new cluster from `--initial-cluster`.
    fn founding(config: &Config) -> Result<Self, BootstrapError> {
        let members = config.verify_bootstrap()?;
        let mut founders = founders(&members, &config.cluster.initial_cluster_token);
        let own = founders
            .iter()
            .find(|founder| founder.name == config.member.name);
        let member = own.map_or(0, |own| own.id);
        founders.sort_by_key(|founder| founder.id);
        if !config.discovery.srv.is_empty() {
            // SRV records contain no member names, so each member knows only its own. Clear the names, because all members must
            // start with identical member records.
            founders.iter_mut().for_each(|member| member.name.clear());
        }
        let ids: Vec<u64> = founders.iter().map(|founder| founder.id).collect();
        if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(BootstrapError::DuplicateId { member: pair[0] });
        }
        Ok(Self {
            cluster: identity::cluster_id(&ids),
            member,
            peers: founders.clone(),
            founders,
            rebuilt: None,
            begun: false,
        })
    }
}

/// The initial member records of a new cluster, which are identical on all members.
fn founders(members: &BTreeMap<String, Vec<Url>>, token: &str) -> Vec<MemberRecord> {
    let founder = |(name, urls): (&String, &Vec<Url>)| {
        let peer_urls = url_strings(urls);
        MemberRecord {
            name: name.clone(),
            peer_urls: peer_urls.clone(),
            ..MemberRecord::bare(identity::bootstrap_member_id(&peer_urls, token))
        }
    };
    members.iter().map(founder).collect()
}

/// The identity in the WAL, if the directory contains one.
fn wal_identity(wal_directory: &Path) -> Result<Option<Identity>, FatalError> {
    if !has_wal(wal_directory) {
        return Ok(None);
    }
    if let Some(host) = crate::runtime::simulation::host() {
        return host.peek_wal().map_err(|error| FatalError::from(&error));
    }
    // Reading the first block does not need an io_uring.
    let disk = FileDisk::new(Access::Threads);
    let mut disk = disk.map_err(|error| error.to_string())?;
    Wal::peek(&mut disk, wal_directory).map_err(|error| FatalError::from(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(cluster: &str, name: &str, urls: &[&str]) -> Config {
        let mut config = Config::default();
        config.member.name = name.to_owned();
        config.cluster.initial_cluster = cluster.to_owned();
        config.cluster.initial_advertise_peer_urls =
            urls.iter().map(|url| Url::parse(url).unwrap()).collect();
        config
    }

    const THREE: &str = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";

    #[test]
    fn all_founders_see_the_same_cluster() {
        let a = Bootstrap::founding(&config(THREE, "a", &["http://127.0.0.1:1"])).unwrap();
        let b = Bootstrap::founding(&config(THREE, "b", &["http://127.0.0.1:2"])).unwrap();
        assert_eq!(a.founders, b.founders);
        assert_eq!(a.cluster, b.cluster);
        assert_ne!(a.member, b.member);
        assert!(a.founders.is_sorted_by_key(|founder| founder.id));
        let names: Vec<&str> = a
            .founders
            .iter()
            .map(|member| member.name.as_str())
            .collect();
        assert!(["a", "b", "c"].iter().all(|name| names.contains(name)));
    }

    #[test]
    fn a_serving_cluster_can_be_replaced_only_by_changing_the_token() {
        let ours = Bootstrap::founding(&config(THREE, "a", &["http://127.0.0.1:1"])).unwrap();
        let serving = |initial_cluster: &str, token: &str| {
            let mut config = config(initial_cluster, "b", &["http://127.0.0.1:2"]);
            config.cluster.initial_cluster_token = token.to_owned();
            let theirs = Bootstrap::founding(&config).unwrap();
            let mut members = theirs.founders;
            members[0].client_urls = vec!["http://127.0.0.1:2379".to_owned()];
            RemoteCluster {
                id: theirs.cluster,
                members,
                is_reeve: true,
                began_with_data: false,
            }
        };
        ours.check_same_cluster(&serving(THREE, "old")).unwrap();

        let token = Config::default().cluster.initial_cluster_token;
        let single = serving("b=http://127.0.0.1:2", &token);
        // The same addresses and token, but the cluster grew from one member.
        let grown = RemoteCluster {
            id: single.id,
            ..serving(THREE, &token)
        };
        let restored = RemoteCluster {
            began_with_data: true,
            ..serving(THREE, "restored")
        };
        for remote in [single, grown, restored] {
            let error = ours.check_same_cluster(&remote).unwrap_err().to_string();
            assert!(error.contains("already serving as cluster"), "{error}");
        }
    }

    #[test]
    fn ids_match_those_of_etcd() {
        // The IDs that etcd prints for a member started without flags.
        let default = Bootstrap::founding(&Config::default()).unwrap();
        assert_eq!(default.member, 0x8e9e_05c5_2164_694d);
        assert_eq!(default.cluster, 0xcdf8_1819_4e3a_8c32);
    }

    #[test]
    fn founders_from_srv_records_are_identical_on_all_members() {
        let seen_by = |name: &str, url: &str, cluster: &str| {
            let mut config = config(cluster, name, &[url]);
            config.discovery.srv = "example.org".to_owned();
            Bootstrap::founding(&config).unwrap()
        };
        let (one, two) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
        let a = seen_by("a", one, &format!("a={one},0={two}"));
        let b = seen_by("b", two, &format!("0={one},b={two}"));
        assert_eq!(a.founders, b.founders);
        assert_eq!((a.cluster, a.founders.len()), (b.cluster, 2));
        assert_ne!(a.member, b.member);
    }

    #[test]
    fn a_restarting_member_does_not_bootstrap_another_cluster() {
        let config = config(THREE, "a", &["http://127.0.0.1:1"]);
        let first = Bootstrap::founding(&config).unwrap();
        let again = Bootstrap::restarting(&config, first.cluster, first.member);
        let begun = Bootstrap {
            begun: true,
            ..first.clone()
        };
        assert_eq!(again, begun);
        let moved = Bootstrap::restarting(&config, 7, first.member);
        assert_eq!((moved.cluster, moved.founders.len()), (7, 0));
        let mut joining = config;
        joining.cluster.initial_cluster_state = ClusterState::Existing;
        let joined = Bootstrap::restarting(&joining, first.cluster, first.member);
        assert!(joined.founders.is_empty());
    }
    /// Saves `saved` in a directory without a WAL, and determines the identity from it.
    fn identity_from(config: &Config, saved: &Bootstrap) -> Result<Option<Bootstrap>, FatalError> {
        let directory = tempfile::tempdir().unwrap();
        saved.save(directory.path()).unwrap();
        Ok(Bootstrap::from_record(config, directory.path())?)
    }

    #[test]
    fn flags_override_the_record_except_after_discovery_or_a_rebuild() {
        let listed = config(THREE, "a", &["http://127.0.0.1:1"]);
        let founding = Bootstrap::founding(&listed).unwrap();
        assert_eq!(identity_from(&listed, &founding), Ok(None));
        // Discovery is not repeated as long as its settings are unchanged.
        let mut searching = listed.clone();
        searching.cluster.initial_cluster.clear();
        searching.discovery.endpoints = vec!["127.0.0.1:9".to_owned()];
        assert_eq!(
            identity_from(&searching, &founding),
            Ok(Some(founding.clone()))
        );
        searching.cluster.initial_cluster_token = "another".to_owned();
        assert_eq!(identity_from(&searching, &founding), Ok(None));
        // A rebuilt member has the same flags as the member that it replaces.
        let rebuilt = Bootstrap {
            member: 9,
            founders: Vec::new(),
            rebuilt: Some(Rebuilt::Voter),
            ..founding
        };
        assert_eq!(identity_from(&listed, &rebuilt), Ok(Some(rebuilt)));
    }
}
