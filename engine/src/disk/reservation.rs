//! The state of an `Allocate` operation. Where `fallocate` is unsupported (NFS before 4.2, 9p, ext4 without extents, some FUSE file
//! systems), the file is extended by writing zeros in chunks.

use std::io;

use super::open_file::OpenFile;
use super::transfer::{Direction, Transfer};
use super::{AlignedBuffer, BLOCK_BYTES};

/// Size of each write of zeros.
const CHUNK_BYTES: u64 = 1 << 20;

/// An `Allocate` in progress.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) offset: u64,
    pub(super) length: u64,
    /// The current write of zeros, if `fallocate` is unsupported.
    pub(super) zeros: Option<Transfer>,
}

impl Reservation {
    pub(super) fn new(offset: u64, length: u64) -> Self {
        Self {
            offset,
            length,
            zeros: None,
        }
    }

    /// Prepares the next chunk of zeros. Returns false if none is left.
    pub(super) fn next_chunk(&mut self, file: &OpenFile) -> io::Result<bool> {
        let start = match &self.zeros {
            Some(written) => written.offset + written.buffer.len() as u64,
            None => {
                let end = file.file.metadata()?.len();
                end.next_multiple_of(BLOCK_BYTES as u64).max(self.offset)
            }
        };
        let left = (self.offset + self.length).saturating_sub(start);
        let piece = AlignedBuffer::zeroed(left.min(CHUNK_BYTES) as usize);
        self.zeros = Some(Transfer::new(piece, start, Direction::Write, file.direct));
        Ok(left > 0)
    }
}

/// Whether this result of `fallocate` means that the file system does not support it.
pub(super) fn is_unsupported(result: i32) -> bool {
    [libc::EOPNOTSUPP, libc::ENOSYS].contains(&-result)
}
