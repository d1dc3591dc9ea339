//! What the sequencer exchanges with other members, and what the log says of the leader.

use super::task::Sequencer;
use crate::log::RepeatedLines;
use crate::peer::Arrived;
use reeve_node::StepRefusal;
use reeve_raft::{Leadership, MemberId, Message, Role};
use std::time::Duration;

/// Arrivals that are taken in before a turn.
const ARRIVALS_PER_TURN: usize = 4096;

/// Complaints about peers, so that one of them cannot fill the log.
#[derive(Debug, Default)]
pub(super) struct Complaints {
    refused: RepeatedLines<MemberId>,
    removed: RepeatedLines<MemberId>,
}

impl Complaints {
    fn refused(&self, from: MemberId, refusal: &StepRefusal) {
        if self.refused.tell(from).is_some() {
            crate::warn!(
                "dropped a message of a peer",
                "remote-peer-id" => format!("{from:x}"),
                "error" => refusal.to_string(),
            );
        }
    }

    fn removed(&self, by: MemberId) {
        if self.removed.tell(by).is_some() {
            crate::warn!(
                "a peer says that this member was removed from the cluster",
                "remote-peer-id" => format!("{by:x}"),
            );
        }
    }
}

impl Sequencer {
    /// Takes what has come from other members. Whether there is more.
    pub(super) fn take_arrived(&mut self) -> bool {
        let Sequencer {
            links,
            node,
            complaints,
            ..
        } = self;
        let mut is_removed = false;
        let more = links.take_arrived(ARRIVALS_PER_TURN, |arrived| match arrived {
            Arrived::Message { from, message } => {
                if let Err(refusal) = node.step(from, message) {
                    complaints.refused(from, &refusal);
                }
            }
            Arrived::Unreachable(peer) => node.peer_unreachable(peer),
            Arrived::Down(peer) => node.peer_down(peer),
            Arrived::Parcel { from, bytes } => {
                if let Err(refusal) = node.take_parcel(from, &bytes) {
                    complaints.refused(from, &refusal);
                }
            }
            Arrived::Removed { by } => {
                complaints.removed(by);
                is_removed = true;
            }
        });
        if is_removed {
            // This member's own log may never tell it: nobody sends it anything any more.
            self.leave_in(Duration::ZERO);
        }
        more
    }

    /// Sends what the turn has for other members.
    pub(super) fn send(&mut self) {
        let has_leader = self.node.consensus().leader().is_some();
        self.links.set_has_leader(has_leader);
        let mut refused: Vec<Message> = Vec::new();
        self.links.send(self.turn.messages.drain(..), &mut refused);
        self.links.send_parcels(self.turn.parcels.drain(..));
        self.links.flush();
        for message in refused {
            // It counts as refused by its leader, which it has not reached.
            let _ = self.node.step(message.from, message);
            self.turn.work_left = true;
        }
    }

    /// Logs who leads, in etcd's words.
    pub(super) fn tell_leadership(&self, leadership: &Leadership) {
        let Leadership { term, leader, role } = *leadership;
        let id = self.node.consensus().id();
        match (role, leader) {
            (Role::Leader, _) => crate::info!(format!("{id:x} became leader at term {term}")),
            (role, None) => crate::info!(format!("{id:x} became {role} at term {term}")),
            (_, Some(leader)) => {
                crate::info!(format!(
                    "raft.node: {id:x} elected leader {leader:x} at term {term}"
                ));
            }
        }
    }
}
