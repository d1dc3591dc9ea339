//! Writes with optimistic concurrency control: read the path, compute the change, and commit it unless the path has changed in the
//! meantime.

use super::locks::PathLocks;
use super::lookup::{Consistency, Lookup, look_up};
use super::txn;
use crate::backend::{RpcError, Session};
use crate::error::{Code, Error};
use crate::path::KeyPath;
use crate::record::{Action, Mutation, Record, index_of};
use crate::rules::{Change, Location, Operation, Write};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op, response_op};
use std::time::{Duration, Instant};

/// How long a conflicting write is retried. The deadline is checked only between attempts, so this timeout always means that the
/// write was not applied.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn write(
    session: &Session,
    locks: &PathLocks,
    write: &Write,
) -> Result<Mutation, Error> {
    if let Some(mutation) = overwrite(session, write).await? {
        return Ok(mutation);
    }
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    let lock_handle = locks.lock_handle(&write.path);
    let _guard = lock_handle.lock.lock().await;
    let mut cached_lookup = None;
    while Instant::now() < deadline {
        let lookup = match cached_lookup.take() {
            Some(lookup) => lookup,
            None => {
                let counts_children = write.needs_children();
                look_up(
                    session,
                    &write.path,
                    counts_children,
                    Consistency::Linearizable,
                )
                .await?
            }
        };
        let change = write.decide(&lookup.state)?;
        let attempt = Attempt {
            session,
            write,
            lookup: &lookup,
            change: &change,
        };
        let response = attempt.commit().await?;
        let index = index_of(txn::revision(response.header.as_ref()));
        if response.succeeded {
            return Ok(Mutation {
                action: change.action,
                path: change.path,
                index,
                record: change.record.map(|record| record.written_at(index)),
                previous: change.previous,
            });
        }
        if index == lookup.state.index {
            // The store has not changed since the lookup, so the failed comparison is on the only key that was not read: the new
            // in-order key already exists.
            return Err(Code::KeyExists.error_at(change.path.as_str(), index));
        }
        // The failure branch has returned the current state. Reusing it saves a round trip, so that writes through followers do not
        // keep losing to writes through the leader.
        cached_lookup =
            Some(lookup.query.interpret(response)).filter(|lookup| !lookup.is_partial());
    }
    Err(Code::Internal.error("etcdserver: request timed out"))
}

/// The fast path for the most common write, a set of an existing key, which takes one transaction and never conflicts. Returns
/// `None` for any other write.
async fn overwrite(session: &Session, write: &Write) -> Result<Option<Mutation>, RpcError> {
    let is_plain_set = matches!(write.operation, Operation::Set) && !write.refresh;
    if !is_plain_set || write.directory || write.path.is_root() {
        return Ok(None);
    }
    let mut record = write.new_record(write.value.clone());
    record.set_action(Action::Set);
    let put = pb::PutRequest {
        prev_kv: true,
        ..txn::put_request(&write.path, &record)
    };
    let request = pb::TxnRequest {
        compare: vec![txn::is_file(&write.path)],
        success: vec![txn::operation(request_op::Request::RequestPut(put))],
        failure: Vec::new(),
    };
    let mut response: pb::TxnResponse = session.call(kv_methods::TXN, &request).await?;
    let index = index_of(txn::revision(response.header.as_ref()));
    let result = response.responses.pop().and_then(|result| result.response);
    let Some(response_op::Response::ResponsePut(put)) = result else {
        return Ok(None);
    };
    Ok(Some(Mutation {
        action: Action::Set,
        path: write.path.clone(),
        index,
        record: Some(record.written_at(index)),
        previous: put.prev_kv.as_ref().map(Record::of),
    }))
}

/// One attempt to commit a change.
struct Attempt<'a> {
    session: &'a Session,
    write: &'a Write,
    lookup: &'a Lookup,
    change: &'a Change,
}

impl Attempt<'_> {
    async fn commit(&self) -> Result<pb::TxnResponse, RpcError> {
        if self.lookup.is_partial() {
            // The caller has no permission to read the directory in which the new node would be created.
            return Err(RpcError::Denied("permission denied".to_owned()));
        }
        let (path, change) = (&self.change.path, self.change);
        let innermost = self.lookup.innermost.as_ref();
        let mod_revision = innermost.map_or(0, |(_, stored)| stored.mod_revision);
        let Some(record) = &change.record else {
            return self.remove(mod_revision).await;
        };
        let mut success = vec![txn::put(path, record)];
        let directory = Record::directory();
        let new_directories = change.directories.iter();
        success.extend(new_directories.map(|path| txn::put(path, &directory)));
        let compare = match &self.lookup.state.location {
            Location::Found(_) if *path == self.write.path => {
                vec![txn::modified_at(path, mod_revision)]
            }
            Location::Found(parent) => {
                // Creating an in-order key also rewrites its directory. Concurrent creations therefore conflict, which ensures that
                // key names increase in commit order.
                success.push(txn::put(
                    &self.write.path,
                    &silent_copy(parent, Action::Silent),
                ));
                let unchanged = txn::modified_at(&self.write.path, mod_revision);
                vec![unchanged, txn::created_at(path, 0)]
            }
            Location::Missing(missing) | Location::BelowFile(missing) => {
                // Compare the ancestor's create revision, not its mod revision, so that siblings can be created concurrently. A
                // directory remains a directory until it is deleted.
                let same_directory = innermost
                    .map(|(ancestor, stored)| txn::created_at(ancestor, stored.create_revision));
                let still_missing = txn::created_at(missing, 0);
                same_directory.into_iter().chain([still_missing]).collect()
            }
        };
        // A directory's expiry deletes its descendants, so setting its TTL requires write permission on the whole subtree.
        let can_delete_subtree = record.is_directory() && record.ttl.is_some();
        let subtree = Some(path).filter(|_| can_delete_subtree);
        self.run(compare, success, subtree).await
    }

    async fn remove(&self, mut mod_revision: i64) -> Result<pb::TxnResponse, RpcError> {
        let (path, action) = (&self.change.path, self.change.action);
        let previous = self.change.previous.as_ref();
        let is_directory = previous.is_some_and(Record::is_directory);
        let subtree = Some(path).filter(|_| is_directory);
        // Watchers read the action of a deletion from the deleted record, so first store the action in the record, unless it is the
        // default. This extra write changes nothing that a v2 client can read.
        if let Some(previous) = previous.filter(|previous| previous.removal_action() != action) {
            let compare = vec![txn::modified_at(path, mod_revision)];
            let store_action = vec![txn::put(path, &silent_copy(previous, action))];
            match self.run(compare, store_action, subtree).await {
                Ok(response) if response.succeeded => {
                    mod_revision = txn::revision(response.header.as_ref());
                }
                // The deletion must proceed even if this write is rejected. Watchers then see the default action.
                Err(RpcError::NoSpace(_) | RpcError::TooLarge(_)) => {}
                conflict_or_error => return conflict_or_error,
            }
        }
        let mut compare = vec![txn::modified_at(path, mod_revision)];
        if is_directory && self.write.needs_children() {
            compare.push(txn::has_no_children(path));
        }
        self.run(compare, vec![txn::delete(path, is_directory)], None)
            .await
    }

    /// Runs a transaction whose failure branch repeats the lookup. If `subtree` is set, the transaction also requires write
    /// permission on that subtree.
    async fn run(
        &self,
        compare: Vec<pb::Compare>,
        success: Vec<pb::RequestOp>,
        subtree: Option<&KeyPath>,
    ) -> Result<pb::TxnResponse, RpcError> {
        let mut failure = self.lookup.query.operations(Consistency::Linearizable);
        failure.extend(subtree.map(txn::require_write_permission));
        let request = pb::TxnRequest {
            compare,
            success,
            failure,
        };
        self.session.call(kv_methods::TXN, &request).await
    }
}

/// A copy of `record` whose write produces no watch event, with `removal` as the action for its deletion.
fn silent_copy(record: &Record, removal: Action) -> Record {
    Record {
        action: Action::Silent.into(),
        removal: removal.into(),
        ..record.clone()
    }
}
