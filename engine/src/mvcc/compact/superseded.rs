//! Finds the changes that a compaction discards.
//!
//! Each scanned change has superseded its predecessor, which is therefore discarded. A tombstone before the compacted revision is
//! discarded too, along with the key's row unless the key was put again. The cost is proportional to the number of scanned changes
//! and independent of the size of the store.
//!
//! Obsolete changes are collected in memory and recorded in revision order, before the scan position is saved. This maintains an
//! invariant: if a change is listed as dead (compacted but still stored) or has been removed, the same is true of its predecessor.
//! A scan that restarts after a crash, or on a snapshot (which omits dead rows), therefore still finds every remaining obsolete
//! change.
//!
//! The predecessors are scattered across the history. They are measured in revision order too, which reads each leaf once.
//!
//! A [`SupersededScan`] is one round of that work, and passes through each [`Phase`] once.

use super::Budget;
use super::dead_rows::{DeadRows, Stretch, can_be_listed, row_bytes};
use super::page_batch::{MAX_STRETCHES, PageBatch};
use crate::btree::{BATCH_KEYS, Entry, Record, TreeId, View, get_batch};
use crate::mvcc::history::{changed_key, decode_revision_row, stored_key_row};
use crate::mvcc::pieces::{next_change, remove_change, seek_change};
use crate::mvcc::prefetch::with_blob_prefetch;
use crate::mvcc::revision_row::{ChangeKind, RevisionRow};
use crate::mvcc::{Revision, key_metadata};
use crate::pages::{Outcome, PAGE_BYTES, PageAccessError};
use crate::rows::{Step, Writer, bad_record};
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

/// Changes read per batch. Batches are needed because the tree cannot be modified while a cursor is open.
const BATCH_CHANGES: usize = 128;

/// The number of obsolete rows to collect before recording them. A higher number means that each list of dead rows is rewritten
/// less often.
const MAX_PENDING_ROWS: usize = if cfg!(test) { 40 } else { 1 << 16 };

/// Entries of a dead-row list that can be read and written for one budget unit.
const DEAD_ROWS_PER_UNIT: usize = 64;

/// The approximate row size above which a value has overflow pages. Such a row is removed immediately, because freeing those pages
/// outweighs the page copy that the removal costs.
const LARGE_ROW: u64 = PAGE_BYTES as u64 / 2;

/// A scanned change, which may make its predecessor or itself obsolete.
#[derive(Debug)]
struct Change {
    revision: Revision,
    previous: Option<Revision>,
    /// Size of its row.
    bytes: u64,
    /// Whether it is a put rather than a delete.
    is_put: bool,
    /// The user key, if the change is a tombstone that is itself discarded.
    dropped_key: Option<Box<[u8]>>,
}

/// A change to be discarded.
#[derive(Clone, Copy, Debug)]
struct ObsoleteChange {
    revision: Revision,
    /// Approximate size of its row, or `None` if it has already been removed. Until it is measured, this is an estimate.
    bytes: Option<u64>,
}

/// The obsolete changes of the stretch (1,024 revisions) that is being discarded, in revision order.
#[derive(Debug, Default)]
struct ObsoleteStretch {
    changes: Vec<ObsoleteChange>,
    measured: usize,
    /// The number of changes that are listed as dead or removed.
    recorded: usize,
}

impl ObsoleteStretch {
    fn new(mut changes: Vec<ObsoleteChange>) -> Self {
        changes.sort_unstable_by_key(|change| change.revision);
        changes.dedup_by_key(|change| change.revision);
        Self {
            changes,
            ..Self::default()
        }
    }

    /// Measures the next batch of changes, for half a unit each.
    fn measure(&mut self, view: &impl View, budget: &mut Budget) -> Outcome<()> {
        let end = self.changes.len().min(self.measured + BATCH_KEYS);
        let batch = &mut self.changes[self.measured..end];
        let mut sizes = Vec::with_capacity(batch.len());
        let key_of = |change: &ObsoleteChange| change.revision.key();
        get_batch(view, TreeId::Revisions, batch, key_of, |change, found| {
            sizes.push(match found {
                // The exact size is not worth a disk read.
                Err(PageAccessError::NeedPages(_)) => Ok(change.bytes),
                found => found.map(|row| row.map(|row| change_bytes(change.revision, row))),
            });
        });

        for (change, bytes) in batch.iter_mut().zip(sizes) {
            change.bytes = bytes?;
        }
        budget.take_up_to((batch.len() / 2).saturating_sub(1) as u32);
        self.measured = end;
        Ok(())
    }

    fn is_measured(&self) -> bool {
        self.measured == self.changes.len()
    }

    fn is_recorded(&self) -> bool {
        self.recorded == self.changes.len()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// Scans the history until enough obsolete changes are in memory, or the target is reached.
    #[default]
    Collect,
    /// Lists those changes as dead.
    Record,
    /// Removes those that cannot wait for the sweep.
    Remove,
}

/// The result of a round. Its position may be saved now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Round {
    /// The first revision that has not been scanned.
    pub(super) next: Revision,
    pub(super) has_reached_target: bool,
    /// The number of obsolete changes found.
    pub(super) count: u64,
}

#[derive(Debug, Default)]
pub(super) struct SupersededScan {
    phase: Phase,
    /// The first revision that has not been processed.
    next: Revision,
    /// The current batch of changes.
    changes: Vec<Change>,
    changes_done: usize,
    has_reached_target: bool,
    /// Obsolete changes that are neither listed nor removed yet.
    obsolete: BTreeMap<Stretch, Vec<ObsoleteChange>>,
    /// The number of changes that were added to `obsolete`.
    collected: usize,
    current: ObsoleteStretch,
    /// Listed changes that must also be removed immediately, in revision order.
    removals: VecDeque<Revision>,
    /// The number of obsolete changes found.
    count: u64,
    scanned_bytes: u64,
}

impl From<Revision> for SupersededScan {
    /// Starts a scan at this revision.
    fn from(next: Revision) -> Self {
        Self {
            next,
            ..Self::default()
        }
    }
}

impl SupersededScan {
    pub(super) fn take_scanned_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.scanned_bytes)
    }

    /// Runs one slice of the round. A phase that misses a page also names the pages that it needs next.
    pub(super) fn step<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<Step<Round>> {
        if self.phase == Phase::Collect {
            let Step::Done(()) = self.collect(store, target, budget)? else {
                return Ok(Step::Yield);
            };
            self.phase = Phase::Record;
        }

        if self.phase == Phase::Record {
            let step = self.record(store, target, budget);
            let Step::Done(()) = step.map_err(|error| self.with_pages_to_record(store, error))?
            else {
                return Ok(Step::Yield);
            };
            self.phase = Phase::Remove;
        }

        while let Some(revision) = self.removals.front() {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            remove_change(store, *revision)
                .map_err(|error| self.with_pages_to_remove(store, error))?;
            self.removals.pop_front();
        }
        Ok(Step::Done(Round {
            next: self.next,
            has_reached_target: self.has_reached_target,
            count: self.count,
        }))
    }

    fn collect<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        loop {
            let step = self.classify(store, target, budget);
            if step.map_err(|error| self.with_pages_to_classify(store, error))? == Step::Yield {
                return Ok(Step::Yield);
            }

            // Only an empty batch shows that the target is reached. The next round reads any other batch again.
            self.gather(store, target)?;
            if self.has_reached_target || self.collected >= MAX_PENDING_ROWS {
                return Ok(Step::Done(()));
            }
        }
    }

    /// Reads the next batch of changes.
    fn gather(&mut self, view: &impl View, target: i64) -> Outcome<()> {
        self.changes.clear();
        self.changes_done = 0;
        match self.gather_from_next(view, target) {
            // If the scan stopped at a page that is not in memory, continue with the changes read so far.
            Err(_) if !self.changes.is_empty() => {}
            outcome => outcome?,
        }
        self.has_reached_target = self.changes.is_empty();
        Ok(())
    }

    fn gather_from_next(&mut self, view: &impl View, target: i64) -> Outcome<()> {
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(current_entry) = entry {
            let (key, record) = (&*current_entry.key()?, current_entry.record());
            let Some(revision) = Revision::from_key(key) else {
                return bad_record(TreeId::Revisions, key, "the key is not a revision");
            };
            if revision.main > target || self.changes.len() == BATCH_CHANGES {
                break;
            }

            let change = decode_revision_row(revision, record)?;
            let is_put = change.kind != ChangeKind::Delete;
            let dropped_key = if !is_put && revision.main < target {
                let key = changed_key(view, revision, record, &change).map_err(|error| {
                    with_blob_prefetch(cursor.clone(), error, &mut is_tombstone)
                })?;
                Some(key.into())
            } else {
                None
            };

            self.changes.push(Change {
                revision,
                previous: change.previous,
                bytes: change_bytes(revision, record),
                is_put,
                dropped_key,
            });
            entry = next_change(&mut cursor)?;
        }
        Ok(())
    }

    /// Determines what the current batch makes obsolete.
    fn classify<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        while let Some(change) = self.changes.get(self.changes_done) {
            // A put costs half a unit here, and the other half when its predecessor is measured.
            let is_paid = change.is_put && self.changes_done % 2 == 1;
            if !is_paid && !budget.take() {
                return Ok(Step::Yield);
            }
            let revision = change.revision;
            assert!(revision.main <= target, "the walk is past its target");

            // The steps that can miss a page come first, so that a retry collects nothing twice.
            let previous = match change.previous {
                Some(previous) => Some((previous, estimate_previous(store, previous, change)?)),
                None => None,
            };
            if let Some(key) = &change.dropped_key {
                remove_deleted_key(store, key, revision)?;
            }

            let dropped = change.dropped_key.as_ref();
            let dropped = dropped.map(|_| (revision, Some(change.bytes)));
            for (revision, bytes) in previous.into_iter().chain(dropped) {
                let stretch = self.obsolete.entry(Stretch::of(revision)).or_default();
                stretch.push(ObsoleteChange { revision, bytes });
                self.collected += 1;
            }

            self.next = Revision::new(revision.main, revision.sub + 1);
            self.scanned_bytes += change.bytes;
            self.changes_done += 1;
        }
        Ok(Step::Done(()))
    }

    /// Lists the collected changes as dead, one stretch at a time, or removes them if they cannot be listed.
    fn record<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        loop {
            if self.current.is_recorded() {
                let Some((_, changes)) = self.obsolete.pop_first() else {
                    return Ok(Step::Done(()));
                };
                self.current = ObsoleteStretch::new(changes);
            }
            if !budget.take() {
                return Ok(Step::Yield);
            }

            // The list holds the total size of its rows, so all are measured first.
            self.current.measure(store, budget)?;
            if !self.current.is_measured() {
                continue;
            }

            let first = self.current.changes[self.current.recorded];
            if can_be_listed(first.revision) {
                self.list_as_dead(store, target, budget)?;
            } else {
                // If the change is gone, a crash may have interrupted its removal. It is not listed as dead, so no sweep would find
                // the remaining pieces of its value.
                remove_change(store, first.revision)?;
                self.current.recorded += 1;
                self.count += u64::from(first.bytes.is_some());
            }
        }
    }

    /// Lists the next changes of the current stretch as dead, up to the first one that cannot be listed.
    fn list_as_dead<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<()> {
        let rest = self.current.changes[self.current.recorded..].iter();
        let listable = rest.take_while(|change| can_be_listed(change.revision));
        let stored = listable.clone();
        let stored = stored.filter_map(|change| Some((change.revision, change.bytes?)));

        if let Some((first, _)) = stored.clone().next() {
            let mut dead = DeadRows::load(store, Stretch::of(first))?;
            let bytes = stored.clone().map(|(_, bytes)| bytes).sum();
            dead.add(stored.clone().map(|(revision, _)| revision), bytes);
            dead.save(store)?;
            budget.take_up_to((dead.count() / DEAD_ROWS_PER_UNIT) as u32);
        }

        for (revision, bytes) in stored {
            // Remove changes at the compacted revision immediately. A watch may start exactly there, and must not see changes that
            // were superseded within that revision.
            if revision.main == target || bytes > LARGE_ROW {
                self.removals.push_back(revision);
            }
            self.count += 1;
        }
        self.current.recorded += listable.count();
        Ok(())
    }

    fn with_pages_to_classify(&self, view: &impl View, error: PageAccessError) -> PageAccessError {
        PageBatch::extend(error, |batch| {
            for change in self.changes.iter().skip(self.changes_done) {
                if let Some(previous) = change.previous.filter(|_| !change.is_put) {
                    batch.add(view.get(TreeId::Revisions, &previous.key()))?;
                }
                if let Some(key) = &change.dropped_key {
                    batch.add_key(view, key)?;
                }
            }
            ControlFlow::Continue(())
        })
    }

    fn with_pages_to_record(&self, view: &impl View, error: PageAccessError) -> PageAccessError {
        PageBatch::extend(error, |batch| {
            let changes = self.current.changes.iter().skip(self.current.recorded);
            for change in changes.filter(|change| !can_be_listed(change.revision)) {
                batch.add_removal(view, change.revision)?;
            }
            let mut stretches = self.obsolete.keys().take(MAX_STRETCHES);
            stretches.try_for_each(|stretch| batch.add(DeadRows::touch(view, *stretch)))
        })
    }

    fn with_pages_to_remove(&self, view: &impl View, error: PageAccessError) -> PageAccessError {
        PageBatch::extend(error, |batch| {
            self.removals
                .iter()
                .try_for_each(|revision| batch.add_removal(view, *revision))
        })
    }
}

/// Removes the row of a key that was deleted at `tombstone`, unless the key was put again.
fn remove_deleted_key(store: &mut impl Writer, key: &[u8], tombstone: Revision) -> Outcome<()> {
    let row = stored_key_row(store, key)?.filter(|row| row.modified == tombstone);
    let Some(slot) = row.map(|row| row.slot) else {
        return Ok(());
    };

    // The row goes last, because a retry finds the slot through it.
    if let Some(slot) = slot {
        key_metadata::remove(store, slot)?;
    }
    store.remove(TreeId::Keys, key).map(drop)
}

/// Whether the entry is the row of a delete. Such a row has a blob only if its key is long.
fn is_tombstone(entry: &Entry<'_>) -> bool {
    let revision = entry.key().ok().and_then(|key| Revision::from_key(&key));
    revision
        .and_then(|revision| RevisionRow::decode(revision, entry.record().inline()))
        .is_some_and(|row| row.kind == ChangeKind::Delete)
}

/// The probable size of the previous change's row, or `None` if it has already been removed. A put is assumed to be as large as the
/// change that it superseded.
fn estimate_previous(
    view: &impl View,
    previous: Revision,
    change: &Change,
) -> Outcome<Option<u64>> {
    if change.is_put {
        return Ok(Some(change.bytes));
    }
    let row = view.get(TreeId::Revisions, &previous.key())?;
    Ok(row.map(|row| change_bytes(previous, row)))
}

/// Approximate bytes of a change's row and of the pieces of its value.
pub(in crate::mvcc) fn change_bytes(revision: Revision, record: Record<'_>) -> u64 {
    let row = Some(record.inline()).filter(|row| RevisionRow::may_have_pieces(row));
    let joined_length = row.and_then(|row| RevisionRow::decode(revision, row)?.joined_length());
    let stored = joined_length.unwrap_or(0) as u64;
    row_bytes(record).saturating_add(stored.saturating_sub(record.blob_length().unwrap_or(0)))
}
