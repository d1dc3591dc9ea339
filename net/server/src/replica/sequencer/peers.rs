//! The sequencer's message exchange with peers, and the logging of leadership changes.

use super::members::Membership;
use super::timing::TickSchedule;
use crate::config::Url;
use crate::metrics::TimedDisk;
use crate::replica::peer::{DataLoss, Links, PeerEvent};
use crate::runtime::log::RepeatedLines;
use reeve_node::{Node, StepRefusal, Turn};
use reeve_raft::{Leadership, MemberId, Message, Role};
use std::rc::Rc;
use std::time::Duration;

/// The maximum number of peer messages processed before each turn (one iteration of the node's event loop).
const PEER_EVENTS_PER_TURN: usize = 4096;

/// Rate-limited warnings about peers, so that one peer cannot flood the log.
#[derive(Debug, Default)]
struct PeerWarnings {
    refused: RepeatedLines<MemberId>,
    removed: RepeatedLines<MemberId>,
}

impl PeerWarnings {
    fn refused(&self, from: MemberId, refusal: &StepRefusal) {
        if self.refused.should_log(from).is_some() {
            crate::warn!(
                "dropped a message from a peer",
                "remote-peer-id" => format!("{from:x}"),
                "error" => refusal.to_string(),
            );
        }
    }

    fn removed(&self, by: MemberId) {
        if self.removed.should_log(by).is_some() {
            crate::warn!(
                "a peer reports that this member was removed from the cluster",
                "remote-peer-id" => format!("{by:x}"),
            );
        }
    }
}

/// On a leader, the last index that this peer has acknowledged.
fn match_index(node: &Node<TimedDisk>, peer: MemberId) -> Option<u64> {
    let mut peers = node.consensus().peers();
    Some(peers.find(|status| status.member == peer)?.matched)
}

fn warn_of_lost_entries(peer: MemberId, acknowledged: u64) {
    crate::warn!(
        "a member has lost entries that it acknowledged, probably because it was started from an older copy of its data; sending \
         them again. Use `reeve rebuild` instead: reverting members can lose writes",
        "remote-peer-id" => format!("{peer:x}"),
        "acknowledged-index" => acknowledged,
    );
}

pub(super) struct Peers {
    pub(super) links: Rc<Links>,
    warnings: PeerWarnings,
    logged_role: Role,
    unprotected_url: Option<Url>,
}

impl Peers {
    pub(super) fn new(links: Rc<Links>, unprotected_url: Option<Url>) -> Self {
        Peers {
            links,
            warnings: PeerWarnings::default(),
            logged_role: Role::Follower,
            unprotected_url,
        }
    }

    /// Call this when authentication turns out to be enabled, at a start or later.
    pub(super) fn warn_if_unprotected(&self) {
        if let Some(url) = &self.unprotected_url {
            crate::warn!(
                "the peer port bypasses authentication: any host that reaches it can act as a member",
                "listen-peer-url" => url.to_string(),
                "what-to-do" => "set --peer-secret-file on all members, or use https with --peer-trusted-ca-file",
            );
        }
    }

    /// Passes received peer messages to the node. Returns whether more are waiting.
    pub(super) fn receive(
        &self,
        node: &mut Node<TimedDisk>,
        ticks: &mut TickSchedule,
        membership: &mut Membership,
    ) -> bool {
        let mut is_removed = false;
        let handle = |event| match event {
            PeerEvent::Message { from, message } => {
                if let Some(loss) = DataLoss::shown_by(&message, node.consensus()) {
                    return self.links.report_data_loss(loss);
                }

                let is_rejection = matches!(message.body, reeve_raft::Body::AppendRejected { .. });
                let before = is_rejection.then(|| match_index(node, from)).flatten();
                if let Err(refusal) = node.step(from, message) {
                    self.warnings.refused(from, &refusal);
                } else if node.consensus().leader() == Some(from) && from != node.consensus().id() {
                    ticks.expect_heartbeat(true);
                }
                if let Some(before) =
                    before.filter(|&index| index > 0 && match_index(node, from) == Some(0))
                {
                    warn_of_lost_entries(from, before);
                }
            }
            PeerEvent::Unreachable(peer) => node.peer_unreachable(peer),
            PeerEvent::Down(peer) => {
                ticks.expect_heartbeat(false);
                node.peer_down(peer);
            }
            PeerEvent::NodeMessage { from, bytes } => {
                if let Err(refusal) = node.step_node_message(from, &bytes) {
                    self.warnings.refused(from, &refusal);
                }
            }
            PeerEvent::Removed { by } => {
                self.warnings.removed(by);
                is_removed = true;
            }
        };
        let has_more = self.links.take_events(PEER_EVENTS_PER_TURN, handle);

        if is_removed {
            // This member may never see its removal in its own log, because peers no longer send it anything.
            membership.schedule_shutdown(Duration::ZERO);
        }
        has_more
    }

    /// Sends this turn's messages to the peers.
    pub(super) fn send(&self, node: &mut Node<TimedDisk>, turn: &mut Turn) {
        let has_leader = node.consensus().leader().is_some();
        self.links.set_has_leader(has_leader);
        self.links.state_origin_of(node);

        let mut refused: Vec<Message> = Vec::new();
        self.links.send(turn.messages.drain(..), &mut refused);
        self.links.send_node_messages(turn.node_messages.drain(..));
        self.links.flush();

        for message in refused {
            // The proposal was never sent, so treat it as rejected by the leader.
            let _ = node.step(message.from, message);
            turn.work_left = true;
        }
    }

    /// Logs a leadership change, with etcd's messages. `id` is this member, and `old_leader` is 0 if there was no leader.
    pub(super) fn log_leadership(&mut self, id: MemberId, old_leader: MemberId, new: Leadership) {
        let Leadership { term, leader, role } = new;
        let follows_pre_vote = std::mem::replace(&mut self.logged_role, role) == Role::PreCandidate;
        match (old_leader, leader) {
            (0, _) => {}
            (old, None) => crate::info!(format!(
                "raft.node: {id:x} lost leader {old:x} at term {term}"
            )),
            (old, Some(new)) if new != old => crate::info!(format!(
                "raft.node: {id:x} changed leader from {old:x} to {new:x} at term {term}"
            )),
            _ => {}
        }
        // A candidate that has not run a pre-vote has already raised its term.
        if role == Role::PreCandidate || (role == Role::Candidate && !follows_pre_vote) {
            let term = term.saturating_sub(u64::from(role == Role::Candidate));
            crate::info!(format!("{id:x} is starting a new election at term {term}"));
        }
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
