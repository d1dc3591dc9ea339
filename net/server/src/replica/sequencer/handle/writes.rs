//! Validates, encodes and proposes commands.

use super::SequencerHandle;
use super::pending_write::PendingWrite;
use super::slots::Ticket;
use super::waiter::{Recipient, Recipients, Waiter};
use crate::metrics::{Gauge, adjust_gauge};
use crate::protocols::grpc::RequestContext;
use crate::replica::auth::{self, Proposer};
use crate::replica::failure::Failure;
use crate::replica::published::freeze;
use crate::replica::sequencer::scheduler::Origin;
use crate::replica::sequencer::{Outcome, Submission};
use crate::runtime::oneshot::oneshot;
use crate::runtime::reactor::{Full, Priority};
use reeve_engine::command::{
    Body, Header, PACKED_VALUE_FORMAT, Refusal, RequestId, ValueEncoding, check, size,
};
use reeve_node::AuthStamp;
use std::rc::Rc;
use std::time::Instant;

impl SequencerHandle {
    /// Validates and proposes a command. `waiter` is called with the outcome, possibly before this returns.
    pub(crate) fn propose_with(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
        waiter: impl FnOnce(Outcome) + 'static,
    ) {
        let recipient = Recipient::Callback(Box::new(waiter));
        self.propose_to(proposer, body, priority, Instant::now(), recipient);
    }

    /// Like [`propose_with`](Self::propose_with), for a client's write that waits in a table. Its timeout runs from `since`.
    pub(crate) fn propose_for(
        &self,
        context: &RequestContext,
        body: &Body<'_>,
        since: Instant,
        table: Rc<dyn Recipients>,
        key: usize,
    ) {
        let (proposer, recipient) = (Proposer::Client(context), Recipient::Entry(table, key));
        self.propose_to(proposer, body, Priority::Client, since, recipient);
    }

    fn propose_to(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
        since: Instant,
        recipient: Recipient,
    ) {
        let caller = match self.validate(proposer, body) {
            Ok(caller) => caller,
            Err(failure) => return recipient.receive(self, Err(failure)),
        };

        // The write counts as pending from here on. Every outcome must pass through the waiter, which ends that count.
        let bytes = size::message_bytes(body);
        adjust_gauge(Gauge::ProposalsPending, 1);
        let (pending, origin) = match proposer {
            Proposer::Client(context) | Proposer::StampedClient(context, _) => {
                let client = &context.connection.load;
                let (pending, origin) =
                    PendingWrite::new(&self.pending_writes, client, &caller.user, body);
                (Some(pending), origin)
            }
            Proposer::Member | Proposer::LoggingIn(_) => (None, Origin::default()),
        };
        let waiter = Waiter::Proposal {
            recipient,
            pending,
            stops_at_freeze: freeze::must_stop(body),
        };

        // The slot is reserved before encoding, because the command contains the slot's number, which routes the reply.
        let ticket = match self.reserve(waiter, bytes, since) {
            Ok(ticket) => ticket,
            Err(waiter) => return waiter.wake(self, Err(Failure::TooManyRequests)),
        };
        let stamp = match proposer {
            Proposer::StampedClient(_, stamp) => Some(stamp),
            _ => None,
        };
        if let Err(failure) = self.send_command(ticket, &caller, stamp, body, origin, priority) {
            self.abandon(ticket, failure);
        }
    }

    /// Encodes a command whose reply goes to the slot of `ticket`, and sends it to the sequencer.
    fn send_command(
        &self,
        ticket: Ticket,
        caller: &auth::CallerIdentity,
        stamp: Option<AuthStamp>,
        body: &Body<'_>,
        origin: Origin,
        priority: Priority,
    ) -> Result<(), Failure> {
        let request = RequestId {
            member: self.identity.request_nonce,
            sequence: ticket.pack(self.reactor),
        };
        let header = Header {
            request,
            user: &caller.user,
            auth_revision: caller.revision,
        };
        let encoding = self.value_encoding();
        let encoded = self.encoder.borrow_mut().encode_as(&header, body, encoding);
        let command = encoded.map_err(|_| Refusal::TooManyOperations)?;

        let submission = Submission::Propose {
            request,
            command,
            stamp,
            origin,
        };
        let sent = match priority {
            Priority::Client => self.send_write(submission),
            Priority::System => self.send(priority, submission),
        };
        sent.map_err(|Full(_)| Failure::TooManyRequests)
    }

    /// Chooses the value encoding. Values stay plain until every member can read the packed format, so that a rolling upgrade can
    /// be rolled back.
    fn value_encoding(&self) -> ValueEncoding {
        if self.published.agreed_format() < PACKED_VALUE_FORMAT {
            ValueEncoding::Plain
        } else if self.settings.compress_values {
            ValueEncoding::Compressed
        } else {
            ValueEncoding::Packed
        }
    }

    /// Validates and proposes a command, and waits for the outcome.
    pub(crate) fn propose(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
        priority: Priority,
    ) -> impl Future<Output = Outcome> + use<> {
        let (sender, receiver) = oneshot();
        self.propose_with(proposer, body, priority, move |outcome| {
            sender.send(outcome)
        });
        async move { receiver.await.unwrap_or(Err(Failure::Stopped)) }
    }

    /// Runs the checks that etcd runs before proposing, in the same order. Returns the authenticated caller.
    fn validate(
        &self,
        proposer: Proposer<'_>,
        body: &Body<'_>,
    ) -> Result<auth::CallerIdentity, Failure> {
        match body {
            Body::Put(put) => check::put(put)?,
            Body::DeleteRange(delete) => check::delete_range(delete)?,
            Body::Txn(txn) => check::txn(txn, self.settings.txn_operations)?,
            _ => {}
        }
        if size::quota_cost(body) > 0 && !self.published.has_space_for(body) {
            return Err(Failure::NoSpace);
        }
        if self.published.is_frozen() && freeze::must_stop(body) {
            return Err(Failure::NoSpace);
        }
        let caller = self.access.proposer(proposer, &self.published.auth());
        let caller = caller.map_err(Refusal::from)?;
        if size::request_bytes(body) > self.settings.request_bytes {
            return Err(Failure::TooLarge);
        }
        self.published.check_serving()?;
        Ok(caller)
    }
}
