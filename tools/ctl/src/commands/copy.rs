//! `cp` and `mv`: copy or rename keys without losing concurrent writes.
//!
//! Each transaction compares the mod revisions of both the source and the destination keys. If any of them has changed, the keys
//! are read again and the transaction is retried.

use super::Context;
use super::pages::{Pages, count, size};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::Copy;
use crate::output::{Text, print, print_stderr};
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request, response_op::Response};
use reeve_api::mvccpb::KeyValue;
use std::cell::RefCell;

/// Keys per transaction. Each key needs two comparisons and up to two operations, and etcd allows 128 comparisons and 128
/// operations.
const BATCH_KEYS: usize = 64;

/// The maximum bytes per transaction. A larger key-value gets a transaction of its own.
const BATCH_BYTES: usize = 1 << 20;

/// The number of concurrent transactions. Concurrency lets them share fsyncs.
const CONCURRENT_TXNS: usize = 16;

/// The maximum attempts for a batch whose keys keep changing.
const MAX_ATTEMPTS: usize = 100;

/// The maximum number of passes over the source keys. Later passes move the keys that were created during the previous pass.
const MAX_PASSES: usize = 10;

pub(super) async fn copy(context: &Context, copy: Copy) -> Result<(), Failure> {
    run(context, copy, false).await
}

pub(super) async fn rename(context: &Context, copy: Copy) -> Result<(), Failure> {
    run(context, copy, true).await
}

async fn run(context: &Context, copy: Copy, is_move: bool) -> Result<(), Failure> {
    check(&copy)?;
    let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    let range = super::interval(&copy.from, copy.prefix, false);
    let total = count(&client, range.clone()).await?;
    if total == 0 {
        let what = if copy.prefix {
            "no keys found with the prefix"
        } else {
            "key not found:"
        };
        let from = readable(copy.from.as_bytes());
        return Err(Failure::error(format!("{what} {from}")));
    }
    let transfer = Transfer {
        client: &client,
        copy: &copy,
        is_move,
        counts: RefCell::default(),
    };
    for round in 1..=MAX_PASSES {
        let before = transfer.counts.borrow().done;
        transfer.counts.borrow_mut().conflicts = 0;
        let progress = (!copy.dry_run).then(|| {
            let what = if is_move { "Moving" } else { "Copying" };
            Progress::new(what, Unit::Keys, Some(total))
        });
        let mut pages = Pages::new(&client, range.clone(), 0);
        loop {
            let page = pages.next().await?;
            if page.is_empty() {
                break;
            }
            let mut batches = batches(&page).peekable();
            while batches.peek().is_some() {
                // A dry run handles one batch at a time, to print keys in order.
                let group = batches
                    .by_ref()
                    .take(if copy.dry_run { 1 } else { CONCURRENT_TXNS });
                let group: Vec<&[KeyValue]> = group.collect();
                let done = join_all(group.iter().map(|batch| transfer.batch(batch))).await;
                done.into_iter().collect::<Result<(), Failure>>()?;
                if let Some(progress) = &progress {
                    progress.add(group.iter().map(|batch| batch.len() as u64).sum());
                }
            }
        }
        // Repeat to move the keys that were written during this pass.
        if !is_move || copy.dry_run || transfer.counts.borrow().done == before {
            break;
        }
        if round == MAX_PASSES {
            print_stderr(
                "Other clients are still writing to the source keys; run the command again when they have stopped.",
            );
        }
    }
    transfer.print_summary()
}

fn check(copy: &Copy) -> Result<(), Failure> {
    let Copy { from, to, .. } = copy;
    if !copy.prefix && (from.is_empty() || to.is_empty()) {
        return Err(Failure::arguments(
            "keys must not be empty; use `--prefix` to select all keys",
        ));
    }
    if from == to {
        return Err(Failure::arguments("source and destination are the same"));
    }
    if copy.prefix && (from.starts_with(to.as_str()) || to.starts_with(from.as_str())) {
        let text = "one prefix contains the other: use an intermediate prefix";
        return Err(Failure::arguments(text));
    }
    Ok(())
}

/// Splits a page into batches that fit into a transaction.
fn batches(mut page: &[KeyValue]) -> impl Iterator<Item = &[KeyValue]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |kv: &&KeyValue| {
            bytes += size(kv);
            bytes <= BATCH_BYTES
        };
        let batch_length = page.iter().take(BATCH_KEYS).take_while(fits).count();
        let (batch, rest) = page.split_at(batch_length.max(1).min(page.len()));
        page = rest;
        (!batch.is_empty()).then_some(batch)
    })
}

#[derive(Default)]
struct Counts {
    done: u64,
    /// Keys whose destination already has the same value.
    same: u64,
    /// Keys that were skipped because their destination has a different value.
    conflicts: u64,
    first_conflict: Option<Bytes>,
}

struct Transfer<'a> {
    client: &'a Client,
    copy: &'a Copy,
    /// Whether the source keys are deleted.
    is_move: bool,
    counts: RefCell<Counts>,
}

/// The action for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Put,
    /// The destination is up to date, as after an interrupted move; only delete the source.
    DeleteSource,
    Nothing,
    /// The destination has a different value; skip the key.
    Conflict,
}

/// A source key and the current state of its destination.
struct KeyState {
    old: KeyValue,
    new: Option<KeyValue>,
}

/// The keys of a batch after they were read again.
#[derive(Default)]
struct BatchState {
    /// The keys whose source still exists.
    remaining: Vec<KeyState>,
    /// Keys whose source is gone and whose destination has its value. This happens when a transaction commits but its response is
    /// lost: the retry then fails its comparisons.
    moved: u64,
}

impl BatchState {
    /// `current` yields the source and then the destination of each key in `before`.
    fn new(before: &[KeyState], mut current: impl Iterator<Item = Option<KeyValue>>) -> Self {
        let mut batch = Self::default();
        for kv in before {
            match (current.next().flatten(), current.next().flatten()) {
                (Some(old), new) => batch.remaining.push(KeyState { old, new }),
                (None, Some(new)) if is_copy(&new, &kv.old) => batch.moved += 1,
                (None, _) => {}
            }
        }
        batch
    }
}

impl Transfer<'_> {
    fn destination_key(&self, key: &[u8]) -> Bytes {
        let rest = key.get(self.copy.from.len()..).unwrap_or_default();
        [self.copy.to.as_bytes(), rest].concat().into()
    }

    fn step(&self, found: &KeyState) -> Step {
        match &found.new {
            None => Step::Put,
            Some(new) if is_copy(new, &found.old) => {
                if self.is_move {
                    Step::DeleteSource
                } else {
                    Step::Nothing
                }
            }
            Some(_) if self.copy.overwrite => Step::Put,
            Some(_) => Step::Conflict,
        }
    }

    async fn batch(&self, kvs: &[KeyValue]) -> Result<(), Failure> {
        // Assume at first that the destination keys do not exist.
        let without_destination = |kv: &KeyValue| KeyState {
            old: kv.clone(),
            new: None,
        };
        let mut found: Vec<KeyState> = kvs.iter().map(without_destination).collect();
        if self.copy.dry_run {
            self.show(&self.read_again(&found).await?.remaining);
            return Ok(());
        }
        for _ in 0..MAX_ATTEMPTS {
            if self.try_commit(&found).await? {
                return Ok(());
            }
            let current = self.read_again(&found).await?;
            if self.is_move {
                self.counts.borrow_mut().done += current.moved;
            }
            found = current.remaining;
        }
        let key = readable(&kvs[0].key);
        let text = format!("{key} or a key after it keeps changing; giving up");
        Err(Failure::error(text))
    }

    /// Reads sources and destinations at one revision.
    async fn read_again(&self, before: &[KeyState]) -> Result<BatchState, Failure> {
        let get = |key: Bytes| pb::RequestOp {
            request: Some(Request::RequestRange(pb::RangeRequest {
                key,
                ..pb::RangeRequest::default()
            })),
        };
        let both = |kv: &KeyState| {
            [
                get(kv.old.key.clone()),
                get(self.destination_key(&kv.old.key)),
            ]
        };
        let request = pb::TxnRequest {
            success: before.iter().flat_map(both).collect(),
            ..pb::TxnRequest::default()
        };
        let response = self
            .client
            .call_with_retry(kv_methods::TXN, &request, usize::MAX);
        let response: pb::TxnResponse = response.await?.read()?;
        let kvs = response
            .responses
            .into_iter()
            .map(|operation| match operation.response {
                Some(Response::ResponseRange(found)) => found.kvs.into_iter().next(),
                _ => None,
            });
        Ok(BatchState::new(before, kvs))
    }

    /// Runs the transaction. Returns false if any key has changed since it was read.
    async fn try_commit(&self, found: &[KeyState]) -> Result<bool, Failure> {
        let (mut compare, mut success) = (Vec::new(), Vec::new());
        let (mut conflicts, mut same) = (Vec::new(), 0);
        for kv in found {
            let new = self.destination_key(&kv.old.key);
            let step = self.step(kv);
            match step {
                Step::Nothing => {
                    same += 1;
                    continue;
                }
                Step::Conflict => {
                    conflicts.push(kv.old.key.clone());
                    continue;
                }
                Step::Put | Step::DeleteSource => {}
            }
            compare.push(mod_revision_equals(&kv.old.key, kv.old.mod_revision));
            let revision = kv.new.as_ref().map_or(0, |new| new.mod_revision);
            compare.push(mod_revision_equals(&new, revision));
            if step == Step::Put {
                success.push(Request::RequestPut(pb::PutRequest {
                    key: new,
                    value: kv.old.value.clone(),
                    lease: kv.old.lease,
                    ..pb::PutRequest::default()
                }));
            }
            if self.is_move {
                success.push(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key: kv.old.key.clone(),
                    ..pb::DeleteRangeRequest::default()
                }));
            }
        }
        let done = compare.len() / 2;
        if done > 0 {
            let operation = |request| pb::RequestOp {
                request: Some(request),
            };
            let request = pb::TxnRequest {
                compare,
                success: success.into_iter().map(operation).collect(),
                ..pb::TxnRequest::default()
            };
            let response = self
                .client
                .call_with_retry(kv_methods::TXN, &request, usize::MAX);
            if !response.await?.read::<pb::TxnResponse>()?.succeeded {
                return Ok(false);
            }
        }
        let mut counts = self.counts.borrow_mut();
        counts.done += done as u64;
        counts.same += same;
        counts.conflicts += conflicts.len() as u64;
        let first = counts.first_conflict.take().into_iter().chain(conflicts);
        counts.first_conflict = first.min();
        Ok(true)
    }

    fn show(&self, found: &[KeyState]) {
        let mut text = Text::default();
        let mut counts = self.counts.borrow_mut();
        for kv in found {
            let (old, new) = (&kv.old.key, self.destination_key(&kv.old.key));
            let (old, new) = (readable(old), readable(&new));
            match self.step(kv) {
                Step::Put if kv.new.is_some() => text.line(format!("{old} -> {new} (replaced)")),
                Step::Put => text.line(format!("{old} -> {new}")),
                Step::DeleteSource => text.line(format!("{old} -> {new} (already copied)")),
                Step::Nothing => {
                    counts.same += 1;
                    continue;
                }
                Step::Conflict => {
                    text.line(format!("{old} skipped: {new} has a different value"));
                    counts.conflicts += 1;
                    continue;
                }
            }
            counts.done += 1;
        }
        text.print();
    }

    fn print_summary(&self) -> Result<(), Failure> {
        let counts = self.counts.borrow();
        let done = counts.done;
        let keys = if done == 1 { "key" } else { "keys" };
        let what = match (self.is_move, self.copy.dry_run) {
            (true, false) => "moved",
            (false, false) => "copied",
            (true, true) => "would be moved",
            (false, true) => "would be copied",
        };
        let same = match counts.same {
            0 => String::new(),
            same => format!(", {same} already copied"),
        };
        print(format!("{done} {keys} {what}{same}"));
        let conflicts = counts.conflicts;
        if conflicts == 0 {
            return Ok(());
        }
        if let Some(first) = &counts.first_conflict {
            let new = readable(&self.destination_key(first));
            print_stderr(&format!(
                "{} skipped: {new} has a different value",
                readable(first)
            ));
        }
        let text = if conflicts == 1 {
            "1 destination key has a different value; use `--overwrite` to replace it".to_owned()
        } else {
            format!(
                "{conflicts} destination keys have different values; use `--overwrite` to replace them"
            )
        };
        Err(Failure::error(text))
    }
}

fn is_copy(destination: &KeyValue, source: &KeyValue) -> bool {
    destination.value == source.value && destination.lease == source.lease
}

/// Compares a key's mod revision, where 0 means that the key does not exist.
fn mod_revision_equals(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(revision)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_whose_response_was_lost_is_counted() {
        let pair = |value: &'static str| KeyValue {
            value: value.into(),
            ..KeyValue::default()
        };
        let before = ["moved", "deleted", "replaced", "changed"].map(|value| KeyState {
            old: pair(value),
            new: None,
        });
        let current = [
            [None, Some("moved")],
            [None, None],
            [None, Some("other")],
            [Some("newer"), None],
        ];
        let current = current.into_iter().flatten().map(|value| value.map(pair));
        let batch = BatchState::new(&before, current);
        let remaining: Vec<KeyValue> = batch.remaining.into_iter().map(|kv| kv.old).collect();
        assert_eq!((batch.moved, remaining), (1, vec![pair("newer")]));
    }

    #[test]
    fn batches_are_bounded_and_cover_every_key() {
        let pair = |bytes: usize| KeyValue {
            value: vec![0; bytes].into(),
            ..KeyValue::default()
        };
        let sizes = |bytes: &[usize]| {
            let page: Vec<KeyValue> = bytes.iter().map(|length| pair(*length)).collect();
            batches(&page).map(<[KeyValue]>::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[1; 130]), [64, 64, 2]);
        assert_eq!(sizes(&[2 << 20, 1, 1, 1 << 20, 3 << 20]), [1, 2, 1, 1]);
        assert_eq!(sizes(&[]), Vec::<usize>::new());
    }
}
