//! The first Raft term of a restored cluster.

use std::time::UNIX_EPOCH;

/// 2026-01-01T00:00:00Z, in seconds since the Unix epoch.
const TERM_EPOCH_SECONDS: u64 = 1_767_225_600;

/// The Raft term in which a restored member starts. A restore repeats the cluster ID unless the token changes, and clients such as
/// Patroni reject a known cluster whose term has decreased. This term grows ten times a second, faster than a cluster elects leaders.
#[must_use]
pub fn restored_term() -> u64 {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    (now.as_millis() as u64 / 100).saturating_sub(TERM_EPOCH_SECONDS * 10)
}
