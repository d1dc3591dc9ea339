//! The last group (the records of the last fsync) during recovery, and the copy that protects it while it is rewritten.
//!
//! The group may have been read from a volatile cache, so recovery rewrites it in place. A power loss during that write could leave
//! a block unreadable. The group is therefore first copied to the start of the next segment. Like any first group of a segment, the
//! copy starts with a head record, and it ends with a record that marks it as a copy. If the original is lost, the next recovery
//! reads the copy and restores the original from it.

use bytes::Bytes;

use super::format::{RECORD_HEADER_BYTES, get_u32};
use super::group::GroupBuilder;
use super::record::{COPY_BYTES, Head, encode_copy};
use super::segments::FIRST_GROUP;
use crate::disk::{AlignedBuffer, BufferPool};

/// The last group, as read from disk.
#[derive(Debug)]
pub(super) struct LastGroup {
    pub(super) number: u64,
    /// Its offset and length in the segment.
    pub(super) offset: u64,
    pub(super) bytes: u64,
    /// The previous group's checksum.
    pub(super) previous_checksum: u64,
    /// The head record to prepend when this group is copied to the start of a new segment. `None` if the group already starts a
    /// segment, because its records then include the head.
    pub(super) segment_head: Option<Head>,
    pub(super) records: Bytes,
    /// For a copy, the original's offset in the previous segment.
    pub(super) copy_of: Option<u64>,
}

impl LastGroup {
    /// Whether this is a copy of the group at `offset` in the previous segment.
    pub(super) fn is_copy_of(&self, offset: u64) -> bool {
        self.offset == FIRST_GROUP && self.copy_of == Some(offset)
    }

    /// Encodes the copy, for the start of the next segment.
    pub(super) fn copy(&self, segment: u64, seed: u64) -> AlignedBuffer {
        let head = self
            .segment_head
            .as_ref()
            .map_or_else(Vec::new, Head::encode);
        self.blocks(&head, &self.records, Some(self.offset), (segment, seed))
    }

    /// Encodes the original of this copy.
    pub(super) fn original(&self, segment: u64, seed: u64) -> AlignedBuffer {
        let head = match self.copy_of {
            Some(FIRST_GROUP) => 0,
            _ => RECORD_HEADER_BYTES + get_u32(&self.records, 4) as usize,
        };
        let end = self.records.len() - COPY_BYTES;
        self.blocks(&[], &self.records[head..end], None, (segment, seed))
    }

    fn blocks(
        &self,
        head: &[u8],
        records: &[u8],
        copy_of: Option<u64>,
        (segment, seed): (u64, u64),
    ) -> AlignedBuffer {
        let mut pool = BufferPool::new(0);
        let mut group = GroupBuilder::new(&mut pool);
        group.reserve(head.len() + records.len() + COPY_BYTES, &mut pool);
        group.put(head);
        group.put(records);
        if let Some(offset) = copy_of {
            encode_copy(offset, &mut group);
        }
        group
            .finish(segment, self.number, self.previous_checksum, seed)
            .0
    }
}
