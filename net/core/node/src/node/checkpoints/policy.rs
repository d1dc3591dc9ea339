//! The checkpoint policy: five rules, of which [`due`] applies the first that matches.
//!
//! Everything here is a pure function of [`CheckpointOptions`] and [`Inputs`]. The `schedule` module collects the inputs.

use crate::CheckpointReason::{
    Compaction, Defragmentation, DirtyPages, DiskFull, Entries, WalFull, WalGrowth, WriteBack,
};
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

/// A checkpoint is due at the latest this long after the previous one started, if anything has changed.
pub(super) const MAX_AGE_MS: u64 = 300_000;

/// After this long, a checkpoint starts as soon as it is cheap.
const MIN_CHEAP_AGE_MS: u64 = 10_000;

/// A checkpoint is cheap if the pages that it would write again next time are at most the WAL's growth divided by this, plus
/// [`CHEAP_BYTES_PER_MS`] for the time since the last checkpoint.
const CHEAP_WAL_DIVISOR: u64 = 4;
const CHEAP_BYTES_PER_MS: u64 = 100;

/// After this long without an append, the older checkpoint is replaced too, so that the WAL can be truncated.
const SETTLED_MS: u64 = 5000;

/// A checkpoint is *small* if the WAL's growth and the dirty pages total less than this. Even a single write then costs about 80 KB
/// of roots, bitmaps and meta pages, ten times its share of the WAL.
pub(super) const SMALL_CHECKPOINT_BYTES: u64 = 512 << 10;

/// A member is *quiet* while it appends at most this many entries per second.
const QUIET_ENTRIES_PER_SECOND: u64 = 100;

/// The page file should lack at most 5 s of writes. A checkpoint therefore starts at the first age, and should end by the second.
const FRESH_START_MS: u64 = 3500;
pub(super) const FRESH_END_MS: u64 = 4700;

/// Unless the member is quiet, those checkpoints may take the disk's time divided by this.
const DISK_SHARE_DIVISOR: u64 = 10;

/// How long the last two checkpoints have waited for the disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskTime([u64; 2]);

impl DiskTime {
    pub(super) fn record(&mut self, waited_ms: u64) {
        self.0 = [self.0[1], waited_ms];
    }

    /// The time between the starts of two checkpoints at which they take their share. The shorter wait counts, because a stall or
    /// a bulk load says little about the next checkpoint.
    pub(super) fn interval_ms(self) -> u64 {
        self.0[0].min(self.0[1]) * DISK_SHARE_DIVISOR
    }
}

/// Measures whether the member is quiet, over periods of a second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppendRate {
    since_ms: u64,
    /// The WAL's last index at that time.
    index: u64,
    was_quiet: bool,
}

impl AppendRate {
    pub(super) fn observe(&mut self, last_index: u64, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.since_ms);
        if elapsed_ms >= 1000 {
            let entries = last_index.saturating_sub(self.index);
            *self = AppendRate {
                since_ms: now_ms,
                index: last_index,
                was_quiet: entries <= QUIET_ENTRIES_PER_SECOND * elapsed_ms / 1000,
            };
        }
    }

    pub(super) fn is_quiet(self) -> bool {
        self.was_quiet
    }
}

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
    /// An upper bound on the age of the oldest change that is in no checkpoint; `None` if there is no such change.
    pub(super) age_ms: Option<u64>,
    /// For how long nothing was appended; `None` unless the member is idle and has applied everything.
    pub(super) idle_ms: Option<u64>,
    /// The older checkpoint needs entries from a segment before the current one.
    pub(super) holds_segments: bool,
    /// See [`SMALL_CHECKPOINT_BYTES`].
    pub(super) is_small: bool,
    /// See [`QUIET_ENTRIES_PER_SECOND`].
    pub(super) is_quiet: bool,
    /// See [`DiskTime::interval_ms`].
    pub(super) is_within_disk_share: bool,
}

/// A checkpoint that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) reason: CheckpointReason,
    /// It is due only because of the time, so the WAL need not be truncated behind it.
    pub(super) is_timed: bool,
}

impl Due {
    /// A checkpoint that only replaces a write-back is optional: if it cannot start now, the write-back runs.
    pub(super) fn is_required(self) -> bool {
        self.reason != WriteBack
    }
}

/// Decides whether a checkpoint is due.
pub(super) fn due(options: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let rules = [by_size, by_space, by_age, by_cost, by_idleness];
    rules.iter().find_map(|rule| rule(options, inputs))
}

/// The first reason whose condition holds.
fn first<const N: usize>(is_timed: bool, conditions: [(bool, CheckpointReason); N]) -> Option<Due> {
    let (_, reason) = conditions.into_iter().find(|(holds, _)| *holds)?;
    Some(Due { reason, is_timed })
}

/// The dirty pages, the WAL or the Raft log have reached their limit.
fn by_size(options: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let interval = wal_interval(options, inputs.store_bytes, inputs.keys);
    let is_wal_long = inputs.counted_wal_bytes + inputs.replayed_bytes >= interval;
    let is_log_long = (inputs.is_idle && inputs.entries_since_newer >= options.entries.max(1))
        || inputs.entries_since_older >= options.entries_limit.max(1);
    let is_dirty = inputs.dirty_bytes >= options.dirty_bytes;
    let limits = [
        (is_dirty, DirtyPages),
        (is_wal_long, WalGrowth),
        (is_log_long, Entries),
    ];
    first(false, limits)
}

/// Something waits for WAL segments or pages that only a checkpoint frees.
fn by_space(options: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let segment = (inputs.short_segment_bytes.unwrap_or(u64::MAX)).min(options.log_bytes);
    let wal = inputs.is_wal_full && inputs.wal_bytes >= segment / FULL_WAL_DIVISOR;
    // The WAL is truncated at the older checkpoint, so on a full disk both checkpoints should be recent.
    let disk = inputs.can_free_space
        && (inputs.needs_free_pages || (inputs.is_idle && inputs.is_disk_full));
    let pass = inputs.is_pass_finished || inputs.moved_bytes >= move_limit(options);
    let sweep =
        inputs.swept_bytes >= sweep_limit(options, inputs.store_bytes, inputs.unsettled_bytes);
    let waiters = [
        (wal, WalFull),
        (disk, DiskFull),
        (pass, Defragmentation),
        (sweep, Compaction),
    ];
    first(false, waiters)
}

/// The page file is too old. This precedes [`by_cost`], whose checkpoints may be optional.
fn by_age(_: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let limit_ms = if inputs.is_quiet || inputs.is_within_disk_share {
        FRESH_START_MS
    } else {
        MAX_AGE_MS
    };
    first(true, [(inputs.age_ms >= Some(limit_ms), Entries)])
}

/// A checkpoint adds little to what is written anyway, by a write-back or to the WAL.
fn by_cost(options: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let (settled, age_ms) = (inputs.settled_bytes, inputs.age_ms.unwrap_or(0));
    // Unlike a write-back, a checkpoint truncates the WAL. Its extra cost is worthwhile only if the WAL has grown.
    let replaces_write_back = settled >= options.settled_bytes
        && inputs.dirty_bytes <= settled + settled / 8 * WRITE_BACK_EXTRA_EIGHTHS
        && inputs.counted_wal_bytes >= options.log_bytes / 2;
    let allowance = inputs.wal_bytes / CHEAP_WAL_DIVISOR + age_ms * CHEAP_BYTES_PER_MS;
    let is_cheap = age_ms >= MIN_CHEAP_AGE_MS && inputs.unsettled_bytes <= allowance;
    first(false, [(replaces_write_back, WriteBack)]).or(first(true, [(is_cheap, WalGrowth)]))
}

/// The member is idle, and a checkpoint would record a change or release WAL segments. A small change waits for
/// [`by_age`], so that later ones can share its checkpoint.
fn by_idleness(_: &CheckpointOptions, inputs: &Inputs) -> Option<Due> {
    let idle_ms = inputs.idle_ms?;
    let helps = (inputs.age_ms.is_some() && !inputs.is_small)
        || (inputs.holds_segments && idle_ms >= SETTLED_MS);
    first(true, [(helps, Entries)])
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
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A table row: the expected decision, and the inputs that are not zero or false.
    macro_rules! case {
        ($expected:expr $(, $field:ident: $value:expr)*) => {
            ($expected, Inputs { $($field: $value,)* ..Inputs::default() })
        };
    }

    /// The loads range from a trickle to saturation, and from appends alone to updates of random keys. A checkpoint that is
    /// optional never starts, as on a member whose WAL is always behind.
    #[test]
    fn no_load_delays_a_required_checkpoint_beyond_the_maximum_age() {
        let options = CheckpointOptions::default();
        let mut longest_ms = 0;
        for wal_rate in [0, 1, 100, 300, 1000, 100_000] {
            for (settled_bytes, unsettled_bytes) in [(0, 0), (0, 90 * MIB), (24 * MIB, MIB)] {
                for store_bytes in [MIB, 8192 * MIB] {
                    let is_due = |age_ms: &u64| {
                        let inputs = Inputs {
                            store_bytes,
                            settled_bytes,
                            unsettled_bytes,
                            dirty_bytes: settled_bytes + unsettled_bytes,
                            wal_bytes: 16 * MIB + wal_rate * age_ms,
                            counted_wal_bytes: 16 * MIB + wal_rate * age_ms,
                            age_ms: Some(*age_ms),
                            ..Inputs::default()
                        };
                        due(&options, &inputs).is_some_and(Due::is_required)
                    };
                    let due_ms = (0..3_600_000).step_by(1000).find(is_due);
                    longest_ms = longest_ms.max(due_ms.unwrap_or(u64::MAX));
                }
            }
        }
        assert_eq!(longest_ms, 5 * 60 * 1000);
    }

    #[test]
    fn a_member_is_quiet_again_a_second_after_a_burst() {
        let mut rate = AppendRate::default();
        for (last_index, now_ms, is_quiet) in [
            (100, 1000, true),
            (201, 2000, false),
            (201, 2999, false),
            (301, 3000, true),
            (701, 7000, true),
        ] {
            rate.observe(last_index, now_ms);
            assert_eq!(rate.is_quiet(), is_quiet, "at {now_ms} ms");
        }
    }

    #[test]
    fn one_slow_checkpoint_does_not_delay_the_next() {
        let mut time = DiskTime::default();
        for (waited_ms, interval_ms) in [(40, 0), (30_000, 400), (2000, 20_000), (50, 500)] {
            time.record(waited_ms);
            assert_eq!(time.interval_ms(), interval_ms);
        }
    }

    #[test]
    fn each_rule_matches_at_its_threshold_and_not_before() {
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
            case!(None, age_ms: Some(299_999), unsettled_bytes: 90 * MIB, holds_segments: true),
            case!(Some(Entries), age_ms: Some(300_000), unsettled_bytes: 90 * MIB),
            case!(None, age_ms: Some(9999), wal_bytes: 100 * MIB),
            case!(Some(WalGrowth), age_ms: Some(10_000), unsettled_bytes: 1_000_000),
            case!(None, age_ms: Some(10_000), unsettled_bytes: 1_000_001),
            case!(Some(WalGrowth), age_ms: Some(20_000), unsettled_bytes: 2_000_000),
            case!(Some(WalGrowth), age_ms: Some(10_000), wal_bytes: 400, unsettled_bytes: 1_000_100),
            case!(None, age_ms: Some(10_000), wal_bytes: 400, unsettled_bytes: 1_000_101),
            case!(None, idle_ms: Some(1_000_000)),
            case!(Some(Entries), idle_ms: Some(1000), age_ms: Some(0)),
            case!(None, idle_ms: Some(4999), holds_segments: true),
            case!(Some(Entries), idle_ms: Some(5000), holds_segments: true),
            // A trickle waits for the maximum age of a quiet member, unless it holds a segment.
            case!(None, is_small: true, is_quiet: true, idle_ms: Some(3400), age_ms: Some(3499)),
            case!(Some(Entries), is_small: true, is_quiet: true, age_ms: Some(3500)),
            case!(Some(Entries), is_quiet: true, age_ms: Some(3500), unsettled_bytes: 90 * MIB),
            case!(Some(Entries), is_small: true, idle_ms: Some(5000), holds_segments: true),
            case!(None, is_within_disk_share: true, age_ms: Some(3499)),
            case!(Some(Entries), is_within_disk_share: true, age_ms: Some(3500), unsettled_bytes: 90 * MIB),
        ];
        for (expected, inputs) in cases {
            let is_timed = inputs.age_ms.or(inputs.idle_ms).is_some();
            let expected = expected.map(|reason| Due { reason, is_timed });
            assert_eq!(due(&options, &inputs), expected, "{inputs:?}");
        }
        for (index, reason) in CheckpointReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index);
            assert!(cases.iter().any(|(expected, _)| *expected == Some(reason)));
        }
    }
}
