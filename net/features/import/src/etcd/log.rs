//! Reads the end of a stopped etcd member's Raft log, and encodes it for a peer whose import stops at an earlier index.
//!
//! ```text
//! encoded suffix    length-delimited `raftpb.Entry` messages, then the CRC-32C of those bytes (u32, little-endian)
//! ```

use super::messages::Entry;
use super::wal::{self, MAX_KEPT_BYTES, Selection};
use crate::election::Position;
use prost::Message as _;
use reeve_datadir::failure::Failure;
use std::path::PathBuf;

/// The Raft log in the WAL of a stopped etcd member.
#[derive(Clone, Debug)]
pub struct EtcdLog {
    pub(crate) directory: PathBuf,
    /// The last entry of the log.
    pub end: Position,
}

/// All entries of a Raft log after some index.
#[derive(Debug)]
pub struct LogSuffix {
    pub(crate) after: u64,
    pub(crate) end: Position,
    pub(crate) entries: Vec<Entry>,
}

impl EtcdLog {
    /// Whether etcd has purged entries after `index`. Reads only the names of the segments.
    pub fn is_purged_after(&self, index: u64) -> Result<bool, Failure> {
        Ok(wal::first_index(&self.directory)? > index.saturating_add(1))
    }

    /// Reads the entries after the index `after`. Fails if the WAL does not have all of them.
    pub fn read_after(&self, after: u64) -> Result<LogSuffix, Failure> {
        let selection = Selection {
            from: after,
            is_wanted: &|entry| entry.index > after && entry.index <= self.end.index,
            too_large: "the requested WAL entries exceed the limit of 1 GiB",
        };
        let wal = wal::read(&self.directory, &selection)?;
        // When etcd installs a snapshot from the leader, the uncommitted entries that the snapshot supersedes stay in the WAL.
        let is_superseded = wal.snapshots.iter().any(|snapshot| {
            let found = (wal.entries).binary_search_by_key(&snapshot.index, |entry| entry.index);
            found.is_ok_and(|offset| wal.entries[offset].term != snapshot.term)
        });
        let suffix = LogSuffix::new(after, self.end, wal.entries).filter(|_| !is_superseded);
        suffix.ok_or_else(|| {
            let what = format!(
                "the WAL lacks entries after index {after}: etcd has purged them, or has received a snapshot instead"
            );
            Failure::at(&self.directory, what)
        })
    }
}

impl LogSuffix {
    /// The maximum size of an encoded suffix. It allows for the headers of small entries.
    pub const MAX_ENCODED_BYTES: usize = 2 * MAX_KEPT_BYTES;

    /// Returns `None` unless the entries have consecutive indexes from `after + 1` to `end`.
    fn new(after: u64, end: Position, entries: Vec<Entry>) -> Option<Self> {
        let mut last = Position {
            term: end.term,
            index: after,
        };
        for entry in &entries {
            if entry.index != last.index.checked_add(1)? {
                return None;
            }
            (last.term, last.index) = (entry.term, entry.index);
        }
        (last == end).then_some(LogSuffix {
            after,
            end,
            entries,
        })
    }

    /// Encodes the entries for [`LogSuffix::decode`].
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for entry in self.entries {
            // Encoding fails only if the buffer is full, and a vector grows.
            let _ = entry.encode_length_delimited(&mut bytes);
        }
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    /// Decodes the entries from `after + 1` to `end`. Returns `None` if the bytes are corrupt or hold other entries.
    #[must_use]
    pub fn decode(bytes: &[u8], after: u64, end: Position) -> Option<Self> {
        let (mut rest, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(rest) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let mut entries = Vec::new();
        while !rest.is_empty() {
            entries.push(Entry::decode_length_delimited(&mut rest).ok()?);
        }
        Self::new(after, end, entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::messages::{HardState, Metadata, WalSnapshot};

    type Record = (i64, Vec<u8>);

    fn entry(term: u64, index: u64) -> Record {
        let entry = Entry {
            term,
            index,
            data: vec![1; 9],
            ..Entry::default()
        };
        (wal::ENTRY, entry.encode_to_vec())
    }

    fn snapshot(term: u64, index: u64) -> Record {
        let snapshot = WalSnapshot {
            term,
            index,
            configuration: None,
        };
        (wal::SNAPSHOT, snapshot.encode_to_vec())
    }

    /// Reads from a WAL whose only segment starts at index 3, and whose log ends in term 2 at index 6.
    fn read_after(after: u64, records: &[Record]) -> Option<LogSuffix> {
        let directory = tempfile::tempdir().unwrap();
        let metadata = Metadata {
            member: 1,
            cluster: 2,
        };
        let state = HardState { term: 2, commit: 6 };
        let head = [
            (wal::METADATA, metadata.encode_to_vec()),
            (wal::STATE, state.encode_to_vec()),
        ];
        let segment = wal::encode([&head, records].concat());
        std::fs::write(directory.path().join("1-3.wal"), segment).unwrap();
        let log = EtcdLog {
            directory: directory.path().to_owned(),
            end: Position { term: 2, index: 6 },
        };
        assert_eq!(log.is_purged_after(after).unwrap(), after < 2);
        log.read_after(after).ok()
    }

    #[test]
    fn only_a_complete_and_current_suffix_is_read() {
        let terms = |after, records: &[Record]| {
            let entries = read_after(after, records)?.entries;
            Some(entries.iter().map(|entry| entry.term).collect::<Vec<_>>())
        };
        let old = [entry(1, 3), entry(1, 4), entry(1, 5)];
        let overwritten = [&old[..], &[entry(2, 5), snapshot(2, 5), entry(2, 6)]].concat();
        assert_eq!(terms(2, &overwritten), Some(vec![1, 1, 2, 2]));
        assert_eq!(terms(6, &overwritten), Some(vec![]));
        assert_eq!(terms(1, &overwritten), None, "entry 2 was purged");
        assert_eq!(terms(2, &old), None, "entry 6 is missing");
        let skipped = [entry(1, 3), snapshot(2, 5), entry(2, 6)];
        assert_eq!(terms(2, &skipped), None, "entries 4 and 5 are missing");
        let superseded = [&old[..], &[snapshot(2, 5), entry(2, 6)]].concat();
        assert_eq!(terms(2, &superseded), None, "entry 5 was not committed");
        assert_eq!(terms(5, &superseded), Some(vec![2]));
    }

    #[test]
    fn a_corrupt_or_different_suffix_is_rejected() {
        let suffix = read_after(4, &[entry(1, 5), entry(2, 6)]).unwrap();
        let (end, entries) = (suffix.end, suffix.entries.clone());
        let bytes = suffix.encode();
        assert_eq!(LogSuffix::decode(&bytes, 4, end).unwrap().entries, entries);
        assert!(LogSuffix::decode(&bytes, 3, end).is_none());
        assert!(LogSuffix::decode(&bytes, 4, Position { term: 3, ..end }).is_none());
        for offset in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[offset] ^= 1;
            assert!(LogSuffix::decode(&flipped, 4, end).is_none());
            assert!(LogSuffix::decode(&bytes[..offset], 4, end).is_none());
        }
    }
}
