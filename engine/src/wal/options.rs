//! Options for opening a WAL.

use super::{Identity, largest_entry};

/// The default segment length. It is just large enough for the maximum Raft entry size of any release. It is kept small because a
/// WAL always has a few spare segments, which are a significant part of a small store's disk usage.
pub const DEFAULT_SEGMENT_BYTES: u64 = 33 << 20;

const _: () = assert!(largest_entry(DEFAULT_SEGMENT_BYTES) == largest_entry(MAXIMUM_SEGMENT_BYTES));

/// The minimum segment length: the identity block and three more blocks.
pub const MINIMUM_SEGMENT_BYTES: u64 = 4 * crate::disk::BLOCK_BYTES as u64;
/// The maximum segment length.
pub const MAXIMUM_SEGMENT_BYTES: u64 = 1 << 30;

/// Options for [`Wal::open`](super::Wal::open).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalOptions {
    /// The cluster and member that own the WAL.
    pub identity: Identity,
    /// Length of new segments: a multiple of 4096 from [`MINIMUM_SEGMENT_BYTES`] to [`MAXIMUM_SEGMENT_BYTES`]. Existing segments
    /// keep their length. It limits the size of entries; see [`largest_entry`].
    pub segment_bytes: u64,
    /// If set, new segments are between this length and `segment_bytes`, depending on the load; see
    /// [`Wal::follow_load`](super::Wal::follow_load). The first group of a new WAL must fit in this length.
    pub shortest_segment_bytes: Option<u64>,
    /// Total number of segment files, including spares, to create in advance while the WAL is idle.
    pub stock: usize,
    /// Size limit of the entry cache. Entries that are not durable yet may exceed it.
    pub cache_bytes: usize,
    /// The size limit of the entry cache between opening and the first fsync, if it is larger than `cache_bytes`. A larger cache
    /// avoids reading the entries twice at startup.
    pub recovered_bytes: usize,
    /// Recovery does not cache entries below this index.
    pub recovered_from: u64,
    /// Tag in the high byte of each I/O token. It identifies the WAL's completions on a shared disk; see
    /// [`Wal::owns`](super::Wal::owns).
    pub owner: u8,
}

impl WalOptions {
    /// Defaults: segments of 33 MiB, 64 MiB of entries in memory, owner 1.
    #[must_use]
    pub const fn new(identity: Identity) -> Self {
        Self {
            identity,
            segment_bytes: DEFAULT_SEGMENT_BYTES,
            shortest_segment_bytes: None,
            stock: 0,
            cache_bytes: 64 << 20,
            recovered_bytes: 0,
            recovered_from: 0,
            owner: 1,
        }
    }
}
