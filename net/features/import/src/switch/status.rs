//! The state of a member's migration, which the member persists and sends to its peers.

use crate::election::{Imported, Position, Report, Stage};
use crate::etcd::{Alarms, EtcdMember, Membership};
use crate::history::{Compactions, current_revision};
use reeve_datadir::failure::Failure;
use reeve_engine::members::MemberRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A member's election report, and the cluster state at the end of its Raft log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The election report.
    pub report: Report,
    /// The last entry of this member's own etcd log that is known to be committed. Its term is 0 if unknown.
    #[serde(default)]
    pub committed: Position,
    /// On the seed, the IDs of the members that elected it.
    #[serde(default)]
    pub(super) supporters: Vec<u64>,
    /// The term in which the Reeve cluster begins.
    pub(super) term: u64,
    pub(super) etcd_version: String,
    members: Vec<Peer>,
    pub(super) removed: BTreeSet<u64>,
    /// etcd's active alarms at the index in [`Imported::Committed`].
    pub(super) alarms: Alarms,
    /// The applied index and the revision of this member's etcd database.
    pub(super) database: (u64, i64),
    /// Set once the member has imported its data. A status that an earlier release stored lacks it.
    #[serde(default)]
    pub(super) sizes: Option<Sizes>,
    /// The compact revision of this member's etcd database, or 0.
    #[serde(default)]
    compacted: i64,
    /// The hash of that database, once a member with peers has imported it.
    #[serde(default)]
    pub hash: Option<VoterHash>,
    /// Another voter has had the same hash.
    #[serde(default)]
    pub is_compared: bool,
    /// Two voters that this member has found to have different data.
    #[serde(default)]
    pub dispute: Option<(u64, u64)>,
    /// The files are imported as a restore, in which every member keeps its data and its vote.
    #[serde(default)]
    pub(super) is_restore: bool,
    /// The members that have published client URLs in this member's etcd database. A status that an earlier release stored lacks them.
    #[serde(default)]
    started: BTreeSet<u64>,
}

/// The `HashKV` of an etcd member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterHash {
    /// The last revision that the hash covers, and the compact revision or 0.
    pub revisions: (i64, i64),
    /// The hash.
    pub value: u32,
}

impl VoterHash {
    /// Whether the hashes cannot be of one log: they cover the same revisions and differ, or the later one has missed a compaction.
    #[must_use]
    pub fn contradicts(self, other: VoterHash) -> bool {
        let (own, others) = (self.revisions, other.revisions);
        let (earlier, later) = (own.min(others), own.max(others));
        (own == others && self.value != other.value) || later.1 < earlier.1
    }
}

/// The size of a member's data before and after its import.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Sizes {
    pub(super) database_bytes: u64,
    pub(super) imported_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Peer {
    id: u64,
    name: String,
    peer_urls: Vec<String>,
    learner: bool,
}

impl Status {
    /// The status of a member that has imported nothing yet.
    pub(super) fn of(source: &EtcdMember) -> Result<Self, Failure> {
        let peer = |member: &MemberRecord| Peer {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            learner: member.learner,
        };
        Ok(Status {
            report: Report {
                cluster: source.identity.cluster_id,
                member: source.identity.member_id,
                position: source.position,
                voter_sets: source.membership.voter_sets.clone(),
                stage: Stage::Ready,
                imported: Imported::Nothing,
            },
            committed: Position {
                term: source.commit_term,
                index: source.commit,
            },
            supporters: Vec::new(),
            term: source.term,
            etcd_version: source.version.to_string(),
            members: source.membership.members.values().map(peer).collect(),
            removed: source.membership.removed.clone(),
            alarms: Alarms::default(),
            database: (source.applied, current_revision(&source.file)?),
            sizes: None,
            compacted: Compactions::read(&source.file)?.scheduled.max(0),
            hash: None,
            is_compared: false,
            dispute: None,
            is_restore: false,
            started: Membership::started(&source.file).unwrap_or_default(),
        })
    }

    /// This member's status once it has the same Raft log as `peer`.
    pub(super) fn with_log_of(&self, peer: &Status) -> Self {
        Status {
            report: Report {
                position: peer.report.position,
                voter_sets: peer.report.voter_sets.clone(),
                ..self.report.clone()
            },
            term: self.term.max(peer.term),
            members: peer.members.clone(),
            removed: peer.removed.clone(),
            ..self.clone()
        }
    }

    /// The revision of this member's etcd database, and its compact revision or 0.
    #[must_use]
    pub fn database_revisions(&self) -> (i64, i64) {
        (self.database.1, self.compacted)
    }

    /// Whether the two databases cannot have resulted from one log, in which each entry adds at most one revision.
    #[must_use]
    pub fn revision_contradicts(&self, peer: &Status) -> bool {
        let (older, newer) = (
            self.database.min(peer.database),
            self.database.max(peer.database),
        );
        newer.1 < older.1 || newer.1.abs_diff(older.1) > newer.0 - older.0
    }

    /// Whether this member's database equals that of `peer`, and is not from an earlier point in the log.
    #[must_use]
    pub fn confirms(&self, peer: &Status) -> bool {
        self.hash.is_some() && self.hash == peer.hash && self.database.0 >= peer.database.0
    }

    /// Whether `member` has served under etcd. `None` if it is not a member, or if this member is not known to have served.
    #[must_use]
    pub fn has_started(&self, member: u64) -> Option<bool> {
        let is_known = self.started.contains(&self.report.member)
            && self.members.iter().any(|peer| peer.id == member);
        is_known.then(|| self.started.contains(&member))
    }

    /// The bytes in use after this member's import; 0 before it.
    #[must_use]
    pub fn imported_bytes(&self) -> u64 {
        self.sizes.map_or(0, |sizes| sizes.imported_bytes)
    }

    /// The cluster's members according to this member's Raft log.
    #[must_use]
    pub fn members(&self) -> Vec<MemberRecord> {
        let record = |peer: &Peer| MemberRecord {
            name: peer.name.clone(),
            peer_urls: peer.peer_urls.clone(),
            learner: peer.learner,
            ..MemberRecord::bare(peer.id)
        };
        self.members.iter().map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::VoterHash;

    #[test]
    fn a_later_revision_without_an_earlier_compaction_is_a_contradiction() {
        let hash = |revisions, value| VoterHash { revisions, value };
        for (other, contradicts) in [
            (hash((20, 9), 1), false),
            (hash((20, 9), 2), true),
            (hash((20, 0), 2), false),
            (hash((19, 0), 2), false),
            (hash((21, 15), 2), false),
            (hash((21, 0), 2), true),
        ] {
            assert_eq!(hash((20, 9), 1).contradicts(other), contradicts);
            assert_eq!(other.contradicts(hash((20, 9), 1)), contradicts);
        }
    }
}
