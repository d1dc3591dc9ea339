//! The state of an `Allocate` operation. Where `fallocate` is unsupported (NFS before 4.2, 9p, ext4 without extents, some FUSE file
//! systems), the file is extended by writing zeros in chunks.

use std::io;
use std::os::unix::fs::MetadataExt;

use super::open_file::OpenFile;
use super::transfer::{Direction, Transfer};
use super::{AlignedBuffer, BLOCK_BYTES};

/// Size of each write of zeros.
const CHUNK_BYTES: u64 = 1 << 20;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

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

    /// Whether the range has its space, given this result of `fallocate`.
    ///
    /// XFS demands free space for the whole range even if its blocks are allocated already, so on a full disk the file's block count
    /// decides. That count includes metadata and can hide a small hole. A write to such a hole waits for space.
    pub(super) fn is_allocated(&self, file: &OpenFile, result: i32) -> bool {
        if ![libc::ENOSPC, libc::EDQUOT].contains(&-result) {
            return result >= 0;
        }
        file.file.metadata().is_ok_and(|metadata| {
            self.offset + self.length <= metadata.len()
                && metadata.len() <= metadata.blocks() * STAT_BLOCK_BYTES
        })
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

/// Whether this result of `fallocate` means that the file system does not support it, or that a sandbox forbids it.
pub(super) fn is_unsupported(result: i32) -> bool {
    [libc::EOPNOTSUPP, libc::ENOSYS, libc::EPERM].contains(&-result)
}
