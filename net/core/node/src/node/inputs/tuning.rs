//! The settings that the host changes while the node runs, as its watchers, memory, quota and round trips change. All others are
//! [options](crate::NodeOptions).

use crate::node::{AutoCompaction, Node, RevisionAge};
use reeve_engine::disk::Disk;
use reeve_raft::FollowerCommit;

impl<D: Disk> Node<D> {
    /// Sets whether watch events are collected for the roots that are published from now on. The default is `true`.
    pub fn keep_events(&mut self, keep: bool) {
        self.applying.publisher.events_mut().set_enabled(keep);
    }

    /// Limits the bytes of key-values in the response to a write, because that response is built in memory. A write whose response
    /// exceeds the limit is still applied.
    pub fn limit_responses(&mut self, bytes: u64) {
        self.storage.pipeline.set_response_limit(bytes);
    }

    /// Changes [`CheckpointOptions::dirty_bytes`](crate::CheckpointOptions::dirty_bytes), and the limits on memory that follow from it.
    pub fn set_dirty_bytes(&mut self, bytes: u64) {
        self.checkpoints.set_dirty_bytes(bytes);
    }

    /// Sets whether all space of compacted history is reclaimed, regardless of the cost.
    pub fn save_space(&mut self, saves_space: bool) {
        self.background.housekeeping.save_space(saves_space);
        self.storage.sweep_debt.set_near_quota(saves_space);
    }

    /// Sets the space quota, or 0 for none. The host enforces it. The less of it is left, the more a sweep slows writers.
    pub fn set_quota(&mut self, bytes: u64) {
        self.auto_compaction.by_space.quota = bytes;
    }

    /// Sets whether the oldest history is compacted when the store nears the quota. The default is `false`.
    pub fn set_compact_by_space(&mut self, is_enabled: bool) {
        self.auto_compaction.by_space.is_enabled = is_enabled;
    }

    /// Changes the retention. If it differs from the previous one, the leader compacts what has expired at once.
    pub fn set_auto_compaction(&mut self, retention: Option<AutoCompaction>) {
        self.auto_compaction.set_retention(retention);
    }

    /// Passes on the [`revision_ages`](Self::revision_ages) of an earlier run, plus the time that is known to have passed since.
    /// Call it before the first turn. The ages are those at the time 0 of the turns' clock.
    pub fn restore_revision_ages(&mut self, ages: &[RevisionAge]) {
        self.auto_compaction.ages.restore(ages);
    }

    /// Sets this member's part in follower commit, which is off by default.
    pub fn set_follower_commit(&mut self, mode: FollowerCommit) {
        self.raft.set_follower_commit(mode);
    }

    /// Changes the leader rank without a restart, so that a test can give ranks to a cluster in a known state.
    #[cfg(feature = "planted-bugs")]
    pub fn set_leader_rank(&mut self, rank: u32) {
        self.progress.ranks.host.rank = rank;
    }
}
