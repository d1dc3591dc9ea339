//! A summary of the node's state, for the host.

use super::Node;
use reeve_engine::auth::AuthState;
use reeve_engine::disk::Disk;

/// The status of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Current term.
    pub term: u64,
    /// The leader's ID; 0 if none is known.
    pub leader: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The last entry whose effect is published.
    pub applied: u64,
    /// Whether reads of the published root are linearizable without a ReadIndex round.
    pub local_reads_valid: bool,
    /// Bytes of the page file that are in use or were freed. Preallocated space that was never used is not counted.
    pub file_bytes: u64,
    /// Bytes of the page file that are in use.
    pub used_bytes: u64,
    /// Whether the disk is full, so that requests that grow the store must be rejected.
    pub no_space: bool,
    /// See [`Self::waits_for_space`].
    #[deprecated(note = "use `waits_for_space`")]
    pub waits_for_room: bool,
    /// Whether this member is a learner.
    pub learner: bool,
    /// Whether the cluster version is committed.
    pub version_settled: bool,
    /// Whether auth is enabled, and the auth revision.
    pub auth: AuthState,
}

impl Status {
    /// Whether applying has been stalled for a while by lack of disk space.
    #[must_use]
    #[allow(deprecated, reason = "replaces direct use of the field")]
    pub fn waits_for_space(&self) -> bool {
        self.waits_for_room
    }
}

impl<D: Disk> Node<D> {
    /// The node's current status.
    #[allow(deprecated, reason = "fills in every field")]
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            term: self.raft.term(),
            leader: self.raft.leader().unwrap_or(0),
            committed: self.raft.commit_index(),
            applied: self.raft.applied_index(),
            // Every acknowledged write was published before its response.
            local_reads_valid: self.raft.local_reads_valid(),
            file_bytes: self.store.occupied_bytes(),
            used_bytes: self.store.used_bytes(),
            no_space: self.disk_space.is_full(),
            waits_for_room: self.waits_for_space(),
            learner: self.members().is_learner(self.options.member_id),
            version_settled: self.member_records().version.is_some(),
            auth: self.pipeline.applier().auth(),
        }
    }
}
