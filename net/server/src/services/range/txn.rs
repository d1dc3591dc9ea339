//! Transactions that contain only ranges, at any depth. They are served on this reactor at one revision, and their responses are sent
//! like those of single ranges.

use super::authorize;
use super::found::{FoundRange, RECORDS_PER_SLICE};
use super::pieces::{Segment, respond};
use crate::protocols::grpc::{RequestContext, Responder, Status};
use crate::replica::auth::Proposer;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::budget::budget;
use crate::runtime::reactor::{self, yield_to_requests};
use crate::services::operations::count_read_only_txn;
use crate::services::pinned_read::PinnedRead;
use crate::services::{alarm, convert, encode};
use reeve_api::etcdserverpb as pb;
use reeve_engine::auth::Need;
use reeve_engine::command::{Body, Operation, Refusal, Txn, check, size};
use reeve_engine::mvcc::{BranchTask, Budget, FlatOperation};
use std::pin::pin;
use std::rc::Rc;

/// Each unsent range holds about 1 KiB, and nesting multiplies the operations that `--max-txn-ops` allows. A transaction with more
/// operations than this is proposed like a write, whose response is compact and has a size limit.
const MAX_NESTED_OPERATIONS: usize = 1024;

/// Whether to serve a transaction without a Raft entry. etcd proposes every nested transaction, so it refuses one that exceeds
/// `--max-request-bytes`. That refusal is left to the write path.
pub(in crate::services) fn is_local_read(handle: &SequencerHandle, body: &Body<'_>) -> bool {
    let Body::Txn(txn) = body else {
        return false;
    };
    txn.is_read_only()
        || count_reads(txn).is_some_and(|count| count <= MAX_NESTED_OPERATIONS)
            && size::request_bytes(body) <= handle.settings.request_bytes
}

/// The number of operations in all branches at any depth, or `None` if one of them writes.
fn count_reads(txn: &Txn<'_>) -> Option<usize> {
    let operations = txn.success.iter().chain(&txn.failure);
    let counts = operations.map(|operation| match operation {
        Operation::Range(_) => Some(1),
        Operation::Txn(nested) => Some(1 + count_reads(nested)?),
        _ => None,
    });
    counts.sum()
}

pub(in crate::services) fn read_only_txn(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    request: pb::TxnRequest,
    mut responder: Responder,
) {
    let (handle, context) = (Rc::clone(handle), context.clone());
    reactor::spawn(async move {
        let txn = convert::txn(&request);
        // etcd's metrics count a nested transaction as a write.
        if txn.is_read_only() {
            responder.mark_read_only();
        }
        responder.mark_local();

        let found = {
            let ranges = pin!(find_ranges(&handle, &context, &txn, &responder));
            responder.with_page_waits(ranges).await
        };
        match found {
            Ok((read, segments)) => respond(&read, segments, responder).await,
            Err(status) => responder.finish(Err(status)),
        }
    })
    .detach();
}

/// The branches that a transaction takes at a revision.
pub(in crate::services) struct Branches<'r> {
    revision: i64,
    succeeded: bool,
    pub(in crate::services) operations: Vec<FlatOperation<'r>>,
}

/// Authorizes a transaction and evaluates its compares.
pub(in crate::services) async fn choose_branches<'r>(
    handle: &SequencerHandle,
    context: &RequestContext,
    read: &PinnedRead,
    txn: &'r Txn<'r>,
) -> Result<Branches<'r>, Status> {
    let revision = authorize(handle, context, read, &Need::of_txn(txn)).await?;
    let mut task = BranchTask::new(txn, revision);
    loop {
        let units = &mut Budget::new(RECORDS_PER_SLICE);
        let step = read.view_with_state(|(view, state)| task.step(view, state, units));
        if let Some((succeeded, operations)) = read.finish_slice(step).await? {
            return Ok(Branches {
                revision,
                succeeded,
                operations,
            });
        }
    }
}

async fn find_ranges<'r>(
    handle: &SequencerHandle,
    context: &RequestContext,
    txn: &'r Txn<'r>,
    responder: &Responder,
) -> Result<(PinnedRead, Vec<Segment<'r>>), Status> {
    check::txn(txn, handle.settings.txn_operations)?;
    if !txn.is_serializable() {
        super::await_read_index(handle, responder).await?;
    }
    // etcd refuses a nested transaction like a write: after it has checked the token, and before it checks permissions.
    if !txn.is_read_only() && alarm::table(handle).await?.is_corrupt() {
        let auth = handle.published.auth();
        let caller = handle.access.proposer(Proposer::Client(context), &auth);
        caller.map_err(Refusal::from)?;
        return Err(Refusal::Corrupt.into());
    }
    let mut slot = Some(responder.response_slot().await?);
    yield_to_requests().await;
    let read = PinnedRead::new(handle);
    let branches = choose_branches(handle, context, &read, txn).await?;
    let mut ranges = Vec::new();
    let (mut held, mut charge) = (0, budget().responses.charge());
    for operation in &branches.operations {
        let FlatOperation::Range(request) = operation else {
            continue;
        };
        let mut range = FoundRange::new(**request, None).at_revision(branches.revision);
        let summary = range.find_all(&read, responder, &mut slot).await?;
        let (head, tail) = encode::around_txn_range(&summary, range.bytes);
        let mut segment = Segment::of(range, &read, held).await?;
        match &mut segment {
            Segment::Encoded(bytes) => held += bytes.len(),
            // The memory limits allow for the keys of one range at a time.
            Segment::Unread(range) if branches.operations.len() > 1 => range.forget(),
            Segment::Unread(_) => {}
        }
        charge.set(held + size_of_val(&*ranges));
        ranges.push([Segment::Encoded(head), segment, Segment::Encoded(tail)]);
        yield_to_requests().await;
    }
    count_read_only_txn(txn.compares.len(), branches.succeeded, ranges.len());
    let head = encode::txn_head(&handle.header(branches.revision), branches.succeeded);
    Ok((read, assemble(head, &branches.operations, ranges)))
}

/// Joins the results of the ranges into a response. It works backwards, because a nested result starts with its length.
fn assemble<'r>(
    head: Vec<u8>,
    operations: &[FlatOperation<'_>],
    mut ranges: Vec<[Segment<'r>; 3]>,
) -> Vec<Segment<'r>> {
    let mut segments = Vec::with_capacity(3 * operations.len() + 1);
    // The lengths of the results whose transaction has not been reached yet.
    let mut lengths: Vec<usize> = Vec::new();
    for operation in operations.iter().rev() {
        if let FlatOperation::Txn {
            succeeded,
            operations,
        } = *operation
        {
            let length = lengths.drain(lengths.len() - operations..).sum();
            let head = encode::nested_txn_head(succeeded, length);
            lengths.push(head.len() + length);
            segments.push(Segment::Encoded(head));
        } else if let Some(range) = ranges.pop() {
            lengths.push(range.iter().map(Segment::len).sum());
            segments.extend(range.into_iter().rev());
        }
    }
    segments.push(Segment::Encoded(head));
    segments.reverse();
    segments
}
