//! Proposes the reactors' commands, and returns completed ReadIndex requests to them.

use super::task::Sequencer;
use super::{Failure, split_read_id};
use bytes::Bytes;
use reeve_engine::command::RequestId;
use reeve_node::ProposalRefusal;
use reeve_raft::ProposeError;
use std::time::Instant;

impl Sequencer {
    /// Proposes a command or, if that is not possible yet, queues (parks) it for a retry. The caller sends any error to the client.
    pub(super) fn propose(
        &mut self,
        request: RequestId,
        command: Bytes,
        since: Instant,
    ) -> Result<(), Failure> {
        let raft = self.node.consensus();
        let (leads, has_leader) = (raft.is_leader(), raft.leader().is_some());
        if !has_leader {
            self.parked.park(request, command, since);
            return Ok(());
        }
        let copy = command.clone();
        match self.node.propose(command) {
            Ok(()) if leads => Ok(()),
            Ok(()) => {
                self.parked.forwarded(request, copy, since);
                Ok(())
            }
            Err(ProposalRefusal::TooLarge { .. }) => Err(Failure::TooLarge),
            Err(ProposalRefusal::AwaitsRoom) => {
                self.parked.park(request, copy, since);
                Ok(())
            }
            Err(ProposalRefusal::NoSpace) => {
                self.published.refused_for_space();
                Err(Failure::NoSpace)
            }
            Err(ProposalRefusal::Consensus(
                ProposeError::NotLeader { .. }
                | ProposeError::Transferring { .. }
                | ProposeError::Leaving,
            )) => {
                self.parked.park(request, copy, since);
                Ok(())
            }
            Err(_) => Err(Failure::TooManyRequests),
        }
    }

    /// Retries the parked commands if there is a leader.
    pub(super) fn propose_parked(&mut self) {
        if self.parked.is_empty() || self.node.consensus().leader().is_none() {
            return;
        }
        for (request, command, since) in self.parked.take() {
            if let Err(failure) = self.propose(request, command, since) {
                self.reply(request.sequence, Err(failure));
            }
        }
    }

    /// Queues the ReadIndex requests that have just completed, for delivery to their reactors.
    pub(super) fn dispatch_reads(&mut self) {
        for id in self.turn.reads.drain(..) {
            if let Some(completed_reads) = self.completed_reads.get_mut(split_read_id(id).0) {
                completed_reads.push(id);
            }
        }
    }
}
