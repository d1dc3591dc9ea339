//! Repairs the WAL's tail during recovery: makes the last group durable, overwrites the torn tail with zeros, and allocates space
//! for future writes.
//!
//! A *group* is the set of records that were written and fsynced together. A *spare* is an unused segment file that is kept for
//! reuse.

use std::path::Path;

use super::blocking::{Block, BlockReader, Blocking};
use super::format::{BlockHeader, SegmentIdentity, seed_of};
use super::job::Spare;
use super::last_group::LastGroup;
use super::prepare::Preparation;
use super::scan::{SegmentFile, TornRange, corrupt};
use super::segments::{FIRST_GROUP, SPARE_NAME, segment_path};
use super::{Identity, Notice, WalError};
use crate::disk::{AlignedBuffer, BLOCK_BYTES, FileHandle, OpenOptions, Operation, Outcome};

/// Size of each write that zeroes torn blocks.
const CLEAR_BYTES: u64 = 1 << 20;

/// The state that the repair may modify.
pub(super) struct Repair<'a, 'd> {
    pub(super) blocking: &'a mut Blocking<'d>,
    pub(super) directory: &'a Path,
    pub(super) preparation: &'a mut Preparation,
    pub(super) found: &'a mut Vec<SegmentFile>,
    /// Number of leading segments in `found` that hold data or must be cleared.
    pub(super) needed_segments: usize,
}

/// The end of the valid log.
pub(super) struct LogEnd {
    /// Number of segments that hold groups.
    pub(super) used_segments: usize,
    /// The number of the next group.
    pub(super) next_group: u64,
    pub(super) last_index: u64,
    /// The last group, in the last used segment.
    pub(super) last_group: Option<LastGroup>,
    /// The WAL's owner.
    pub(super) identity: Identity,
}

impl Repair<'_, '_> {
    /// Repairs the tail, and returns a notice for each truncated range.
    pub(super) fn repair_tail(
        &mut self,
        torn: &[TornRange],
        end: &LogEnd,
    ) -> Result<Vec<Notice>, WalError> {
        self.fill_holes()?;
        // Make the last group durable before clearing the torn ranges. They may hold the copy of that group that an interrupted
        // recovery wrote.
        let last = self.found.get(end.used_segments.wrapping_sub(1)).cloned();
        if let Some((segment, last)) = last.zip(end.last_group.as_ref()) {
            self.make_durable(&segment, last, end)?;
        }
        let mut notices = Vec::new();
        for torn in torn {
            let segment = self.found[torn.at].clone();
            self.clear(segment.file, torn.from, torn.to)?;
            notices.push(Notice::TornTail {
                path: segment.path,
                from: torn.from,
                to: torn.to,
                group: end.next_group,
                last_index: end.last_index,
            });
        }
        Ok(notices)
    }

    /// Overwrites a range with zeros, so that a later recovery does not find it.
    fn clear(&mut self, segment: FileHandle, from: u64, to: u64) -> Result<(), WalError> {
        self.reclaiming_space(|blocking| {
            let mut offset = from;
            while offset < to {
                let length = (to - offset).min(CLEAR_BYTES);
                let buffer = AlignedBuffer::zeroed(length as usize);
                blocking.run(Operation::Write {
                    file: segment,
                    offset,
                    buffer,
                })?;
                offset += length;
            }
            blocking.run(Operation::Sync { file: segment })?;
            Ok(())
        })
    }

    /// Makes the last group durable by rewriting it.
    ///
    /// It may have been read from a volatile cache: its writer may have been killed before the fsync, or the fsync may have failed,
    /// in which case another fsync would succeed without writing the data (Rebello et al., "Can Applications Recover from fsync
    /// Failures?", ATC 2020). All earlier groups were fsynced before it was written.
    ///
    /// A power loss during the rewrite could make acknowledged data unreadable, so a copy is written first.
    fn make_durable(
        &mut self,
        segment: &SegmentFile,
        last: &LastGroup,
        end: &LogEnd,
    ) -> Result<(), WalError> {
        let (next, seed) = (segment.id + 1, seed_of(end.identity));
        let copy = last.copy(next, seed);
        let needed_segments = self.needed_segments;
        // An earlier recovery may have left a copy and been killed before fsyncing the original. That copy must not be overwritten
        // until the original is durable.
        self.reclaiming_space(|blocking| {
            blocking.run(Operation::Sync { file: segment.file })?;
            Ok(())
        })?;
        let copied = self.write_copy(&copy, next, end)?;
        self.write_again(segment, last, seed)?;
        if let Some(file) = copied {
            self.clear(file, FIRST_GROUP, FIRST_GROUP + copy.len() as u64)?;
        }
        self.needed_segments = needed_segments;
        Ok(())
    }

    /// Durably writes the copy of the last group to the start of the next segment, and returns that file. Returns `None` if there
    /// is no space, in which case the group is rewritten without a copy.
    fn write_copy(
        &mut self,
        copy: &[u8],
        id: u64,
        end: &LogEnd,
    ) -> Result<Option<FileHandle>, WalError> {
        let bytes = FIRST_GROUP + copy.len() as u64;
        self.remove_short_segment(bytes, end)?;
        if self.found.len() == end.used_segments && !self.recycle_spare(id, bytes, end.identity)? {
            self.make_segment(id, bytes, end.identity)?;
        }
        // A segment may be too short if it was created with a different segment length.
        let next = self
            .found
            .get(end.used_segments)
            .filter(|next| next.bytes >= bytes);
        let Some(file) = next.map(|next| next.file) else {
            return Ok(None);
        };
        let is_unused = self.needed_segments <= end.used_segments;
        self.needed_segments = self.needed_segments.max(end.used_segments + 1);
        let directory = self.directory;
        let written = self.reclaiming_space(|blocking| {
            blocking.run(Operation::WriteDurable {
                file,
                offset: FIRST_GROUP,
                buffer: AlignedBuffer::copy_of(copy),
            })?;
            // The segment's creator may have been killed between the rename and the directory fsync.
            let path = directory.to_path_buf();
            blocking.run(Operation::SyncDirectory { path })?;
            Ok(())
        });
        match written {
            // Overwriting ran out of space, so this is a copy-on-write file system. On such a file system the rewrite cannot
            // destroy the original, and no copy is needed.
            Err(WalError::Disk(error)) if is_unused && error.is_no_space() => {
                self.needed_segments = end.used_segments;
                self.reclaim_file()?;
                Ok(None)
            }
            written => written.map(|()| Some(file)),
        }
    }

    /// Removes the next segment if it is unused and shorter than `bytes`, as that of an elastic WAL can be after a large entry.
    fn remove_short_segment(&mut self, bytes: u64, end: &LogEnd) -> Result<(), WalError> {
        let is_unused =
            self.found.len() == end.used_segments + 1 && self.needed_segments <= end.used_segments;
        let is_short = |next: &mut SegmentFile| is_unused && next.bytes < bytes;
        if let Some(SegmentFile { path, file, .. }) = self.found.pop_if(is_short) {
            self.blocking.close(file);
            self.blocking.run(Operation::Remove { path })?;
        }
        Ok(())
    }

    /// Recycles a spare file of at least `bytes` bytes as the next segment, if there is one. This works on a full disk too.
    fn recycle_spare(&mut self, id: u64, bytes: u64, identity: Identity) -> Result<bool, WalError> {
        let length = self.preparation.spare_files().last().map(|spare| spare.1);
        let Some(length) = length.filter(|length| *length >= bytes) else {
            return Ok(false);
        };
        let Some(spare) = self.preparation.take_spare() else {
            return Ok(false);
        };
        // First make the earlier rename to a spare name durable. A crash must not restore the file's old segment name once the file
        // has a new identity block.
        let path = self.directory.to_path_buf();
        self.blocking.run(Operation::SyncDirectory { path })?;
        let path = segment_path(self.directory, id);
        let write = Operation::WriteDurable {
            file: spare.file,
            offset: 0,
            buffer: identity_block(identity, id, length, BLOCK_BYTES),
        };
        let name = Operation::Rename {
            from: spare.path.clone(),
            to: path.clone(),
        };
        for operation in [write, name] {
            match self.blocking.run(operation) {
                Ok(_) => {}
                Err(error) if error.is_no_space() => {
                    // The file is still a valid spare.
                    self.preparation.adopt_spare(spare);
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.found.push(SegmentFile {
            id,
            path,
            file: spare.file,
            bytes: length,
            buffered: false,
        });
        Ok(true)
    }

    /// Creates a temporary next segment of `bytes` bytes, if the disk has space. It is removed before recovery finishes.
    fn make_segment(&mut self, id: u64, bytes: u64, identity: Identity) -> Result<(), WalError> {
        // Make the removal of an incomplete spare durable first, because this file reuses its name.
        let path = self.directory.to_path_buf();
        self.blocking.run(Operation::SyncDirectory { path })?;
        let temp_path = self.directory.join(SPARE_NAME);
        let opened = self.blocking.run(Operation::Open {
            path: temp_path.clone(),
            options: OpenOptions::read_write().create_new().direct(),
        });
        let (file, direct) = match opened {
            Ok(Outcome::Opened { file, direct, .. }) => (file, direct),
            Ok(other) => unreachable!("unexpected Open result: {other:?}"),
            Err(error) if error.is_no_space() => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let path = segment_path(self.directory, id);
        let write = Operation::WriteDurable {
            file,
            offset: 0,
            buffer: identity_block(identity, id, bytes, bytes as usize),
        };
        let name = Operation::Rename {
            from: temp_path.clone(),
            to: path.clone(),
        };
        for operation in [write, name] {
            match self.blocking.run(operation) {
                Ok(_) => {}
                Err(error) if error.is_no_space() => {
                    self.blocking.close(file);
                    self.blocking.run(Operation::Remove { path: temp_path })?;
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.found.push(SegmentFile {
            id,
            path,
            file,
            bytes,
            buffered: !direct,
        });
        Ok(())
    }

    /// Durably rewrites the last group in place.
    fn write_again(
        &mut self,
        segment: &SegmentFile,
        last: &LastGroup,
        seed: u64,
    ) -> Result<(), WalError> {
        let (file, offset) = (segment.file, last.offset);
        self.reclaiming_space(|blocking| {
            let mut buffer = AlignedBuffer::zeroed(last.bytes as usize);
            let mut reader = BlockReader::new(blocking, file, offset, offset + last.bytes);
            for copy in buffer.chunks_mut(BLOCK_BYTES) {
                match reader.next()? {
                    Some(Block::Readable(block)) if BlockHeader::decode(block, seed).is_some() => {
                        copy.copy_from_slice(block);
                    }
                    _ => {
                        let what = "two reads of a group returned different data";
                        return Err(corrupt(segment, offset, what.into()));
                    }
                }
            }
            drop(reader);
            blocking.run(Operation::WriteDurable {
                file,
                offset,
                buffer,
            })?;
            Ok(())
        })
    }

    /// Allocates any holes in the segments that will be written. A sparse copy of the directory may have left such holes. If the
    /// disk is full, groups may have to wait for space later.
    fn fill_holes(&mut self) -> Result<(), WalError> {
        let last_needed = self.needed_segments.saturating_sub(1);
        let segments = self.found.iter().skip(last_needed);
        let files: Vec<_> = segments.map(|found| (found.file, found.bytes)).collect();
        let spares = self.preparation.spare_files();
        for (file, length) in files.into_iter().chain(spares) {
            let reserved = self.blocking.run(Operation::Allocate {
                file,
                offset: 0,
                length,
            });
            match reserved {
                Err(error) if !error.is_no_space() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Runs an overwrite. If it fails for lack of space, removes unused files and retries.
    fn reclaiming_space(
        &mut self,
        mut action: impl FnMut(&mut Blocking<'_>) -> Result<(), WalError>,
    ) -> Result<(), WalError> {
        loop {
            match action(self.blocking) {
                Err(WalError::Disk(error)) if error.is_no_space() => {
                    if !self.reclaim_file()? {
                        return Err(error.into());
                    }
                }
                outcome => return outcome,
            }
        }
    }

    /// Removes a spare file or an unused segment. Returns false if there is none.
    fn reclaim_file(&mut self) -> Result<bool, WalError> {
        let (path, file) = match self.preparation.take_spare() {
            Some(Spare { path, file, .. }) => (path, file),
            None if self.found.len() <= self.needed_segments.max(1) => return Ok(false),
            None => match self.found.pop() {
                Some(SegmentFile { path, file, .. }) => (path, file),
                None => return Ok(false),
            },
        };
        self.blocking.close(file);
        self.blocking.run(Operation::Remove { path })?;
        let path = self.directory.to_path_buf();
        self.blocking.run(Operation::SyncDirectory { path })?;
        Ok(true)
    }
}

/// The first `length` bytes of a segment of `bytes` bytes: its identity block, followed by zeros.
fn identity_block(identity: Identity, segment: u64, bytes: u64, length: usize) -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(length);
    let segment_identity = SegmentIdentity {
        identity,
        segment,
        segment_bytes: bytes,
    };
    segment_identity.encode(&mut buffer);
    buffer
}
