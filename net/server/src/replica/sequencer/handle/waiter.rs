//! What a request leaves in its reply slot, and how the reply reaches it.

use super::SequencerHandle;
use super::pending_write::PendingWrite;
use crate::metrics::{Count, Gauge, adjust_gauge, count};
use crate::replica::failure::Failure;
use crate::replica::sequencer::{Outcome, Reply};
use std::rc::Rc;

/// A table of requests that wait for the outcomes of their proposals. Unlike a callback, an entry needs no allocation.
///
/// Exactly one of the methods is called for each proposal.
pub(crate) trait Recipients {
    /// Passes the outcome to the request with this key.
    fn receive(&self, handle: &SequencerHandle, key: usize, outcome: Outcome);
    /// Drops the request, because the reactor ends.
    fn forget(&self, key: usize);
}

/// Receives the outcome of a proposal.
pub(super) enum Recipient {
    Callback(Box<dyn FnOnce(Outcome)>),
    Entry(Rc<dyn Recipients>, usize),
}

impl Recipient {
    pub(super) fn receive(self, handle: &SequencerHandle, outcome: Outcome) {
        match self {
            Recipient::Callback(callback) => callback(outcome),
            Recipient::Entry(table, key) => table.receive(handle, key, outcome),
        }
    }
}

/// Receives a reply, on the reactor that sent the request.
pub(super) enum Waiter {
    Query(Box<dyn FnOnce(Result<Reply, Failure>)>),
    Proposal {
        recipient: Recipient,
        /// Set for a client's write.
        pending: Option<PendingWrite>,
        /// A freeze can begin while the command is in flight, so it is checked again with the reply.
        stops_at_freeze: bool,
    },
}

impl Waiter {
    /// Passes on the reply. For a proposal, this also ends its accounting. The slots must not be borrowed, because the recipient may
    /// use `handle` again.
    pub(super) fn wake(self, handle: &SequencerHandle, reply: Result<Reply, Failure>) {
        let (recipient, stops_at_freeze) = match self {
            Waiter::Query(callback) => return callback(reply),
            Waiter::Proposal {
                recipient,
                pending,
                stops_at_freeze,
            } => {
                drop(pending);
                (recipient, stops_at_freeze)
            }
        };
        adjust_gauge(Gauge::ProposalsPending, -1);
        let has_failed = !matches!(
            reply,
            Ok(_) | Err(Failure::Refused(_) | Failure::OverQuota(_) | Failure::StampRefused)
        );
        count(Count::ProposalsFailed, u64::from(has_failed));

        let outcome = match reply {
            // The command may be ordered after the snapshot, so the client must treat its outcome as unknown.
            Ok(_) if stops_at_freeze && handle.published.is_frozen() => Err(Failure::TimedOut),
            Ok(Reply::Applied(applied)) => Ok(applied),
            Ok(_) => unreachable!("a proposal must get an `Applied` reply"),
            Err(failure) => Err(failure),
        };
        recipient.receive(handle, outcome);
    }

    /// Drops the request without a reply.
    pub(super) fn forget(self) {
        if let Waiter::Proposal {
            recipient: Recipient::Entry(table, key),
            ..
        } = self
        {
            table.forget(key);
        }
    }
}
