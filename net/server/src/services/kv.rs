//! The KV service: Range, RangeStream, Put, DeleteRange, Txn, Compact.

use super::nested_txn::decode_txn;
use super::operations::{Operations, count_txn};
use super::require_leader::check_leader;
use super::write_message::WriteMessage;
use super::write_response::{WriteRequest as _, WriteResponder, admit};
use super::{convert, encode, errors, range};
use crate::metrics::{begin_put, end_put};
use crate::protocols::grpc::{self, RequestContext, Responder, Router, Status};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::sequencer::{Outcome, SequencerHandle};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Priority;
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::kv_methods;
use reeve_engine::apply::Applied;
use reeve_engine::auth::Need;
use reeve_engine::command::{Body, Compact, Refusal};
use reeve_engine::mvcc::{State, load_bump};
use std::rc::Rc;

/// Registers the service.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let put_handle = Rc::clone(handle);
    router.unary_deferred(kv_methods::PUT, move |context, message, responder| {
        put(&put_handle, &context, message, responder);
    });
    let delete_handle = Rc::clone(handle);
    router.unary_deferred(
        kv_methods::DELETE_RANGE,
        move |context, message, responder| {
            delete_range(&delete_handle, &context, message, responder);
        },
    );
    let txn_handle = Rc::clone(handle);
    router.unary_deferred(kv_methods::TXN, move |context, message, responder| {
        txn(&txn_handle, &context, message, responder);
    });
    let compact_handle = Rc::clone(handle);
    router.unary(kv_methods::COMPACT, move |context, message| {
        compact(Rc::clone(&compact_handle), context, message)
    });
    range::register(router, handle);
}

/// Decodes the request of a call with a [`Responder`]. On failure, sends the error and returns `None`.
fn decode<M: Message + Default>(
    handle: &SequencerHandle,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) -> Option<(M, Responder)> {
    decode_by(grpc::decode::<M>, handle, context, message, responder)
}

fn decode_by<M>(
    decode: impl FnOnce(Bytes) -> Result<M, Status>,
    handle: &SequencerHandle,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) -> Option<(M, Responder)> {
    let decoded = check_leader(handle, context).and_then(|()| decode(message));
    match decoded {
        Ok(request) => Some((request, responder)),
        Err(status) => {
            responder.finish(Err(status));
            None
        }
    }
}

fn put(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) {
    let Some((request, responder)) = decode::<pb::PutRequest>(handle, context, message, responder)
    else {
        return;
    };

    // A put that reads the previous key-value also counts as a range.
    let operations = Operations {
        puts: 1,
        ranges: u64::from(request.prev_kv || request.ignore_value || request.ignore_lease),
        ..Operations::default()
    };

    // The sequencer cannot wait for memory while it applies the put, so the memory for the response is reserved first.
    let body = request.body();
    admit(
        handle,
        context,
        &request,
        &body,
        responder,
        move |handle, context, body, responder| {
            propose_put(handle, context, body, responder, operations);
        },
    );
}

/// Proposes a put, and responds once it is applied.
#[inline]
fn propose_put(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    body: &Body<'_>,
    responder: WriteResponder,
    operations: Operations,
) {
    begin_put();
    let reply_handle = Rc::clone(handle);
    let waiter = move |outcome: Outcome| {
        let response = match outcome {
            Ok(Applied::Put { revision, previous }) => {
                operations.count();
                let header = reply_handle.header(revision);
                Ok(WriteMessage::put(&header, previous))
            }
            other => Err(unexpected(other)),
        };
        responder.finish(&reply_handle, response);
        end_put();
    };
    handle.propose_with(Proposer::Client(context), body, Priority::Client, waiter);
}

fn delete_range(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) {
    let Some((request, responder)) =
        decode::<pb::DeleteRangeRequest>(handle, context, message, responder)
    else {
        return;
    };
    let operations = Operations {
        deletes: 1,
        ranges: u64::from(request.prev_kv),
        ..Operations::default()
    };
    let body = request.body();
    admit(
        handle,
        context,
        &request,
        &body,
        responder,
        move |handle, context, body, responder| {
            let reply_handle = Rc::clone(handle);
            let waiter = move |outcome: Outcome| {
                let response = match outcome {
                    Ok(Applied::DeleteRange {
                        revision,
                        deleted,
                        previous,
                    }) => {
                        operations.count();
                        let header = reply_handle.header(revision);
                        Ok(WriteMessage::delete_range(&header, deleted, previous))
                    }
                    other => Err(unexpected(other)),
                };
                responder.finish(&reply_handle, response);
            };
            handle.propose_with(Proposer::Client(context), body, Priority::Client, waiter);
        },
    );
}

fn txn(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) {
    let decode = |message| decode_txn(message, handle.settings.txn_operations);
    let Some((request, responder)) = decode_by(decode, handle, context, message, responder) else {
        return;
    };
    let mut command = convert::txn(&request);
    if is_planted(Bug::GuardedPutUnconditional) && command.success.len() == 1 {
        command.compares.clear();
    }
    let compares = command.compares.len();
    let body = Body::Txn(command);
    if range::is_local_read(handle, &body) {
        range::read_only_txn(handle, context, request, responder);
        return;
    }
    admit(
        handle,
        context,
        &request,
        &body,
        responder,
        move |handle, context, body, responder| {
            let reply_handle = Rc::clone(handle);
            let waiter = move |outcome: Outcome| {
                let response = match outcome {
                    Ok(Applied::Txn { revision, result }) => {
                        count_txn(compares, &result);
                        Ok(WriteMessage::txn(&reply_handle.header(revision), result))
                    }
                    other => Err(unexpected(other)),
                };
                responder.finish(&reply_handle, response);
            };
            handle.propose_with(Proposer::Client(context), body, Priority::Client, waiter);
        },
    );
}

async fn compact(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    message: Bytes,
) -> Result<Bytes, Status> {
    check_leader(&handle, &context)?;
    let request: pb::CompactionRequest = grpc::decode(message)?;
    let body = Body::Compact(Compact {
        revision: request.revision,
        physical: request.physical,
    });
    let proposed = handle.authorize_and_propose(&context, &[Need::Root], &body, Priority::System);
    let revision = match proposed.await? {
        Ok(Applied::Compacted { revision, .. }) => revision,
        Err(Failure::Refused(refusal @ Refusal::Compacted { .. })) => {
            let revision = revision_if_jumped_to(&handle, request.revision).await?;
            revision.ok_or(refusal)?
        }
        other => return Err(unexpected(other)),
    };

    if request.physical {
        handle.await_compaction(request.revision).await?;
    }
    // etcd counts a compaction as one range, because it reads the revision for the response.
    let operations = Operations {
        ranges: 1,
        ..Operations::default()
    };
    operations.count();
    Ok(encode::header_only(&handle.header(revision)))
}

/// The current revision, if the last compaction was a jump of the revision to `target`.
///
/// No client has asked for that compaction, so a request for it succeeds. Only the response differs: every release refuses the entry.
async fn revision_if_jumped_to(
    handle: &SequencerHandle,
    target: i64,
) -> Result<Option<i64>, Failure> {
    let read = handle.read(|reader| {
        let view = reader.view();
        Ok((State::load(&view)?, load_bump(&view)?))
    });
    let (state, bump) = read.await?;
    let has_jumped = state.compacted == target && bump.is_some_and(|bump| bump.main == target);
    Ok(has_jumped.then_some(state.revision))
}

/// The status for an outcome that the caller did not expect: a failure, or the result of a different kind of command.
pub(crate) fn unexpected(outcome: Outcome) -> Status {
    match outcome {
        Ok(Applied::TooLargeToAnswer) => errors::applied_but_too_large(),
        Ok(applied) => Status::internal(format!("unexpected command result: {applied:?}")),
        Err(failure) => failure.into(),
    }
}
