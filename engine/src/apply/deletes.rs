//! Deletes many keys in one revision. The work is done in slices (bounded steps).
//!
//! Keys are read in small batches, because the tree cannot be modified while a cursor is open and a separate seek for each key
//! would double the cost. The batch is kept in the task. A deletion that is retried therefore still knows its key, even if the
//! first attempt has already removed the lease attachment through which the key was found.

use super::Context;
use crate::btree::{Entry, TreeId, View};
use crate::command::Interval;
use crate::lease;
use crate::mvcc::KeyValues;
use crate::pages::Outcome;
use crate::rows::{Step, Writer};
use std::borrow::Cow;

/// The maximum number of keys in a batch.
const BATCH_KEYS: usize = 64;

/// The maximum bytes of keys in a batch, excluding its last key.
const BATCH_BYTES: usize = 64 << 10;

/// The progress of a deletion, kept between slices.
#[derive(Debug, Default)]
pub(crate) struct Deletes {
    keys: Vec<u8>,
    key_end_offsets: Vec<usize>,
    next: usize,
    /// Where the next batch starts, or `None` before the first batch.
    resume: Option<Vec<u8>>,
    exhausted: bool,
    deleted: i64,
}

impl Deletes {
    /// Keys deleted so far.
    pub(crate) fn deleted(&self) -> i64 {
        self.deleted
    }

    /// Deletes the keys in a range, and appends their key-values to `previous` if that is given.
    pub(crate) fn step<W: Writer>(
        &mut self,
        interval: &Interval<'_>,
        context: &mut Context<'_, W>,
        mut previous: Option<&mut KeyValues>,
    ) -> Outcome<Step<()>> {
        if let Interval::Key(key) = *interval {
            self.deleted += i64::from(context.delete(key, previous)?);
            return Ok(Step::Done(()));
        }
        loop {
            if !self.delete_batch(context, previous.as_deref_mut())? {
                return Ok(Step::Yield);
            }
            if self.exhausted {
                return Ok(Step::Done(()));
            }
            self.gather(context.store, interval)?;
        }
    }

    /// Deletes the keys attached to a lease.
    pub(crate) fn step_lease<W: Writer>(
        &mut self,
        lease: i64,
        context: &mut Context<'_, W>,
    ) -> Outcome<Step<()>> {
        loop {
            if !self.delete_batch(context, None)? {
                return Ok(Step::Yield);
            }
            if self.exhausted {
                return Ok(Step::Done(()));
            }
            self.gather_attached(context.store, lease)?;
        }
    }

    /// Deletes the current batch. Returns false if the budget ran out first.
    fn delete_batch<W: Writer>(
        &mut self,
        context: &mut Context<'_, W>,
        mut previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        while let Some(&end) = self.key_end_offsets.get(self.next) {
            if !context.budget.take() {
                return Ok(false);
            }
            let start = match self.next {
                0 => 0,
                next => self.key_end_offsets.get(next - 1).copied().unwrap_or(end),
            };
            let key = self.keys.get(start..end).unwrap_or_default();
            self.deleted += i64::from(context.delete(key, previous.as_deref_mut())?);
            self.next += 1;
        }
        Ok(true)
    }

    /// Reads the next batch of live keys in the range.
    fn gather(&mut self, view: &impl View, interval: &Interval<'_>) -> Outcome<()> {
        let resume = self.resume.take();
        let start = resume.as_deref().unwrap_or(interval.start());
        let mut batch = Batch::default();
        let mut cursor = view.cursor(TreeId::Keys);
        let outcome = (|| {
            let mut entry = if interval.is_empty() {
                None
            } else {
                cursor.seek_live(start)?
            };
            while let Some(current_entry) = live_key(entry, interval)? {
                if !batch.push(&current_entry) {
                    return Ok(());
                }
                entry = cursor.next_live()?;
            }
            batch.exhausted = true;
            Ok(())
        })();
        self.take_batch(outcome, batch, resume)
    }

    /// Reads the next batch of keys attached to the lease.
    fn gather_attached(&mut self, view: &impl View, lease: i64) -> Outcome<()> {
        let prefix = lease::lease_row_key(lease);
        let resume = self.resume.take();
        let mut start = prefix.to_vec();
        start.extend_from_slice(resume.as_deref().unwrap_or_default());
        let mut batch = Batch::default();
        let mut cursor = view.cursor(TreeId::LeaseKeys);
        let outcome = (|| {
            let mut entry = cursor.seek(&start)?;
            while let Some(current_entry) = entry {
                let row = current_entry.key()?;
                let Some(key) = row.strip_prefix(&prefix[..]) else {
                    break;
                };
                if !batch.push(key) {
                    return Ok(());
                }
                entry = cursor.next()?;
            }
            batch.exhausted = true;
            Ok(())
        })();
        self.take_batch(outcome, batch, resume)
    }

    fn take_batch(
        &mut self,
        outcome: Outcome<()>,
        batch: Batch,
        resume: Option<Vec<u8>>,
    ) -> Outcome<()> {
        if outcome.is_err() && batch.key_end_offsets.is_empty() {
            self.resume = resume;
            return outcome;
        }
        // If the scan stopped at a page that is not in memory, continue with the keys read so far.
        self.resume = batch.successor();
        self.exhausted = batch.exhausted;
        self.keys = batch.keys;
        self.key_end_offsets = batch.key_end_offsets;
        self.next = 0;
        Ok(())
    }
}

fn live_key<'v>(
    entry: Option<Entry<'v>>,
    interval: &Interval<'_>,
) -> Outcome<Option<Cow<'v, [u8]>>> {
    let Some(entry) = entry else {
        return Ok(None);
    };
    let key = entry.key()?;
    Ok((!interval.is_beyond(&key)).then_some(key))
}

#[derive(Debug, Default)]
struct Batch {
    keys: Vec<u8>,
    key_end_offsets: Vec<usize>,
    exhausted: bool,
}

impl Batch {
    /// Adds a key. Returns false without adding it if the batch is full.
    fn push(&mut self, key: &[u8]) -> bool {
        if self.key_end_offsets.len() == BATCH_KEYS || self.keys.len() >= BATCH_BYTES {
            return false;
        }
        self.keys.extend_from_slice(key);
        self.key_end_offsets.push(self.keys.len());
        true
    }

    /// The smallest key after the last one in the batch.
    fn successor(&self) -> Option<Vec<u8>> {
        let end = *self.key_end_offsets.last()?;
        let start = match self.key_end_offsets.len() {
            1 => 0,
            count => *self.key_end_offsets.get(count - 2)?,
        };
        let mut successor = self.keys.get(start..end)?.to_vec();
        successor.push(0);
        Some(successor)
    }
}
