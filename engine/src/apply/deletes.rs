//! Deletes many keys in one revision. The work is done in slices (bounded steps).
//!
//! Keys are read and their tombstones written in small batches, because the tree cannot be modified while a cursor is open, and
//! separate descents for each key would multiply the cost. The batch is kept in the task, so the work can resume after any page fault.

use super::Context;
use crate::btree::{TreeId, View};
use crate::command::Interval;
use crate::lease;
use crate::mvcc::{BatchedDelete, KeyValues, Tombstones, with_delete_prefetch};
use crate::pages::Outcome;
use crate::rows::{Step, Writer};
use std::ops::Range;

/// The maximum number of keys in a batch.
const BATCH_KEYS: usize = 64;

/// The maximum bytes of keys and rows in a batch, excluding its last key.
const BATCH_BYTES: usize = 64 << 10;

/// The progress of a deletion, kept between slices.
#[derive(Debug, Default)]
pub(crate) struct Deletes {
    /// Boxed so that the tasks of all other commands stay small.
    batch: Option<Box<Batch>>,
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
        previous: Option<&mut KeyValues>,
    ) -> Outcome<Step<()>> {
        if let Interval::Key(key) = *interval {
            self.deleted += i64::from(context.delete(key, None, previous)?);
            return Ok(Step::Done(()));
        }
        self.delete_batches(context, previous, |batch, store| {
            batch.gather(store, interval)
        })
    }

    /// Deletes the keys attached to a lease.
    pub(crate) fn step_lease<W: Writer>(
        &mut self,
        lease: i64,
        context: &mut Context<'_, W>,
    ) -> Outcome<Step<()>> {
        self.delete_batches(context, None, |batch, store| {
            batch.gather_attached(store, lease)
        })
    }

    fn delete_batches<W: Writer>(
        &mut self,
        context: &mut Context<'_, W>,
        mut previous: Option<&mut KeyValues>,
        gather: impl Fn(&mut Batch, &W) -> Outcome<()>,
    ) -> Outcome<Step<()>> {
        let batch = self.batch.get_or_insert_default();
        loop {
            while let Some(gathered) = batch.keys.get(batch.next) {
                if !context.budget.take() {
                    return Ok(Step::Yield);
                }
                let key = &batch.bytes[gathered.key.clone()];
                let batched = BatchedDelete {
                    row: gathered.row.clone().map(|row| &batch.bytes[row]),
                    tombstones: &mut batch.tombstones,
                };
                let existed = context
                    .delete(key, Some(batched), previous.as_deref_mut())
                    .map_err(|error| {
                        let rest = batch.keys[batch.next..].iter();
                        let keys = rest.map(|gathered| &batch.bytes[gathered.key.clone()]);
                        let reads_values = previous.is_some() && context.response.is_wanted();
                        with_delete_prefetch(context.store, keys, reads_values, error)
                    })?;
                self.deleted += i64::from(existed);
                batch.next += 1;
            }
            batch.tombstones.write(context.store)?;
            if batch.is_last {
                return Ok(Step::Done(()));
            }
            batch.advance();
            let gathered = gather(batch, context.store);
            // If the scan stopped at a page that is not in memory, continue with the keys read so far.
            if batch.keys.is_empty() {
                gathered?;
            }
        }
    }
}

#[derive(Debug, Default)]
struct Batch {
    /// The start key of the batch, or `None` for the first one.
    start: Option<Vec<u8>>,
    bytes: Vec<u8>,
    keys: Vec<GatheredKey>,
    /// The index in `keys` of the next key to delete.
    next: usize,
    tombstones: Tombstones,
    is_last: bool,
}

/// The positions of a key, and of its row if that was read, in [`Batch::bytes`].
#[derive(Debug)]
struct GatheredKey {
    key: Range<usize>,
    row: Option<Range<usize>>,
}

impl Batch {
    /// Empties the batch, and moves its start past its last key.
    fn advance(&mut self) {
        if let Some(last) = self.keys.last() {
            self.start = Some([&self.bytes[last.key.clone()], &[0]].concat());
        }
        self.bytes.clear();
        self.keys.clear();
        self.next = 0;
    }

    /// Fills the batch with live keys of the range.
    fn gather(&mut self, view: &impl View, interval: &Interval<'_>) -> Outcome<()> {
        let mut cursor = view.cursor(TreeId::Keys);
        let mut entry = if interval.is_empty() {
            None
        } else {
            cursor.seek_live(self.start.as_deref().unwrap_or(interval.start()))?
        };
        while let Some(current_entry) = entry {
            let key = current_entry.key()?;
            if interval.is_beyond(&key) {
                break;
            }
            if !self.push(&key, Some(current_entry.record().inline())) {
                return Ok(());
            }
            entry = cursor.next_live()?;
        }
        self.is_last = true;
        Ok(())
    }

    /// Fills the batch with keys that are attached to the lease.
    fn gather_attached(&mut self, view: &impl View, lease: i64) -> Outcome<()> {
        let prefix = lease::lease_row_key(lease);
        let start = [&prefix[..], self.start.as_deref().unwrap_or_default()].concat();
        let mut cursor = view.cursor(TreeId::LeaseKeys);
        let mut entry = cursor.seek(&start)?;
        while let Some(current_entry) = entry {
            let attachment = current_entry.key()?;
            let Some(key) = attachment.strip_prefix(&prefix[..]) else {
                break;
            };
            if !self.push(key, None) {
                return Ok(());
            }
            entry = cursor.next()?;
        }
        self.is_last = true;
        Ok(())
    }

    /// Adds a key. Returns false without adding it if the batch is full.
    fn push(&mut self, key: &[u8], row: Option<&[u8]>) -> bool {
        if self.keys.len() == BATCH_KEYS || self.bytes.len() >= BATCH_BYTES {
            return false;
        }
        let mut append = |part: &[u8]| {
            self.bytes.extend_from_slice(part);
            self.bytes.len() - part.len()..self.bytes.len()
        };
        let (key, row) = (append(key), row.map(append));
        self.keys.push(GatheredKey { key, row });
        true
    }
}
