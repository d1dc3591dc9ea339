//! The queues of keys that implement locks and elections.
//!
//! Each client creates one key under the lock's or election's name, attached to a lease. The client with the oldest key holds the
//! lock or is the leader. Every other client watches only the key before its own, so a release wakes one waiter instead of all.

use super::errors::unexpected;
use super::lease::{LeaseIds, grant_lease};
use super::range::read_key_values;
use super::require_leader::check_leader;
use super::stream_guard::StreamGuard;
use super::watch::{Hub, InternalWatch, WatchedKeys};
use crate::protocols::grpc::{Code, RequestContext, Status, charge_retained};
use crate::replica::auth::Proposer;
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::{Outcome, SequencerHandle};
use crate::runtime::budget::Charge;
use crate::runtime::oneshot::oneshot;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Priority;
use bytes::Bytes;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::mvccpb::event::EventType;
use reeve_api::mvccpb::{Event, KeyValue};
use reeve_engine::apply::Applied;
use reeve_engine::auth::Need;
use reeve_engine::command::{
    Body, Compare, CompareTarget, DeleteRange, Interval, Operation, Put, RangeRequest, Relation,
    SortOrder, SortTarget, Txn,
};
use reeve_engine::mvcc::OperationResult;
use std::rc::Rc;

/// The TTL, in seconds, of the lease that is granted to a client that specifies none. It is not kept alive.
const DEFAULT_LEASE_TTL: i64 = 60;

/// Charges the copies of a name that a waiter or an observer holds: both ends of its [`Queue`], and up to two keys.
pub(super) fn charge_name(name: &[u8]) -> Result<Charge, Status> {
    charge_retained(name.len(), 4)
}

/// The state shared by the Lock and Election services.
pub(super) struct LockElectionContext {
    pub(super) handle: Rc<SequencerHandle>,
    pub(super) hub: Rc<Hub>,
    pub(super) lease_ids: Rc<LeaseIds>,
}

/// The key range of one lock or election.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    start: Bytes,
    end: Bytes,
}

impl Queue {
    /// The keys of this lock or election.
    pub(super) fn new(name: &[u8]) -> Self {
        // The first key after the prefix `name/`.
        let end = [name, b"0"].concat();
        Queue {
            start: [name, b"/"].concat().into(),
            end: end.into(),
        }
    }

    /// The name. Unlike the field of a request, it does not keep the whole request in memory.
    pub(super) fn name(&self) -> Bytes {
        self.start.slice(..self.start.len() - 1)
    }

    /// The key of the client with this lease.
    fn key(&self, lease: i64) -> Bytes {
        // Go formats a negative number in hexadecimal as a sign and a magnitude.
        let sign = if lease < 0 { "-" } else { "" };
        let name = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start[..], name.as_bytes()].concat().into()
    }

    /// The range to watch.
    pub(super) fn watched(&self) -> WatchedKeys {
        WatchedKeys::Range(self.start.clone(), self.end.clone())
    }

    /// The permission to see the queue.
    pub(super) fn read_permission(&self) -> Need<'_> {
        Need::Read(Interval::Range(&self.start, &self.end))
    }

    /// A request for the oldest key.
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

    /// A request for the number of keys. Unlike [`Queue::first`], it does not have to sort them.
    fn count(&self) -> RangeRequest<'_> {
        RangeRequest {
            key: &self.start,
            range_end: &self.end,
            count_only: true,
            ..RangeRequest::default()
        }
    }

    /// A request for the newest key that was created before `revision`.
    fn last_before(&self, revision: i64) -> RangeRequest<'_> {
        RangeRequest {
            sort_order: SortOrder::Descend,
            max_create_revision: revision - 1,
            keys_only: true,
            ..self.first()
        }
    }
}

/// A client's key in a queue. If the client disconnects while it waits, dropping this deletes the key.
pub(super) struct QueueEntry {
    handle: Rc<SequencerHandle>,
    /// The call that created or found the key.
    context: RequestContext,
    pub(super) key: Bytes,
    /// The key's create revision, which distinguishes it from a later key with the same name.
    pub(super) revision: i64,
    /// The store's revision when the key was created or found.
    pub(super) store_revision: i64,
    /// The key's value, if it already existed.
    pub(super) value_before: Option<Bytes>,
    /// Whether the key was the oldest of its queue at `store_revision`.
    is_first: bool,
    /// Whether dropping this deletes the key.
    delete_on_drop: bool,
}

impl LockElectionContext {
    /// Serves one call. Errors other than cancellation and deadlines get the code `Unknown`, as in etcd, which implements these
    /// services with an embedded client.
    pub(super) async fn serve<A>(
        &self,
        context: &RequestContext,
        answer: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        check_leader(&self.handle, context)?;
        answer.await.map_err(|status| match status.code {
            Code::Canceled | Code::DeadlineExceeded => status,
            // etcd lacks this error, so it has the same code in every service.
            _ if status.message.starts_with(reeve_api::quota::EXCEEDED) => status,
            _ => Status::new(Code::Unknown, status.message),
        })
    }

    /// The lease that the client specified, or a newly granted one if `requested` is 0.
    pub(super) async fn lease(
        &self,
        context: &RequestContext,
        requested: i64,
    ) -> Result<i64, Status> {
        if requested != 0 {
            return Ok(requested);
        }
        let id = self.lease_ids.next();
        let granted = grant_lease(&self.handle, context, id, DEFAULT_LEASE_TTL).await?;
        Ok(granted.id)
    }

    /// Adds a key at the end of the queue, or finds the existing key of the lease.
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
        let first = RangeRequest {
            keys_only: true,
            ..queue.first()
        };
        let txn = Txn {
            compares: vec![created_at(&key, 0)],
            success: vec![Operation::Put(put), Operation::Range(queue.count())],
            failure: vec![Operation::Range(get), Operation::Range(first)],
        };
        // Create the `QueueEntry` in the callback. If the client has disconnected by then, the entry is dropped, which deletes its
        // key.
        let (sender, receiver) = oneshot();
        let (handle, caller, own) = (Rc::clone(&self.handle), context.clone(), key.clone());
        let waiter = move |outcome: Outcome| {
            sender.send(QueueEntry::from_txn_outcome(handle, caller, own, outcome))
        };
        let proposer = Proposer::Client(context);
        self.handle
            .propose_with(proposer, &Body::Txn(txn), Priority::Client, waiter);
        receiver
            .await
            .unwrap_or_else(|| Err(super::errors::stopped()))
    }

    /// Waits until all older keys of the queue are deleted, and returns the revision at which that was observed. Returns `None` if
    /// the client's own key was deleted, directly or with its lease.
    pub(super) async fn wait(
        &self,
        queue: &Queue,
        entry: &mut QueueEntry,
    ) -> Result<Option<i64>, Status> {
        if entry.is_first {
            entry.delete_on_drop = false;
            return Ok(Some(entry.store_revision));
        }

        let key = entry.key.clone();
        let needs = [queue.read_permission(), Need::Write(Interval::Key(&key))];
        let guard = StreamGuard::authorized(&self.handle, &entry.context, &needs).await?;
        let outcome = guard
            .protect(&needs, self.wait_for_older(queue, entry))
            .await?;
        guard.require(&needs).await?;
        Ok(outcome)
    }

    async fn wait_for_older(
        &self,
        queue: &Queue,
        entry: &mut QueueEntry,
    ) -> Result<Option<i64>, Status> {
        loop {
            // A member that lags could otherwise grant the lock long after the client's lease has expired.
            self.handle.linearizable().await?;
            let (revision, older) = read_key_values(
                &self.handle,
                PagerLane::Write,
                queue.last_before(entry.revision),
            )
            .await?;
            if !self.still_exists(entry).await? {
                entry.delete_on_drop = false;
                return Ok(None);
            }
            let before = older.into_iter().next();
            let Some(before) = before.filter(|_| !is_planted(Bug::LockGrantedEarly)) else {
                entry.delete_on_drop = false;
                return Ok(Some(revision));
            };
            entry.delete_on_drop = true;
            let watch = InternalWatch::new(&self.hub);
            for key in [before.key, entry.key.clone()] {
                watch.add(WatchedKeys::Key(key), revision + 1).await?;
            }
            while let Some(response) = watch.next().await? {
                if response.events.iter().any(is_delete) {
                    break;
                }
            }
        }
    }

    /// Whether the entry's key still exists with the same create revision.
    async fn still_exists(&self, entry: &QueueEntry) -> Result<bool, Status> {
        let own = RangeRequest {
            key: &entry.key,
            keys_only: true,
            ..RangeRequest::default()
        };
        let (_, pairs) = read_key_values(&self.handle, PagerLane::Write, own).await?;
        Ok(pairs
            .first()
            .is_some_and(|pair| pair.create_revision == entry.revision))
    }

    /// This member's revision, and the oldest key of the queue.
    pub(super) async fn first(
        &self,
        guard: &StreamGuard,
        queue: &Queue,
    ) -> Result<(i64, Option<KeyValue>), Status> {
        let (revision, pairs) =
            read_key_values(&self.handle, PagerLane::Read, queue.first()).await?;
        guard.require(&[queue.read_permission()]).await?;
        Ok((revision, pairs.into_iter().next()))
    }

    /// Runs `operation` if the key has this create revision. Returns the store's revision and whether the comparison succeeded.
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
        match self.handle.propose(proposer, &body, Priority::Client).await {
            Ok(Applied::Txn { revision, result }) => Ok((revision, result.succeeded)),
            other => Err(unexpected(other)),
        }
    }

    /// A response header with `revision`.
    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(self.handle.header(revision))
    }
}

/// Whether an event is a deletion.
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
    /// The entry that the transaction in [`LockElectionContext::enter`] has created or found.
    fn from_txn_outcome(
        handle: Rc<SequencerHandle>,
        context: RequestContext,
        key: Bytes,
        outcome: Outcome,
    ) -> Result<QueueEntry, Status> {
        let (store_revision, result) = match outcome {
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
        let (revision, value_before) =
            before.map_or((store_revision, None), |(at, value)| (at, Some(value)));
        let is_first = match result.results.get(1) {
            Some(OperationResult::Range { count, .. }) if result.succeeded => *count == 1,
            Some(OperationResult::Range { pairs, .. }) => {
                pairs.iter().next().is_some_and(|first| *first.key == *key)
            }
            _ => false,
        };
        Ok(QueueEntry {
            handle,
            context,
            key,
            revision,
            store_revision,
            is_first,
            // Delete only a key that this call created, because another call may rely on a key that already existed.
            delete_on_drop: result.succeeded,
            value_before,
        })
    }

    /// Deletes the key.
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
        // If the deletion fails, the key expires with its lease.
        let proposer = Proposer::Client(&self.context);
        self.handle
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
