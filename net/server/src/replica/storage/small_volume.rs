//! Adapts the server to a volume that cannot hold files of the default sizes.

use reeve_import::volume::Volume;
use reeve_node::CheckpointOptions;
use std::path::Path;

/// The volume on which `path` is or will be.
pub(super) fn volume_of(path: &Path) -> Volume {
    if crate::runtime::simulation::host().is_some() {
        return Volume::default();
    }
    Volume::of(path)
}

/// Adjusts the checkpoint options so that the WAL is truncated before it fills a small volume.
pub(crate) fn fit_checkpoints(options: CheckpointOptions, wal: &Path) -> CheckpointOptions {
    let Some(capacity) = volume_of(wal).small_capacity else {
        return options;
    };
    CheckpointOptions {
        log_bytes: options.log_bytes.min(capacity / 32),
        keep_bytes: options.keep_bytes.min(capacity / 4),
        ..options
    }
}
