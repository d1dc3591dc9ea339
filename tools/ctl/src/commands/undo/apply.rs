//! Writes a plan. Every write is conditional on the key's revision in the preview, so a request can safely be repeated.

use super::lookup::{MAX_BATCH_KEYS, exceeds_limit};
use super::object::Object;
use super::replay::{Kinds, versions};
use super::step::{Skip, Step};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::ExpiredLeases;
use crate::output::print;
use crate::progress::{Progress, Unit};
use crate::revisions::Revisions;
use crate::signals::StopRequest;
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::counted;
use std::collections::{HashSet, VecDeque};
use std::ops::RangeInclusive;
use tonic::{Code, Status};

/// The size of one transaction, which is within the server's default limit. A lower limit is detected.
const MAX_BATCH_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) restored: Vec<Step>,
    pub(super) skipped: HashSet<Bytes>,
    /// The revisions that this undo wrote.
    pub(super) revisions: Revisions,
    /// A transaction had no response, so `revisions` may lack one.
    pub(super) is_unconfirmed: bool,
}

impl Outcome {
    pub(super) fn skip(&mut self, step: Step, reason: &Skip) {
        print(format!("  skipped {}: {reason}", readable(&step.key)));
        self.skipped.insert(step.key);
    }
}

/// `is_outdated` reports the changes since the preview that a transaction cannot detect.
pub(super) async fn apply(
    client: &Client,
    steps: Vec<Step>,
    previewed_at: i64,
    expired: ExpiredLeases,
    is_outdated: impl Fn(&Step) -> bool,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let progress = Progress::new("Restoring", Unit::Keys, Some(steps.len() as u64));
    let (mut queue, mut max_keys) = (VecDeque::from(steps), MAX_BATCH_KEYS);
    let stop = StopRequest::listen()?;
    while let Some(first) = queue.pop_front() {
        if stop.has_arrived() {
            let left = counted(queue.len() + 1, "key");
            return Err(Failure::interrupted(format!("stopped with {left} left")));
        }

        // A step with needs is alone in its batch.
        if let Some(key) = first
            .needs
            .iter()
            .find(|key| outcome.skipped.contains(*key))
        {
            let reason = Skip::Needs(key.clone());
            outcome.skip(first, &reason);
            continue;
        }
        let mut batch = next_batch(first, &mut queue, max_keys);
        for step in batch.extract_if(.., |step| is_outdated(step)) {
            outcome.skip(step, &Skip::Changed);
        }
        if batch.is_empty() {
            continue;
        }

        let retry = match write(client, &batch, previewed_at, outcome).await? {
            Ok(response) => {
                max_keys = (max_keys + max_keys.div_ceil(8)).min(MAX_BATCH_KEYS);
                settle(batch, response, outcome)?
            }
            Err(status) if exceeds_quota(&status) => {
                batch
                    .into_iter()
                    .rev()
                    .for_each(|step| queue.push_front(step));
                if !free_space_first(queue.make_contiguous()) {
                    let advice = "raise the limit with `reevectl quota set`, and resume the undo";
                    return Err(Failure::error(format!(
                        "{}; {advice}",
                        Failure::from(status).text
                    )));
                }
                Vec::new()
            }
            // Halving finds the server's limit, or the key that it rejects.
            Err(_) if batch.len() > 1 => {
                max_keys = batch.len() / 2;
                batch
            }
            Err(status) => {
                let retry = |step| handle_rejection(step, &status, expired, outcome);
                batch.into_iter().filter_map(retry).collect()
            }
        };
        retry
            .into_iter()
            .rev()
            .for_each(|step| queue.push_front(step));
        progress.set_and_log((outcome.restored.len() + outcome.skipped.len()) as u64);
    }
    Ok(())
}

/// Sends a batch and records its revision. The inner error is a rejection because of the batch's keys.
async fn write(
    client: &Client,
    batch: &[Step],
    previewed_at: i64,
    outcome: &mut Outcome,
) -> Result<Result<pb::TxnResponse, Status>, Failure> {
    let (request, mut attempts) = (transaction(batch), 0);
    let attempt = async || {
        attempts += 1;
        client.try_call(kv_methods::TXN, &request).await
    };
    let response: pb::TxnResponse = match client.inner().retry(attempt).await {
        Ok(response) => response.read()?,
        Err(status) if is_caused_by_keys(&status) => return Ok(Err(status)),
        Err(status) => {
            outcome.is_unconfirmed |= attempts > 1;
            return Err(status.into());
        }
    };

    let revision = response.header.unwrap_or_default().revision;
    if response.succeeded {
        outcome.revisions.insert(revision);
    } else if attempts > 1 {
        match find_lost_write(client, batch, previewed_at + 1..=revision).await {
            Some(found) => found
                .into_iter()
                .for_each(|own| outcome.revisions.insert(own)),
            None => outcome.is_unconfirmed = true,
        }
    }
    Ok(Ok(response))
}

/// Whether, and in which revision, an attempt without a response was applied. It would be the first write of its keys after the
/// preview. `None` if the history cannot be read.
async fn find_lost_write(
    client: &Client,
    batch: &[Step],
    revisions: RangeInclusive<i64>,
) -> Option<Option<i64>> {
    let (step, mut first) = (batch.first()?, None);
    let visit = |kv: &KeyValue| {
        let is_own = step.is_done(Some(kv).filter(|kv| kv.version > 0));
        first.get_or_insert(is_own.then_some(kv.mod_revision));
        Ok(())
    };
    let range = (step.key.clone(), Bytes::new());
    let read = versions(client, range, &revisions, Kinds::PutsAndDeletes, visit).await;
    (read == Ok(None)).then(|| first.flatten())
}

/// Whether a transaction with fewer or other keys may succeed.
fn is_caused_by_keys(status: &Status) -> bool {
    status.code() == Code::PermissionDenied
        || is_lease_missing(status)
        || exceeds_limit(status)
        || exceeds_quota(status)
}

fn exceeds_quota(status: &Status) -> bool {
    status.message().starts_with(reeve_api::quota::EXCEEDED)
}

/// Moves the steps that free space to the front, so that a full prefix can return to any state that fits in its quota. Kubernetes'
/// objects keep their order, on which their safety depends. Returns whether a step has moved.
fn free_space_first(steps: &mut [Step]) -> bool {
    let stays = |step: &Step| !step.frees_space || step.needs_own_revision;
    let was_sorted = steps.is_sorted_by_key(stays);
    steps.sort_by_key(stays);
    !was_sorted
}

fn is_lease_missing(status: &Status) -> bool {
    status.message().contains("lease not found")
}

/// Skips a step that the server has rejected, or returns it for another attempt.
fn handle_rejection(
    mut step: Step,
    status: &Status,
    expired: ExpiredLeases,
    outcome: &mut Outcome,
) -> Option<Step> {
    let leased = step.earlier.as_mut().filter(|kv| kv.lease != 0);
    let reason = match (leased.filter(|_| is_lease_missing(status)), expired) {
        (Some(kv), ExpiredLeases::Detach) => {
            kv.lease = 0;
            return Some(step);
        }
        (Some(_), ExpiredLeases::Skip) => Skip::EndedLease,
        (None, _) => Skip::Rejected(readable(status.message().as_bytes())),
    };
    outcome.skip(step, &reason);
    None
}

fn next_batch(first: Step, queue: &mut VecDeque<Step>, max_keys: usize) -> Vec<Step> {
    let mut bytes = 0;
    let fits = |step: &&Step| {
        bytes += 3 * step.key.len() + step.earlier.as_ref().map_or(0, |kv| kv.value.len());
        bytes <= MAX_BATCH_BYTES && !step.needs_own_revision
    };
    let steps = std::iter::once(&first).chain(&*queue);
    let count = steps.take(max_keys).take_while(fits).count();
    std::iter::once(first)
        .chain(queue.drain(..count.saturating_sub(1)))
        .collect()
}

/// Writes all keys if none has changed since the preview, and otherwise reads them.
fn transaction(batch: &[Step]) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for step in batch {
        let key = || step.key.clone();
        txn.compare.push(pb::Compare {
            key: key(),
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(step.previewed_revision)),
            ..pb::Compare::default()
        });
        let write = match &step.earlier {
            Some(kv) => Request::RequestPut(pb::PutRequest {
                key: key(),
                value: kv.value.clone(),
                lease: kv.lease,
                ..pb::PutRequest::default()
            }),
            None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key(),
                ..pb::DeleteRangeRequest::default()
            }),
        };
        let read = Request::RequestRange(pb::RangeRequest {
            key: key(),
            ..pb::RangeRequest::default()
        });
        txn.success.push(pb::RequestOp {
            request: Some(write),
        });
        txn.failure.push(pb::RequestOp {
            request: Some(read),
        });
    }
    txn
}

/// Records the steps that are finished, and returns the others.
fn settle(
    batch: Vec<Step>,
    response: pb::TxnResponse,
    outcome: &mut Outcome,
) -> Result<Vec<Step>, Failure> {
    if response.succeeded {
        outcome.restored.extend(batch);
        return Ok(Vec::new());
    }
    let (mut retry, mut reads) = (Vec::new(), response.responses.into_iter());
    for step in batch {
        let Some(Response::ResponseRange(read)) = reads.next().and_then(|read| read.response)
        else {
            return Err(Failure::error(
                "the server's response to a transaction is incomplete",
            ));
        };
        let current = read.kvs.first();
        if step.is_done(current) || is_same_object_added(&step, current) {
            outcome.restored.push(step);
        } else if current.map_or(0, |kv| kv.mod_revision) == step.previewed_revision {
            retry.push(step);
        } else {
            outcome.skip(step, &Skip::Changed);
        }
    }
    Ok(retry)
}

/// Whether an earlier attempt has brought the object back, and a controller has updated it since. Only an undo can reuse a UID.
fn is_same_object_added(step: &Step, current: Option<&KeyValue>) -> bool {
    let object = current.and_then(|kv| Object::parse(&kv.key, &kv.value));
    object.is_some_and(|object| object.is_readable && step.added_id() == Some(&object.id))
}
