//! The leases of this member, as time passes and as answers say what has become of them.

use crate::apply::Answered;
use crate::node::Node;
use crate::node::log_room::Origin;
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, Header, LeaseRevoke};
use reeve_engine::disk::Disk;
use reeve_engine::lease::Lessor;

/// Revokes of leases that have run out, proposed in one pass (etcd's number).
const EXPIRED_IN_A_PASS: usize = 500;

/// Milliseconds between two looks at the leases (etcd's number).
const LEASE_PASS_MS: u64 = 500;

impl<D: Disk> Node<D> {
    /// Proposes the end of leases that have run out. The command carries the term, so that it is void if another leader
    /// has extended the lease in the meantime.
    pub(in crate::node) fn expire_leases(&mut self, now_ms: u64) {
        if now_ms < self.next_lease_pass_ms || !self.lessor.is_primary() {
            return;
        }
        self.next_lease_pass_ms = now_ms + LEASE_PASS_MS;
        self.lessor
            .expired(now_ms, EXPIRED_IN_A_PASS, &mut self.expired);
        let term = self.raft.term();
        let mut expired = std::mem::take(&mut self.expired);
        for id in expired.drain(..) {
            let body = Body::LeaseRevoke(LeaseRevoke {
                id,
                expired_in_term: term,
            });
            let Ok(command) = self.encoder.encode(&Header::default(), &body) else {
                unreachable!("a revoke is not nested");
            };
            let Ok(demand) = self.find_room(std::slice::from_ref(&command), Origin::Expiry) else {
                // The next pass may find room.
                self.lessor.put_off(id, now_ms);
                continue;
            };
            // If it is refused now, the lessor names the lease again.
            match self.raft.propose(command.clone()) {
                Ok(point) => self.admission.promise(point.index, demand),
                Err(_) if self.options.planted.lets_old_leaders_expire() => {
                    self.forwarding.add(command);
                }
                Err(_) => break,
            }
        }
        self.expired = expired;
    }
}

/// Leases that were granted or ended reach the lessor with their answers. Whether this is one.
pub(in crate::node) fn note_lease(lessor: &mut Lessor, answered: &Answered, now_ms: u64) -> bool {
    match answered.outcome {
        Ok(Applied::LeaseGranted { id, ttl, .. }) => lessor.granted(id, ttl, now_ms),
        Ok(Applied::LeaseRevoked { id, .. }) => lessor.revoked(id),
        _ => return false,
    }
    true
}
