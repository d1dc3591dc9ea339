//! Keeps the responses to writes within the memory budget.
//!
//! The sequencer builds a write's response in memory while it applies the write, and it cannot wait for clients. So a write that
//! returns key-values reserves memory for them before it is proposed. While the pool has plenty of free memory, the write reserves
//! the most that it could return. Otherwise it estimates the size from the local store, and waits for that much.
//!
//! Guarded writes (the compare-and-swap transactions that Kubernetes uses) reserve nothing and never wait. They return a
//! key-value only if their comparison fails, which is rare. Such a write has changed nothing, so its response can safely be
//! dropped if memory is short.

use super::estimate::{Estimate, estimate, is_sorted};
use super::pinned_read::PinnedRead;
use super::range::choose_branches;
use super::write_message::WriteMessage;
use super::{convert, errors};
use crate::protocols::grpc::{
    MessageWriter, RequestContext, Responder, ResponseSlot, Stage, Status,
};
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::budget::{Charge, Reservation, UNRESERVED_BYTES, budget};
use crate::runtime::reactor;
use reeve_api::etcdserverpb as pb;
use reeve_engine::command::{Body, DeleteRange, Operation, Put, RangeRequest, Txn, check};
use reeve_engine::mvcc::FlatOperation;
use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

/// A decoded request that changes keys.
pub(super) trait WriteRequest: Clone + 'static {
    /// The request as a command.
    fn body(&self) -> Body<'_>;
}

impl WriteRequest for pb::PutRequest {
    fn body(&self) -> Body<'_> {
        Body::Put(convert::put(self))
    }
}

impl WriteRequest for pb::DeleteRangeRequest {
    fn body(&self) -> Body<'_> {
        Body::DeleteRange(convert::delete_range(self))
    }
}

impl WriteRequest for pb::TxnRequest {
    fn body(&self) -> Body<'_> {
        Body::Txn(convert::txn(self))
    }
}

/// The responder of a write, with the permission to build its response.
pub(super) struct WriteResponder {
    responder: Responder,
    permit: Permit,
    /// When the write was allowed to be proposed.
    pub(super) admitted_at: Instant,
}

enum Permit {
    /// The response has no key-values.
    NotNeeded,
    /// The request is a guarded write; see [`is_guarded_write`].
    Guarded,
    Reserved(Charge),
    /// The response is small and the pool is short of memory, so only the connection's limit on responses applies.
    Slot {
        _slot: ResponseSlot,
    },
}

/// Calls `propose` as soon as there is memory for the response to `request`. `body` must be the request's body.
#[inline]
pub(super) fn admit(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    request: &impl WriteRequest,
    body: &Body<'_>,
    responder: Responder,
    propose: impl FnOnce(&Rc<SequencerHandle>, &RequestContext, &Body<'_>, WriteResponder) + 'static,
) {
    if let Some(permit) = immediate_permit(handle, body) {
        let responder = WriteResponder {
            admitted_at: responder.started_at(),
            responder,
            permit,
        };
        return propose(handle, context, body, responder);
    }

    // `body` borrows from the caller's request, so the task builds its own from a clone.
    let handle = Rc::clone(handle);
    let context = context.clone();
    let request = request.clone();
    reactor::spawn(async move {
        let body = request.body();
        let permit = wait_for_permit(&handle, &context, &body, &responder);
        match permit.await {
            Ok(permit) => {
                let responder = WriteResponder {
                    responder,
                    permit,
                    admitted_at: Instant::now(),
                };
                propose(&handle, &context, &body, responder);
            }
            Err(status) => responder.finish(Err(status)),
        }
    })
    .detach();
}

/// The permit for a write that needs no estimate and does not have to wait.
#[inline]
fn immediate_permit(handle: &SequencerHandle, body: &Body<'_>) -> Option<Permit> {
    if is_guarded_write(body) {
        return Some(Permit::Guarded);
    }
    match worst_case_bytes(body, handle.settings.request_bytes) {
        0 => Some(Permit::NotNeeded),
        bytes => budget().results.reserve_spare(bytes).map(Permit::Reserved),
    }
}

/// Whether the request is a transaction that returns no key-value if it succeeds, and only reads one key if it fails.
#[inline]
fn is_guarded_write(body: &Body<'_>) -> bool {
    let Body::Txn(txn) = body else {
        return false;
    };
    match (&txn.success[..], &txn.failure[..]) {
        (
            [
                Operation::Put(Put { prev_kv, .. })
                | Operation::DeleteRange(DeleteRange { prev_kv, .. }),
            ],
            [Operation::Range(read)],
        ) => !prev_kv && read.range_end.is_empty(),
        _ => false,
    }
}

/// The most memory that the response can need, if no key-value is larger than `pair_bytes`.
#[inline]
fn worst_case_bytes(body: &Body<'_>, pair_bytes: usize) -> usize {
    let (mut pairs, mut sorts) = (0_usize, false);
    visit_returned(body, &mut |range| {
        sorts |= is_sorted(&range);
        pairs = pairs.saturating_add(match usize::try_from(range.limit) {
            _ if range.range_end.is_empty() => 1,
            Ok(limit @ 1..) => limit,
            _ => usize::MAX,
        });
    });
    match pairs {
        0 => 0,
        _ if sorts => usize::MAX,
        _ => pairs.saturating_mul(pair_bytes).min(response_limit()),
    }
}

fn response_limit() -> usize {
    budget().write_response_limit() as usize
}

async fn wait_for_permit(
    handle: &SequencerHandle,
    context: &RequestContext,
    body: &Body<'_>,
    responder: &Responder,
) -> Result<Permit, Status> {
    let estimate = {
        let estimate = pin!(estimate_write(handle, context, body));
        responder
            .wait_for(responder.with_page_waits(estimate))
            .await?
    };
    let bytes = estimate.response.min(response_limit()) + estimate.sort;
    if let Some(charge) = budget().results.try_reserve(bytes) {
        return Ok(Permit::Reserved(charge));
    }
    if bytes > UNRESERVED_BYTES {
        let reserve = async { Ok(budget().results.reserve_in_time(bytes).await?) };
        return responder.wait_for(reserve).await.map(Permit::Reserved);
    }
    let _slot = responder.response_slot().await?;
    if responder.is_closed() {
        return Err(Status::canceled());
    }
    Ok(Permit::Slot { _slot })
}

/// Estimates the memory for the larger branch, because earlier writes can still change the result of the compares.
async fn estimate_write(
    handle: &SequencerHandle,
    context: &RequestContext,
    body: &Body<'_>,
) -> Result<Estimate, Status> {
    let mut ranges = Vec::new();
    visit_returned(body, &mut |range| ranges.push(range));
    let estimates = estimate(handle, context, &ranges).await;
    let has_oversized_sort = estimates.iter().any(Option::is_none);
    let mut estimates = estimates.into_iter().map(Option::unwrap_or_default);
    let Body::Txn(txn) = body else {
        return Ok(estimates.next().unwrap_or_default());
    };
    if has_oversized_sort {
        check_chosen_sorts(handle, context, txn).await?;
    }
    Ok(larger_branch(txn, &mut estimates))
}

/// Refuses a transaction that would now reach a range that is too large to sort. If it reaches one only when it is applied, the
/// engine stops the sort at the limit and drops the response.
async fn check_chosen_sorts(
    handle: &SequencerHandle,
    context: &RequestContext,
    txn: &Txn<'_>,
) -> Result<(), Status> {
    check::txn(txn, handle.settings.txn_operations)?;
    handle.linearizable().await.map_err(Status::from)?;
    let read = PinnedRead::in_lane(handle, PagerLane::Write);
    let branches = choose_branches(handle, context, &read, txn).await?;
    drop(read);

    for operation in branches.operations {
        if let FlatOperation::Range(range) = operation
            && is_sorted(range)
            && let [None] = estimate(handle, context, &[*range]).await[..]
        {
            return Err(errors::too_many_keys_to_sort());
        }
    }
    Ok(())
}

/// Combines the estimates of a transaction's ranges, which are in the order of [`visit_txn`].
fn larger_branch(txn: &Txn<'_>, estimates: &mut dyn Iterator<Item = Estimate>) -> Estimate {
    let [success, failure] = [&txn.success, &txn.failure].map(|branch| {
        let parts = branch.iter().filter_map(|operation| match operation {
            Operation::Txn(nested) => Some(larger_branch(nested, estimates)),
            other => returned_by(other).and_then(|_| estimates.next()),
        });
        parts.fold(Estimate::default(), Estimate::and)
    });
    success.or(failure)
}

/// Visits the key ranges whose key-values the response may contain.
#[inline]
fn visit_returned<'a>(body: &Body<'a>, visit: &mut impl FnMut(RangeRequest<'a>)) {
    match body {
        Body::Put(put) => previous_of_put(put).into_iter().for_each(visit),
        Body::DeleteRange(delete) => previous_of_delete(delete).into_iter().for_each(visit),
        Body::Txn(txn) => visit_txn(txn, visit),
        _ => {}
    }
}

fn visit_txn<'a>(txn: &Txn<'a>, visit: &mut impl FnMut(RangeRequest<'a>)) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Txn(nested) => visit_txn(nested, visit),
            other => returned_by(other).into_iter().for_each(&mut *visit),
        }
    }
}

fn returned_by<'a>(operation: &Operation<'a>) -> Option<RangeRequest<'a>> {
    match operation {
        Operation::Range(range) => (!range.count_only).then_some(*range),
        Operation::Put(put) => previous_of_put(put),
        Operation::DeleteRange(delete) => previous_of_delete(delete),
        Operation::Txn(_) | Operation::Unset => None,
    }
}

#[inline]
fn previous_of_put<'a>(put: &Put<'a>) -> Option<RangeRequest<'a>> {
    put.prev_kv.then(|| RangeRequest {
        key: put.key,
        ..RangeRequest::default()
    })
}

fn previous_of_delete<'a>(delete: &DeleteRange<'a>) -> Option<RangeRequest<'a>> {
    delete.prev_kv.then(|| RangeRequest {
        key: delete.key,
        range_end: delete.range_end,
        ..RangeRequest::default()
    })
}

impl WriteResponder {
    /// Sends the response. A large response keeps its reservation until the client has read it.
    #[inline]
    pub(super) fn finish(self, handle: &SequencerHandle, outcome: Result<WriteMessage, Status>) {
        let WriteResponder {
            responder, permit, ..
        } = self;
        if let Some(took) = handle.queue_time() {
            responder.record_stage(Stage::Queue, took);
        }
        responder.record_stage(Stage::Apply, handle.apply_duration());
        match outcome.map(WriteMessage::into_small) {
            Ok(Ok(small)) => handle.response_buffer.set(responder.finish_reusing(small)),
            Ok(Err(large)) => finish_large(responder, permit, large),
            Err(status) => responder.finish(Err(status)),
        }
    }
}

fn finish_large(responder: Responder, permit: Permit, message: WriteMessage) {
    let pool = &budget().results;
    let ceiling = budget().write_responses_ceiling();
    let (mut charge, ceiling) = match permit {
        Permit::Reserved(charge) => (charge, ceiling),
        Permit::NotNeeded | Permit::Slot { .. } => (pool.charge(), ceiling),
        // One large sort can fill the pool beyond the ceiling, and that must not make guarded writes fail.
        Permit::Guarded => (pool.charge(), pool.limit() + budget().sort_limit()),
    };
    let is_underestimated = message.len() > charge.bytes() + UNRESERVED_BYTES;
    if is_underestimated && pool.used() - charge.bytes() >= ceiling {
        return responder.finish(Err(errors::response_dropped()));
    }
    charge.set_exactly(message.len());
    // The key-values of a response are limited to 256 MiB, so the length fits.
    let mut writer = responder.begin(message.len() as u32);
    reactor::spawn(async move {
        let reservation = Reservation::from(charge).parking_in(&budget().watchers);
        match write_pieces(&mut writer, &message, reservation).await {
            Ok(()) => writer.finish(),
            Err(status) => writer.fail(status),
        }
    })
    .detach();
}

async fn write_pieces(
    writer: &mut MessageWriter,
    message: &WriteMessage,
    mut reservation: Reservation,
) -> Result<(), Status> {
    let (mut read, mut missing) = (message.reader(), message.len());
    while missing > 0 {
        let allowance = reservation.wait_for_client(writer.allowance()).await??;
        let length = allowance.bytes.min(missing);
        writer.write(budget().responses.count(read(length))).await?;
        reservation.record_transfer(length);
        missing -= length;
    }
    Ok(())
}
