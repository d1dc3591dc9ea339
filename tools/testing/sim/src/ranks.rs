//! Checks that leadership comes to rest at the best leader rank once the faults have stopped.

use super::options::{RECOVERY_PHASE, SECOND};
use super::world::World;
use super::{SimResult, finding};
use reeve_node::Obstacle;
use reeve_raft::MemberId;

/// Longer than any backoff that the fault phase can cause.
const MAX_WAIT: u64 = 200 * SECOND;

impl World {
    /// Runs until the leader waits for no voter of a better rank, and then for the rest of the recovery phase.
    pub(crate) fn settle_ranks(&mut self) -> SimResult {
        let (first_term, deadline) = (self.highest_term(), self.now + MAX_WAIT);
        while !self.is_best_rank_leading() {
            if self.now > deadline {
                return Err(finding!("recovery: the best rank does not lead"));
            }
            self.run_until(self.now + SECOND)?;
        }

        let term = self.highest_term();
        self.run_until(self.now + RECOVERY_PHASE / 2)?;
        let last_term = self.highest_term();
        // With three ranks, leadership can improve twice.
        if last_term > term || term > first_term + 2 {
            return Err(finding!(
                "recovery: without faults, the term rose from {first_term} over {term} to {last_term}"
            ));
        }
        self.summary.count("ranked runs");
        Ok(())
    }

    /// Also true if an operator has chosen the leader.
    fn is_best_rank_leading(&self) -> bool {
        let rank = |id: &MemberId| self.options.rank_of(*id);
        let best = self.configuration().voters().iter().map(rank).min();
        let mut running = self.members.values().flat_map(|member| &member.running);
        running.any(|running| {
            let (node, waits) = (&running.node, running.node.handover_waits());
            let is_chosen = waits.iter().any(|wait| wait.obstacle == Obstacle::Moved);
            node.consensus().is_leader() && (is_chosen || Some(node.leader_rank()) == best)
        })
    }
}
