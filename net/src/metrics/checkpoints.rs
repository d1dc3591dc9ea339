//! Counts started checkpoints by reason.

use super::text::{Exposition, Kind};
use reeve_node::CheckpointReason;
use std::sync::atomic::{AtomicU64, Ordering};

/// Indexed by [`CheckpointReason`].
static STARTED: [AtomicU64; CheckpointReason::ALL.len()] =
    [const { AtomicU64::new(0) }; CheckpointReason::ALL.len()];

/// Counts a checkpoint that has started.
pub(crate) fn count_checkpoint(reason: CheckpointReason) {
    STARTED[reason as usize].fetch_add(1, Ordering::Relaxed);
}

pub(super) fn write(to: &mut Exposition) {
    let name = "reeve_checkpoints_started_total";
    to.family(Kind::Counter, name, "Checkpoints started, by reason.");
    for (reason, count) in CheckpointReason::ALL.iter().zip(&STARTED) {
        let count = count.load(Ordering::Relaxed);
        to.sample(name, &[("reason", reason.label())], count as f64);
    }
}
