//! Connects the node to the checkpoint [`policy`]: collects the inputs, and tracks whether a checkpoint is blocked or late.

use super::policy::{self, Inputs, TimedInputs};
use crate::CheckpointReason;
use crate::node::{Node, Turn};
use reeve_engine::btree::{TreeId, View};
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::pages::CheckpointJob;
use reeve_engine::wal::Space;

/// How long a due checkpoint waits for the WAL to catch up with the applied index before applying is paused.
const WAL_LAG_TIMEOUT_MS: u64 = 1000;

impl<D: Disk> Node<D> {
    /// Tracks whether the member is idle, and seals the WAL if so.
    pub(super) fn update_idle(&mut self, now_ms: u64) {
        let last = self.wal.last_index();
        let (previous_last_index, since) = self.checkpoints.last_wal_append;
        if previous_last_index != last || self.wal.is_pending() {
            self.checkpoints.last_wal_append = (last, now_ms);
        }
        let is_member_idle = previous_last_index == last
            && now_ms.saturating_sub(since) >= self.options.checkpoints.quiet_ms;
        self.checkpoints.was_member_idle = is_member_idle;
        if is_member_idle {
            // Once the WAL is sealed, corruption at its end is not mistaken for a torn write.
            self.wal.seal();
        }
    }

    /// Why a checkpoint is due, if one is.
    pub(super) fn due_checkpoint(&self, now_ms: u64) -> Option<CheckpointReason> {
        let applied = self.pipeline.applier().state().applied_index;
        let inputs = Inputs {
            store_bytes: self.store.used_bytes(),
            keys: self.key_count(),
            dirty_bytes: self.store.dirty_bytes(),
            settled_bytes: self.store.settled_bytes(),
            unsettled_bytes: self.store.unsettled_bytes(),
            wal_bytes: self.written_wal_bytes(),
            counted_wal_bytes: self.counted_wal_bytes(),
            replayed_bytes: self.replayed_bytes(),
            entries_since_newer: self.entries_since_checkpoint(),
            entries_since_older: applied
                .saturating_sub(self.store.oldest_checkpoint().applied_index),
            moved_bytes: self.throttled_move_bytes(now_ms),
            swept_bytes: self.throttled_sweep_bytes(),
            is_idle: self.checkpoints.was_member_idle,
            is_wal_full: self.wal.space() == Space::Full,
            short_segment_bytes: (self.is_segment_short())
                .then(|| self.wal.segment_space().segment),
            is_disk_full: self.disk_space.is_full(),
            needs_free_pages: self.is_short_of_pages() || self.admission.awaits_checkpoint(),
            can_free_space: self.would_checkpoint_help(),
            is_pass_finished: self.defragmentation.wants_checkpoint(),
        };
        policy::checkpoint_reason(&self.options.checkpoints, &inputs)
    }

    /// Why a checkpoint is due because of the time, if one is. A checkpoint would slow down the replay at startup.
    pub(super) fn due_timed_checkpoint(&self, now_ms: u64) -> Option<CheckpointReason> {
        let applied = self.pipeline.applier().state().applied_index;
        let is_replaying = applied < self.applying.recovered_index().min(self.wal.last_index());
        if self.load.is_none() || is_replaying {
            return None;
        }
        // Background work has its own triggers. Its remaining dirty pages are written when it has ended.
        let has_background_work = !self.housekeeping.is_idle()
            || self.layout_migration.is_running()
            || self.is_defragmenting();
        let has_changed = self.entries_since_checkpoint() > 0
            || (self.store.dirty_bytes() > 0 && !has_background_work);
        let is_idle = self.checkpoints.was_member_idle && self.pipeline.is_idle();
        policy::timed_reason(&TimedInputs {
            age_ms: has_changed.then(|| now_ms.saturating_sub(self.checkpoints.unchanged_at_ms)),
            idle_ms: is_idle.then(|| now_ms.saturating_sub(self.checkpoints.last_wal_append.1)),
            wal_bytes: self.written_wal_bytes(),
            unsettled_bytes: self.store.unsettled_bytes(),
            holds_segments: self.store.oldest_checkpoint().applied_index < applied
                && self.has_old_segments(),
        })
    }

    /// Bytes that count towards [`policy::move_limit`]; 0 while no client writes, because the limit exists only to protect write
    /// latency.
    fn throttled_move_bytes(&self, now_ms: u64) -> u64 {
        if self.should_throttle(now_ms) {
            self.defragmentation.moved_bytes()
        } else {
            0
        }
    }

    /// Whether defragmentation has to wait for a checkpoint to start.
    pub(in crate::node) fn is_over_move_limit(&self, now_ms: u64) -> bool {
        self.throttled_move_bytes(now_ms) >= policy::move_limit(&self.options.checkpoints)
    }

    /// Bytes that count towards [`policy::sweep_limit`]. On a full disk the sweep frees space, so it must not wait for a checkpoint
    /// that may be impossible to write.
    fn throttled_sweep_bytes(&self) -> u64 {
        if self.awaits_written_pages() {
            0
        } else {
            self.housekeeping.swept_bytes()
        }
    }

    /// Whether a full sweep has to wait for a checkpoint to start.
    pub(in crate::node) fn is_over_sweep_limit(&self) -> bool {
        let (used, unsettled) = (self.store.used_bytes(), self.store.unsettled_bytes());
        self.throttled_sweep_bytes()
            >= policy::sweep_limit(&self.options.checkpoints, used, unsettled)
    }

    /// Bytes written to the WAL since the last checkpoint started.
    pub(in crate::node) fn written_wal_bytes(&self) -> u64 {
        (self.wal.statistics().blocks - self.checkpoints.wal_at_last_checkpoint.blocks)
            * BLOCK_BYTES as u64
    }

    /// WAL bytes that count towards the next checkpoint. Padding takes disk space but no replay time, so some of it is exempt.
    fn counted_wal_bytes(&self) -> u64 {
        let before = self.checkpoints.wal_at_last_checkpoint.padding_bytes;
        let padding = self.wal.statistics().padding_bytes - before;
        self.written_wal_bytes() - padding.min(self.options.checkpoints.padding_bytes)
    }

    /// Tracks whether a due checkpoint is blocked by applied entries that this member's WAL has not fsynced yet.
    pub(super) fn track_wal_lag(&mut self, is_due: bool, now_ms: u64, turn: &mut Turn) {
        let applied = self.pipeline.applier().state().applied_index;
        let since = &mut self.checkpoints.wal_lag_since_ms;
        if is_due && applied > self.wal.durable_index() {
            since.get_or_insert(now_ms);
        } else {
            // Applying may have been paused.
            turn.work_left |= since.take().is_some();
        }
    }

    /// Whether applying is paused until the WAL catches up with the applied index. Under constant load, a member whose disk is
    /// slower than the quorum's would otherwise never catch up: no checkpoint could start, and the WAL would grow without bound.
    pub(in crate::node) fn awaits_wal(&self, now_ms: u64) -> bool {
        let since = self.checkpoints.wal_lag_since_ms;
        since.is_some_and(|since| now_ms >= since + WAL_LAG_TIMEOUT_MS)
            && self.checkpoints.job.is_none()
            && !self.pipeline.is_inside_entry()
            && self.wal.space() != Space::Full
    }

    /// Bytes replayed at startup. This is 0 until the replay has finished, because a checkpoint would slow the replay down.
    pub(super) fn replayed_bytes(&self) -> u64 {
        let is_applied =
            self.pipeline.applier().state().applied_index >= self.applying.recovered_index();
        if is_applied {
            self.checkpoints.replayed_bytes
        } else {
            0
        }
    }

    /// The number of live keys, or 0 if the root page is not in memory.
    fn key_count(&self) -> u64 {
        self.store.count_live(TreeId::Keys, &[], None).unwrap_or(0)
    }

    /// Whether the running checkpoint has to speed up to keep the replay after a crash short.
    pub(super) fn is_checkpoint_urgent(&self) -> bool {
        self.is_checkpoint_late() && policy::has_many_keys(self.key_count())
    }

    /// Whether the running write-out is past its deadline.
    pub(in crate::node) fn is_checkpoint_late(&self) -> bool {
        self.checkpoints.job.is_some() && {
            let (counted, deadline) = self.wal_deadline();
            counted >= deadline
        }
    }

    /// The WAL bytes that count towards the next checkpoint, and the value of that count by which the running write-out should end.
    /// A write-back or spill only has to end before the next checkpoint is due.
    pub(in crate::node) fn wal_deadline(&self) -> (u64, u64) {
        let options = &self.options.checkpoints;
        let (used, keys) = (self.store.used_bytes(), self.key_count());
        let job = self.checkpoints.job.as_ref();
        let deadline = if job.is_some_and(CheckpointJob::is_checkpoint) {
            policy::checkpoint_deadline(options, used, keys)
        } else {
            policy::wal_interval(options, used, keys)
        };
        (self.counted_wal_bytes(), deadline)
    }
}
