//! The invariants that debug builds assert in every turn.
//!
//! They hold under every fault that the simulator injects. Each check takes constant time and changes no state, so that debug and
//! release builds behave alike.

use super::Node;
use crate::Planted;
use reeve_engine::disk::Disk;

impl<D: Disk> Node<D> {
    /// Asserts that only the leader renews and expires leases. This holds once Raft's output has been executed.
    pub(super) fn check_lessor(&self) {
        debug_assert!(
            self.leases.lessor.is_primary() == self.raft.is_leader() || self.has_planted_bug(),
            "the lessor must be primary exactly on the leader"
        );
    }

    /// Asserts the invariants that hold between turns, within each component and across components.
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) || self.has_planted_bug() {
            return;
        }
        self.storage.pipeline.check_invariants();
        self.reads.check_invariants();
        self.forwarding.check_invariants();
        self.admission.check_invariants();
        self.checkpoints.file.check_invariants();
        self.leases.check_invariants();

        let state = self.state();
        debug_assert!(
            state.applied_index <= self.raft.commit_index(),
            "only committed entries may be applied"
        );
        debug_assert!(
            self.raft.applied_index() <= state.applied_index,
            "reads must not be served at an index that is not applied"
        );
        debug_assert!(
            self.storage.pipeline.is_dirty()
                || self.applying.publisher.revision() == state.revision,
            "every published revision must be reported to the host"
        );
        debug_assert!(
            !self.incoming.is_installing() || self.storage.pipeline.is_idle(),
            "no entry may be applied while a snapshot is being installed"
        );
    }

    /// A planted bug tests the simulator's own checkers, so an assertion must not stop the member first.
    fn has_planted_bug(&self) -> bool {
        self.options.planted != Planted::default()
    }
}
