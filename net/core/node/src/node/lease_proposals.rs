//! The steps of a turn in which the leader proposes the revokes of expired leases, and lease checkpoints.

use super::wal_space::Origin;
use super::{Node, Turn};
use crate::ProposalRefusal;
use reeve_engine::command::LEASE_CHECKPOINT_FORMAT;
use reeve_engine::disk::Disk;

impl<D: Disk> Node<D> {
    /// Proposes a batch of revokes for expired leases. Call it after an `exchange`, so that all grants and revocations in the log
    /// are known.
    pub(super) fn expire_leases(&mut self, now_ms: u64, turn: &mut Turn) {
        for id in self.leases.take_expired(self.raft.applied_index(), now_ms) {
            // A revoke names only the ID, so it would end the new lease.
            if self.leases.appended.may_replace(&self.raft, id) {
                self.leases.revoke_rejected(id, true, now_ms);
                continue;
            }

            turn.work_left = true;
            let command = self.leases.encode_revoke(id, self.raft.term());
            match self.admit_and_propose(command.clone(), Origin::Expiry) {
                Ok(index) => self.leases.revoke_proposed(index),
                Err(ProposalRefusal::Consensus(_))
                    if self.options.planted.lets_old_leaders_expire() =>
                {
                    self.forwarding.add(command);
                }
                Err(refusal) => {
                    let is_transient =
                        refusal == ProposalRefusal::AwaitsRoom && !self.storage.is_disk_full();
                    self.leases.revoke_rejected(id, is_transient, now_ms);
                }
            }
        }
    }

    /// Proposes a batch of lease checkpoints. Call it after an `exchange`, so that all grants and revocations in the log are known.
    pub(super) fn checkpoint_leases(&mut self, now_ms: u64, turn: &mut Turn) {
        if self.agreed_format() < LEASE_CHECKPOINT_FORMAT {
            return;
        }
        let may_scan = !self.storage.is_disk_full();
        if let Some((command, batch)) = self.leases.due_checkpoints(&self.raft, may_scan, now_ms) {
            // After a rejection, whatever ends its cause starts another turn.
            let Ok(index) = self.admit_and_propose(command, Origin::Expiry) else {
                return;
            };
            self.leases.checkpoints.note_proposed(index, &batch);
            turn.work_left = true;
        }
        turn.work_left |= may_scan && self.leases.checkpoints.can_scan(now_ms);
    }
}
