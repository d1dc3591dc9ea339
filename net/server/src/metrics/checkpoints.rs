//! Counts started checkpoints by reason.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_node::CheckpointReason;

/// Indexed by [`CheckpointReason`].
static STARTED: MemberLocal<[u64; CheckpointReason::ALL.len()]> = MemberLocal::new();

/// Counts a checkpoint that has started.
pub(crate) fn count_checkpoint(reason: CheckpointReason) {
    STARTED.with(|started| started[reason as usize] += 1);
}

pub(super) fn write(to: &mut Exposition) {
    let name = "reeve_checkpoints_started_total";
    to.family(Kind::Counter, name, "Checkpoints started, by reason.");
    for (reason, count) in CheckpointReason::ALL.iter().zip(STARTED.get()) {
        to.sample(name, &[("reason", reason.label())], count as f64);
    }
}
