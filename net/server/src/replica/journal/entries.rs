//! Consecutive journal entries. They are stored encoded, which takes about 40 bytes each.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::journalpb::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The unit in which memory is allocated and freed.
const CHUNK_BYTES: usize = 4096;

/// A read ends early after this many bytes, because user names and permissions can be long.
const MAX_READ_BYTES: usize = 1 << 20;

#[derive(Debug)]
struct Chunk {
    first_index: u64,
    last_revision: i64,
    /// Length-delimited entries.
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    chunks: VecDeque<Chunk>,
    allocated_bytes: usize,
    last_index: Option<u64>,
}

/// The result of a read, not yet decoded.
#[derive(Debug, Default)]
pub(super) struct EncodedEntries {
    bytes: Vec<u8>,
    skip: usize,
    limit: usize,
}

impl EncodedEntries {
    pub(super) fn decode(self) -> Vec<Entry> {
        let mut bytes = Bytes::from(self.bytes);
        let entries = std::iter::from_fn(|| Entry::decode_length_delimited(&mut bytes).ok());
        entries.skip(self.skip).take(self.limit).collect()
    }

    /// The user of each revision that one of the entries wrote.
    pub(super) fn users(self) -> BTreeMap<i64, Bytes> {
        let entries = self.decode().into_iter();
        let writes = entries.filter(|entry| entry.key_changes_hash != 0);
        writes.map(|entry| (entry.revision, entry.user)).collect()
    }
}

impl Entries {
    pub(super) fn last_index(&self) -> Option<u64> {
        self.last_index
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    /// All entries, length-delimited.
    pub(super) fn to_bytes(&self) -> Bytes {
        let chunks: Vec<&[u8]> = self.chunks.iter().map(|chunk| &chunk.bytes[..]).collect();
        chunks.concat().into()
    }

    /// Appends an entry. If it does not follow the last one, the earlier entries are dropped.
    pub(super) fn push(&mut self, entry: &Entry) {
        if self.last_index.is_some_and(|last| last + 1 != entry.index) {
            *self = Entries::default();
        }
        self.last_index = Some(entry.index);
        let length = entry.encoded_len();
        let needed = prost::length_delimiter_len(length) + length;
        let is_full = |chunk: &Chunk| chunk.bytes.capacity() - chunk.bytes.len() < needed;
        if self.chunks.back().is_none_or(is_full) {
            let bytes = Vec::with_capacity(needed.max(CHUNK_BYTES));
            self.allocated_bytes += bytes.capacity();
            self.chunks.push_back(Chunk {
                first_index: entry.index,
                last_revision: entry.revision,
                bytes,
            });
        }
        if let Some(chunk) = self.chunks.back_mut() {
            chunk.last_revision = entry.revision;
            // Encoding into a `Vec` cannot fail.
            let _ = entry.encode_length_delimited(&mut chunk.bytes);
        }
    }

    /// Drops the oldest entries beyond `limit` bytes, but never the last entry.
    pub(super) fn trim(&mut self, limit: usize) {
        while self.allocated_bytes > limit && self.chunks.len() > 1 {
            let oldest = self.chunks.pop_front();
            self.allocated_bytes -= oldest.map_or(0, |chunk| chunk.bytes.capacity());
        }
    }

    /// The entries that wrote these revisions, if they are here, and their neighbors.
    pub(super) fn around(&self, revisions: &[i64]) -> EncodedEntries {
        let chunk_of = |revision: &i64| {
            let ends_earlier = |chunk: &Chunk| chunk.last_revision < *revision;
            self.chunks.partition_point(ends_earlier)
        };
        let numbers: BTreeSet<usize> = revisions.iter().map(chunk_of).collect();
        let chunks = numbers.iter().filter_map(|number| self.chunks.get(*number));
        let chunks: Vec<&[u8]> = chunks.map(|chunk| &chunk.bytes[..]).collect();
        EncodedEntries {
            bytes: chunks.concat(),
            skip: 0,
            limit: usize::MAX,
        }
    }

    /// Up to `limit` entries from `start_index` on; none if that entry is not here.
    pub(super) fn read(&self, start_index: u64, limit: u64) -> EncodedEntries {
        let starts_earlier = |chunk: &Chunk| chunk.first_index <= start_index;
        let first = self.chunks.partition_point(starts_earlier).checked_sub(1);
        let Some(first) = first.filter(|_| Some(start_index) <= self.last_index) else {
            return EncodedEntries::default();
        };
        let mut bytes = Vec::new();
        for (number, chunk) in self.chunks.range(first..).enumerate() {
            // Two chunks are always returned, so that the reader gets past the entry that it already has.
            let is_large = number > 1 && bytes.len() >= MAX_READ_BYTES;
            if chunk.first_index >= start_index + limit || is_large {
                break;
            }
            bytes.extend_from_slice(&chunk.bytes);
        }
        EncodedEntries {
            bytes,
            skip: (start_index - self.chunks[first].first_index) as usize,
            limit: limit as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(entries: &mut Entries, index: u64) {
        entries.push(&Entry {
            index,
            digest: index,
            ..Entry::default()
        });
    }

    fn indexes(entries: &Entries, start_index: u64, limit: u64) -> Vec<u64> {
        let found = entries.read(start_index, limit).decode();
        found.iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn a_read_starts_at_the_requested_entry_or_is_empty() {
        let mut entries = Entries::default();
        (1..=5000).for_each(|index| push(&mut entries, index));
        entries.trim(4 * CHUNK_BYTES);
        assert!(entries.allocated_bytes <= 4 * CHUNK_BYTES);
        assert_eq!(indexes(&entries, 4500, 400), Vec::from_iter(4500..4900));
        assert_eq!(indexes(&entries, 5000, 400), [5000]);
        for missing in [1, 5001, u64::MAX] {
            assert!(indexes(&entries, missing, 400).is_empty());
        }
    }

    #[test]
    fn a_revision_has_the_user_of_the_entry_that_changed_keys() {
        let mut entries = Entries::default();
        for index in 0..3000_u64 {
            entries.push(&Entry {
                index,
                revision: index.cast_signed() / 3,
                key_changes_hash: u64::from(index.is_multiple_of(3)),
                user: index.to_string().into(),
                ..Entry::default()
            });
        }
        for revision in 0..1000 {
            let users = entries.around(&[revision, 5000]).users();
            assert_eq!(users[&revision], (3 * revision).to_string());
        }
    }

    #[test]
    fn a_skipped_index_drops_the_earlier_entries() {
        let mut entries = Entries::default();
        for index in [1, 2, 4] {
            push(&mut entries, index);
        }
        assert!(indexes(&entries, 2, 10).is_empty());
        assert_eq!(indexes(&entries, 4, 10), [4]);
    }
}
