//! The settings that the host changes while the node runs, as its watchers, memory, quota and round trips change. All others are
//! [options](crate::NodeOptions).

use crate::node::{AutoCompaction, CompactionSchedule, Node};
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

    /// Reports the bytes that are left of the space quota, or 0 if there is none. The fewer they are, the more a sweep slows writers.
    pub fn set_free_quota(&mut self, bytes: u64) {
        self.storage.sweep_debt.set_free_quota(bytes);
    }

    /// Changes the retention of automatic compaction. `None` turns it off.
    pub fn set_auto_compaction(&mut self, mode: Option<AutoCompaction>) {
        if mode != self.options.auto_compaction {
            self.options.auto_compaction = mode;
            self.auto_compaction = mode.map(CompactionSchedule::new);
        }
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
