//! Reads: Range, RangeStream and read-only transactions.
//!
//! A read runs on the reactor of its connection in slices (bounded steps, between which other requests run). If it needs more than
//! one slice, it pins the root (the version of the store) that it started with. A read first finds its keys, which gives the size of
//! the response, and then reads their values. Small responses are built in memory, and large ones in pieces as the client reads.

mod found;
mod pieces;
mod remaining;
mod sort_charge;
mod stream;
mod txn;

pub(super) use txn::{choose_branches, is_local_read, read_only_txn};

use super::pinned_read::PinnedRead;
use super::require_leader::check_leader;
use super::{convert, encode, errors, slow, watch};
use crate::metrics::{Count, count};
use crate::protocols::grpc::{RequestContext, Responder, Router, Stage, Status, decode};
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_to_requests};
use bytes::Bytes;
use found::{FoundRange, RECORDS_PER_SLICE, encode_key};
use pieces::{Segment, respond};
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb;
use reeve_engine::auth::Need;
use reeve_engine::command::{RangeRequest, check};
use reeve_engine::mvcc::{Budget, RangeTask, Step};
use remaining::RemainingKeys;
use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

/// A read is first tried on the current root without a pin, for this many records. A longer read starts again.
const UNPINNED_RECORDS: u32 = 128;

/// Whether the handler has called [`try_at_once`] before it passed the read to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShortPath {
    /// The read needs more than one slice, or pages that are not in memory.
    Failed,
    /// The read has to wait for its read index, or for other requests.
    NotTried,
}

/// Registers the methods.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let range_handle = Rc::clone(handle);
    let remaining = Rc::default();
    router.unary_deferred(kv_methods::RANGE, move |context, message, responder| {
        range(&range_handle, &remaining, &context, message, responder);
    });
    let stream_handle = Rc::clone(handle);
    router.streaming(kv_methods::RANGE_STREAM, move |context, requests, sink| {
        stream::range_stream(Rc::clone(&stream_handle), context, requests, sink)
    });
}

fn range(
    handle: &Rc<SequencerHandle>,
    remaining: &Rc<RemainingKeys>,
    context: &RequestContext,
    message: Bytes,
    responder: Responder,
) {
    let request = match decode::<pb::RangeRequest>(message) {
        Ok(request) => request,
        Err(status) => return responder.finish(Err(status)),
    };
    if let Err(status) = check_request(handle, context, &request) {
        return responder.finish(Err(status));
    }
    if request.key == b"health"[..] {
        context.connection.load.checks_health.set(true);
    }

    // Most reads are short and find their pages in memory, so they are served inline without a task.
    let is_current = request.serializable || handle.published.reads_are_linearizable();
    // Hundreds of clients could each run a full slice inline. So if the reactor is late in polling its sockets, reads of more than
    // one key are deferred to a task.
    let tries_now = is_current && (request.range_end.is_empty() || !reactor::is_overdue());
    let short_path = if tries_now {
        match try_at_once(handle, remaining, context, &request) {
            Some(outcome) => return finish(handle, responder, outcome),
            None => ShortPath::Failed,
        }
    } else {
        ShortPath::NotTried
    };

    let handle = Rc::clone(handle);
    let remaining = Rc::clone(remaining);
    let context = context.clone();
    let respond = async move {
        range_in_task(
            &handle, &remaining, &context, &request, short_path, responder,
        )
        .await
    };
    reactor::spawn(respond).detach();
}

/// Makes the checks that need no access to the store. A request is counted once this member accepts it, even if it is invalid.
fn check_request(
    handle: &SequencerHandle,
    context: &RequestContext,
    request: &pb::RangeRequest,
) -> Result<(), Status> {
    if !request.serializable && handle.published.is_learner() {
        return Err(errors::learner());
    }
    check_leader(handle, context)?;

    count(Count::Ranges, 1);
    check::range(&convert::range(request))?;
    Ok(())
}

/// Tries to complete the read in one slice. Returns `None` if it needs more, or pages that are not in memory.
fn try_at_once(
    handle: &SequencerHandle,
    remaining: &RemainingKeys,
    context: &RequestContext,
    request: &pb::RangeRequest,
) -> Option<Result<Vec<u8>, Status>> {
    if handle.published.check_serving().is_err() {
        return Some(Err(errors::stopped()));
    }
    // Searching the history of many keys is too much work to risk repeating it.
    if request.revision > 0 && !request.range_end.is_empty() {
        return None;
    }

    // The permission check, the keys and the values all use one view, so they see the same version of the store.
    let store = handle.store();
    let view = store.view();
    let converted = convert::range(request);
    let needs = [Need::Read(converted.interval())];
    let mut message = handle.response_buffer.take();
    let step = handle
        .access
        .with_permission(&view, context, &needs, |view| {
            let at = (view, &store.state(view)?);
            if converted.range_end.is_empty() {
                return encode_key(&converted, at, &mut message);
            }
            let mut range = FoundRange::new(converted, None);
            let step = range.find(at, UNPINNED_RECORDS, |_| {})?;
            let Step::Done(summary) = step else {
                return Ok(step);
            };
            if range.fits_in_memory(0) {
                range.encode(at, &mut message)?;
            }
            // The message is incomplete if the values are too large for one slice.
            if message.len() != range.bytes {
                return Ok(Step::Yield);
            }
            remaining.record(&converted, &summary, range.last_key.as_deref());
            Ok(step)
        });

    // The caller repeats an unfinished read with a pin, which also loads missing pages and reports corruption.
    match step {
        Ok(Step::Done(summary)) => {
            watch::report_read(context, request, summary.revision);
            encode::put_range_summary(&handle.header(summary.revision), &summary, &mut message);
            Some(Ok(message))
        }
        Ok(Step::Refused(refusal)) => Some(Err(refusal.into())),
        Ok(Step::Yield) | Err(_) => None,
    }
}

/// Sends the outcome of [`try_at_once`].
fn finish(handle: &SequencerHandle, responder: Responder, outcome: Result<Vec<u8>, Status>) {
    match outcome {
        Ok(message) => handle
            .response_buffer
            .set(responder.finish_reusing(message)),
        Err(status) => responder.finish(Err(status)),
    }
}

/// Serves a range that could not be served inline.
async fn range_in_task(
    handle: &SequencerHandle,
    remaining: &RemainingKeys,
    context: &RequestContext,
    request: &pb::RangeRequest,
    short_path: ShortPath,
    responder: Responder,
) {
    // The read index comes before the read of a root, because an earlier root may lack writes that were already acknowledged.
    if !request.serializable
        && let Err(status) = await_read_index(handle, &responder).await
    {
        let took = responder.read_index_wait();
        slow::log_failed_range(&handle.settings, took, request, &status.message);
        return responder.finish(Err(status));
    }

    // The slot bounds the responses that are built for a client that does not read. It is taken after the read index, so that all
    // reads of a connection can wait for that together.
    let slot = match responder.response_slot().await {
        Ok(slot) => slot,
        Err(status) => return responder.finish(Err(status)),
    };
    yield_to_requests().await;
    if short_path == ShortPath::NotTried
        && let Some(outcome) = try_at_once(handle, remaining, context, request)
    {
        return finish(handle, responder, outcome);
    }

    let begun = Instant::now();
    let converted = convert::range(request);
    let mut slot = Some(slot);
    let read = PinnedRead::new(handle);
    let mut size = None;
    let segments = async {
        let needs = [Need::Read(converted.interval())];
        let revision = authorize(handle, context, &read, &needs).await?;

        // The pin can be revoked between slices, so the read names the revision at which it was authorized.
        let total = remaining.count_of(&converted);
        let mut range = FoundRange::new(converted, total).at_revision(revision);
        let summary = range.find_all(&read, &responder, &mut slot).await?;
        size = Some((range.count, range.bytes as u64));
        remaining.record(&converted, &summary, range.last_key.as_deref());

        let key_values = Segment::of(range, &read, 0).await?;
        watch::report_read(context, request, summary.revision);
        let mut tail = Vec::new();
        encode::put_range_summary(&handle.header(summary.revision), &summary, &mut tail);
        Ok::<_, Status>(vec![key_values, Segment::Encoded(tail)])
    };
    let segments = responder.with_page_waits(pin!(segments)).await;

    let took = begun.elapsed();
    responder.record_stage(Stage::Read, took);
    slow::log_slow_range(
        &handle.settings,
        took,
        responder.page_wait(),
        request,
        size.filter(|_| segments.is_ok()),
    );

    // Sending takes as long as the client needs to read, so the slot is released first.
    drop(slot);
    match segments {
        Ok(segments) => respond(&read, segments, responder).await,
        Err(status) => responder.finish(Err(status)),
    }
}

/// Waits until reads are linearizable, and records that wait for the slow request log.
async fn await_read_index(handle: &SequencerHandle, responder: &Responder) -> Result<(), Status> {
    let started_at = Instant::now();
    let outcome = handle.linearizable().await;
    responder.record_read_index_wait(started_at.elapsed());
    outcome.map_err(Status::from)
}

/// Checks the caller's permissions, and returns the revision at which they were checked. That is the revision to read.
async fn authorize(
    handle: &SequencerHandle,
    context: &RequestContext,
    read: &PinnedRead,
    needs: &[Need<'_>],
) -> Result<i64, Status> {
    loop {
        let step = read.view_with_state(|(view, state)| {
            let done = Ok(Step::Done(state.revision));
            if is_planted(Bug::LongReadNotAuthorized) {
                return done;
            }
            handle
                .access
                .with_permission(view, context, needs, |_| done)
        });
        if let Some(revision) = read.finish_slice(step).await? {
            return Ok(revision);
        }
    }
}

/// Reads a range locally, and returns the revision and the key-values. For internal services, which read only a few keys,
/// and authorize their caller themselves.
pub(super) async fn read_key_values(
    handle: &SequencerHandle,
    lane: PagerLane,
    request: RangeRequest<'_>,
) -> Result<(i64, Vec<mvccpb::KeyValue>), Status> {
    let read = PinnedRead::in_lane(handle, lane);
    let mut task = RangeTask::new(request);
    let mut pairs = Vec::new();
    loop {
        let step = read.view(|view| {
            task.step(view, &mut Budget::new(RECORDS_PER_SLICE), &mut |pair| {
                pairs.push(encode::owned(&pair))
            })
        });
        if let Some(summary) = read.finish_slice(step).await? {
            return Ok((summary.revision, pairs));
        }
    }
}
