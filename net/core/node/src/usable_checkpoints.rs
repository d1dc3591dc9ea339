//! The rule by which a page file and a WAL belong together.

use reeve_engine::pages::CheckpointSummary;
use reeve_engine::wal::Wal;

/// The predicate for `Store::open`, which offers the readable checkpoints from the newest to the oldest.
///
/// A checkpoint holds only entries that were durable in the WAL. If the WAL does not continue the newest one, it is therefore out of
/// date or another member's. The older checkpoint is then rejected too, because opening it would erase the newer one.
pub fn usable_checkpoints(wal: &Wal) -> impl FnMut(&CheckpointSummary) -> bool {
    let owner = wal.identity();
    let mut is_usable = true;
    move |checkpoint| {
        is_usable &= checkpoint.identity == [owner.cluster_id, owner.member_id]
            && wal.continues_from(checkpoint.applied_index, checkpoint.applied_term);
        is_usable
    }
}
