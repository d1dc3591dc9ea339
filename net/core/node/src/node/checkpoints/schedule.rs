//! Collects the inputs of the checkpoint [`policy`], and tracks whether a checkpoint is blocked or late.

use super::page_file::PageFile;
use super::policy::{self, AppendRate, DiskTime, Due, Inputs};
use crate::node::storage::Storage;
use crate::node::{CheckpointOptions, Turn};
use reeve_engine::btree::{TreeId, View};
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::wal::{Space, Statistics};

/// How long a due checkpoint waits for the WAL to catch up with the applied index before applying is paused.
const WAL_LAG_TIMEOUT_MS: u64 = 1000;

/// What the rest of the node is doing, as far as write-outs depend on it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    pub(crate) is_sweeping: bool,
    /// Bytes that a full sweep has copied since the last checkpoint started.
    pub(crate) swept_bytes: u64,
    pub(crate) is_migrating: bool,
    pub(crate) is_defragmenting: bool,
    /// Bytes that the running defragmentation pass has moved since the last checkpoint started.
    pub(crate) moved_bytes: u64,
    /// A defragmentation pass has ended and waits for its two checkpoints.
    pub(crate) is_pass_finished: bool,
    /// A snapshot is being installed.
    pub(crate) is_installing: bool,
    /// Applying waits for pages to be loaded.
    pub(crate) waits_for_pages: bool,
    /// The node follows its load.
    pub(crate) follows_load: bool,
    /// On a volume at its IOPS limit, the bytes that even the smallest write counts as.
    pub(crate) min_write_charge: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    options: CheckpointOptions,
    /// The most recently started checkpoint is identical to its predecessor, so a further checkpoint would free no pages.
    matches_previous: bool,
    /// The WAL's statistics when the last checkpoint started.
    wal_at_last_checkpoint: Statistics,
    /// Bytes replayed at startup; reset when a checkpoint that contains them starts. They count as WAL growth, because otherwise a
    /// member that is killed repeatedly would have a longer replay each time.
    replayed_bytes: u64,
    /// The time since which a due checkpoint has been blocked because the applied index is ahead of this member's durable WAL.
    wal_lag_since_ms: Option<u64>,
    /// The last index of the WAL, and when it was appended.
    last_wal_append: (u64, u64),
    /// Whether the member was idle at the last check.
    was_member_idle: bool,
    /// When the last checkpoint started, or when the state was last seen unchanged since then.
    unchanged_at_ms: u64,
    append_rate: AppendRate,
    /// When the last checkpoint started.
    started_at_ms: u64,
    /// When it should end, so that the page file stays fresh.
    fresh_until_ms: u64,
    disk_time: DiskTime,
}

impl Schedule {
    pub(super) fn new(options: CheckpointOptions, replayed_bytes: u64) -> Self {
        Schedule {
            options,
            replayed_bytes,
            ..Schedule::default()
        }
    }

    /// Records the start of a checkpoint, and whether it differs from its predecessor.
    pub(super) fn started(&mut self, storage: &Storage, has_changed: bool, now_ms: u64) {
        self.wal_at_last_checkpoint = storage.wal.statistics();
        self.replayed_bytes -= self.replayed_bytes(storage);
        self.matches_previous = !has_changed;
        self.fresh_until_ms = self.unchanged_at_ms + policy::FRESH_END_MS;
        (self.started_at_ms, self.unchanged_at_ms) = (now_ms, now_ms);
    }

    /// Records the end of a checkpoint that has waited this long for the disk.
    pub(super) fn ended(&mut self, waited_ms: u64) {
        self.disk_time.record(waited_ms);
    }

    /// The time that the running checkpoint has used, and the total that it may use to keep the page file fresh. `None` if it
    /// started too late for that.
    pub(super) fn time_to_stay_fresh(&self, now_ms: u64) -> Option<(u64, u64)> {
        let total_ms = self.fresh_until_ms.checked_sub(self.started_at_ms)?;
        Some((now_ms.saturating_sub(self.started_at_ms), total_ms))
    }

    /// Whether a checkpoint would now release little WAL and memory, compared with the pages that every checkpoint writes.
    fn is_small(&self, storage: &Storage) -> bool {
        let wal_bytes = self.written_wal_bytes(storage) + self.replayed_bytes(storage);
        wal_bytes + storage.store.dirty_bytes() < policy::SMALL_CHECKPOINT_BYTES
    }

    pub(super) fn set_options(&mut self, options: CheckpointOptions) {
        self.options = options;
    }

    pub(super) fn file_replaced(&mut self) {
        self.matches_previous = false;
    }

    /// Whether another checkpoint may free space, by recording new changes or by replacing the older checkpoint.
    pub(super) fn would_checkpoint_help(&self, storage: &Storage) -> bool {
        storage.has_changed_since_checkpoint() || !self.matches_previous
    }

    /// Whether the member is idle: nothing was appended to the WAL for `quiet_ms`.
    pub(crate) fn is_member_idle(&self, storage: &Storage) -> bool {
        self.was_member_idle && self.last_wal_append.0 == storage.wal.last_index()
    }

    /// Tracks the age of the changes and whether the member is idle, and seals the WAL if it is.
    pub(super) fn observe(&mut self, storage: &mut Storage, now_ms: u64) {
        let last = storage.wal.last_index();
        self.append_rate.observe(last, now_ms);
        let (previous_last_index, since) = self.last_wal_append;
        if previous_last_index != last || storage.wal.is_pending() {
            self.last_wal_append = (last, now_ms);
        }
        let is_member_idle =
            previous_last_index == last && now_ms.saturating_sub(since) >= self.options.quiet_ms;
        self.was_member_idle = is_member_idle;
        if is_member_idle {
            // Once the WAL is sealed, corruption at its end is not mistaken for a torn write.
            storage.wal.seal();
        }
        if !storage.has_changed_since_checkpoint() {
            self.unchanged_at_ms = now_ms;
        }
    }

    /// Why a checkpoint is due, if one is.
    pub(super) fn due(
        &self,
        storage: &Storage,
        file: &PageFile,
        activity: &Activity,
        is_throttled: bool,
        now_ms: u64,
    ) -> Option<Due> {
        let applied = storage.state().applied_index;
        // The time does not count during the replay at startup, which a checkpoint would slow down.
        let is_replaying = storage.is_replaying() && applied < storage.wal.last_index();
        let counts_time = activity.follows_load && !is_replaying;
        // Background work has its own limits. Its remaining dirty pages are written when it has ended.
        let has_background_work =
            activity.is_sweeping || activity.is_migrating || activity.is_defragmenting;
        let has_changed = storage.entries_since_checkpoint() > 0
            || (storage.store.dirty_bytes() > 0 && !has_background_work);
        let is_idle = self.was_member_idle && storage.pipeline.is_idle();
        let older_index = storage.store.oldest_checkpoint().applied_index;

        let inputs = Inputs {
            store_bytes: storage.store.used_bytes(),
            keys: key_count(storage),
            dirty_bytes: storage.store.dirty_bytes(),
            settled_bytes: storage.store.settled_bytes(),
            unsettled_bytes: storage.store.unsettled_bytes(),
            wal_bytes: self.written_wal_bytes(storage),
            counted_wal_bytes: self.counted_wal_bytes(storage),
            replayed_bytes: self.replayed_bytes(storage),
            entries_since_newer: storage.entries_since_checkpoint(),
            entries_since_older: applied.saturating_sub(older_index),
            moved_bytes: if is_throttled {
                activity.moved_bytes
            } else {
                0
            },
            swept_bytes: if file.awaits_written_pages(storage) {
                0
            } else {
                activity.swept_bytes
            },
            is_idle: self.was_member_idle,
            is_wal_full: storage.wal.space() == Space::Full,
            short_segment_bytes: (storage.is_segment_short())
                .then(|| storage.wal.segment_space().segment),
            is_disk_full: storage.is_disk_full(),
            needs_free_pages: file.is_short_of_pages(&storage.store) || file.awaits_checkpoint,
            can_free_space: self.would_checkpoint_help(storage),
            is_pass_finished: activity.is_pass_finished,
            age_ms: (counts_time && has_changed)
                .then(|| now_ms.saturating_sub(self.unchanged_at_ms)),
            idle_ms: (counts_time && is_idle)
                .then(|| now_ms.saturating_sub(self.last_wal_append.1)),
            holds_segments: is_idle
                && older_index < applied
                && storage.wal.has_old_segment_after(older_index),
            is_small: self.is_small(storage),
            is_quiet: self.append_rate.is_quiet(),
            is_within_disk_share: now_ms >= self.started_at_ms + self.disk_time.interval_ms(),
        };
        policy::due(&self.options, &inputs)
    }

    /// Bytes written to the WAL since the last checkpoint started.
    pub(super) fn written_wal_bytes(&self, storage: &Storage) -> u64 {
        (storage.wal.statistics().blocks - self.wal_at_last_checkpoint.blocks) * BLOCK_BYTES as u64
    }

    /// WAL bytes that count towards the next checkpoint. Padding takes disk space but no replay time, so some of it is exempt.
    fn counted_wal_bytes(&self, storage: &Storage) -> u64 {
        let before = self.wal_at_last_checkpoint.padding_bytes;
        let padding = storage.wal.statistics().padding_bytes - before;
        self.written_wal_bytes(storage) - padding.min(self.options.padding_bytes)
    }

    /// Tracks whether an urgent checkpoint is blocked by applied entries that this member's WAL has not fsynced yet.
    pub(super) fn track_wal_lag(
        &mut self,
        storage: &Storage,
        due: Option<Due>,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let applied = storage.state().applied_index;
        // A checkpoint that is merely convenient must not stop reads and events during a stall of the WAL.
        let is_old = now_ms.saturating_sub(self.unchanged_at_ms) >= policy::MAX_AGE_MS;
        let is_urgent = due.is_some_and(|due| due.is_required() && (!due.is_timed || is_old));
        let since = &mut self.wal_lag_since_ms;
        if is_urgent && applied > storage.wal.durable_index() {
            since.get_or_insert(now_ms);
        } else {
            // Applying may have been paused.
            turn.work_left |= since.take().is_some();
        }
    }

    /// Whether applying is paused until the WAL catches up with the applied index. Under constant load, a member whose disk is
    /// slower than the quorum's would otherwise never catch up: no checkpoint could start, and the WAL would grow without bound.
    pub(super) fn awaits_wal(&self, storage: &Storage, now_ms: u64) -> bool {
        let since = self.wal_lag_since_ms;
        since.is_some_and(|since| now_ms >= since + WAL_LAG_TIMEOUT_MS)
            && !storage.pipeline.is_inside_entry()
            && storage.wal.space() != Space::Full
    }

    /// Bytes replayed at startup. This is 0 until the replay has finished, because a checkpoint would slow the replay down.
    fn replayed_bytes(&self, storage: &Storage) -> u64 {
        if storage.is_replaying() {
            0
        } else {
            self.replayed_bytes
        }
    }

    /// Whether the running checkpoint has to speed up to keep the replay after a crash short.
    pub(super) fn is_urgent(&self, storage: &Storage, file: &PageFile) -> bool {
        self.is_late(storage, file) && policy::has_many_keys(key_count(storage))
    }

    /// Whether the running write-out is past its deadline.
    pub(super) fn is_late(&self, storage: &Storage, file: &PageFile) -> bool {
        file.has_job() && {
            let (counted, deadline) = self.wal_deadline(storage, file);
            counted >= deadline
        }
    }

    /// The WAL bytes that count towards the next checkpoint, and the value of that count by which the running write-out should end.
    /// A write-back or spill only has to end before the next checkpoint is due.
    pub(super) fn wal_deadline(&self, storage: &Storage, file: &PageFile) -> (u64, u64) {
        let options = &self.options;
        let (used, keys) = (storage.store.used_bytes(), key_count(storage));
        let deadline = if file.is_checkpointing() {
            policy::checkpoint_deadline(options, used, keys)
        } else {
            policy::wal_interval(options, used, keys)
        };
        (self.counted_wal_bytes(storage), deadline)
    }
}

/// The number of live keys, or 0 if the root page is not in memory.
fn key_count(storage: &Storage) -> u64 {
    (storage.store.count_live(TreeId::Keys, &[], None)).unwrap_or(0)
}
