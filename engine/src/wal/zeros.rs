//! The pieces in which a new segment is filled with zeros.
//!
//! A flush of the log waits for what the disk was given before, so a piece is in proportion to the groups that it delays: beside
//! one client it takes about as long as a flush. The longer no group comes, the larger the pieces become.

use crate::disk::{AlignedBuffer, BLOCK_BYTES};

/// Larger ones take a disk no less time for each byte.
const LARGEST_PIECE: u64 = 1 << 20;

/// A piece is so many times as long as the last group.
const GROUP_TIMES: u64 = 8;

/// Or this part of the zeros that were written since.
const UNDISTURBED_PART: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Zeros {
    buffer: Option<AlignedBuffer>,
    /// Bytes of the last group of the log; 0 before the first.
    group: u64,
    /// Bytes of zeros since.
    undisturbed: u64,
    /// Bytes of the last piece.
    piece: u64,
}

impl Zeros {
    /// The log writes a group of so many bytes.
    pub(super) fn note_group(&mut self, bytes: u64) {
        (self.group, self.undisturbed) = (bytes, 0);
    }

    pub(super) fn last_group(&self) -> u64 {
        self.group
    }

    /// The next piece, where so many bytes are left to be filled.
    pub(super) fn take_piece(&mut self, left: u64) -> AlignedBuffer {
        let wanted = match self.group {
            0 => LARGEST_PIECE,
            group => (group * GROUP_TIMES).max(self.undisturbed / UNDISTURBED_PART),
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

    /// Keeps the memory of a piece for the next one, or none.
    pub(super) fn keep(&mut self, buffer: Option<AlignedBuffer>) {
        self.buffer = buffer;
    }
}
