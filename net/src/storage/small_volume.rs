//! Smaller WAL segments and a smaller page file reserve, for volumes that cannot hold the default sizes.
//!
//! The sizes depend on the volume's capacity and not on its free space, so they are the same at every start.

use reeve_engine::wal::{DEFAULT_SEGMENT_BYTES, largest_entry};
use reeve_node::CheckpointOptions;
use std::path::Path;

const MIB: u64 = 1 << 20;

/// A volume below this capacity counts as small. With the default sizes, the WAL and the reserve of an almost empty store take
/// about this much.
const SMALL_VOLUME_BYTES: u64 = 256 * MIB;

/// The default size of the reserve: free space in the page file that only deletions and compaction may use.
const RESERVE_BYTES: u64 = 32 * MIB;

/// The capacity of the volume on which `path` is or will be, if that volume is small.
fn small_capacity(path: &Path) -> Option<u64> {
    let volume = super::log_size::volume(path)?;
    // Some file systems report no capacity.
    Some(volume.f_blocks.saturating_mul(volume.f_frsize))
        .filter(|bytes| (1..SMALL_VOLUME_BYTES).contains(bytes))
}

/// The reserve of the page file at this path.
pub(super) fn reserve_bytes(pages: &Path) -> u64 {
    small_capacity(pages).map_or(RESERVE_BYTES, |capacity| (capacity / 16).max(4 * MIB))
}

/// The size of new segments of the WAL in this directory.
pub(super) fn segment_bytes(wal: &Path, max_request_bytes: u64) -> u64 {
    small_capacity(wal).map_or(DEFAULT_SEGMENT_BYTES, |capacity| {
        fitting_segment(capacity, max_request_bytes)
    })
}

fn fitting_segment(capacity: u64, max_request_bytes: u64) -> u64 {
    // A request grows when it is encoded as an entry, and an entry must fit into one segment.
    let entry = max_request_bytes.saturating_mul(2).saturating_add(MIB);
    let mut sizes = (capacity / 24 / MIB + 1..DEFAULT_SEGMENT_BYTES / MIB).map(|size| size * MIB);
    sizes
        .find(|bytes| largest_entry(*bytes) as u64 >= entry)
        .unwrap_or(DEFAULT_SEGMENT_BYTES)
}

/// Adjusts the checkpoint options so that the WAL is truncated before it fills a small volume.
pub(crate) fn fit_checkpoints(options: CheckpointOptions, wal: &Path) -> CheckpointOptions {
    let Some(capacity) = small_capacity(wal) else {
        return options;
    };
    CheckpointOptions {
        log_bytes: options.log_bytes.min(capacity / 32),
        keep_bytes: options.keep_bytes.min(capacity / 4),
        ..options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_always_holds_the_largest_request() {
        assert_eq!(fitting_segment(100_000_000, 3 * MIB / 2), 5 * MIB);
        assert_eq!(fitting_segment(100_000_000, 10 * MIB), 22 * MIB);
        assert_eq!(
            fitting_segment(100_000_000, 31 * MIB),
            DEFAULT_SEGMENT_BYTES
        );
    }
}
