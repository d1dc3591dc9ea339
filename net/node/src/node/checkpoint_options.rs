//! How a host has checkpoints made.

/// The log between two checkpoints of a small store: disks are small where stores are.
const LOG_BYTES: u64 = 32 << 20;

/// And of a large one: applying it again takes a start about two seconds.
const LOG_LIMIT: u64 = 160 << 20;

/// Pages written in advance at once, at most.
const SETTLED_BYTES: u64 = 24 << 20;

/// When changed pages are written to the page file, and how.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointOptions {
    /// A checkpoint begins when so many bytes of pages have changed,
    pub dirty_bytes: u64,
    /// or when so many bytes were written to the log since the last one began, or, if that is more, a sixth of what a store holds
    /// beyond a small one: the larger it is, the more a checkpoint writes,
    pub log_bytes: u64,
    /// but never more than this, as a start applies them again,
    pub log_limit: u64,
    /// where so many bytes do not count that only fill blocks, as most of a lone client's do,
    pub padding_bytes: u64,
    /// or, at a quiet moment, after so many entries.
    pub entries: u64,
    /// Under load too, checkpoints begin while the older of the two is this many entries behind. The log is truncated at that one.
    pub entries_limit: u64,
    /// A moment is quiet when nothing was appended for so many milliseconds.
    pub quiet_ms: u64,
    /// So many bytes of changed pages that will hardly change again are written in advance.
    pub settled_bytes: u64,
    /// While so many bytes of changed pages are in memory, nothing more is applied. Well above `dirty_bytes`.
    pub dirty_limit: u64,
    /// Bytes written in one turn, about; more when much has changed.
    pub slice_bytes: u64,
    /// Bytes after which the page file is flushed, so that a flush of the log never waits long for one of the page file.
    pub sync_bytes: u64,
    /// Bytes written in a millisecond while clients write and there is time for it, fewer beside one client; 0: as in any other turn.
    pub pace: u64,
    /// Entries below the older checkpoint that stay in the log for members that lag,
    pub keep_entries: u64,
    /// unless the log takes more bytes than this. A member that needs what is gone gets a snapshot.
    pub keep_bytes: u64,
}

impl CheckpointOptions {
    /// Options that follow from the number of bytes of changed pages after which a checkpoint begins.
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
