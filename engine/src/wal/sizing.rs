//! Chooses the length of new segments and the number of spare files from the rate at which the WAL is written.
//!
//! Long segments make file operations rare under load, but would be most of a quiet member's data directory. An *elastic* WAL
//! therefore uses segments that hold about five seconds of writes, within a minimum and a maximum length.

use super::Wal;
use crate::disk::BLOCK_BYTES;

/// The period over which the write rate is measured.
const WINDOW_MS: u64 = 10_000;

/// Maximum spare files kept for recycling. A checkpoint releases several segments at once.
pub(super) const MAX_SPARES: usize = 6;

/// The server's minimum segment length. It holds a request of the default maximum size twice.
pub const SHORT_SEGMENT_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Sizing {
    pub(super) shortest: u64,
    /// The length that holds any entry.
    pub(super) longest: u64,
    /// The length that suits the load.
    pub(super) preferred: u64,
    /// The length that the next segment must have for a waiting entry; 0 if there is none.
    pub(super) required: u64,
    pub(super) max_spares: usize,
    /// The last attempt to create a file found the disk full. Until one succeeds, files of any length are recycled and none is
    /// given up, because it might not be possible to replace it.
    pub(super) is_space_short: bool,
    /// When the current window began, and the bytes written before that.
    window: Option<(u64, u64)>,
}

impl Sizing {
    pub(super) fn new(shortest: u64, longest: u64) -> Self {
        Self {
            shortest,
            longest,
            preferred: shortest,
            required: 0,
            max_spares: MAX_SPARES,
            is_space_short: false,
            window: None,
        }
    }

    pub(super) fn is_elastic(&self) -> bool {
        self.shortest < self.longest
    }

    /// Rounds up to one of a few lengths, so that files can be recycled although the load varies.
    pub(super) fn round(&self, bytes: u64) -> u64 {
        let bytes = bytes.min(self.longest).next_power_of_two();
        if bytes <= self.shortest {
            self.shortest
        } else if bytes * 2 > self.longest {
            self.longest
        } else {
            bytes
        }
    }

    /// Whether an unused file of this length is worth keeping. A WAL that is not elastic keeps the files of one that is, so that
    /// tools leave them in place.
    pub(super) fn is_usable(&self, bytes: u64) -> bool {
        (self.shortest.min(SHORT_SEGMENT_BYTES)..=self.longest).contains(&bytes)
    }

    /// The length of the next file to create.
    pub(super) fn next_length(&self) -> u64 {
        if self.is_space_short {
            self.shortest.max(self.required)
        } else {
            self.preferred
        }
    }

    /// Whether a spare file of this length may become the next segment.
    pub(super) fn may_recycle(&self, bytes: u64) -> bool {
        if self.is_space_short || self.required > 0 {
            bytes >= self.required
        } else {
            bytes == self.preferred
        }
    }

    /// Whether files that do not suit the load may be given up.
    pub(super) fn may_shrink(&self) -> bool {
        self.is_elastic() && !self.is_space_short && self.required == 0
    }

    /// Requires a next segment of at least `bytes` bytes, or of the maximum length.
    pub(super) fn require(&mut self, bytes: u64) {
        self.required = self.required.max(self.round(bytes));
        self.preferred = self.preferred.max(self.required);
    }

    /// Grows the segments as soon as a window's writes fill two of them, and shrinks them if a whole window's writes fill less than
    /// half of one.
    fn observe(&mut self, now_ms: u64, total_bytes: u64) {
        let (start_ms, before) = *self.window.get_or_insert((now_ms, total_bytes));
        let written = total_bytes - before;
        self.preferred = self.preferred.max(self.round(written / 2));
        // Checkpoints release the segments of a few windows at once.
        let segments = usize::try_from((3 * written).div_ceil(self.preferred));
        let spares = segments.map_or(MAX_SPARES, |segments| segments.min(MAX_SPARES));
        self.max_spares = self.max_spares.max(spares);
        if now_ms.saturating_sub(start_ms) >= WINDOW_MS {
            // An entry that still waits renews its requirement.
            let needed = written.max(std::mem::take(&mut self.required));
            self.preferred = self.preferred.min(self.round(needed));
            self.max_spares = spares;
            self.window = Some((now_ms, total_bytes));
        }
    }
}

impl Wal {
    /// Whether the length of new segments depends on the load.
    #[must_use]
    pub fn is_elastic(&self) -> bool {
        self.preparation.sizing.is_elastic()
    }

    /// Adapts an elastic WAL to its load. Call it regularly with the time of a monotonic clock, and then call [`Wal::pump`].
    pub fn follow_load(&mut self, now_ms: u64) {
        if !self.is_elastic() {
            return;
        }
        let written = self.statistics.blocks * BLOCK_BYTES as u64;
        self.preparation.sizing.observe(now_ms, written);
        if !self.is_pending() && self.poisoned.is_none() && self.should_leave_segment() {
            // Only a group can start a segment.
            self.groups.seal(&self.log, &mut self.pool);
        }
    }

    /// The length of the next segment, if it is ready and may be used. A new WAL's first group must fit in its first segment.
    #[must_use]
    pub fn next_segment_bytes(&self) -> Option<u64> {
        let is_started = !self.segments.current().is_unused();
        self.preparation.ready_bytes().filter(|_| is_started)
    }

    /// The segment length that holds any entry.
    #[must_use]
    pub fn longest_segment_bytes(&self) -> u64 {
        self.preparation.sizing.longest
    }

    /// Makes the next segment at least `bytes` long, or as long as possible. [`Wal::space`] reports the outcome. The request
    /// expires after some seconds, and with [`Wal::retry_space`].
    pub fn require_segment(&mut self, bytes: u64) {
        self.preparation.sizing.require(bytes);
    }

    /// Drops the durable entries up to `index` from the cache.
    pub fn evict_through(&mut self, index: u64) {
        self.log.evict(0, index.min(self.durable.last_index));
        self.log.shrink_cache();
    }

    /// Frees the buffers that are kept for reuse.
    pub fn release_buffers(&mut self) {
        self.pool = crate::disk::BufferPool::new(super::POOL_BYTES);
    }
}

impl Wal {
    /// Whether to start the next segment although the current one is not full.
    ///
    /// An oversized segment can be retired only after it has been started and left. An unfilled one is left only for a filled one,
    /// so a load that alternates cannot skip through the disk's space.
    pub(super) fn should_leave_segment(&self) -> bool {
        let (preparation, current) = (&self.preparation, self.segments.current());
        let Some(next) = self.next_segment_bytes() else {
            return false;
        };
        let is_slower = (1..=current.unfilled).contains(&current.bytes_left())
            && preparation.is_ready_and_filled()
            && preparation.zeros.are_groups_small();
        let sizing = &preparation.sizing;
        sizing.may_shrink() && (is_slower || current.bytes.max(next) > sizing.preferred)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn segments_grow_at_once_and_shrink_after_a_quiet_window() {
        let mut sizing = Sizing::new(4 * MIB, 33 * MIB);
        let mut after = |now_ms, total_mib| {
            sizing.observe(now_ms, total_mib * MIB);
            (sizing.preferred / MIB, sizing.max_spares)
        };
        assert_eq!(after(0, 0), (4, 6));
        assert_eq!(after(1, 8), (4, 6));
        assert_eq!(after(2, 9), (8, 6));
        assert_eq!(after(10_000, 100), (33, 6));
        // A moderate drop in the load does not replace the files.
        assert_eq!(after(20_000, 120), (33, 2));
        assert_eq!(after(30_000, 127), (8, 1));
        assert_eq!(after(39_999, 127), (8, 1));
        assert_eq!(after(40_000, 127), (4, 0));
    }
}
