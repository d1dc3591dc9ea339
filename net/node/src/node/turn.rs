//! What one turn of a node gives out.

use super::leases::LeaseResponse;
use crate::apply::{CommandResult, LongEntry};
use crate::measured::Measured;
use crate::membership::MembersChanged;
use crate::parcel::Parcel;
use reeve_engine::auth::TokenChange;
use reeve_engine::command::RequestId;
use reeve_engine::mvcc::Events;
use reeve_engine::pages::PageFault;
use reeve_raft::{Leadership, Message, ReadId};

/// What happened in the history between two published roots.
#[derive(Debug)]
pub struct PublishedRoot {
    /// The revision before.
    pub after_revision: i64,
    /// The revision now.
    pub revision: i64,
    /// The events in between. `None` if they are not given out: nobody wanted events when they happened, or a snapshot was
    /// installed. As far as they are not compacted, the store has them.
    pub events: Option<Events>,
}

/// What a turn gives out. The host keeps one and passes it each time; what it has not taken stays.
#[derive(Debug, Default)]
pub struct Turn {
    /// Answers that may leave now: what they speak of is durable on a quorum, applied and published.
    pub answers: Vec<CommandResult>,
    /// Roots that were published, oldest first; only those that changed the history.
    pub published: Vec<PublishedRoot>,
    /// Pages that must be brought in before applying goes on. Call [`Node::pages_arrived`](super::Node::pages_arrived) then.
    pub faults: Vec<PageFault>,
    /// Pages that compaction, or a snapshot for another member, needs while all else goes on. Call
    /// [`Node::background_pages_arrived`](super::Node::background_pages_arrived) then.
    pub background_faults: Vec<PageFault>,
    /// Pages that will be needed soon, found in this turn. Bring them in if there is time; nobody waits for them.
    pub early_faults: Vec<PageFault>,
    /// A snapshot was installed: the store is another one, and its readers must be got anew from
    /// [`Node::reader`](super::Node::reader). Those of the old store go on with what it was; pages that it was to bring in need
    /// not come. Set until the host takes it.
    pub store_replaced: bool,
    /// Something is left to do that waits for nothing: take another turn soon.
    pub work_left: bool,
    /// Something is left to do that should not be done at once: take another turn in a millisecond or two.
    pub work_later: bool,
    /// Lines for the operator, about what should not be.
    pub notices: Vec<String>,
    /// Lines for the operator, about what is well but not usual.
    pub reports: Vec<String>,
    /// Entries that took more than one turn to be applied.
    pub long_entries: Vec<LongEntry>,
    /// Messages to other members. They may leave at once; a message that is lost does no harm.
    pub messages: Vec<Message>,
    /// What else goes to other members, for [`Node::take_parcel`](super::Node::take_parcel) there.
    pub parcels: Vec<Parcel>,
    /// Reads that may be served from the root published now.
    pub reads: Vec<ReadId>,
    /// Requests that the leader has refused, or that were lost with it: they will never be applied, and no answer will come.
    pub refused: Vec<RequestId>,
    /// Set when term, leader or role has changed: the fate of requests proposed before is open.
    pub leadership: Option<Leadership>,
    /// Changes of the members that have taken effect here, or turned out not to fit.
    pub members: Vec<MembersChanged>,
    /// Answers to questions about leases, by the host's names for them.
    pub lease_answers: Vec<(u64, LeaseResponse)>,
    /// Commands that were refused as [`ProposalRefusal::AwaitsRoom`](crate::ProposalRefusal::AwaitsRoom), or lost with their
    /// leader, may be proposed again now. Set until the host takes it.
    pub room_settled: bool,
    /// What has become of tokens: the host keeps them, and takes note before it gives the answers of this turn.
    pub token_changes: Vec<TokenChange>,
    /// Leases that have ended, until the host takes the number.
    pub leases_revoked: u64,
    /// Those of them that have run out under this member as leader; taken likewise.
    pub leases_expired: u64,
    /// What else there is to count and to time; taken likewise.
    pub measured: Measured,
}
