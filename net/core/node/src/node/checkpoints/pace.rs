//! Throttles page file writes while clients are writing.
//!
//! A WAL fsync waits for everything already queued on the device, and a checkpoint can queue hundreds of megabytes. So while
//! clients write, pages are written at a steady rate in small batches (*slices*), and background work that dirties many pages
//! waits. There is no throttling when no client writes, or when memory, WAL space or disk space is running out.
//!
//! A single client's put takes little more than one fsync, so a slice adds noticeably to its latency, which it does not under a
//! thousand clients. With few clients, slices are therefore much smaller and the rate is lower, as long as the checkpoint or
//! write-back still meets its deadlines. A volume at its IOPS limit gets the lower rate too, but in large slices.

use super::page_file::{PageFile, SHRINK_STEP_BYTES, Slice};
use super::policy::background_dirty_limit;
use super::schedule::{Activity, Schedule};
use crate::node::storage::Storage;
use crate::node::{CheckpointOptions, Turn};
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::pages::PAGE_BYTES;
use std::iter::zip;

/// Clients count as active for this long after an append.
const ACTIVE_WINDOW_MS: u64 = 200;

/// Maximum burst credit in bytes, which accumulates between turns.
const CREDIT_LIMIT: i64 = 1 << 20;

/// Bytes between fsyncs of the page file while writes are throttled.
const SYNC_BYTES: u64 = 1 << 20;

/// Slices that one turn writes while clients dirty pages faster than they are written back: about a millisecond of copying.
const CATCH_UP_SLICES: u64 = 64;

/// A WAL group commit of up to this size indicates that few clients are writing.
const FEW_CLIENTS_GROUP_BYTES: u64 = 2 * BLOCK_BYTES as u64;

/// Bytes between fsyncs of the page file when few clients are writing. Such an fsync takes about as long as a WAL fsync.
const FEW_CLIENTS_SYNC_BYTES: u64 = 64 << 10;

/// With few clients, the rate is divided by this.
const FEW_CLIENTS_PACE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct WritePace {
    options: CheckpointOptions,
    /// Bytes that may be written now. Negative after a large write.
    credit: i64,
    /// When `credit` was last updated.
    updated_ms: u64,
    /// The last index of the WAL, and when it was appended.
    last_append: (u64, u64),
    /// The earliest time of the next truncation step.
    next_shrink_ms: u64,
    /// When defragmentation last moved pages.
    last_move_ms: u64,
    /// The counters of `deadlines` when the last write-out started.
    counters_at_start: [u64; 3],
    /// The WAL's record bytes at that time.
    wal_bytes_at_start: u64,
}

impl WritePace {
    pub(super) fn new(options: CheckpointOptions) -> Self {
        WritePace {
            options,
            ..WritePace::default()
        }
    }

    /// Records the last index of the WAL.
    fn observe_last_index(&mut self, last_index: u64, now_ms: u64) {
        if self.last_append.0 != last_index {
            self.last_append = (last_index, now_ms);
        }
    }

    fn has_active_writers(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_append.1) < ACTIVE_WINDOW_MS
    }

    /// Adds the credit earned since the last call, and returns the bytes that may be written.
    fn credit(&mut self, bytes_per_ms: u64, now_ms: u64) -> u64 {
        let elapsed_ms = now_ms.saturating_sub(self.updated_ms);
        self.updated_ms = now_ms;
        let earned = i64::try_from(elapsed_ms.saturating_mul(bytes_per_ms)).unwrap_or(i64::MAX);
        self.credit = self.credit.saturating_add(earned).min(CREDIT_LIMIT);
        u64::try_from(self.credit).unwrap_or(0)
    }

    /// Deducts written bytes from the credit.
    pub(super) fn spend(&mut self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.credit = self.credit.saturating_sub(bytes).max(-CREDIT_LIMIT);
    }

    /// Whether clients are writing and nothing waits for a checkpoint to free space.
    pub(super) fn should_throttle(&self, storage: &Storage, file: &PageFile, now_ms: u64) -> bool {
        self.options.pace > 0
            && self.has_active_writers(now_ms)
            && !file.awaits_written_pages(storage)
    }

    /// The slice for this turn.
    pub(super) fn slice(
        &mut self,
        storage: &Storage,
        file: &PageFile,
        schedule: &Schedule,
        activity: &Activity,
        now_ms: u64,
    ) -> Slice {
        self.observe_last_index(storage.wal.last_index(), now_ms);
        let options = self.options;
        let lowest_pace = options.pace.div_ceil(FEW_CLIENTS_PACE_DIVISOR);
        // On a volume at its IOPS limit, hurrying to meet a deadline would stall the clients.
        let min_charge = activity
            .min_write_charge
            .filter(|_| schedule.wal_deadline(storage, file).0 < options.log_limit);
        let is_limited = min_charge.is_some();
        let (pace, sync_bytes) = if is_limited {
            (lowest_pace, SYNC_BYTES)
        } else if self.may_use_lowest_rate(storage, file, schedule, activity, now_ms) {
            (lowest_pace, FEW_CLIENTS_SYNC_BYTES)
        } else {
            (options.pace, SYNC_BYTES)
        };
        let credit = self.credit(pace, now_ms);
        if self.has_write_back_backlog(storage) {
            return Slice {
                bytes: options.slice_bytes.saturating_mul(CATCH_UP_SLICES),
                sync_bytes: options.sync_bytes,
                min_charge: 0,
                is_urgent: true,
            };
        }
        let is_within_limits = storage.store.dirty_bytes() < self.max_throttled_dirty_bytes()
            && (is_limited || !schedule.is_late(storage, file));
        if is_within_limits && self.should_throttle(storage, file, now_ms) {
            Slice {
                bytes: credit,
                sync_bytes: options.sync_bytes.min(sync_bytes),
                min_charge: min_charge.unwrap_or(0),
                is_urgent: false,
            }
        } else {
            self.largest_slice(storage, file, schedule)
        }
    }

    /// The amount to write in a turn without throttling. It grows with the backlog of dirty pages.
    pub(super) fn largest_slice(
        &self,
        storage: &Storage,
        file: &PageFile,
        schedule: &Schedule,
    ) -> Slice {
        let options = &self.options;
        let is_urgent = schedule.is_urgent(storage, file);
        let bytes = match storage.store.dirty_bytes() {
            dirty if is_urgent || dirty >= background_dirty_limit(options) => {
                options.slice_bytes * 8
            }
            dirty if dirty >= options.dirty_bytes => options.slice_bytes * 4,
            _ => options.slice_bytes,
        };
        Slice {
            bytes,
            sync_bytes: options.sync_bytes,
            min_charge: 0,
            is_urgent,
        }
    }

    /// Bytes of settled pages that clients have dirtied since the running job started. Defragmentation and compaction dirty such
    /// pages too, but clients must not wait because of them, so the figure is capped by what the WAL has received.
    fn write_back_backlog(&self, storage: &Storage) -> u64 {
        let received = wal_record_bytes(storage).saturating_sub(self.wal_bytes_at_start);
        storage.store.settled_bytes().min(received)
    }

    /// Whether clients dirty pages faster than the running job writes them, so that two more write-backs are due already.
    fn has_write_back_backlog(&self, storage: &Storage) -> bool {
        self.write_back_backlog(storage) / 2 >= self.options.settled_bytes
    }

    pub(super) fn set_options(&mut self, options: CheckpointOptions) {
        self.options = options;
    }

    /// Whether applying waits for the running write-back. While there is a backlog, clients may dirty one more byte for every two
    /// bytes that the job writes. Otherwise large values would fill memory up to the dirty-page limit, and the WAL would grow by
    /// the same amount.
    pub(super) fn awaits_write_back(&self, storage: &Storage, file: &PageFile) -> bool {
        file.progress().is_some_and(|(written, _)| {
            let backlog = self.write_back_backlog(storage).saturating_sub(written / 2);
            // On a full disk the job may never finish, and deletes must still be applied.
            backlog / 2 >= self.options.settled_bytes && !file.is_out_of_space()
        })
    }

    /// The counters that end throttling when they reach their limits, as (value, limit): WAL bytes without exempt padding, WAL
    /// bytes with all padding, and dirty bytes.
    fn deadlines(
        &self,
        storage: &Storage,
        file: &PageFile,
        schedule: &Schedule,
    ) -> [(u64, u64); 3] {
        let (counted, deadline) = schedule.wal_deadline(storage, file);
        let padded = deadline.saturating_add(self.options.padding_bytes);
        [
            (counted, deadline),
            (schedule.written_wal_bytes(storage), padded),
            (
                storage.store.dirty_bytes(),
                self.max_throttled_dirty_bytes(),
            ),
        ]
    }

    /// The dirty bytes at which throttling ends. This is above the checkpoint trigger, because pages count as dirty until the whole
    /// write-out ends and clients dirty more meanwhile.
    fn max_throttled_dirty_bytes(&self) -> u64 {
        let dirty_bytes = self.options.dirty_bytes;
        dirty_bytes + dirty_bytes / 2
    }

    /// Records the start of a write-out.
    pub(super) fn begin(&mut self, storage: &Storage, file: &PageFile, schedule: &Schedule) {
        self.wal_bytes_at_start = wal_record_bytes(storage);
        self.counters_at_start = self
            .deadlines(storage, file, schedule)
            .map(|(amount, _)| amount);
    }

    /// Whether the lowest rate applies: few clients write, nothing waits for the write-out, and the write-out is ahead of all its
    /// deadlines.
    fn may_use_lowest_rate(
        &self,
        storage: &Storage,
        file: &PageFile,
        schedule: &Schedule,
        activity: &Activity,
        now_ms: u64,
    ) -> bool {
        let Some(progress) = file.progress() else {
            return false;
        };
        let is_ahead_of = |((amount, limit), begun): ((u64, u64), u64)| {
            let since = (amount.saturating_sub(begun), limit.saturating_sub(begun));
            is_ahead(progress, since)
        };
        // Nothing stalls at this deadline, so the checkpoint may use all of its time.
        let keeps_file_fresh = (schedule.time_to_stay_fresh(now_ms))
            .filter(|_| activity.follows_load && file.is_checkpointing())
            .is_none_or(|(used_ms, total_ms)| is_ahead(progress, (used_ms, 2 * total_ms)));

        storage.wal.last_group_bytes() <= FEW_CLIENTS_GROUP_BYTES
            && keeps_file_fresh
            && !activity.is_sweeping
            && !activity.is_defragmenting
            && !activity.is_installing
            && zip(
                self.deadlines(storage, file, schedule),
                self.counters_at_start,
            )
            .all(is_ahead_of)
    }

    /// The number of pages that a throttled defragmentation may visit now.
    pub(super) fn pages_to_move(&mut self, now_ms: u64) -> Option<u32> {
        let is_due = std::mem::replace(&mut self.last_move_ms, now_ms) != now_ms;
        // Doubled, because not every visited page is moved.
        let pages = 2 * self.options.pace / PAGE_BYTES as u64;
        is_due.then(|| u32::try_from(pages).unwrap_or(u32::MAX).max(1))
    }

    /// Whether the next truncation step may run. Truncation keeps the disk busy too, so it is throttled.
    pub(super) fn may_shrink(
        &mut self,
        storage: &Storage,
        file: &PageFile,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        if !file.awaits_shrink() {
            return false;
        }
        if self.should_throttle(storage, file, now_ms) && now_ms < self.next_shrink_ms {
            turn.work_later = true;
            return false;
        }
        let pace = self.options.pace.max(1);
        // Truncating is cheaper than writing the same number of bytes.
        self.next_shrink_ms = now_ms + SHRINK_STEP_BYTES / pace / 4;
        true
    }
}

/// Bytes of records that the WAL has written, without block padding.
fn wal_record_bytes(storage: &Storage) -> u64 {
    let statistics = storage.wal.statistics();
    (statistics.blocks * BLOCK_BYTES as u64).saturating_sub(statistics.padding_bytes)
}

/// Whether a job that has completed `done` of its `work` after `used` of its `time` is on track to finish in half of that time. The
/// first sixteenth of the time is a grace period.
fn is_ahead((done, work): (u64, u64), (used, time): (u64, u64)) -> bool {
    let [done, work, used, time] = [done, work, used, time].map(u128::from);
    16 * used * work < time * (work + 7 * done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_accumulates_with_time() {
        let mut pace = WritePace::default();
        assert_eq!(pace.credit(1000, 5), 5000);
        pace.spend(7500);
        assert_eq!(pace.credit(1000, 5), 0);
        assert_eq!(pace.credit(1000, 7), 0);
        assert_eq!(pace.credit(1000, 8), 500);
        // Both the credit after a long pause and the debt after a large write are capped.
        assert_eq!(pace.credit(1000, 1_000_000), CREDIT_LIMIT as u64);
        pace.spend(u64::MAX);
        assert_eq!(
            pace.credit(1000, 1_001_050),
            1_050_000 - CREDIT_LIMIT as u64
        );
    }

    #[test]
    fn work_is_ahead_if_it_ends_in_half_of_its_time() {
        assert!(is_ahead((0, 10), (99, 1600)) && !is_ahead((0, 10), (100, 1600)));
        assert!(is_ahead((10, 10), (799, 1600)) && !is_ahead((10, 10), (800, 1600)));
        assert!(
            !is_ahead((10, 10), (0, 0)),
            "a job without any time cannot be ahead"
        );
    }

    #[test]
    fn clients_count_as_active_for_a_window_after_the_last_append() {
        let mut pace = WritePace::default();
        pace.observe_last_index(7, 1000);
        pace.observe_last_index(7, 1150);
        assert!(pace.has_active_writers(1199) && !pace.has_active_writers(1200));
        pace.observe_last_index(8, 1300);
        assert!(pace.has_active_writers(1400));
    }
}
