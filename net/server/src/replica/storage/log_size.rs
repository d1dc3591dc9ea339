//! Lets the WAL use extra disk space to reduce I/O, if the volume has plenty of free space.

use std::path::Path;

/// Between two checkpoints, WAL padding may use the free space divided by this. The WAL retains about three times that amount.
const PADDING_DIVISOR: u64 = 64;

/// The limit on WAL padding, as a multiple of the WAL size that triggers a checkpoint. With a single client, each put is padded to
/// a whole block. This factor lets a small store take a checkpoint every 49,152 such puts instead of every 8,192.
const PADDING_FACTOR: u64 = 5;

/// How many bytes of WAL padding do not count towards the checkpoint threshold `log_bytes`.
pub(crate) fn padding_bytes(wal_directory: &Path, log_bytes: u64) -> u64 {
    (free_bytes(wal_directory) / PADDING_DIVISOR).min(log_bytes * PADDING_FACTOR)
}

/// The statistics of the file system that contains `path`, or will contain it once it is created.
fn volume(path: &Path) -> Option<rustix::fs::StatVfs> {
    if crate::runtime::simulation::host().is_some() {
        return None;
    }
    let path = Path::new(".").join(path);
    path.ancestors().flat_map(rustix::fs::statvfs).next()
}

fn free_bytes(directory: &Path) -> u64 {
    volume(directory).map_or(0, |volume| volume.f_bavail.saturating_mul(volume.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_has_the_free_space_of_its_parent() {
        assert!(free_bytes(Path::new("not/there")) > 0);
        // This file system has no free space.
        let none = Path::new("/proc/not/there");
        assert_eq!(padding_bytes(none, 1 << 20), 0);
    }
}
