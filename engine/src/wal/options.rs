//! What a log is opened with.

use super::{Identity, largest_entry};

/// The default length of a segment: the shortest that holds the largest entry which any release sends. A log always takes some
/// segments more than it holds, which is much beside a small store.
pub const DEFAULT_SEGMENT_BYTES: u64 = 33 << 20;

const _: () = assert!(largest_entry(DEFAULT_SEGMENT_BYTES) == largest_entry(MAXIMUM_SEGMENT_BYTES));

/// The shortest segment: its identity and three blocks.
pub const MINIMUM_SEGMENT_BYTES: u64 = 4 * crate::disk::BLOCK_BYTES as u64;
/// The longest segment.
pub const MAXIMUM_SEGMENT_BYTES: u64 = 1 << 30;

/// How a log is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalOptions {
    /// Whose log it is.
    pub identity: Identity,
    /// Length of the segments to be made: a multiple of 4096 from [`MINIMUM_SEGMENT_BYTES`] to
    /// [`MAXIMUM_SEGMENT_BYTES`]. Existing segments keep theirs. It bounds entries: [`largest_entry`].
    pub segment_bytes: u64,
    /// So many files of that length, all counted, are made while nothing else is to be done, even if fewer are needed yet.
    pub stock: usize,
    /// Entries kept in memory, in bytes. Entries that are not durable yet are kept beyond it.
    pub cache_bytes: usize,
    /// The same from the opening to the first flush, if that is more: then a start need not read them twice.
    pub recovered_bytes: usize,
    /// Entries below this one are not kept in memory at the opening.
    pub recovered_from: u64,
    /// The highest byte of the tokens with which the log submits its operations, so that a disk can be
    /// shared: [`Wal::owns`](super::Wal::owns).
    pub owner: u8,
}

impl WalOptions {
    /// Defaults: segments of 33 MiB, 64 MiB of entries in memory, owner 1.
    #[must_use]
    pub const fn new(identity: Identity) -> Self {
        Self {
            identity,
            segment_bytes: DEFAULT_SEGMENT_BYTES,
            stock: 0,
            cache_bytes: 64 << 20,
            recovered_bytes: 0,
            recovered_from: 0,
            owner: 1,
        }
    }
}
