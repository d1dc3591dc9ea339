//! Room that the log takes to spare its disk some work, as far as that has plenty.

use std::path::Path;

/// The part of what is free that padding may take between two checkpoints. The log holds about three times as much.
const PADDING_PART: u64 = 64;

/// And how many times as much as the log of a small store has there otherwise. Each put of a lone client takes a block: so there
/// is a checkpoint after 49,152 of them instead of 8,192.
const PADDING_TIMES: u64 = 5;

/// Segments that even a small store soon needs.
const STOCK: usize = 4;

/// With less free, each is made only when it is needed.
const FREE_FOR_STOCK: u64 = 2 << 30;

/// Bytes of padding in the log in this directory that bring no checkpoint nearer, where one comes after `log_bytes`.
pub(crate) fn padding_bytes(log_directory: &Path, log_bytes: u64) -> u64 {
    (free_bytes(log_directory) / PADDING_PART).min(log_bytes * PADDING_TIMES)
}

/// Files that the log in this directory makes ahead of need.
pub(super) fn stock(log_directory: &Path) -> usize {
    match free_bytes(log_directory) >= FREE_FOR_STOCK {
        true => STOCK,
        false => 0,
    }
}

/// The statistics of the file system on which this path is, or will be.
pub(super) fn volume(path: &Path) -> Option<rustix::fs::StatVfs> {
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
    fn a_directory_that_is_yet_to_be_made_has_the_room_of_the_one_above() {
        assert!(free_bytes(Path::new("not/there")) > 0);
        // This file system has no room at all.
        let none = Path::new("/proc/not/there");
        assert_eq!((padding_bytes(none, 1 << 20), stock(none)), (0, 0));
    }
}
