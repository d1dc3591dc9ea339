//! Reads the membership of an etcd cluster from the files of one member.

mod replay;

use super::messages::ConfState;
use super::release;
use super::v2::V2Store;
use super::wal::WalContents;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use reeve_engine::members::MemberRecord;
use replay::{Change, Etcd, State};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A Raft snapshot records the outcome of all earlier membership changes.
const UNDETERMINED: &str = "etcd's files do not show which of the last membership changes etcd accepted. Start etcd with \
                            --snapshot-count=1, write a few keys, and stop etcd with SIGTERM";

/// The membership as of the last entry of a Raft log.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The members by ID. Client URLs are left empty, because Reeve assumes that a member with client URLs has a Reeve WAL.
    pub members: BTreeMap<u64, MemberRecord>,
    /// The IDs of removed members.
    pub removed: BTreeSet<u64>,
    /// The voters at the commit index, and after each later membership change.
    pub voter_sets: Vec<Vec<u64>>,
}

/// etcd's JSON encoding of a member, or of a subset of its attributes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Attributes {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    learner: bool,
    #[serde(rename = "isPromote")]
    promote: bool,
    name: String,
}

impl Attributes {
    fn record(self, id: u64) -> MemberRecord {
        MemberRecord {
            name: self.name,
            peer_urls: self.peer_urls.unwrap_or_default(),
            learner: self.learner,
            ..MemberRecord::bare(id)
        }
    }
}

impl Membership {
    /// Reads the members from the same source as etcd, then applies the later membership changes in the WAL. Fails if the files do
    /// not determine the result.
    ///
    /// Before etcd 3.6 the source is the v2 store, because a database that was restored from a snapshot can still list the members
    /// of the original cluster.
    pub(super) fn read(
        file: &SnapshotFile,
        v2: &V2Store,
        wal: &WalContents,
        applied: u64,
        version: Version,
    ) -> Result<Self, Failure> {
        let changes = wal.entries.iter().map(Change::decode);
        let changes: Result<Vec<_>, _> = changes.filter_map(Result::transpose).collect();
        let changes = changes.map_err(|_| file.unreadable("a membership change in the WAL"))?;
        let after = |index| &changes[changes.partition_point(|change| change.index <= index)..];
        let is_current = Self::is_in_database(file, wal)?;
        let configuration = configuration_at_snapshot(v2, wal);
        let in_v2 = v2.cluster.as_ref().filter(|_| !is_current);
        let in_v2 = in_v2.map(|node| {
            Self::in_v2_store(node).ok_or_else(|| file.unreadable("a member in the v2 store"))
        });
        let (base, base_index) = match in_v2.transpose()? {
            _ if wal.is_unused_restore(applied) => (State::default(), 0),
            Some(membership) if !membership.members.is_empty() => {
                let learners = configuration.unwrap_or_default().learners;
                (membership.with_learners(&learners), wal.snapshot.index)
            }
            _ if !is_current && wal.snapshot.index == 0 => (State::default(), 0),
            _ => {
                let stored = Self::in_database(file)?;
                if let Some(configuration) = configuration
                    && let Some(id) = stored.stale_voter(&configuration, after(wal.snapshot.index))
                {
                    let what = format!(
                        "etcd lists member {id:x} as a voter, but it is not a voter in Raft: start etcd and run `etcdctl member \
                         remove {id:x}`"
                    );
                    return Err(Failure::at(&file.path, what));
                }
                (State::new(stored), applied)
            }
        };
        let etcd = Etcd {
            has_max_learners_flag: is_current,
            may_hide_learners: version < Version::WITH_FULL_CHECKS,
        };
        let membership = base.replay(after(base_index), wal.state.commit.max(applied), etcd);
        membership.ok_or_else(|| Failure::at(&file.path, UNDETERMINED))
    }

    /// Whether the database is the source of the membership, as it is since etcd 3.6.
    pub(super) fn is_in_database(file: &SnapshotFile, wal: &WalContents) -> Result<bool, Failure> {
        if let Some(is_older) = release::last_ran_before_3_6(wal) {
            return Ok(!is_older);
        }
        let members = Self::in_database(file)?.members;
        Ok(
            release::stored_version(file)? >= Some(Version::WITH_STORAGE_VERSION)
                && members.contains_key(&wal.metadata.member),
        )
    }

    /// Marks the members that are learners in Raft's configuration, which decides who votes.
    fn with_learners(mut self, learners: &[u64]) -> State {
        let mut hidden = BTreeSet::new();
        for member in self.members.values_mut() {
            if !member.learner && learners.contains(&member.id) {
                member.learner = true;
                hidden.insert(member.id);
            }
        }
        let mut state = State::new(self);
        state.hidden_learners = hidden;
        state
    }

    /// A voter that is neither in Raft's `configuration` nor added by the `later` changes. Such rows remain in a database after a
    /// restore with etcd 3.4, or after the update of a learner.
    fn stale_voter(&self, configuration: &ConfState, later: &[Change]) -> Option<u64> {
        let added = later.iter().filter(|change| change.adds_voter());
        let added = added.map(|change| &change.member);
        let known: BTreeSet<&u64> = added.chain(&configuration.voters).collect();
        self.voters().into_iter().find(|id| !known.contains(id))
    }

    fn voters(&self) -> Vec<u64> {
        let voters = self.members.values().filter(|member| !member.learner);
        voters.map(|member| member.id).collect()
    }

    /// The IDs of the members that have client URLs in the database. `None` if a record is unreadable.
    pub(crate) fn started(file: &SnapshotFile) -> Option<BTreeSet<u64>> {
        let mut started = BTreeSet::new();
        let read = file.each(schema::MEMBERS, |key, value| {
            let member = serde_json::from_slice::<Attributes>(value);
            let member = member.map_err(|_| file.unreadable("a member"))?;
            if member.client_urls.is_some_and(|urls| !urls.is_empty()) {
                started.extend(u64::from_str_radix(&String::from_utf8_lossy(key), 16));
            }
            Ok(())
        });
        read.is_ok().then_some(started)
    }

    fn in_database(file: &SnapshotFile) -> Result<Self, Failure> {
        let id = |key: &[u8]| {
            let id = u64::from_str_radix(&String::from_utf8_lossy(key), 16);
            id.map_err(|_| file.unreadable("a member ID"))
        };
        let mut membership = Self::default();
        file.each(schema::MEMBERS, |key, value| {
            let member = serde_json::from_slice::<Attributes>(value);
            let member = member.map_err(|_| file.unreadable("a member"))?;
            membership.members.insert(id(key)?, member.record(id(key)?));
            Ok(())
        })?;
        file.each(schema::MEMBERS_REMOVED, |key, _| {
            membership.removed.insert(id(key)?);
            Ok(())
        })?;
        Ok(membership)
    }

    /// Reads the membership from the directory `/0` of the v2 store.
    fn in_v2_store(cluster: &Value) -> Option<Self> {
        let children = |name: &str| {
            let children = cluster["Children"][name]["Children"].as_object();
            children.into_iter().flatten()
        };
        let mut membership = Self::default();
        for (id, node) in children("members") {
            let id = u64::from_str_radix(id, 16).ok()?;
            let part = |name: &str| {
                serde_json::from_str::<Attributes>(node["Children"][name]["Value"].as_str()?).ok()
            };
            let member = MemberRecord {
                name: part("attributes").unwrap_or_default().name,
                ..part("raftAttributes")?.record(id)
            };
            membership.members.insert(id, member);
        }
        for (id, _) in children("removed_members") {
            membership.removed.insert(u64::from_str_radix(id, 16).ok()?);
        }
        Some(membership)
    }
}

/// Raft's configuration at the last snapshot. `None` if it is unknown, or if some of the later entries were not read.
fn configuration_at_snapshot(v2: &V2Store, wal: &WalContents) -> Option<ConfState> {
    if wal.first_index > wal.snapshot.index.saturating_add(1) {
        return None;
    }
    if wal.snapshot.index == 0 {
        return Some(ConfState::default());
    }
    // etcd 3.4 writes it only to the snapshot file.
    let in_wal = wal.snapshot.configuration.as_ref();
    in_wal.or(v2.configuration.as_ref()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use replay::Action;

    #[test]
    fn a_listed_voter_must_be_known_to_raft() {
        let members = [1, 2, 3].map(|id| (id, MemberRecord::bare(id)));
        let listed = Membership {
            members: members.into(),
            ..Membership::default()
        };
        let configuration = ConfState {
            voters: vec![1],
            learners: vec![2],
        };
        let later = [
            (2, Action::Promote),
            (3, Action::Add(MemberRecord::bare(3))),
        ];
        let later = later.map(|(member, action)| Change {
            index: 9,
            member,
            action,
        });
        assert_eq!(listed.stale_voter(&configuration, &later), None);
        assert_eq!(listed.stale_voter(&configuration, &later[..1]), Some(3));
        assert_eq!(listed.stale_voter(&configuration, &later[1..]), Some(2));
    }
}
