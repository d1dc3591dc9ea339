//! A file that makes bytes durable with one direct, synced write.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

const BLOCK_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 1 << 20;
/// The log wraps around after this many bytes.
const FILE_BYTES: u64 = 64 << 20;

pub(crate) struct Log {
    file: File,
    position: u64,
    /// Direct writes need aligned memory, which begins at `start`.
    buffer: Vec<u8>,
    start: usize,
    used: usize,
}

impl Log {
    /// Writes the whole file first, so that no later write has to allocate a block.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .custom_flags(libc::O_DIRECT | libc::O_DSYNC)
            .open(path)?;
        let buffer = vec![0; BUFFER_BYTES + BLOCK_BYTES];
        let start = buffer.as_ptr().align_offset(BLOCK_BYTES);

        for position in (0..FILE_BYTES).step_by(BUFFER_BYTES) {
            file.write_all_at(&buffer[start..][..BUFFER_BYTES], position)?;
        }
        Ok(Self {
            file,
            position: 0,
            buffer,
            start,
            used: 0,
        })
    }

    /// `bytes` is at most one read of a socket, which is smaller than the buffer.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.used + bytes.len() > BUFFER_BYTES {
            self.commit()?;
        }
        self.buffer[self.start + self.used..][..bytes.len()].copy_from_slice(bytes);
        self.used += bytes.len();
        Ok(())
    }

    /// Makes everything that was appended durable.
    pub(crate) fn commit(&mut self) -> io::Result<()> {
        let length = std::mem::take(&mut self.used).next_multiple_of(BLOCK_BYTES);
        if self.position + length as u64 > FILE_BYTES {
            self.position = 0;
        }
        self.file
            .write_all_at(&self.buffer[self.start..][..length], self.position)?;
        self.position += length as u64;
        Ok(())
    }
}
