//! Queues of keys, which is what locks and elections have in common.
//!
//! Below a name each client has a key of its own, bound to a lease. It is the turn of the client with the oldest key. Each of
//! the others looks only at the key before its own, so that an end wakes one of them and not all.

use super::kv::{check_leader, unexpected};
use super::lease::{LeaseIds, grant_lease};
use super::range::read_pairs;
use super::watch::{Hub, InternalWatch, Watched};
use crate::auth::Proposer;
use crate::grpc::{Code, RequestContext, Status};
use crate::reactor::Priority;
use crate::sequencer::{Gate, Outcome, oneshot};
use bytes::Bytes;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::mvccpb::event::EventType;
use reeve_api::mvccpb::{Event, KeyValue};
use reeve_engine::apply::Applied;
use reeve_engine::command::{
    Body, Compare, CompareTarget, DeleteRange, Operation, Put, RangeRequest, Relation, SortOrder,
    SortTarget, Txn,
};
use reeve_engine::mvcc::OperationResult;
use std::rc::Rc;

/// Time to live of a lease that is granted for a client that names none, in seconds. Nobody keeps it alive.
const OWN_LEASE_TTL: i64 = 60;

/// What the services need.
pub(super) struct Queues {
    pub(super) gate: Rc<Gate>,
    pub(super) hub: Rc<Hub>,
    pub(super) lease_ids: Rc<LeaseIds>,
}

/// All keys below a name.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    start: Bytes,
    end: Bytes,
}

impl Queue {
    /// The keys of this lock or election.
    pub(super) fn new(name: &[u8]) -> Self {
        // The first key that is not below `name/`.
        let end = [name, b"0"].concat();
        Queue {
            start: [name, b"/"].concat().into(),
            end: end.into(),
        }
    }

    /// The key of the client with this lease.
    fn key(&self, lease: i64) -> Bytes {
        // In Go's way to write a negative number in hexadecimal.
        let sign = if lease < 0 { "-" } else { "" };
        let name = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start[..], name.as_bytes()].concat().into()
    }

    /// The keys as a watch names them.
    pub(super) fn watched(&self) -> Watched {
        Watched::Range(self.start.clone(), self.end.clone())
    }

    /// The oldest key.
    fn first(&self) -> RangeRequest<'_> {
        RangeRequest {
            key: &self.start,
            range_end: &self.end,
            limit: 1,
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Create,
            ..RangeRequest::default()
        }
    }

    /// The youngest key that is older than this revision.
    fn last_before(&self, revision: i64) -> RangeRequest<'_> {
        RangeRequest {
            sort_order: SortOrder::Descend,
            max_create_revision: revision - 1,
            keys_only: true,
            ..self.first()
        }
    }
}

/// A client's key in a queue. A client that goes away while it waits gives up its place: that happens when this is dropped.
pub(super) struct QueueEntry {
    gate: Rc<Gate>,
    /// The call for which it was taken.
    context: RequestContext,
    pub(super) key: Bytes,
    /// When the key was created; nothing later has that key's place.
    pub(super) revision: i64,
    /// The store's revision when the place was taken or found.
    pub(super) seen: i64,
    /// What the key held if it was there before.
    pub(super) value_before: Option<Bytes>,
    /// The key goes with this.
    delete_on_drop: bool,
}

impl Queues {
    /// Serves one call. Its failures have lost their codes, as in etcd, where a client of the server's own stands between.
    pub(super) async fn serve<A>(
        &self,
        context: &RequestContext,
        answer: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        check_leader(&self.gate, context)?;
        answer.await.map_err(|status| match status.code {
            Code::Canceled | Code::DeadlineExceeded => status,
            _ => Status::new(Code::Unknown, status.message),
        })
    }

    /// The lease of a client: the one that it names, or one that is granted for it.
    pub(super) async fn lease(&self, context: &RequestContext, named: i64) -> Result<i64, Status> {
        if named != 0 {
            return Ok(named);
        }
        let id = self.lease_ids.next();
        let granted = grant_lease(&self.gate, context, id, OWN_LEASE_TTL).await?;
        Ok(granted.id)
    }

    /// Takes a place at the end of the queue, or finds the one that the lease has in it.
    pub(super) async fn enter(
        &self,
        context: &RequestContext,
        queue: &Queue,
        lease: i64,
        value: &[u8],
    ) -> Result<QueueEntry, Status> {
        let key = queue.key(lease);
        let put = Put {
            key: &key,
            value,
            lease,
            ..Put::default()
        };
        let get = RangeRequest {
            key: &key,
            ..RangeRequest::default()
        };
        let txn = Txn {
            compares: vec![created_at(&key, 0)],
            success: vec![Operation::Put(put)],
            failure: vec![Operation::Range(get)],
        };
        // The place is made where the answer arrives: if the client has gone by then, it is given up there.
        let (sender, receiver) = oneshot();
        let (gate, caller, own) = (Rc::clone(&self.gate), context.clone(), key.clone());
        let waiter =
            move |outcome: Outcome| sender.send(QueueEntry::found(gate, caller, own, outcome));
        let proposer = Proposer::Client(context);
        self.gate
            .propose_with(proposer, &Body::Txn(txn), Priority::Client, waiter);
        receiver
            .await
            .unwrap_or_else(|| Err(super::errors::stopped()))
    }

    /// Waits until every older key of the queue is gone; the revision at which that was so. `None` if the client's own key is
    /// gone, with its lease or without.
    pub(super) async fn wait(
        &self,
        queue: &Queue,
        entry: &mut QueueEntry,
    ) -> Result<Option<i64>, Status> {
        loop {
            self.gate.linearizable().await?;
            let (revision, older) = read_pairs(
                &self.gate,
                &entry.context,
                queue.last_before(entry.revision),
            )
            .await?;
            if !self.has(entry).await? {
                entry.delete_on_drop = false;
                return Ok(None);
            }
            let Some(before) = older.into_iter().next() else {
                entry.delete_on_drop = false;
                return Ok(Some(revision));
            };
            entry.delete_on_drop = true;
            let watch = InternalWatch::new(&self.hub);
            for key in [before.key, entry.key.clone()] {
                watch.add(Watched::Key(key), revision + 1).await?;
            }
            while let Some(response) = watch.next().await? {
                if response.events.iter().any(is_delete) {
                    break;
                }
            }
        }
    }

    /// Whether the place is still the client's.
    async fn has(&self, entry: &QueueEntry) -> Result<bool, Status> {
        let own = RangeRequest {
            key: &entry.key,
            ..RangeRequest::default()
        };
        let (_, pairs) = read_pairs(&self.gate, &entry.context, own).await?;
        Ok(pairs
            .first()
            .is_some_and(|pair| pair.create_revision == entry.revision))
    }

    /// The client whose turn it is, and the revision at which that was so.
    pub(super) async fn first(
        &self,
        context: &RequestContext,
        queue: &Queue,
    ) -> Result<(i64, Option<KeyValue>), Status> {
        self.gate.linearizable().await?;
        let (revision, pairs) = read_pairs(&self.gate, context, queue.first()).await?;
        Ok((revision, pairs.into_iter().next()))
    }

    /// Carries out an operation on a key if that was created at this revision; the store's revision, and whether it was.
    pub(super) async fn if_created_at(
        &self,
        context: &RequestContext,
        (key, revision): (&[u8], i64),
        operation: Operation<'_>,
    ) -> Result<(i64, bool), Status> {
        let txn = Txn {
            compares: vec![created_at(key, revision)],
            success: vec![operation],
            failure: Vec::new(),
        };
        let (proposer, body) = (Proposer::Client(context), Body::Txn(txn));
        match self.gate.propose(proposer, &body, Priority::Client).await {
            Ok(Applied::Txn { revision, result }) => Ok((revision, result.succeeded)),
            other => Err(unexpected(other)),
        }
    }

    /// The header of an answer at `revision`.
    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(self.gate.header(revision))
    }
}

/// Whether an event is the end of a key.
pub(super) fn is_delete(event: &Event) -> bool {
    event.r#type() == EventType::Delete
}

fn created_at(key: &[u8], revision: i64) -> Compare<'_> {
    Compare {
        key,
        range_end: &[],
        target: CompareTarget::Create(revision),
        relation: Relation::Equal,
    }
}

impl QueueEntry {
    /// The place that the transaction of [`Queues::enter`] has made or found.
    fn found(
        gate: Rc<Gate>,
        context: RequestContext,
        key: Bytes,
        outcome: Outcome,
    ) -> Result<QueueEntry, Status> {
        let (seen, result) = match outcome {
            Ok(Applied::Txn { revision, result }) => (revision, result),
            other => return Err(unexpected(other)),
        };
        let before = match result.results.first() {
            Some(OperationResult::Range { pairs, .. }) => pairs
                .iter()
                .next()
                .map(|pair| (pair.create_revision, Bytes::copy_from_slice(pair.value))),
            _ => None,
        };
        let (revision, value_before) = before.map_or((seen, None), |(at, value)| (at, Some(value)));
        Ok(QueueEntry {
            gate,
            context,
            key,
            revision,
            seen,
            // Somebody may rely on a key that was there before.
            delete_on_drop: result.succeeded,
            value_before,
        })
    }

    /// Gives the place up.
    pub(super) fn leave(mut self) {
        self.delete_on_drop = true;
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        if !self.delete_on_drop {
            return;
        }
        let delete = DeleteRange {
            key: &self.key,
            ..DeleteRange::default()
        };
        let txn = Txn {
            compares: vec![created_at(&self.key, self.revision)],
            success: vec![Operation::DeleteRange(delete)],
            failure: Vec::new(),
        };
        // If it fails, the lease ends it later.
        let proposer = Proposer::Client(&self.context);
        self.gate
            .propose_with(proposer, &Body::Txn(txn), Priority::Client, |_| {});
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_name_as_their_prefix() {
        let queue = Queue::new(b"jobs");
        assert_eq!(queue.key(0x1f), b"jobs/1f"[..]);
        assert_eq!(queue.key(-0x1f), b"jobs/-1f"[..]);
        assert_eq!(queue.key(i64::MIN), b"jobs/-8000000000000000"[..]);
        assert!(queue.start <= queue.key(1) && queue.key(i64::MAX) < queue.end);
        assert!(queue.end <= b"jobs0"[..]);
    }
}
