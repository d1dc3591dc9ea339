//! Snapshots between members: the replicated contents of the trees as one ordered stream of records.
//!
//! A [`SnapshotReader`] scans the trees of one pinned state of the store and produces the stream in chunks. A [`SnapshotBuilder`]
//! builds a new page file from it, and rejects a stream that is out of order, truncated or has the wrong checksum. Neither is
//! concerned with transport.
//!
//! The stream is logical and does not mention pages, so two members may use different page layouts. Compacted rows that are still
//! stored are omitted. The record format is described in `record`.

mod builder;
mod page_files;
mod reader;
mod record;
#[cfg(test)]
mod snapshot_test;

pub use builder::{BuildError, BuildStatus, BuilderOptions, SnapshotBuilder};
pub use page_files::PageFiles;
pub use reader::SnapshotReader;

use crate::btree::TreeId;
use crate::checksum::Xxh3;

/// The summary of a whole stream. It is sent after the stream, so that the receiver can verify that nothing is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamSummary {
    /// The number of records in each tree that snapshots include, in the order of [`TreeId::ALL`].
    pub records: [u64; TreeId::SNAPSHOT_COUNT],
    /// The length of the stream in bytes.
    pub bytes: u64,
    /// The xxh3-64 hash of the stream.
    pub checksum: u64,
}

/// Computes a [`StreamSummary`] incrementally.
#[derive(Clone, Default)]
struct StreamHasher {
    records: [u64; TreeId::SNAPSHOT_COUNT],
    bytes: u64,
    hasher: Xxh3,
}

impl std::fmt::Debug for StreamHasher {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("StreamHasher")
            .field("records", &self.records)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl StreamHasher {
    fn add(&mut self, tree: TreeId, record: &[u8]) {
        self.records[tree as usize] += 1;
        self.bytes += record.len() as u64;
        self.hasher.update(record);
    }

    fn summary(&self) -> StreamSummary {
        StreamSummary {
            records: self.records,
            bytes: self.bytes,
            checksum: self.hasher.digest(),
        }
    }
}
