//! The node's state, as the host can read it.

use super::members::is_alone;
use super::{HandoverWait, Node, RevisionAge, SpaceUsage, Stall};
use crate::ApplyWait;
use crate::membership::FOUNDING_TERM;
use bytes::Bytes;
use reeve_engine::alarms::AlarmTable;
use reeve_engine::auth::AuthState;
use reeve_engine::btree::Reader;
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::lease::Lessor;
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::State;
use reeve_engine::origin::LogOrigin;
use reeve_raft::{ConfigurationState, MemberId, PeerStatus};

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
    /// Bytes of the page file that are in use, except for the tombstones at the compacted revision.
    pub used_bytes: u64,
    /// Whether the disk is full, so that requests that grow the store must be rejected.
    pub no_space: bool,
    /// Whether applying has been stalled for a while by lack of disk space.
    pub waits_for_space: bool,
    /// Whether this member is a learner.
    pub learner: bool,
    /// Whether the cluster version is committed.
    pub version_settled: bool,
    /// Whether auth is enabled, and the auth revision.
    pub auth: AuthState,
}

impl<D: Disk> Node<D> {
    /// The node's current status.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            term: self.raft.term(),
            leader: self.raft.leader().unwrap_or(0),
            committed: self.raft.commit_index(),
            applied: self.raft.applied_index(),
            // Every acknowledged write was published before its response.
            local_reads_valid: self.raft.local_reads_valid(),
            file_bytes: self.storage.store.occupied_bytes(),
            used_bytes: self.storage.reported_bytes(),
            no_space: self.storage.is_disk_full(),
            waits_for_space: self.admission.waits_for_space(),
            learner: self.members().is_learner(self.options.member_id),
            version_settled: self.member_records().version.is_some(),
            auth: self.storage.pipeline.applier().auth(),
        }
    }

    /// The disk, so that the host can wait for its I/O completions.
    pub fn disk(&self) -> &D {
        &self.disk.inner
    }

    /// What this member has been waiting for, if it has made no progress for three election timeouts.
    #[must_use]
    pub fn stall(&self) -> Option<Stall> {
        self.progress.stall()
    }

    /// Whether this member cannot serve current reads while another one leads, so that its clients should use another member.
    #[must_use]
    pub fn is_left_behind(&self) -> bool {
        self.progress.is_left_behind()
    }

    /// This member's leader rank.
    #[must_use]
    pub fn leader_rank(&self) -> u32 {
        self.progress.ranks.host.rank
    }

    /// On a leader, why each voter of a better leader rank does not lead.
    #[must_use]
    pub fn handover_waits(&self) -> Vec<HandoverWait> {
        self.progress.ranks.waits(&self.raft)
    }

    /// On a leader, the order in which the leader ranks prefer a successor; lower is better. Without ranks, all peers are equal.
    #[must_use]
    pub fn successor_order(&self, peer: &PeerStatus) -> u64 {
        self.progress.ranks.successor_order(peer)
    }

    /// Whether a planned transfer has just begun in a cluster with leader ranks.
    #[must_use]
    pub fn expects_new_leader(&self) -> bool {
        self.progress.ranks.expects_new_leader()
    }

    /// Creates a reader of the store. Each reactor thread needs its own.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.storage.store.reader()
    }

    /// The replicated state, including entries that are applied but not yet published.
    #[must_use]
    pub fn state(&self) -> State {
        self.storage.state()
    }

    /// This member's view of the leases.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.leases.lessor
    }

    /// The voters and learners as of the applied index. Empty on a joining member until it has applied the first entries or a
    /// snapshot.
    #[must_use]
    pub fn members(&self) -> &ConfigurationState {
        self.raft.configuration()
    }

    /// The member records, the removed IDs and the cluster version, as of the applied index. [`Turn::members`](super::Turn::members) reports all changes
    /// except those to names, client URLs and the version.
    #[must_use]
    pub fn member_records(&self) -> &MemberTable {
        self.storage.pipeline.members()
    }

    /// Whether this is the only member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        is_alone(&self.raft)
    }

    /// Whether a group commit is in flight.
    #[must_use]
    pub fn is_syncing_wal(&self) -> bool {
        self.storage.wal.is_committing()
    }

    /// Whether this member was removed from the cluster. If so, it can no longer take part in the cluster and its data is obsolete.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let removed = &self.member_records().removed;
        removed.contains(&self.options.member_id)
    }

    /// Bytes written to the WAL since startup, including padding.
    #[must_use]
    pub fn total_wal_bytes(&self) -> u64 {
        self.storage.wal.statistics().blocks * BLOCK_BYTES as u64
    }

    /// The revision up to which compacted history has been swept. Dead rows in pages with mostly live rows may remain until the
    /// member is idle.
    #[must_use]
    pub fn reclaimed_revision(&self) -> i64 {
        self.background.housekeeping.reclaimed_revision()
    }

    /// How much of the store is current keys, and how much is history.
    #[must_use]
    pub fn space_usage(&self) -> SpaceUsage {
        SpaceUsage::of(&self.storage, self.auto_compaction.by_space.is_active())
    }

    /// Whether compaction by space keeps the store within the quota, so that the host must not reject writes because of the quota.
    /// If they have to wait, [`propose`](Self::propose) says so.
    #[must_use]
    pub fn can_make_room(&self) -> bool {
        self.auto_compaction.by_space.can_make_room()
    }

    /// How long revisions have existed, oldest first, for [`restore_revision_ages`](Self::restore_revision_ages).
    #[must_use]
    pub fn revision_ages(&self, now_ms: u64) -> Vec<RevisionAge> {
        (self.auto_compaction.ages).saved(self.storage.state().revision, now_ms)
    }

    /// On a leader, the members that receive a snapshot or the entries after it.
    pub fn catching_up(&self) -> impl Iterator<Item = super::CatchUpStatus> + '_ {
        self.outgoing.statuses()
    }

    /// Whether a defragmentation is running.
    #[must_use]
    pub fn is_defragmenting(&self) -> bool {
        self.background.defragmentation.is_running()
    }

    /// The highest command format that may be proposed, as of the applied index; 0 until the cluster version is set.
    #[must_use]
    pub fn agreed_format(&self) -> u64 {
        self.storage.pipeline.agreed_format()
    }

    /// The cluster's settings, as of the applied index.
    #[must_use]
    pub fn settings(&self) -> &reeve_engine::settings::StoredSettings {
        self.storage.pipeline.applier().settings()
    }

    /// The random number that tells this cluster from every other one, even from another restore of the same snapshot with the same
    /// cluster ID. It is 0 until all members support it.
    #[must_use]
    pub fn cluster_identity(&self) -> u64 {
        self.storage.pipeline.applier().identity()
    }

    /// The origin of this member's log; `None` while it has none, or waits for its first snapshot to be installed.
    #[must_use]
    pub fn origin(&self) -> Option<LogOrigin> {
        let (applier, wal) = (self.storage.pipeline.applier(), &self.storage.wal);
        let (state, mut origin) = (applier.state(), applier.origin());
        if state.digest.since == 0 && state.applied_term <= FOUNDING_TERM {
            if wal.last_index() == 0 || wal.first_index() > state.applied_index + 1 {
                return None;
            }
            if wal.term_of(wal.last_index()) == Some(FOUNDING_TERM) {
                origin.founding_entries = wal.last_index();
            }
        }
        Some(origin)
    }

    /// The keys that unpublished entries may attach to these leases, up to at least the read index of every completed
    /// [confirmation](Self::confirm_auth_state). `None` if they are unknown or too many.
    #[must_use]
    pub fn pending_lease_keys(&self, leases: &[i64]) -> Option<Vec<Bytes>> {
        self.reads.pending_lease_keys(leases)
    }

    /// Whether the leader has reported an auth change that this member has not applied.
    #[must_use]
    pub fn is_auth_state_outdated(&self) -> bool {
        self.reads.auth.is_outdated(self.raft.applied_index())
    }

    /// The active alarms, as of the applied index.
    #[must_use]
    pub fn alarms(&self) -> &AlarmTable {
        self.storage.pipeline.applier().alarms()
    }

    /// The members known to differ from the majority; normally empty. ID 0 means that members differ and there is no majority. This
    /// is in-memory state; the replicated result is in [`alarms`](Self::alarms).
    pub fn differing_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.corruption_checks.differing_members()
    }

    /// The Raft state machine, for inspection.
    #[must_use]
    pub fn consensus(&self) -> &reeve_raft::Raft {
        &self.raft
    }

    /// The number and the total size of the requests of other members that were applied since the last call.
    pub fn take_foreign_commands(&mut self) -> (u64, u64) {
        let totals = std::mem::take(&mut self.storage.pipeline.foreign_commands);
        (totals.count, totals.bytes)
    }

    /// What committed entries have been waiting for since the last turn, if there are any.
    #[must_use]
    pub fn apply_wait(&self) -> Option<ApplyWait> {
        if self.incoming.is_installing() {
            return Some(ApplyWait::Snapshot);
        }
        let pipeline = &self.storage.pipeline;
        (self.applying.wait()).filter(|_| !pipeline.is_idle() || pipeline.is_dirty())
    }

    /// While a checkpoint is being written, the applied index of the one before it.
    #[must_use]
    pub fn superseded_checkpoint(&self) -> Option<u64> {
        let is_running = self.checkpoints.file.is_checkpointing();
        is_running.then(|| self.storage.store.newest_checkpoint().applied_index)
    }

    /// Takes the entries that were applied since the last call. The first call starts collecting them, as does the first call
    /// after a snapshot was installed.
    pub fn take_applied_entries(&mut self) -> std::vec::Drain<'_, crate::AppliedEntry> {
        self.storage.pipeline.take_applied_entries()
    }
}
