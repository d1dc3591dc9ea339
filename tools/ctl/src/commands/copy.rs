//! `cp` and `mv`: keys get other names, and no write that happens meanwhile is lost.
//!
//! Each transaction compares the revisions of what was read, at both ends. If somebody was faster, it is read again.

use super::Context;
use super::pages::{Pages, count, size};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::Copy;
use crate::output::{Text, print, say};
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request, response_op::Response};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::join_all;
use std::cell::RefCell;

/// Pairs of a transaction: each takes two comparisons or requests, of which etcd allows 128.
const BATCH_KEYS: usize = 64;

/// Their bytes, unless one alone has more.
const BATCH_BYTES: usize = 1 << 20;

/// Transactions under way at once, so that not each waits for a flush of its own.
const AT_ONCE: usize = 16;

/// Attempts for keys that others go on changing.
const ATTEMPTS: usize = 100;

/// Rounds for keys that come while others are moved.
const ROUNDS: usize = 10;

pub(super) async fn copy(context: &Context, copy: Copy) -> Result<(), Failure> {
    run(context, copy, false).await
}

pub(super) async fn rename(context: &Context, copy: Copy) -> Result<(), Failure> {
    run(context, copy, true).await
}

async fn run(context: &Context, copy: Copy, removes: bool) -> Result<(), Failure> {
    check(&copy)?;
    let (client, _) = context.connect().await?;
    let range = super::interval(&copy.from, copy.prefix, false);
    let total = count(&client, range.clone()).await?;
    if total == 0 {
        let what = if copy.prefix {
            "no key begins like"
        } else {
            "there is no key"
        };
        let from = readable(copy.from.as_bytes());
        return Err(Failure::error(format!("{what} {from}")));
    }
    let renaming = Renaming {
        client: &client,
        copy: &copy,
        removes,
        counts: RefCell::default(),
    };
    for round in 1..=ROUNDS {
        let before = renaming.counts.borrow().done;
        renaming.counts.borrow_mut().kept = 0;
        let progress = (!copy.dry_run).then(|| {
            let what = if removes { "Moving" } else { "Copying" };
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
                // What is shown stands in the order of the keys.
                let some = batches
                    .by_ref()
                    .take(if copy.dry_run { 1 } else { AT_ONCE });
                let some: Vec<&[KeyValue]> = some.collect();
                let done = join_all(some.iter().map(|batch| renaming.batch(batch))).await;
                done.into_iter().collect::<Result<(), Failure>>()?;
                if let Some(progress) = &progress {
                    progress.add(some.iter().map(|batch| batch.len() as u64).sum());
                }
            }
        }
        // What was written behind this one's back is moved, too.
        if !removes || copy.dry_run || renaming.counts.borrow().done == before {
            break;
        }
        if round == ROUNDS {
            say(
                "Others go on writing to the old names: give the command again when they have stopped.",
            );
        }
    }
    renaming.tell()
}

fn check(copy: &Copy) -> Result<(), Failure> {
    let Copy { from, to, .. } = copy;
    if !copy.prefix && (from.is_empty() || to.is_empty()) {
        return Err(Failure::arguments(
            "a key has a name; `--prefix` takes all keys",
        ));
    }
    if from == to {
        return Err(Failure::arguments("both names are the same"));
    }
    if copy.prefix && (from.starts_with(to.as_str()) || to.starts_with(from.as_str())) {
        let text = "one prefix contains the other: go by way of a third one";
        return Err(Failure::arguments(text));
    }
    Ok(())
}

/// Pairs that fit into a transaction.
fn batches(mut page: &[KeyValue]) -> impl Iterator<Item = &[KeyValue]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |pair: &&KeyValue| {
            bytes += size(pair);
            bytes <= BATCH_BYTES
        };
        let fitting = page.iter().take(BATCH_KEYS).take_while(fits).count();
        let (batch, rest) = page.split_at(fitting.max(1).min(page.len()));
        page = rest;
        (!batch.is_empty()).then_some(batch)
    })
}

#[derive(Default)]
struct Counts {
    done: u64,
    /// Keys that have been copied before.
    same: u64,
    /// Keys whose new names are taken by other values.
    kept: u64,
    first_kept: Option<Bytes>,
}

struct Renaming<'a> {
    client: &'a Client,
    copy: &'a Copy,
    /// Whether the old names go.
    removes: bool,
    counts: RefCell<Counts>,
}

/// What is to be done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Put,
    /// It is there already, as after an interruption.
    OnlyRemove,
    Nothing,
    /// The new name has another value.
    Keep,
}

/// A key at its old name, and what its new name has.
struct Found {
    old: KeyValue,
    new: Option<KeyValue>,
}

impl Renaming<'_> {
    fn renamed(&self, key: &[u8]) -> Bytes {
        let rest = key.get(self.copy.from.len()..).unwrap_or_default();
        [self.copy.to.as_bytes(), rest].concat().into()
    }

    fn step(&self, found: &Found) -> Step {
        match &found.new {
            None => Step::Put,
            Some(new) if new.value == found.old.value && new.lease == found.old.lease => {
                if self.removes {
                    Step::OnlyRemove
                } else {
                    Step::Nothing
                }
            }
            Some(_) if self.copy.overwrite => Step::Put,
            Some(_) => Step::Keep,
        }
    }

    async fn batch(&self, pairs: &[KeyValue]) -> Result<(), Failure> {
        let keys: Vec<Bytes> = pairs.iter().map(|pair| pair.key.clone()).collect();
        if self.copy.dry_run {
            let found = self.look(&keys).await?;
            self.show(&found);
            return Ok(());
        }
        // Most new names are free.
        let free = |pair: &KeyValue| Found {
            old: pair.clone(),
            new: None,
        };
        let mut found: Vec<Found> = pairs.iter().map(free).collect();
        for _ in 0..ATTEMPTS {
            if self.carry_out(&found).await? {
                return Ok(());
            }
            found = self.look(&keys).await?;
        }
        let key = readable(&keys[0]);
        let text = format!("{key} and the keys behind it are changed all the time");
        Err(Failure::error(text))
    }

    /// Reads both names of these keys at one revision, without those that have gone.
    async fn look(&self, keys: &[Bytes]) -> Result<Vec<Found>, Failure> {
        let get = |key: Bytes| pb::RequestOp {
            request: Some(Request::RequestRange(pb::RangeRequest {
                key,
                ..pb::RangeRequest::default()
            })),
        };
        let both = |key: &Bytes| [get(key.clone()), get(self.renamed(key))];
        let request = pb::TxnRequest {
            success: keys.iter().flat_map(both).collect(),
            ..pb::TxnRequest::default()
        };
        let answer = self
            .client
            .call_with_retry(kv_methods::TXN, &request, usize::MAX);
        let answer: pb::TxnResponse = answer.await?.read()?;
        let pairs = answer.responses.into_iter().map(|it| match it.response {
            Some(Response::ResponseRange(found)) => found.kvs.into_iter().next(),
            _ => None,
        });
        let pairs: Vec<Option<KeyValue>> = pairs.collect();
        let found = pairs.chunks(2).filter_map(|both| {
            Some(Found {
                old: both.first()?.clone()?,
                new: both.get(1).cloned().flatten(),
            })
        });
        Ok(found.collect())
    }

    /// Gives the keys their new names, unless one of them is not as it was.
    async fn carry_out(&self, found: &[Found]) -> Result<bool, Failure> {
        let (mut compare, mut success) = (Vec::new(), Vec::new());
        let (mut kept, mut same) = (Vec::new(), 0);
        for pair in found {
            let new = self.renamed(&pair.old.key);
            let step = self.step(pair);
            match step {
                Step::Nothing => {
                    same += 1;
                    continue;
                }
                Step::Keep => {
                    kept.push(pair.old.key.clone());
                    continue;
                }
                Step::Put | Step::OnlyRemove => {}
            }
            compare.push(unchanged(&pair.old.key, pair.old.mod_revision));
            let revision = pair.new.as_ref().map_or(0, |new| new.mod_revision);
            compare.push(unchanged(&new, revision));
            if step == Step::Put {
                success.push(Request::RequestPut(pb::PutRequest {
                    key: new,
                    value: pair.old.value.clone(),
                    lease: pair.old.lease,
                    ..pb::PutRequest::default()
                }));
            }
            if self.removes {
                success.push(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key: pair.old.key.clone(),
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
            let answer = self
                .client
                .call_with_retry(kv_methods::TXN, &request, usize::MAX);
            if !answer.await?.read::<pb::TxnResponse>()?.succeeded {
                return Ok(false);
            }
        }
        let mut counts = self.counts.borrow_mut();
        counts.done += done as u64;
        counts.same += same;
        counts.kept += kept.len() as u64;
        let first = counts.first_kept.take().into_iter().chain(kept);
        counts.first_kept = first.min();
        Ok(true)
    }

    fn show(&self, found: &[Found]) {
        let mut text = Text::default();
        let mut counts = self.counts.borrow_mut();
        for pair in found {
            let (old, new) = (&pair.old.key, self.renamed(&pair.old.key));
            let (old, new) = (readable(old), readable(&new));
            match self.step(pair) {
                Step::Put if pair.new.is_some() => text.line(format!("{old} -> {new} (replaced)")),
                Step::Put => text.line(format!("{old} -> {new}")),
                Step::OnlyRemove => text.line(format!("{old} -> {new} (there already)")),
                Step::Nothing => {
                    counts.same += 1;
                    continue;
                }
                Step::Keep => {
                    text.line(format!("{old} stays: {new} has another value"));
                    counts.kept += 1;
                    continue;
                }
            }
            counts.done += 1;
        }
        text.print();
    }

    fn tell(&self) -> Result<(), Failure> {
        let counts = self.counts.borrow();
        let done = counts.done;
        let keys = if done == 1 { "key" } else { "keys" };
        let what = match (self.removes, self.copy.dry_run) {
            (true, false) => "moved",
            (false, false) => "copied",
            (true, true) => "would be moved",
            (false, true) => "would be copied",
        };
        let same = match counts.same {
            0 => String::new(),
            same => format!(", {same} are there already"),
        };
        print(format!("{done} {keys} {what}{same}"));
        let kept = counts.kept;
        if kept == 0 {
            return Ok(());
        }
        if let Some(first) = &counts.first_kept {
            let new = readable(&self.renamed(first));
            say(&format!(
                "{} stays: {new} has another value",
                readable(first)
            ));
        }
        let text = format!("{kept} names are taken by other values; `--overwrite` replaces them");
        Err(Failure::error(text))
    }
}

/// That a key was last changed at this revision; zero if it is not there.
fn unchanged(key: &Bytes, revision: i64) -> pb::Compare {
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
    fn batches_are_bounded_and_miss_nothing() {
        let pair = |bytes: usize| KeyValue {
            value: vec![0; bytes].into(),
            ..KeyValue::default()
        };
        let sizes = |bytes: &[usize]| {
            let page: Vec<KeyValue> = bytes.iter().map(|it| pair(*it)).collect();
            batches(&page).map(<[KeyValue]>::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[1; 130]), [64, 64, 2]);
        assert_eq!(sizes(&[2 << 20, 1, 1, 1 << 20, 3 << 20]), [1, 2, 1, 1]);
        assert_eq!(sizes(&[]), Vec::<usize>::new());
    }
}
