//! Writes a plan. Every write is conditional on the key's revision in the preview, so a request can safely be repeated.

use super::plan::{Plan, Step, ended_leases};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::ExpiredLeases;
use crate::output::print;
use crate::progress::{Progress, Unit};
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use std::collections::VecDeque;

/// The limits of one transaction, which are within the server's default limits. Lower limits on the server are detected.
const MAX_BATCH_KEYS: usize = 128;
const MAX_BATCH_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) restored: u64,
    pub(super) skipped: u64,
}

impl Outcome {
    fn skip(&mut self, step: &Step, reason: &str) {
        self.skipped += 1;
        print(format!("  skipped {}: {reason}", readable(&step.key)));
    }
}

pub(super) async fn apply(
    client: &Client,
    plan: Plan,
    expired: ExpiredLeases,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let mut max_keys = if plan.is_one_key_per_revision {
        1
    } else {
        MAX_BATCH_KEYS
    };
    let progress = Progress::new("Restoring", Unit::Keys, Some(plan.steps.len() as u64));
    let mut queue = VecDeque::from(plan.steps);
    while !queue.is_empty() {
        let batch = next_batch(&mut queue, max_keys);
        let retry = match client
            .call_with_retry(kv_methods::TXN, &transaction(&batch), usize::MAX)
            .await
        {
            Ok(response) => settle(batch, response.read()?, outcome)?,
            Err(status) if status.message().contains("lease not found") => {
                without_ended_leases(client, batch, expired, outcome).await?
            }
            Err(status) if batch.len() > 1 && is_too_large(status.message()) => {
                max_keys = batch.len() / 2;
                batch
            }
            Err(status) => return Err(status.into()),
        };
        retry
            .into_iter()
            .rev()
            .for_each(|step| queue.push_front(step));
        progress.set(outcome.restored + outcome.skipped);
    }
    Ok(())
}

fn is_too_large(message: &str) -> bool {
    ["too many operations", "too large", "larger than max"]
        .iter()
        .any(|text| message.contains(text))
}

fn next_batch(queue: &mut VecDeque<Step>, max_keys: usize) -> Vec<Step> {
    let mut bytes = 0;
    let fits = |step: &&Step| {
        bytes += 3 * step.key.len() + step.earlier.as_ref().map_or(0, |kv| kv.value.len());
        bytes <= MAX_BATCH_BYTES
    };
    let count = queue.iter().take(max_keys).take_while(fits).count();
    queue.drain(..count.max(1)).collect()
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

/// Counts the steps that are finished, and returns the others.
fn settle(
    batch: Vec<Step>,
    response: pb::TxnResponse,
    outcome: &mut Outcome,
) -> Result<Vec<Step>, Failure> {
    if response.succeeded {
        outcome.restored += batch.len() as u64;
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
        if step.is_done(current) {
            outcome.restored += 1;
        } else if current.map_or(0, |kv| kv.mod_revision) == step.previewed_revision {
            retry.push(step);
        } else {
            outcome.skip(&step, "it changed after the preview");
        }
    }
    Ok(retry)
}

/// Handles the leases that have ended since the preview.
async fn without_ended_leases(
    client: &Client,
    batch: Vec<Step>,
    expired: ExpiredLeases,
    outcome: &mut Outcome,
) -> Result<Vec<Step>, Failure> {
    let ended = ended_leases(
        client,
        batch.iter().filter_map(|step| step.earlier.as_ref()),
    )
    .await?;
    let mut retry = Vec::new();
    for mut step in batch {
        match (
            step.earlier.as_mut().filter(|kv| ended.contains(&kv.lease)),
            expired,
        ) {
            (Some(_), ExpiredLeases::Skip) => {
                outcome.skip(&step, "its lease ended after the preview");
                continue;
            }
            (Some(kv), ExpiredLeases::Detach) => kv.lease = 0,
            (None, _) => {}
        }
        retry.push(step);
    }
    Ok(retry)
}
