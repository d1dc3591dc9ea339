//! Settings for checkpoints.

/// The WAL growth between two checkpoints (the WAL interval) of a small store. It is short because small stores often have small
/// disks.
const LOG_BYTES: u64 = 32 << 20;

/// The WAL interval of a large store. Replaying this much takes about two seconds.
const LOG_LIMIT: u64 = 160 << 20;

/// The upper bound on `settled_bytes`, and so on the size of one early write-back.
const SETTLED_BYTES: u64 = 24 << 20;

/// When and how dirty pages are written to the page file.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointOptions {
    /// Bytes of dirty pages that trigger a checkpoint.
    pub dirty_bytes: u64,
    /// The minimum WAL interval: bytes of WAL growth that trigger a checkpoint. The interval grows with the store, because a larger
    /// store has larger checkpoints.
    pub log_bytes: u64,
    /// The maximum WAL interval, which bounds the replay at startup.
    pub log_limit: u64,
    /// Up to this many bytes of block padding do not count as WAL growth. With a single client, the WAL is mostly padding.
    pub padding_bytes: u64,
    /// Applied entries that trigger a checkpoint once the member is idle.
    pub entries: u64,
    /// The page file keeps two checkpoints, and the WAL is truncated at the older one. If the older one is this many entries
    /// behind, a checkpoint starts even under load.
    pub entries_limit: u64,
    /// Milliseconds without an append after which the member counts as idle.
    pub quiet_ms: u64,
    /// Bytes of settled pages (dirty, but unlikely to change again) that trigger an early write-back.
    pub settled_bytes: u64,
    /// Bytes of dirty pages at which applying pauses. Must be well above `dirty_bytes`.
    pub dirty_limit: u64,
    /// Approximate bytes of pages written per turn (one slice). Slices are larger when many pages are dirty.
    pub slice_bytes: u64,
    /// Bytes written between fsyncs of the page file, so that a WAL fsync never waits long behind a page file fsync.
    pub sync_bytes: u64,
    /// The rate limit for page writes while clients are writing, in bytes per millisecond; 0 disables throttling. A lower rate is
    /// used when there are few clients.
    pub pace: u64,
    /// The number of Raft log entries before the older checkpoint that are retained for lagging members.
    pub keep_entries: u64,
    /// WAL size above which `keep_entries` is ignored. A member that needs a truncated entry gets a snapshot.
    pub keep_bytes: u64,
}

impl CheckpointOptions {
    /// Derives all options from the dirty-page threshold.
    #[must_use]
    pub fn for_dirty_bytes(dirty_bytes: u64) -> Self {
        CheckpointOptions {
            dirty_bytes,
            log_bytes: (dirty_bytes * 2).min(LOG_BYTES),
            log_limit: (dirty_bytes * 8).min(LOG_LIMIT),
            padding_bytes: 0,
            entries: 10_000,
            entries_limit: u64::MAX,
            quiet_ms: 1000,
            settled_bytes: (dirty_bytes / 4).min(SETTLED_BYTES),
            dirty_limit: dirty_bytes * 3,
            slice_bytes: 64 << 10,
            sync_bytes: 8 << 20,
            pace: 0,
            keep_entries: 100_000,
            keep_bytes: 1 << 30,
        }
    }
}

impl Default for CheckpointOptions {
    fn default() -> Self {
        CheckpointOptions::for_dirty_bytes(96 << 20)
    }
}
