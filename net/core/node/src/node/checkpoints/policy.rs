//! The checkpoint policy: [`checkpoint_reason`] and [`timed_reason`] decide whether a checkpoint is due, and why.
//!
//! Everything here is a pure function of [`CheckpointOptions`] and [`Inputs`]. The `schedule` module collects the inputs.

use crate::{CheckpointOptions, CheckpointReason};

/// The WAL interval (the WAL growth between two checkpoints) is the store's size divided by this, because a larger store has larger
/// checkpoints.
const WAL_INTERVAL_DIVISOR: u64 = 6;

/// The part of the store's size that does not count for the WAL interval. Up to this size, a checkpoint writes little compared with
/// the WAL.
const SMALL_STORE_BYTES: u64 = 256 << 20;

/// Above this many keys, nearly every replayed entry touches different pages. That makes the replay slow, so less WAL may be left
/// to replay.
const MANY_KEYS: u64 = 4_000_000;

/// With many keys, the WAL interval is at most this many tenths of `log_limit`.
const MANY_KEYS_LIMIT_TENTHS: u64 = 3;

/// When the WAL cannot allocate a segment, the interval is `log_bytes` or the segment's length, whichever is less, divided by
/// this. Checkpoints free segments for reuse.
const FULL_WAL_DIVISOR: u64 = 16;

/// Under client load, defragmentation moves at most `dirty_bytes` divided by this between two checkpoints.
const MOVE_LIMIT_DIVISOR: u64 = 4;

/// Between two checkpoints, a full compaction sweep (one that removes all compacted rows) copies the store's size divided by
/// this.
const SWEEP_LIMIT_DIVISOR: u64 = 64;

/// A checkpoint is written instead of an early write-back if it is larger than the write-back by at most this many eighths.
const WRITE_BACK_EXTRA_EIGHTHS: u64 = 3;

/// The longest time for which a change is only in the WAL.
const MAX_AGE_MS: u64 = 300_000;

/// After this long, a checkpoint starts as soon as it is cheap.
const MIN_CHEAP_AGE_MS: u64 = 10_000;

/// A checkpoint is cheap if the pages that it would write again next time are at most the WAL's growth divided by this, plus
/// [`CHEAP_BYTES_PER_MS`] for the time since the last checkpoint.
const CHEAP_WAL_DIVISOR: u64 = 4;
const CHEAP_BYTES_PER_MS: u64 = 100;

/// After this long without an append, the older checkpoint is replaced too, so that the WAL can be truncated.
const SETTLED_MS: u64 = 5000;

/// The node's state, as far as the policy depends on it. The WAL and page counters count from the start of the last checkpoint.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent observations")]
pub(super) struct Inputs {
    /// Bytes of the page file that are in use.
    pub(super) store_bytes: u64,
    pub(super) keys: u64,
    pub(super) dirty_bytes: u64,
    /// Dirty bytes that are unlikely to be modified again.
    pub(super) settled_bytes: u64,
    /// Dirty bytes that are likely to be modified again, mostly index pages.
    pub(super) unsettled_bytes: u64,
    /// Bytes written to the WAL, including block padding.
    pub(super) wal_bytes: u64,
    /// Bytes written to the WAL, without the padding that `padding_bytes` exempts.
    pub(super) counted_wal_bytes: u64,
    /// Bytes that were replayed at startup and are in no checkpoint yet.
    pub(super) replayed_bytes: u64,
    /// Entries applied since the newer checkpoint.
    pub(super) entries_since_newer: u64,
    /// Entries applied since the older checkpoint.
    pub(super) entries_since_older: u64,
    /// Bytes that defragmentation has moved; 0 unless it has to yield to client writes.
    pub(super) moved_bytes: u64,
    /// Bytes that a full sweep has copied; 0 while the disk is full.
    pub(super) swept_bytes: u64,
    /// Nothing was appended for `quiet_ms`.
    pub(super) is_idle: bool,
    pub(super) is_wal_full: bool,
    /// The length of the current WAL segment, if it is shorter than usual.
    pub(super) short_segment_bytes: Option<u64>,
    pub(super) is_disk_full: bool,
    /// The page file cannot grow, and either the store is using its reserve or a command waits for free pages.
    pub(super) needs_free_pages: bool,
    /// The two checkpoints and the current state are not all identical, so another checkpoint may free space.
    pub(super) can_free_space: bool,
    /// A defragmentation pass has ended and waits for its two checkpoints.
    pub(super) is_pass_finished: bool,
}

/// Decides whether a checkpoint is due.
pub(super) fn checkpoint_reason(
    options: &CheckpointOptions,
    inputs: &Inputs,
) -> Option<CheckpointReason> {
    let interval = wal_interval(options, inputs.store_bytes, inputs.keys);
    let settled = inputs.settled_bytes;
    let full_wal_bytes = (inputs.short_segment_bytes.unwrap_or(u64::MAX)).min(options.log_bytes);
    if inputs.dirty_bytes >= options.dirty_bytes {
        Some(CheckpointReason::DirtyPages)
    } else if inputs.counted_wal_bytes + inputs.replayed_bytes >= interval {
        Some(CheckpointReason::WalGrowth)
    } else if inputs.is_wal_full && inputs.wal_bytes >= full_wal_bytes / FULL_WAL_DIVISOR {
        Some(CheckpointReason::WalFull)
    } else if (inputs.is_idle && inputs.entries_since_newer >= options.entries.max(1))
        || inputs.entries_since_older >= options.entries_limit.max(1)
    {
        Some(CheckpointReason::Entries)
    } else if inputs.can_free_space
        && (inputs.needs_free_pages || (inputs.is_idle && inputs.is_disk_full))
    {
        // The WAL is truncated at the older checkpoint, so on a full disk both checkpoints should be recent.
        Some(CheckpointReason::DiskFull)
    } else if inputs.is_pass_finished || inputs.moved_bytes >= move_limit(options) {
        Some(CheckpointReason::Defragmentation)
    } else if inputs.swept_bytes >= sweep_limit(options, inputs.store_bytes, inputs.unsettled_bytes)
    {
        Some(CheckpointReason::Compaction)
    } else if settled >= options.settled_bytes
        && inputs.dirty_bytes <= settled + settled / 8 * WRITE_BACK_EXTRA_EIGHTHS
        && inputs.counted_wal_bytes >= options.log_bytes / 2
    {
        // Unlike a write-back, a checkpoint truncates the WAL. Its extra cost is worthwhile only if the WAL has grown.
        Some(CheckpointReason::WriteBack)
    } else {
        None
    }
}

/// The node's state, as far as [`timed_reason`] depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimedInputs {
    /// The age of the oldest change that is in no checkpoint; `None` if there is no such change.
    pub(super) age_ms: Option<u64>,
    /// For how long nothing was appended; `None` unless the member is idle and has applied everything.
    pub(super) idle_ms: Option<u64>,
    /// As in [`Inputs`].
    pub(super) wal_bytes: u64,
    pub(super) unsettled_bytes: u64,
    /// The older checkpoint keeps entries in the WAL, and the WAL has more than one segment.
    pub(super) holds_segments: bool,
}

/// Decides whether a checkpoint is due although no size limit is reached. These checkpoints keep the page file recent, and the WAL
/// and the dirty pages of a lightly loaded member small.
pub(super) fn timed_reason(inputs: &TimedInputs) -> Option<CheckpointReason> {
    let age_ms = inputs.age_ms.unwrap_or(0);
    let allowance = inputs.wal_bytes / CHEAP_WAL_DIVISOR + age_ms * CHEAP_BYTES_PER_MS;
    if age_ms >= MIN_CHEAP_AGE_MS && inputs.unsettled_bytes <= allowance {
        Some(CheckpointReason::WalGrowth)
    } else if age_ms >= MAX_AGE_MS
        || (inputs.age_ms.is_some() && inputs.idle_ms.is_some())
        || (inputs.holds_segments && inputs.idle_ms >= Some(SETTLED_MS))
    {
        Some(CheckpointReason::Entries)
    } else {
        None
    }
}

/// Whether the store has so many keys that a short replay matters more than write amplification.
pub(super) fn has_many_keys(keys: u64) -> bool {
    keys > MANY_KEYS
}

/// WAL growth, in bytes, after which a checkpoint starts.
pub(super) fn wal_interval(options: &CheckpointOptions, store_bytes: u64, keys: u64) -> u64 {
    let by_size = store_bytes.saturating_sub(SMALL_STORE_BYTES) / WAL_INTERVAL_DIVISOR;
    let limit = if has_many_keys(keys) {
        options.log_limit / 10 * MANY_KEYS_LIMIT_TENTHS
    } else {
        options.log_limit
    };
    by_size.max(options.log_bytes).min(limit)
}

/// WAL growth, in bytes, by which a running checkpoint should be complete. After that it is no longer throttled.
pub(super) fn checkpoint_deadline(options: &CheckpointOptions, store_bytes: u64, keys: u64) -> u64 {
    let divisor = if has_many_keys(keys) { 4 } else { 2 };
    wal_interval(options, store_bytes, keys) / divisor
}

/// The dirty bytes at which background work pauses. This is below `dirty_limit`, so that it does not stall client writes.
pub(super) fn background_dirty_limit(options: &CheckpointOptions) -> u64 {
    options.dirty_limit.midpoint(options.dirty_bytes)
}

/// Bytes that defragmentation may move under client load before it waits for a checkpoint.
pub(super) fn move_limit(options: &CheckpointOptions) -> u64 {
    (options.dirty_bytes / MOVE_LIMIT_DIVISOR).max(1)
}

/// Bytes that a full sweep may copy before it waits for a checkpoint. The sweep copies a whole leaf to remove one compacted
/// row, and the old leaf is freed two checkpoints later. Without a limit, the file would grow by the size of the history.
pub(super) fn sweep_limit(
    options: &CheckpointOptions,
    store_bytes: u64,
    unsettled_bytes: u64,
) -> u64 {
    // Each checkpoint also writes the index pages that puts have dirtied. The sweep may copy at least as many bytes, so that those
    // pages do not dominate the checkpoint.
    let limit = (store_bytes / SWEEP_LIMIT_DIVISOR).max(unsettled_bytes);
    limit.max(options.log_bytes).max(1)
}

#[cfg(test)]
mod tests {
    use super::CheckpointReason::{
        Compaction, Defragmentation, DirtyPages, DiskFull, Entries, WalFull, WalGrowth, WriteBack,
    };
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A table row: the expected decision, and the inputs that are not zero or false.
    macro_rules! case {
        ($expected:expr $(, $field:ident: $value:expr)*) => {
            ($expected, Inputs { $($field: $value,)* ..Inputs::default() })
        };
    }

    #[test]
    fn each_timed_trigger_fires_at_its_threshold_and_not_before() {
        // The expected decision, the age, the idle time, the WAL and unsettled bytes, and whether segments are held.
        let cases = [
            (None, None, Some(1_000_000), 0, 0, false),
            (None, Some(299_999), None, 0, 100 * MIB, true),
            (Some(Entries), Some(300_000), None, 0, 100 * MIB, false),
            (Some(Entries), Some(0), Some(1000), 0, 0, false),
            (None, None, Some(4999), 0, 0, true),
            (Some(Entries), None, Some(5000), 0, 0, true),
            (None, Some(9999), None, 100 * MIB, 0, false),
            (Some(WalGrowth), Some(10_000), None, 0, 1_000_000, false),
            (None, Some(10_000), None, 0, 1_000_001, false),
            (Some(WalGrowth), Some(20_000), None, 0, 2_000_000, false),
            (Some(WalGrowth), Some(10_000), None, 400, 1_000_100, false),
            (None, Some(10_000), None, 400, 1_000_101, false),
        ];
        for (expected, age_ms, idle_ms, wal_bytes, unsettled_bytes, holds_segments) in cases {
            let inputs = TimedInputs {
                age_ms,
                idle_ms,
                wal_bytes,
                unsettled_bytes,
                holds_segments,
            };
            assert_eq!(timed_reason(&inputs), expected, "{inputs:?}");
        }
    }

    #[test]
    fn each_trigger_fires_at_its_threshold_and_not_before() {
        let options = CheckpointOptions {
            entries_limit: 50_000,
            ..CheckpointOptions::for_dirty_bytes(96 * MIB)
        };
        let cases = [
            case!(None),
            case!(None, dirty_bytes: 96 * MIB - 1),
            case!(Some(DirtyPages), dirty_bytes: 96 * MIB),
            case!(Some(DirtyPages), dirty_bytes: 96 * MIB, counted_wal_bytes: 32 * MIB),
            // The WAL interval grows with the store, up to a limit that is lower with many keys.
            case!(None, counted_wal_bytes: 32 * MIB - 1, wal_bytes: 160 * MIB),
            case!(Some(WalGrowth), counted_wal_bytes: 32 * MIB),
            case!(Some(WalGrowth), counted_wal_bytes: MIB, replayed_bytes: 31 * MIB),
            case!(None, counted_wal_bytes: 100 * MIB - 1, store_bytes: 856 * MIB),
            case!(Some(WalGrowth), counted_wal_bytes: 100 * MIB, store_bytes: 856 * MIB),
            case!(None, counted_wal_bytes: 160 * MIB - 1, store_bytes: 8192 * MIB, keys: 4_000_000),
            case!(Some(WalGrowth), counted_wal_bytes: 160 * MIB, store_bytes: 8192 * MIB),
            case!(None, counted_wal_bytes: 48 * MIB - 1, store_bytes: 8192 * MIB, keys: 4_000_001),
            case!(Some(WalGrowth), counted_wal_bytes: 48 * MIB, store_bytes: 8192 * MIB, keys: 4_000_001),
            case!(None, is_wal_full: true, wal_bytes: 2 * MIB - 1),
            case!(Some(WalFull), is_wal_full: true, wal_bytes: 2 * MIB),
            case!(Some(WalFull), is_wal_full: true, wal_bytes: MIB / 4, short_segment_bytes: Some(4 * MIB)),
            case!(None, entries_since_newer: 10_000, entries_since_older: 49_999),
            case!(None, entries_since_newer: 9_999, is_idle: true),
            case!(Some(Entries), entries_since_newer: 10_000, is_idle: true),
            case!(Some(Entries), entries_since_older: 50_000),
            // A full disk triggers checkpoints only while they can free space.
            case!(None, needs_free_pages: true, is_disk_full: true, is_idle: true),
            case!(None, can_free_space: true, is_disk_full: true),
            case!(None, can_free_space: true, is_idle: true),
            case!(Some(DiskFull), can_free_space: true, is_disk_full: true, is_idle: true),
            case!(Some(DiskFull), can_free_space: true, needs_free_pages: true),
            case!(None, moved_bytes: 24 * MIB - 1),
            case!(Some(Defragmentation), moved_bytes: 24 * MIB),
            case!(Some(Defragmentation), is_pass_finished: true),
            case!(None, swept_bytes: 32 * MIB - 1),
            case!(Some(Compaction), swept_bytes: 32 * MIB),
            case!(None, swept_bytes: 32 * MIB, unsettled_bytes: 33 * MIB),
            case!(None, swept_bytes: 64 * MIB - 1, store_bytes: 4096 * MIB),
            case!(Some(Compaction), swept_bytes: 64 * MIB, store_bytes: 4096 * MIB),
            case!(Some(WriteBack), settled_bytes: 24 * MIB, dirty_bytes: 33 * MIB, counted_wal_bytes: 16 * MIB),
            case!(None, settled_bytes: 23 * MIB, dirty_bytes: 23 * MIB, counted_wal_bytes: 16 * MIB),
            case!(None, settled_bytes: 24 * MIB, dirty_bytes: 33 * MIB + 1, counted_wal_bytes: 16 * MIB),
            case!(None, settled_bytes: 24 * MIB, dirty_bytes: 33 * MIB, counted_wal_bytes: 16 * MIB - 1),
        ];
        for (expected, inputs) in cases {
            assert_eq!(checkpoint_reason(&options, &inputs), expected, "{inputs:?}");
        }
        for (index, reason) in CheckpointReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index);
            assert!(cases.iter().any(|(expected, _)| *expected == Some(reason)));
        }
    }
}
