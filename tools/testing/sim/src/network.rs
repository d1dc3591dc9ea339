//! The simulated network, which loses, duplicates, delays and reorders messages.

use super::options::{MICROSECOND, MILLISECOND, SECOND};
use super::world::{Event, World};
use super::{SimResult, finding};
use bytes::Bytes;
use reeve_engine::command::LeaseCheckpoint;
use reeve_raft::{Body, MemberId, Message};

/// A Raft message or a node message in transit.
#[derive(Clone)]
pub(crate) struct Envelope {
    from: MemberId,
    to: MemberId,
    content: Content,
    /// If set, the message is dropped unless the recipient is still in this incarnation, that is, has not restarted.
    incarnation: Option<u64>,
}

#[derive(Clone)]
enum Content {
    Message(Message),
    NodeMessage(Bytes),
}

/// The last entry with the reset of a lease checkpoint whose commit the followers of its term did not learn.
#[derive(Clone, Copy, Default)]
pub(crate) struct HiddenReset {
    term: u64,
    index: u64,
    /// The earliest time for another one. A lease can expire only if the next leader stays for a while.
    next_at: u64,
}

impl World {
    pub(crate) fn deliver(&mut self, sent: Envelope) -> SimResult {
        let (id, from) = (sent.to, sent.from);
        let now = self.now;
        if let Content::Message(message) = &sent.content
            && matches!(
                message.body,
                Body::AppendResponse { .. } | Body::Offer { .. }
            )
        {
            self.maybe_fail_early(id);
        }
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        if sent
            .incarnation
            .is_some_and(|incarnation| incarnation != member.incarnation)
        {
            return Ok(());
        }
        let paused_until = member.paused_until;
        let Some(running) = &mut member.running else {
            return Ok(());
        };
        if paused_until > now {
            self.schedule(paused_until - now, Event::Deliver(Box::new(sent)));
            return Ok(());
        }
        let accepted = match sent.content {
            Content::Message(message) => {
                self.summary.count("messages");
                running.node.step(from, message)
            }
            Content::NodeMessage(bytes) => {
                self.summary.count("parcels");
                running.node.step_node_message(from, &bytes)
            }
        };
        accepted
            .map_err(|error| finding!("member {id} rejected a message from {from}: {error}"))?;
        self.run_turn(id)
    }

    /// Sends a Raft message, subject to random network faults.
    pub(crate) fn transmit(&mut self, message: Message) {
        self.maybe_crash_after_vote(&message);
        // Never deliver a forwarded proposal to a restarted member. A restarted leader does not remember the proposals that it
        // received earlier, so its deduplication relies on connections closing when the process exits.
        let is_proposal = matches!(message.body, Body::Propose { .. });
        let recipient = self.members.get(&message.to);
        let incarnation = recipient
            .filter(|_| is_proposal)
            .map(|member| member.incarnation);
        self.send(Envelope {
            from: message.from,
            to: message.to,
            content: Content::Message(message),
            incarnation,
        });
    }

    pub(crate) fn transmit_node_message(
        &mut self,
        from: MemberId,
        node_message: reeve_node::NodeMessage,
    ) {
        self.send(Envelope {
            from,
            to: node_message.to,
            content: Content::NodeMessage(node_message.bytes),
            incarnation: None,
        });
    }

    fn send(&mut self, sent: Envelope) {
        let cut = self.cuts.contains(&(sent.from, sent.to)) || self.hides_reset(&sent);
        let network = &self.options.network;
        let (loss, repeat) = (network.loss_permille, network.duplicate_permille);
        if cut || !self.faults_stopped && self.random.chance(loss) {
            self.summary.count("messages lost");
            return;
        }
        if !self.faults_stopped && self.random.chance(repeat) {
            self.summary.count("messages duplicated");
            let delay = self.delay();
            self.schedule(delay, Event::Deliver(Box::new(sent.clone())));
        }
        let delay = self.delay();
        self.schedule(delay, Event::Deliver(Box::new(sent)));
    }

    /// Whether to drop a message because it could show that the reset of a lease checkpoint is committed. Sometimes picks such a
    /// reset, and deposes its leader once that can have confirmed the renewal. The next leader then has yet to apply the reset.
    fn hides_reset(&mut self, sent: &Envelope) -> bool {
        let Content::Message(message) = &sent.content else {
            return false;
        };
        let sender = self.members[&sent.from].running.as_ref();
        let is_active = self.options.has_lease_checkpoints && !self.faults_stopped;
        let Some(node) = sender.map(|running| &running.node).filter(|_| is_active) else {
            return false;
        };
        let (raft, hidden) = (node.consensus(), self.hidden_reset);
        if raft.is_leader() && message.term == hidden.term {
            return raft.commit_index() >= hidden.index
                && !matches!(message.body, Body::Heartbeat { .. });
        }

        let Body::Append { entries, .. } = &message.body else {
            return false;
        };
        // Only a checkpoint far below the TTL can end its lease early.
        let is_low = |checkpoint: LeaseCheckpoint| {
            let stored = node.lessor().stored_checkpoint(checkpoint.id);
            let ttls = stored.zip(node.lessor().granted_ttl(checkpoint.id));
            checkpoint.seconds == 0 && ttls.is_some_and(|(stored, ttl)| stored + 5 < ttl)
        };
        let reset = (entries.iter()).find(|entry| LeaseCheckpoint::all_in(&entry.data).any(is_low));
        if let Some(reset) = reset.filter(|_| self.now >= hidden.next_at) {
            self.summary.count("hidden resets of lease checkpoints");
            self.hidden_reset = HiddenReset {
                term: message.term,
                index: reset.index,
                next_at: self.now + 10 * SECOND,
            };
            let delay = 6 * (self.options.network.delay + self.options.max_fsync_latency);
            self.schedule(delay, Event::Depose(sent.from));
        }
        false
    }

    /// Sometimes crashes a member right after it grants a vote, and may also cut the link from the candidate to that member.
    fn maybe_crash_after_vote(&mut self, message: &Message) {
        let votes = matches!(message.body, Body::VoteResponse { granted: true });
        let permille = self.options.faults.vote_crash_permille;
        if !votes || self.faults_stopped || !self.random.chance(permille) {
            return;
        }
        self.summary.count("crashes after a vote");
        let (id, incarnation) = (message.from, self.members[&message.from].incarnation);
        let delay = self.random.between(0, self.options.network.delay);
        self.schedule(delay, Event::Die { id, incarnation });
        if self.random.chance(500) {
            let length = self.random.between(100 * MILLISECOND, 2 * SECOND);
            self.cut_between(&[message.to], &[id], (true, false), length);
        }
    }

    fn delay(&mut self) -> u64 {
        if self.faults_stopped {
            return self.random.between(100 * MICROSECOND, MILLISECOND);
        }
        let (delay, late) = (
            self.options.network.delay,
            self.options.network.late_permille,
        );
        let usual = self.random.between(50 * MICROSECOND, delay);
        if self.random.chance(late) {
            usual * self.random.between(1, 100)
        } else {
            usual
        }
    }
}
