//! Sizes the writes that fill a new segment with zeros.
//!
//! A WAL fsync waits for earlier writes to the disk, so each write of zeros is sized in proportion to the group commits that it
//! delays. With a single client, such a write takes about as long as one fsync. The writes get larger while the WAL is idle.

use crate::disk::{AlignedBuffer, BLOCK_BYTES};

/// Maximum write size. Larger writes do not increase throughput.
const MAX_WRITE_BYTES: u64 = 1 << 20;

/// A write of zeros is at least this many times the size of the last group commit.
const GROUP_MULTIPLIER: u64 = 8;

/// Grows the writes while the WAL is idle: each is at least `zeroed_since_group / IDLE_DIVISOR` bytes.
const IDLE_DIVISOR: u64 = 4;

/// While group commits are at least this large, new segments are not filled. Writing every byte twice then costs more than the update
/// of the file's metadata that each commit needs in an unfilled segment.
const UNFILLED_GROUP_BYTES: u64 = 64 << 10;

/// While group commits are smaller than this, segments that were left unfilled are filled or avoided. The gap to
/// [`UNFILLED_GROUP_BYTES`] keeps a load near either limit from causing file operations.
const SMALL_GROUP_BYTES: u64 = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct Zeros {
    buffer: Option<AlignedBuffer>,
    /// Size of the last group, or 0 before the first.
    last_group_bytes: u64,
    /// A moving average of the groups' sizes.
    mean_group_bytes: u64,
    /// Bytes of zeros written since the last group.
    zeroed_since_group: u64,
    /// Size of the last write.
    last_piece_bytes: u64,
}

impl Zeros {
    /// Records that the WAL wrote a group of `bytes` bytes.
    pub(super) fn record_group(&mut self, bytes: u64) {
        (self.last_group_bytes, self.zeroed_since_group) = (bytes, 0);
        self.mean_group_bytes = (3 * self.mean_group_bytes + bytes) / 4;
    }

    /// Whether filling a segment pays off under the current load.
    pub(super) fn is_worthwhile(&self) -> bool {
        self.mean_group_bytes < UNFILLED_GROUP_BYTES
    }

    pub(super) fn are_groups_small(&self) -> bool {
        self.mean_group_bytes < SMALL_GROUP_BYTES
    }

    /// Whether to fill the `unfilled` bytes of a segment that is needed after `left` more bytes of groups. With one write of zeros
    /// per group, that must take at most half of them.
    pub(super) fn should_fill(&self, unfilled: u64, left: u64) -> bool {
        self.are_groups_small() && (1..=left * GROUP_MULTIPLIER / 2).contains(&unfilled)
    }

    pub(super) fn last_group(&self) -> u64 {
        self.last_group_bytes
    }

    /// The buffer for the next write, when `left` bytes remain to be filled.
    pub(super) fn take_piece(&mut self, left: u64) -> AlignedBuffer {
        let wanted = match self.last_group_bytes {
            0 => MAX_WRITE_BYTES,
            last_group_bytes => {
                (last_group_bytes * GROUP_MULTIPLIER).max(self.zeroed_since_group / IDLE_DIVISOR)
            }
        };
        let blocks = wanted.next_multiple_of(BLOCK_BYTES as u64);
        self.last_piece_bytes = blocks.min(MAX_WRITE_BYTES).min(left);
        self.zeroed_since_group += self.last_piece_bytes;
        let buffer = self.buffer.take();
        let mut buffer = buffer.unwrap_or_else(|| AlignedBuffer::zeroed(MAX_WRITE_BYTES as usize));
        buffer.set_length(self.last_piece_bytes as usize);
        buffer
    }

    pub(super) fn last_piece(&self) -> u64 {
        self.last_piece_bytes
    }

    /// Keeps a write's buffer for reuse. `None` frees it.
    pub(super) fn keep(&mut self, buffer: Option<AlignedBuffer>) {
        self.buffer = buffer;
    }
}
