//! `reeve rebuild`: replaces a member whose data is corrupt or lost with a new member under a new ID.
//!
//! The old ID cannot be reused, because the member's votes and acknowledged entries were on the failed disk. Without them the
//! member could vote twice in one term, or count towards the quorum for entries that it does not have, and acknowledged writes
//! could be lost (Ongaro, "Consensus: Bridging Theory and Practice", section 11.7.2). So the old ID is permanently removed from the
//! cluster, and a learner with a new ID is added. The learner does not count towards any quorum, and requests promotion once it has
//! caught up. If it loses its data before it has caught up, the next rebuild assigns yet another ID.
//!
//! If the command crashes after any step, running it again resumes the rebuild. For that purpose it saves a plan in the directory
//! `member.new` before it changes the cluster. All precondition checks run before the plan is saved.

mod client_options;
mod cluster_client;
mod error;
mod in_use;
mod learners;
mod previous_identity;

pub use client_options::{ClientOptionError, ClientOptions};
pub(crate) use error::RebuildError;

use super::joining::{JOIN_TIMEOUT, fetch, url_strings};
use super::{Bootstrap, Rebuilt, discovery, with_known_peer_url};
use crate::config::{Config, Url, urls_equivalent};
use crate::replica::peer::http::PeerClient;
use crate::replica::storage::DataDirectory;
use crate::runtime::tls::Credentials;
use cluster_client::ClusterClient;
use in_use::DISCONNECT_TIMEOUT;
use previous_identity::PreviousIdentity;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_import::volume::{empty_store_bytes, find_shortage};
use reeve_node::MemberRecord;

/// Replaces the member described by `config` in its cluster, and quarantines its data. Returns a summary for the operator. Blocks.
///
/// `client` has the certificates and credentials for the client ports of the other members.
///
/// # Errors
/// Why the rebuild failed, as a message for the operator. The data has not been moved unless the message says so.
pub fn rebuild(config: &Config, client: &ClientOptions) -> Result<String, String> {
    rebuild_for(config, client, Initiator::Operator).map_err(|error| error.to_string())
}

/// Like [`rebuild`], but refuses while another member may be being rebuilt, and if an operator has removed this member.
pub(crate) fn rebuild_alone(
    config: &Config,
    client: &ClientOptions,
) -> Result<String, RebuildError> {
    rebuild_for(config, client, Initiator::Member)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Initiator {
    Operator,
    Member,
}

fn rebuild_for(
    config: &Config,
    client: &ClientOptions,
    initiator: Initiator,
) -> Result<String, RebuildError> {
    let wal = Some(&*config.member.wal_dir).filter(|path| !path.as_os_str().is_empty());
    let data = config.data_directory();
    let layout = Layout::new(&data, wal);
    let interrupted = layout.inspect().finish_rebuild().unwrap_or_default();
    interrupted.run()?;

    let directory = DataDirectory::open(&data, wal)?;
    let config = &with_known_peer_url(config, directory.member());
    let previous = PreviousIdentity::read(&data, &directory);
    let peer_client = peer_client(config)?;
    let remote = fetch(&peer_client, &peer_urls(config, previous.peers())?, true)
        .map_err(|error| RebuildError::NoPeerResponds { error })?;
    let own_urls = url_strings(&config.cluster.initial_advertise_peer_urls);
    previous.check_separate_wal(wal, remote.id)?;
    let known = previous.known_id(remote.id)?;
    let others = ClusterClient::new(&remote, &own_urls, client.connection(config))?;
    let members = others.members()?;
    let old = find_own(&members, &own_urls, known)?;
    if initiator == Initiator::Member && old.is_none() && previous.pending.is_none() {
        return Err(RebuildError::Removed);
    }
    let others = others.keeping_urls(previous.peers().chain(old));

    let role = previous.role(old);
    // A learner that an earlier, interrupted run has added.
    let unstarted_learner =
        old.filter(|old| old.learner && !old.is_started() && previous.never_ran_as(old.id));
    let summary = Summary {
        name: &config.member.name,
        role,
        old: old.map(|old| old.id),
    };
    if let Some(learner) = unstarted_learner.filter(|learner| previous.is_rebuilt_as(learner.id)) {
        return Ok(summary.already_rebuilt_message(learner.id));
    }

    if let Some(old) = old {
        in_use::check(&peer_client, remote.id, old, &members, DISCONNECT_TIMEOUT)
            .map_err(|obstacle| RebuildError::of_obstacle(old.id, obstacle))?;
    }
    check_free_space(&layout, others.store_bytes()?, config.api.max_request_bytes)?;

    // Until this member's learner exists, only the lock shows its repair to another member.
    let mut _repair_lock = None;
    if unstarted_learner.is_none() {
        // This precedes the lock, because the missing voter may need the lock for its own repair.
        if config.cluster.strict_reconfig_check {
            learners::check_voters(&peer_client, remote.id, &members, summary.old)?;
        }
        if initiator == Initiator::Member {
            _repair_lock = others.lock_repairs()?;
            learners::check_none_catches_up(&others.members()?, summary.old)?;
        }
        let limit = || learners::lowest_limit(&peer_client, remote.id, &members, summary.old);
        learners::check_limit(&members, summary.old, config.cluster.max_learners, limit)?;
    }

    let plan = Bootstrap {
        cluster: remote.id,
        member: summary.old.or(known).unwrap_or_default(),
        founders: Vec::new(),
        peers: members.clone(),
        rebuilt: Some(role),
        // In a plan, `begun` refers to the member being replaced. That member may have run, unless it is the unstarted learner from
        // an earlier attempt.
        begun: unstarted_learner.is_none(),
    };
    begin(&layout, &plan).map_err(|error| RebuildError::Unmovable { error })?;
    let member_to_remove = summary.old.filter(|_| unstarted_learner.is_none());
    let (member, peers) = others.replace_member(member_to_remove)?;
    let quarantined_paths = commit(&layout, plan, member, peers)?;
    Ok(summary.rebuilt_message(member, &quarantined_paths))
}

fn peer_client(config: &Config) -> Result<PeerClient, RebuildError> {
    Ok(PeerClient {
        timeout: JOIN_TIMEOUT,
        credentials: Credentials::for_peers(config).map_err(RebuildError::Settings)?,
    })
}

/// `store_bytes` is the size in use of the other members' stores.
fn check_free_space(
    layout: &Layout,
    store_bytes: u64,
    request_bytes: u64,
) -> Result<(), RebuildError> {
    // The new member's empty page file exists until the leader's snapshot has been installed in a second one.
    let bytes = store_bytes.saturating_add(store_bytes / 8 + empty_store_bytes(layout.member()));
    find_shortage(layout, (bytes, 0), request_bytes).map_or(Ok(()), |(directory, needed, free)| {
        Err(RebuildError::NoSpace {
            directory,
            needed,
            free,
        })
    })
}

/// Saves the plan, if the old data can be moved afterwards.
fn begin(layout: &Layout, plan: &Bootstrap) -> Result<(), Failure> {
    let state = layout.inspect();
    let steps = state.begin_rebuild(plan.to_text().into())?;
    state.commit_rebuild(Vec::new(), 0).0.check()?;
    steps.run()
}

/// Records the new member, and moves the old data. Returns the paths of the old data.
fn commit(
    layout: &Layout,
    plan: Bootstrap,
    member: u64,
    peers: Vec<MemberRecord>,
) -> Result<Vec<std::path::PathBuf>, RebuildError> {
    let bootstrap = Bootstrap {
        member,
        peers,
        begun: false,
        ..plan
    };
    let now = std::time::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    let (steps, kept) = (layout.inspect()).commit_rebuild(bootstrap.to_text().into(), now);
    steps
        .run()
        .map(|()| kept)
        .map_err(|error| RebuildError::Unfinished { member, error })
}

/// The summary that is printed at the end.
struct Summary<'a> {
    name: &'a str,
    role: Rebuilt,
    /// The ID of the replaced member, if it was still in the cluster.
    old: Option<u64>,
}

impl Summary<'_> {
    fn rebuilt_message(&self, member: u64, quarantined_paths: &[std::path::PathBuf]) -> String {
        let was = self.old.filter(|old| *old != member);
        let was = was.map_or(String::new(), |old| format!(" The old ID was {old:x}."));
        let quarantined_paths: Vec<String> = quarantined_paths
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        format!(
            "member {member:x} replaces {}.{was} {}. The old data is in {}; remove it once the member is healthy",
            self.name,
            self.next_steps(),
            quarantined_paths.join(" and "),
        )
    }

    fn already_rebuilt_message(&self, member: u64) -> String {
        format!(
            "member {member:x} already replaces {} and has not started yet. {}",
            self.name,
            self.next_steps()
        )
    }

    fn next_steps(&self) -> &'static str {
        match self.role {
            Rebuilt::Voter => {
                "Start it with its usual flags: it copies the data from the leader, and becomes a voter once it has caught up"
            }
            Rebuilt::Learner => {
                "Start it with its usual flags: it copies the data from the leader, and stays a learner until it is promoted (etcdctl \
                 member promote)"
            }
        }
    }
}

/// The peer URLs of the other members, from the flags and from the bootstrap records.
fn peer_urls<'a>(
    config: &Config,
    known: impl Iterator<Item = &'a MemberRecord>,
) -> Result<Vec<Url>, RebuildError> {
    let mut config = config.clone();
    if !config.discovery.srv.is_empty() {
        config.cluster.initial_cluster = discovery::find_by_srv(&config)?;
    }
    let listed = config.initial_members();
    let listed = listed.map_err(|error| RebuildError::InitialCluster { error })?;
    let known = known.flat_map(|peer| &peer.peer_urls);
    let mut urls: Vec<Url> = listed.into_values().flatten().collect();
    urls.extend(known.filter_map(|url| Url::parse(url).ok()));
    urls.retain(|url| !config.cluster.initial_advertise_peer_urls.contains(url));
    urls.sort();
    urls.dedup();
    if urls.is_empty() {
        Err(RebuildError::NoKnownPeer)
    } else {
        Ok(urls)
    }
}

/// This member's record in the cluster; `None` if it has already been removed.
fn find_own<'a>(
    members: &'a [MemberRecord],
    own_urls: &[String],
    known: Option<u64>,
) -> Result<Option<&'a MemberRecord>, RebuildError> {
    let by_urls = members
        .iter()
        .find(|member| urls_equivalent(&member.peer_urls, own_urls));
    let by_id = members.iter().find(|member| Some(member.id) == known);
    match (by_urls, by_id) {
        // The data directory belongs to an earlier member that had the same peer URLs.
        (Some(by_urls), _) if by_urls.is_started() && known.is_some_and(|id| id != by_urls.id) => {
            Err(RebuildError::Replaced {
                member: by_urls.id,
                previous: known.unwrap_or_default(),
            })
        }
        (Some(by_urls), _) => Ok(Some(by_urls)),
        (None, Some(by_id)) => Err(RebuildError::OtherUrls {
            member: by_id.id,
            listed: by_id.peer_urls.join(","),
            own: own_urls.join(","),
        }),
        (None, None) if known.is_some() => Ok(None),
        (None, None) => Err(RebuildError::NotListed {
            urls: own_urls.join(","),
        }),
    }
}

#[cfg(test)]
mod rebuild_test;
