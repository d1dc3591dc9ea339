//! When a checkpoint begins, and when it should be complete.

use crate::node::{Node, Turn};
use reeve_engine::btree::{TreeId, View};
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::pages::CheckpointJob;
use reeve_engine::wal::Space;

/// The part of the bytes in a store after which in the log there is a further checkpoint.
const LOG_PART: u64 = 6;

/// Bytes that this leaves out of account: what a checkpoint of a small store writes is little beside its log.
const SMALL_STORE: u64 = 256 << 20;

/// With more keys nearly every entry that a start applies needs pages of its own: it is left about a third as many.
const MANY_KEYS: u64 = 4_000_000;

/// A cheap checkpoint writes so many eighths more than is written anyway, at most.
const CHEAP_EIGHTHS: u64 = 3;

/// With no room for a further segment of the log, a checkpoint comes after this part of what is written else: those that
/// it makes superfluous become the next ones.
const LOG_PARTS_WHEN_FULL: u64 = 16;

/// Milliseconds for which a checkpoint waits for a moment at which the log has all that is applied.
const AHEAD_MS: u64 = 1000;

impl<D: Disk> Node<D> {
    pub(super) fn is_checkpoint_due(&mut self, now_ms: u64) -> bool {
        let last = self.wal.last_index();
        let (seen, since) = self.checkpoints.quiet_since;
        if seen != last || self.wal.is_pending() {
            self.checkpoints.quiet_since = (last, now_ms);
        }
        let options = &self.options.checkpoints;
        let is_quiet = seen == last && now_ms.saturating_sub(since) >= options.quiet_ms;
        self.checkpoints.was_quiet = is_quiet;
        if is_quiet {
            // From here on a damaged end of the log is not taken for the torn end of a crash.
            self.wal.seal();
        }
        self.store.dirty_bytes() >= options.dirty_bytes
            || self.counted_log_bytes() + self.inherited_bytes() >= self.log_between_checkpoints()
            || (self.wal.space() == Space::Full
                && self.written_log_bytes() >= options.log_bytes / LOG_PARTS_WHEN_FULL)
            || (is_quiet && self.entries_since_checkpoint() >= options.entries.max(1))
            || self.is_over_entries_limit()
            // The log is cut behind the older checkpoint: on a full disk that should not be an old one.
            || (is_quiet && self.is_disk_full && self.would_checkpoint_help())
            || ((self.is_short_of_pages() || self.admission.awaits_checkpoint())
                && self.would_checkpoint_help())
            || self.defragmentation.wants_checkpoint()
            || self.has_moved_enough(now_ms)
            || self.has_swept_enough()
    }

    fn is_over_entries_limit(&self) -> bool {
        let applied = self.pipeline.applier().state().applied_index;
        let behind = applied.saturating_sub(self.store.oldest_checkpoint().applied_index);
        behind >= self.options.checkpoints.entries_limit.max(1)
    }

    /// Bytes that the log has written since the last checkpoint began.
    pub(in crate::node) fn written_log_bytes(&self) -> u64 {
        (self.wal.statistics().blocks - self.checkpoints.log_at_last.blocks) * BLOCK_BYTES as u64
    }

    /// Those of them that bring the next one nearer. Padding takes room on the disk, but a start has nothing to apply for it.
    fn counted_log_bytes(&self) -> u64 {
        let before = self.checkpoints.log_at_last.padding_bytes;
        let padding = self.wal.statistics().padding_bytes - before;
        self.written_log_bytes() - padding.min(self.options.checkpoints.padding_bytes)
    }

    /// Takes note whether a checkpoint is held up by entries that others have made durable sooner than this member.
    pub(super) fn note_lead_over_log(&mut self, is_due: bool, now_ms: u64, turn: &mut Turn) {
        let applied = self.pipeline.applier().state().applied_index;
        let since = &mut self.checkpoints.ahead_since_ms;
        if is_due && applied > self.wal.durable_index() {
            since.get_or_insert(now_ms);
        } else {
            // Applying may have waited.
            turn.work_left |= since.take().is_some();
        }
    }

    /// Whether applying waits until the log has caught up. While clients go on writing, a disk that is slower than the others'
    /// never does by itself: there would be no checkpoint, and the log would grow without end.
    pub(in crate::node) fn awaits_own_log(&self, now_ms: u64) -> bool {
        let since = self.checkpoints.ahead_since_ms;
        since.is_some_and(|since| now_ms >= since + AHEAD_MS)
            && self.checkpoints.job.is_none()
            && !self.pipeline.is_inside_entry()
            && self.wal.space() != Space::Full
    }

    /// Whether a checkpoint writes little more than the pages that are to be written in advance, as while keys are loaded in
    /// their order. It takes the place of that then, unless there is little log to let go of.
    pub(super) fn is_checkpoint_cheap(&self) -> bool {
        let settled = self.store.settled_bytes();
        self.store.dirty_bytes() <= settled + settled / 8 * CHEAP_EIGHTHS
            && self.counted_log_bytes() >= self.options.checkpoints.log_bytes / 2
    }

    /// What the start has found in the log counts once it is applied: a checkpoint would only hold that up.
    pub(super) fn inherited_bytes(&self) -> u64 {
        let is_applied = self.pipeline.applier().state().applied_index >= self.recovered_index;
        if is_applied {
            self.checkpoints.inherited_bytes
        } else {
            0
        }
    }

    fn has_many_keys(&self) -> bool {
        let keys = self.store.count_live(TreeId::Keys, &[], None);
        keys.is_ok_and(|keys| keys > MANY_KEYS)
    }

    /// Whether a start would take too long if the checkpoint under way went on as it does.
    pub(super) fn is_checkpoint_urgent(&self) -> bool {
        self.is_checkpoint_late() && self.has_many_keys()
    }

    /// Bytes of the log after which a checkpoint begins.
    fn log_between_checkpoints(&self) -> u64 {
        let options = &self.options.checkpoints;
        let part = self.store.used_bytes().saturating_sub(SMALL_STORE) / LOG_PART;
        let limit = match self.has_many_keys() {
            true => options.log_limit / 10 * 3,
            false => options.log_limit,
        };
        part.max(options.log_bytes).min(limit)
    }

    /// Whether what is under way should be complete.
    pub(in crate::node) fn is_checkpoint_late(&self) -> bool {
        self.checkpoints.job.is_some() && {
            let (counted, late) = self.log_until_late();
            counted >= late
        }
    }

    /// Bytes of the log that count, and at how many what is under way should be complete: a checkpoint at half of those after which
    /// the next one begins (a quarter with many keys), and anything else when one is due.
    pub(in crate::node) fn log_until_late(&self) -> (u64, u64) {
        let job = self.checkpoints.job.as_ref();
        let parts = match job.is_some_and(CheckpointJob::is_checkpoint) {
            true if self.has_many_keys() => 4,
            true => 2,
            false => 1,
        };
        (
            self.counted_log_bytes(),
            self.log_between_checkpoints() / parts,
        )
    }
}
