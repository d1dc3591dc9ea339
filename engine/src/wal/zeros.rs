//! Sizes the writes that fill a new segment with zeros.
//!
//! A WAL fsync waits for earlier writes to the disk, so each write of zeros is sized in proportion to the group commits that it
//! delays. With a single client, such a write takes about as long as one fsync. The writes get larger while the WAL is idle.

use crate::disk::{AlignedBuffer, BLOCK_BYTES};

/// Maximum write size. Larger writes do not increase throughput.
const LARGEST_PIECE: u64 = 1 << 20;

/// A write of zeros is at least this many times the size of the last group commit.
const GROUP_MULTIPLIER: u64 = 8;

/// A write of zeros is also at least the total of the zeros written since the last group commit, divided by this number.
const IDLE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Zeros {
    buffer: Option<AlignedBuffer>,
    /// Size of the last group, or 0 before the first.
    group: u64,
    /// Bytes of zeros written since that group.
    undisturbed: u64,
    /// Size of the last write.
    piece: u64,
}

impl Zeros {
    /// Records that the WAL wrote a group of `bytes` bytes.
    pub(super) fn note_group(&mut self, bytes: u64) {
        (self.group, self.undisturbed) = (bytes, 0);
    }

    pub(super) fn last_group(&self) -> u64 {
        self.group
    }

    /// The buffer for the next write, when `left` bytes remain to be filled.
    pub(super) fn take_piece(&mut self, left: u64) -> AlignedBuffer {
        let wanted = match self.group {
            0 => LARGEST_PIECE,
            group => (group * GROUP_MULTIPLIER).max(self.undisturbed / IDLE_DIVISOR),
        };
        let blocks = wanted.next_multiple_of(BLOCK_BYTES as u64);
        self.piece = blocks.min(LARGEST_PIECE).min(left);
        self.undisturbed += self.piece;
        let buffer = self.buffer.take();
        let mut buffer = buffer.unwrap_or_else(|| AlignedBuffer::zeroed(LARGEST_PIECE as usize));
        buffer.set_length(self.piece as usize);
        buffer
    }

    pub(super) fn last_piece(&self) -> u64 {
        self.piece
    }

    /// Keeps a write's buffer for reuse. `None` frees it.
    pub(super) fn keep(&mut self, buffer: Option<AlignedBuffer>) {
        self.buffer = buffer;
    }
}
