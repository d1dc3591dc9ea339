//! Blocking I/O helpers for WAL recovery.

use crate::disk::{
    AlignedBuffer, BLOCK_BYTES, Completion, Disk, DiskError, FileHandle, Operation, Outcome,
};

/// Bytes per read. Common devices accept 254 or 127 scattered memory pages per request, so a whole MiB would take one more.
const CHUNK_BYTES: u64 = 254 * BLOCK_BYTES as u64;

/// Runs operations to completion, one at a time.
pub(super) struct Blocking<'a> {
    pub(super) disk: &'a mut dyn Disk,
    token: u64,
}

impl<'a> Blocking<'a> {
    pub(super) fn new(disk: &'a mut dyn Disk, token: u64) -> Self {
        assert!(
            disk.outstanding() == 0,
            "recovery needs exclusive use of the disk"
        );
        Self { disk, token }
    }

    pub(super) fn run(&mut self, operation: Operation) -> Result<Outcome, DiskError> {
        self.disk.submit(self.token, operation);
        self.next().result
    }

    fn next(&mut self) -> Completion {
        let mut completions = Vec::new();
        self.disk.wait(&mut completions);
        let Some(completion) = completions.pop() else {
            unreachable!("the wait ended without a completion")
        };
        assert!(completions.is_empty(), "expected exactly one completion");
        completion
    }

    /// Closes a file whose contents are durable or no longer needed.
    pub(super) fn close(&mut self, file: FileHandle) {
        // A failed close still closes the file.
        let _ = self.run(Operation::Close { file });
    }
}

/// One block read from a file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Block<'a> {
    Readable(&'a [u8]),
    /// The block has a media error, which a power loss during a write can cause.
    Unreadable,
}

/// Reads a range of a file block by block, with one chunk of readahead.
pub(super) struct BlockReader<'a, 'd> {
    blocking: &'a mut Blocking<'d>,
    file: FileHandle,
    /// The offset of the next chunk to request. `end` is the end of the range.
    next_offset: u64,
    end: u64,
    is_reading: bool,
    spare: Option<AlignedBuffer>,
    chunk: AlignedBuffer,
    /// Offsets of the unreadable blocks in the chunk.
    unreadable: Vec<usize>,
    at: usize,
}

impl<'a, 'd> BlockReader<'a, 'd> {
    /// Reads `start..end`. Both must be multiples of the block size, and `end` must be within the file.
    pub(super) fn new(
        blocking: &'a mut Blocking<'d>,
        file: FileHandle,
        start: u64,
        end: u64,
    ) -> Self {
        let chunk = AlignedBuffer::zeroed(0);
        let mut reader = Self {
            blocking,
            file,
            next_offset: start,
            end,
            is_reading: false,
            spare: None,
            chunk,
            unreadable: Vec::new(),
            at: 0,
        };
        reader.read_ahead();
        reader
    }

    fn read_ahead(&mut self) {
        let length = (self.end - self.next_offset).min(CHUNK_BYTES);
        if length == 0 {
            return;
        }
        let mut buffer = self
            .spare
            .take()
            .unwrap_or_else(|| AlignedBuffer::zeroed(length as usize));
        buffer.set_length(length as usize);
        let operation = Operation::Read {
            file: self.file,
            offset: self.next_offset,
            buffer,
        };
        self.blocking.disk.submit(self.blocking.token, operation);
        self.next_offset += length;
        self.is_reading = true;
    }

    /// The next block; `None` at the end of the range.
    pub(super) fn next(&mut self) -> Result<Option<Block<'_>>, DiskError> {
        if self.at >= self.chunk.len() {
            if !self.is_reading {
                return Ok(None);
            }
            self.is_reading = false;
            let completion = self.blocking.next();
            let Some(mut buffer) = completion.buffer else {
                return completion.result.map(|_| None);
            };
            self.unreadable.clear();
            let length = match completion.result {
                Ok(Outcome::Read { length }) => length,
                Ok(other) => unreachable!("unexpected Read result: {other:?}"),
                Err(error) if error.is_unreadable() => self.read_block_by_block(&mut buffer)?,
                Err(error) => return Err(error),
            };
            // Stop early if the file was truncated during the read.
            buffer.set_length(length - length % BLOCK_BYTES);
            self.spare = Some(std::mem::replace(&mut self.chunk, buffer))
                .filter(|spare| spare.capacity() as u64 >= CHUNK_BYTES);
            self.at = 0;
            self.read_ahead();
        }
        let at = self.at;
        self.at += BLOCK_BYTES;
        if self.unreadable.contains(&at) {
            return Ok(Some(Block::Unreadable));
        }
        let block = self.chunk.get(at..at + BLOCK_BYTES);
        Ok(block.map(Block::Readable))
    }

    /// Rereads the last chunk one block at a time, after a media error. Returns the number of bytes covered.
    fn read_block_by_block(&mut self, chunk: &mut AlignedBuffer) -> Result<usize, DiskError> {
        let start = self.next_offset - chunk.len() as u64;
        for (number, block) in chunk.chunks_exact_mut(BLOCK_BYTES).enumerate() {
            let at = number * BLOCK_BYTES;
            let operation = Operation::Read {
                file: self.file,
                offset: start + at as u64,
                buffer: AlignedBuffer::zeroed(BLOCK_BYTES),
            };
            self.blocking.disk.submit(self.blocking.token, operation);
            let completion = self.blocking.next();
            match (completion.result, completion.buffer) {
                (Err(error), _) if error.is_unreadable() => self.unreadable.push(at),
                (Err(error), _) => return Err(error),
                (Ok(Outcome::Read { length }), Some(bytes)) if length == BLOCK_BYTES => {
                    block.copy_from_slice(&bytes);
                }
                _ => return Ok(at),
            }
        }
        Ok(chunk.len())
    }
}

impl Drop for BlockReader<'_, '_> {
    /// Waits for the outstanding readahead.
    fn drop(&mut self) {
        if self.is_reading {
            self.blocking.next();
        }
    }
}
