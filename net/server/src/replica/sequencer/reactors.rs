//! The sequencer's queues to and from the reactors. Output is collected during a turn and sent in batches, so that a reactor wakes
//! once for many requests.

use super::handle::Ticket;
use super::{Reply, SlotReply, Submission, ToReactor, split_read_id};
use crate::replica::events::{EventBatch, EventRing, ReactorSet};
use crate::replica::failure::Failure;
use crate::runtime::reactor::{Full, MailboxReceiver, MailboxSender, Priority};
use reeve_node::Turn;
use std::sync::Arc;
use std::task::Context;

/// About this many submissions are processed before each turn, at most.
const SUBMISSIONS_PER_TURN: usize = 4096;

/// An item of the mailbox may be a batch, so that limit is checked after this many items.
const ITEMS_PER_DRAIN: usize = 16;

type Submissions = Vec<(Priority, Submission)>;

pub(super) struct Reactors {
    submissions: MailboxReceiver<Submission>,
    /// The empty buffer for the next turn's submissions.
    spare: Submissions,
    outboxes: Vec<Outbox>,
    pub(super) events: Arc<EventRing>,
}

/// A reactor's mailbox, and the output that has not been sent to it.
struct Outbox {
    mailbox: MailboxSender<ToReactor>,
    replies: Vec<SlotReply>,
    /// The IDs of completed ReadIndex requests.
    reads: Vec<u64>,
}

impl Reactors {
    pub(super) fn new(
        submissions: MailboxReceiver<Submission>,
        mailboxes: Vec<MailboxSender<ToReactor>>,
        events: Arc<EventRing>,
    ) -> Self {
        let outbox = |mailbox| Outbox {
            mailbox,
            replies: Vec::new(),
            reads: Vec::new(),
        };
        Reactors {
            submissions,
            spare: Vec::new(),
            outboxes: mailboxes.into_iter().map(outbox).collect(),
            events,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.outboxes.len()
    }

    /// Sets whether clients' writes wait for the sequencer's next turn, instead of causing one.
    pub(super) fn let_writes_wait(&mut self, may_wait: bool) {
        self.submissions.set_returns_soon(may_wait);
    }

    pub(super) fn poll_submissions(&mut self, context: &mut Context<'_>) -> bool {
        self.submissions.poll_ready(context).is_ready()
    }

    /// Takes one turn's submissions, those of `Priority::System` first. Return the drained buffer with [`Self::recycle`].
    pub(super) fn receive(&mut self) -> Submissions {
        let mut batch = std::mem::take(&mut self.spare);
        while batch.len() < SUBMISSIONS_PER_TURN {
            let push = |priority, submission| match submission {
                Submission::Batch(all) => batch.extend(all.into_iter().map(|one| (priority, one))),
                one => batch.push((priority, one)),
            };
            if self.submissions.drain(ITEMS_PER_DRAIN, push) < ITEMS_PER_DRAIN {
                break;
            }
        }
        batch
    }

    pub(super) fn recycle(&mut self, drained: Submissions) {
        self.spare = drained;
    }

    /// Queues the reply to a submission that was not applied as a command.
    pub(super) fn reply(&mut self, sequence: u64, reply: Result<Reply, Failure>) {
        self.queue_reply(SlotReply {
            sequence,
            reply,
            apply_duration_ms: 0,
            queue_time: None,
            _memory: None,
        });
    }

    pub(super) fn queue_reply(&mut self, reply: SlotReply) {
        if let Some(outbox) = self.outboxes.get_mut(Ticket::reactor(reply.sequence)) {
            outbox.replies.push(reply);
        }
    }

    /// Queues the ReadIndex requests that have completed in this turn.
    pub(super) fn queue_reads(&mut self, turn: &mut Turn) {
        for id in turn.reads.drain(..) {
            let (reactor, _) = split_read_id(id);
            if let Some(outbox) = self.outboxes.get_mut(reactor) {
                outbox.reads.push(id);
            }
        }
    }

    /// Appends this turn's watch events to the ring. Returns the reactors that [`Self::flush`] must wake for them.
    pub(super) fn publish_events(&self, turn: &mut Turn) -> ReactorSet {
        let mut to_wake = ReactorSet::default();
        for root in turn.published.drain(..) {
            let batch = EventBatch {
                after_revision: root.after_revision,
                revision: root.revision,
                // This can be `None` although there is a watcher now, if that watcher registered after the turn began.
                events: root.events,
            };
            self.events.publish(batch, &mut to_wake);
        }
        to_wake
    }

    /// Sends the queued reads and replies, and wakes the reactors that have new events.
    pub(super) fn flush(&mut self, to_wake: ReactorSet) {
        self.outboxes.iter_mut().for_each(Outbox::send_reads);
        self.outboxes.iter_mut().for_each(Outbox::send_replies);
        for outbox in to_wake.iter().filter_map(|index| self.outboxes.get(index)) {
            // If the queue is full, the reactor already has a notification pending.
            let _ = outbox.mailbox.send(Priority::Client, ToReactor::Events);
        }
    }

    /// Sends a notification to every reactor whose mailbox is not full.
    pub(super) fn notify_all(&self, notification: impl Fn() -> ToReactor) {
        for outbox in &self.outboxes {
            let _ = outbox.mailbox.send(Priority::System, notification());
        }
    }
}

// If the mailbox is full, the reactor is stalled with thousands of unread batches. Its output then stays here, in order.
impl Outbox {
    fn send_reads(&mut self) {
        if self.reads.is_empty() {
            return;
        }
        let batch = ToReactor::ReadIndexReady(std::mem::take(&mut self.reads));
        let sent = self.mailbox.send(Priority::System, batch);
        if let Err(Full(ToReactor::ReadIndexReady(reads))) = sent {
            self.reads = reads;
        }
    }

    fn send_replies(&mut self) {
        if self.replies.is_empty() {
            return;
        }
        // The next batch will probably be about as large.
        let next = Vec::with_capacity(self.replies.len().next_power_of_two());
        let batch = ToReactor::Replies(std::mem::replace(&mut self.replies, next));
        if let Err(Full(ToReactor::Replies(replies))) = self.mailbox.send(Priority::System, batch) {
            self.replies = replies;
        }
    }
}
