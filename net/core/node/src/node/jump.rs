//! The [revision jump](reeve_engine::jump) of a restored cluster.
//!
//! The first leader proposes the jump with the first cluster version. Until a member has published the result, the jump is
//! *pending*, and the host keeps away the clients, and the peers that were restored without a jump.

use super::Node;
use crate::apply::Pipeline;
use reeve_engine::disk::Disk;
use reeve_engine::jump::JumpState;

/// Whether the store was restored, and its cluster has yet to agree on a version. A majority that expects no jump does so without.
pub(super) fn is_due(pipeline: &Pipeline) -> bool {
    pipeline.applier().jump_state() == Some(JumpState::Due) && pipeline.agreed_format() == 0
}

impl<D: Disk> Node<D> {
    /// Whether readers would see the revision from before the jump of a restore.
    #[must_use]
    pub fn is_jump_pending(&self) -> bool {
        let pipeline = &self.storage.pipeline;
        match pipeline.applier().jump_state() {
            Some(JumpState::AppliedAt(index)) => self.raft.applied_index() < index,
            Some(JumpState::Due) | None => is_due(pipeline),
        }
    }
}
