//! The sizes of WAL segments and of the page file's reserve. They are smaller on a volume that cannot hold the default sizes.
//!
//! The sizes depend on the volume's capacity and not on its free space, so they are the same at every start and in every tool.

use reeve_datadir::files;
use reeve_datadir::layout::Layout;
use reeve_engine::wal::{DEFAULT_SEGMENT_BYTES, largest_entry};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const MIB: u64 = 1 << 20;

/// A volume below this capacity counts as small. With the default sizes, the WAL and the reserve of an almost empty store take
/// about this much.
const SMALL_VOLUME_BYTES: u64 = 256 * MIB;

/// The default size of the reserve: free space in the page file that only deletions and compaction may use.
const RESERVE_BYTES: u64 = 32 * MIB;

/// The default `--max-request-bytes`, for which the tools size a WAL. A server with a higher limit continues with larger segments.
pub(crate) const DEFAULT_REQUEST_BYTES: u64 = 3 * MIB / 2;

/// An estimate of the space for one revision whose record and index keys have this size, including the overhead of the trees.
pub(crate) fn stored_bytes(bytes: usize) -> u64 {
    bytes as u64 * 5 / 4 + 128
}

/// A file system that holds a member's files. The default is one that is not small.
#[derive(Clone, Copy, Debug, Default)]
pub struct Volume {
    /// The capacity in bytes, if the volume is small.
    pub small_capacity: Option<u64>,
}

impl Volume {
    /// The volume that contains `path`, or will contain it once it is created.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        let status = Path::new(".")
            .join(path)
            .ancestors()
            .flat_map(rustix::fs::statvfs)
            .next();
        let capacity = status.map(|status| status.f_blocks.saturating_mul(status.f_frsize));
        // Some file systems report no capacity.
        let small_capacity = capacity.filter(|bytes| (1..SMALL_VOLUME_BYTES).contains(bytes));
        Self { small_capacity }
    }

    /// The reserve of a page file on this volume.
    #[must_use]
    pub fn reserve_bytes(self) -> u64 {
        self.small_capacity
            .map_or(RESERVE_BYTES, |capacity| (capacity / 16).max(4 * MIB))
    }

    /// The size of new WAL segments on this volume.
    #[must_use]
    pub fn segment_bytes(self, max_request_bytes: u64) -> u64 {
        let Some(capacity) = self.small_capacity else {
            return DEFAULT_SEGMENT_BYTES;
        };
        // A request grows when it is encoded as an entry, and an entry must fit into one segment.
        let entry = max_request_bytes.saturating_mul(2).saturating_add(MIB);
        let mut sizes =
            (capacity / 24 / MIB + 1..DEFAULT_SEGMENT_BYTES / MIB).map(|size| size * MIB);
        sizes
            .find(|bytes| largest_entry(*bytes) as u64 >= entry)
            .unwrap_or(DEFAULT_SEGMENT_BYTES)
    }
}

/// The space of an empty page file in `directory`: its reserve, and what it preallocates beyond that.
#[must_use]
pub fn empty_store_bytes(directory: &Path) -> u64 {
    Volume::of(directory).reserve_bytes() + 16 * MIB
}

/// Finds a volume of the data directory without the free space for a store with `store_bytes` in use and two WAL segments. Returns
/// its path, and the MiB that are needed and free. `allocated` is the space that the store has taken already.
#[must_use]
pub fn find_shortage(
    layout: &Layout,
    (store_bytes, allocated): (u64, u64),
    max_request_bytes: u64,
) -> Option<(PathBuf, u64, u64)> {
    let (member, wal) = (layout.member(), layout.reeve_wal());
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    let is_shared = device(&wal).is_none_or(|wal| Some(wal) == device(member));
    let wal_bytes = 2 * Volume::of(&wal).segment_bytes(max_request_bytes);
    let spare_bytes = empty_store_bytes(member) + u64::from(is_shared) * wal_bytes;
    let lacks = |directory: &Path, needed: u64, allocated| {
        let free = files::free_bytes(directory)?.saturating_add(allocated);
        (free < needed).then(|| (directory.to_owned(), needed.div_ceil(MIB), free / MIB))
    };
    let on_wal_volume = lacks(&wal, wal_bytes, 0).filter(|_| !is_shared);
    lacks(member, store_bytes.saturating_add(spare_bytes), allocated).or(on_wal_volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_always_holds_the_largest_request() {
        let volume = Volume {
            small_capacity: Some(100_000_000),
        };
        assert_eq!(volume.segment_bytes(DEFAULT_REQUEST_BYTES), 5 * MIB);
        assert_eq!(volume.segment_bytes(10 * MIB), 22 * MIB);
        assert_eq!(volume.segment_bytes(31 * MIB), DEFAULT_SEGMENT_BYTES);
    }
}
