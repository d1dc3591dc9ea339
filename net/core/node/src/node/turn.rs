//! The output of a turn, which is one iteration of the node's main loop.

use super::leases::LeaseResponse;
use crate::apply::{CommandResult, LongEntry};
use crate::measured::Measurements;
use crate::membership::MembersChanged;
use crate::node_message::NodeMessage;
use reeve_engine::auth::TokenChange;
use reeve_engine::command::RequestId;
use reeve_engine::mvcc::Events;
use reeve_engine::pages::PageFault;
use reeve_raft::{Leadership, MemberId, Message, ReadId};

/// The revisions and events between two published roots. A root is a version of the store that readers can see.
#[derive(Debug)]
pub struct PublishedRoot {
    /// The revision of the previous root.
    pub after_revision: i64,
    /// The revision of the new root.
    pub revision: i64,
    /// The events between the two revisions. `None` if event collection was disabled at the time or a snapshot was installed. The
    /// events can then be read from the store, unless they are compacted.
    pub events: Option<Events>,
}

/// How far [`Node::begin_turn`](super::Node::begin_turn) has run a turn.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnStage {
    /// The turn has ended.
    Finished,
    /// The host must send the output, and then call [`Node::finish_turn`](super::Node::finish_turn).
    BeforeBackgroundWork,
}

/// The output of a turn. The host passes the same value to every turn, and anything that it has not drained stays in it.
#[derive(Debug, Default)]
pub struct Turn {
    /// Results that may be sent to clients. Their entries are durable on a quorum, applied and published.
    pub results: Vec<CommandResult>,
    /// The published roots that advanced the revision, oldest first.
    pub published: Vec<PublishedRoot>,
    /// Pages that must be loaded before applying can continue. Call [`Node::pages_arrived`](super::Node::pages_arrived) afterwards.
    pub faults: Vec<PageFault>,
    /// Pages that background work or an outgoing snapshot needs. Call
    /// [`Node::background_pages_arrived`](super::Node::background_pages_arrived) after loading them.
    pub background_faults: Vec<PageFault>,
    /// Pages to prefetch, found in this turn. Loading them is optional.
    pub early_faults: Vec<PageFault>,
    /// A snapshot has replaced the store, so get new readers from [`Node::reader`](super::Node::reader). Old readers keep seeing
    /// the old store, and pending page loads for the old store may be dropped. Stays set until the host clears it.
    pub store_replaced: bool,
    /// More work is ready: run another turn soon.
    pub work_left: bool,
    /// Throttled work is pending: run another turn in a millisecond or two.
    pub work_later: bool,
    /// Warnings to log.
    pub warnings: Vec<String>,
    /// Informational messages to log.
    pub info_messages: Vec<String>,
    /// Entries that took more than one event loop iteration to be applied.
    pub long_entries: Vec<LongEntry>,
    /// Raft messages to other members. They may be sent immediately, and losing one is safe.
    pub messages: Vec<Message>,
    /// Messages to other members that are not Raft messages. The recipient passes them to
    /// [`Node::step_node_message`](super::Node::step_node_message).
    pub node_messages: Vec<NodeMessage>,
    /// Reads that may be served from the currently published root.
    pub reads: Vec<ReadId>,
    /// Requests that the leader rejected, or that were lost in a leader change. They will never be applied and get no result.
    pub refused: Vec<RequestId>,
    /// Set when the term, leader or role has changed. The outcome of earlier proposals is then unknown.
    pub leadership: Option<Leadership>,
    /// Membership changes that were applied or rejected.
    pub members: Vec<MembersChanged>,
    /// Responses to lease requests, with the host's IDs.
    pub lease_responses: Vec<(u64, LeaseResponse)>,
    /// See [`Self::take_retry_proposals`].
    may_retry_proposals: bool,
    /// Changes to auth tokens. The host stores the tokens, and must apply these before it sends this turn's responses.
    pub token_changes: Vec<TokenChange>,
    /// Leases revoked since the host last reset this counter.
    pub leases_revoked: u64,
    /// The number of those revokes that this member, as the leader, made because the lease had expired. The host resets this
    /// counter too.
    pub leases_expired: u64,
    /// Further counters and timings, which the host drains.
    pub measured: Measurements,
}

impl Turn {
    /// Whether commands that were rejected with [`ProposalRefusal::AwaitsRoom`](crate::ProposalRefusal::AwaitsRoom), or lost in a
    /// leader change, may be proposed again now. Clears that signal.
    pub fn take_retry_proposals(&mut self) -> bool {
        std::mem::take(&mut self.may_retry_proposals)
    }

    /// Whether there is output that a client or a peer waits for.
    pub(crate) fn has_output(&self) -> bool {
        !(self.results.is_empty()
            && self.reads.is_empty()
            && self.published.is_empty()
            && self.lease_responses.is_empty()
            && self.messages.is_empty()
            && self.node_messages.is_empty())
    }

    pub(crate) fn retry_proposals_if(&mut self, may_succeed: bool) {
        self.may_retry_proposals |= may_succeed;
    }

    pub(crate) fn send(&mut self, to: MemberId, kind: u8, body: &[u8]) {
        self.node_messages.push(NodeMessage::new(to, kind, body));
    }

    pub(crate) fn warn(&mut self, message: String) {
        self.warnings.push(message);
    }

    pub(crate) fn info(&mut self, message: String) {
        self.info_messages.push(message);
    }
}
