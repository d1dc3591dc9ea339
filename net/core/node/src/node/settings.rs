//! Entry points through which the host adjusts a running node, and reports loaded pages.

use super::iops_limit::IopsLimit;
use super::{LogRetention, Node};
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

    /// Changes [`CheckpointOptions::dirty_bytes`](super::CheckpointOptions::dirty_bytes), and the limits on memory that follow from it.
    #[doc(hidden)]
    pub fn set_dirty_bytes(&mut self, bytes: u64) {
        self.checkpoints.set_dirty_bytes(bytes);
    }

    /// Reports that the pages in [`Turn::faults`](super::Turn::faults) were loaded.
    pub fn pages_arrived(&mut self) {
        self.applying.resume();
    }

    /// Makes the node release memory and WAL space when its load is low, and write checkpoints by time as well as by size.
    #[doc(hidden)]
    pub fn follow_load(&mut self, retention: LogRetention) {
        self.retention.follow_load(retention);
    }

    /// Reports whether a peer is unreachable. A follower then retains entries too, in case it becomes the leader.
    #[doc(hidden)]
    pub fn set_has_unreachable_peer(&mut self, has_unreachable_peer: bool) {
        self.retention
            .set_has_unreachable_peer(has_unreachable_peer);
    }

    /// Sets whether all space of compacted history is reclaimed, regardless of the cost.
    pub fn save_space(&mut self, saves_space: bool) {
        self.background.housekeeping.save_space(saves_space);
        self.storage.sweep_debt.set_near_quota(saves_space);
    }

    /// Reports the bytes that are left of the space quota, or 0 if there is none. The fewer they are, the more a sweep slows writers.
    #[doc(hidden)]
    pub fn set_free_quota(&mut self, bytes: u64) {
        self.storage.sweep_debt.set_free_quota(bytes);
    }

    /// Starts a defragmentation, which returns unused space in the page file to the file system. Does nothing if one is running.
    pub fn defragment(&mut self) {
        let tasks = &mut self.background;
        (tasks.defragmentation).start(&mut tasks.housekeeping, &mut self.storage.store);
    }

    /// Sets the wall clock, in milliseconds since the Unix epoch. Read it after receiving the requests that are proposed next.
    /// `stepped_from_ms` is what the clock would show if it had not stepped since the last call. A node without a wall clock
    /// proposes neither time marks nor a cluster identity.
    pub fn set_wall_clock(&mut self, time_ms: i64, stepped_from_ms: Option<i64>) {
        self.time_marks
            .set_clock(&self.raft, time_ms, stepped_from_ms);
    }

    /// Gives the cluster a new identity once this member leads it, as `--force-new-cluster` does.
    pub fn renew_cluster_identity(&mut self) {
        self.version_proposals.has_left_cluster = true;
    }

    /// Makes this member write lease checkpoints while it leads, once the cluster has agreed on their format.
    #[doc(hidden)]
    pub fn enable_lease_checkpoints(&mut self) {
        self.leases.checkpoints.is_enabled = true;
    }

    /// Replaces the minute to which lease checkpoints are precise, so that a short simulation has some. All members must agree.
    #[doc(hidden)]
    pub fn set_lease_checkpoint_precision(&mut self, milliseconds: u64) {
        self.leases.checkpoints.precision_ms = milliseconds;
    }

    /// Sets this member's part in follower commit, which is off by default.
    pub fn set_follower_commit(&mut self, mode: FollowerCommit) {
        self.raft.set_follower_commit(mode);
    }

    /// Sets this member's leader rank; the default is 0. A leader hands over to a fit voter of a lower rank.
    #[doc(hidden)]
    pub fn set_leader_rank(&mut self, rank: u32) {
        self.progress.ranks.host.rank = rank;
    }

    /// Turns off the detection of an IOPS limit, so that commits and checkpoints are never delayed for one.
    pub fn ignore_iops_limit(&mut self) {
        self.iops_limit = IopsLimit::disabled();
    }

    /// Reports that the pages in [`Turn::background_faults`](super::Turn::background_faults) were loaded.
    pub fn background_pages_arrived(&mut self) {
        self.outgoing.pages_arrived();
        self.background.waits_for_pages = false;
    }
}
