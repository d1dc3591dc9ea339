//! The phrases by which tests recognise the log messages in [`Turn`](crate::Turn). Log messages are built from these
//! constants, so a phrase can be reworded without breaking a test.

/// A leader transfers leadership because of its fsync latency.
pub const SLOW_DISK: &str = "this member's disk is slow";
/// A leader gives up its leadership because it cannot admit, replicate or apply writes.
pub const NO_PROGRESS: &str = "this leader makes no progress";
/// An allocation failed because the disk is full.
pub const DISK_FULL: &str = "the disk is full";
/// Applying waits for free space.
pub const APPLY_STALLED: &str = "the disk has no free space";
/// A snapshot from the leader could not be written.
pub const SNAPSHOT_NOT_STORED: &str = "cannot be stored";
/// A snapshot from the leader has replaced the store.
pub const SNAPSHOT_INSTALLED: &str = "installed a snapshot";
/// A leader gives up on a member that catches up too slowly for the rate of writes.
pub const CATCH_UP_TOO_SLOW: &str = "it is too slow to catch up";
/// A leader gives up on a member that has stopped catching up.
pub const CATCH_UP_STALLED: &str = "it has stopped making progress";
/// An automatic compaction will be retried.
pub const AUTO_COMPACTION_FAILED: &str = "failed auto";
/// A running member keeps missing the corruption check.
pub const NO_DIGEST: &str = "has not reported its digest";
