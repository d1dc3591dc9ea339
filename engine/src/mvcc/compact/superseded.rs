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

use super::Budget;
use super::dead_rows::{DeadRows, Stretch, can_be_listed, row_bytes};
use crate::btree::{Record, TreeId, View};
use crate::mvcc::history::{changed_key, decode_revision_row, stored_key_row};
use crate::mvcc::pieces::{next_change, remove_change, seek_change};
use crate::mvcc::prefetch::{add_prefetch_faults, collect_faults};
use crate::mvcc::revision_row::{ChangeKind, RevisionRow};
use crate::mvcc::{Revision, key_metadata};
use crate::pages::{Outcome, PAGE_BYTES, PageAccessError};
use crate::rows::{Writer, bad_record};
use std::collections::BTreeMap;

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
    /// Approximate size of its row.
    bytes: u64,
    /// Whether to remove it immediately instead of waiting for the sweep.
    remove_now: bool,
}

#[derive(Debug, Default)]
pub(super) struct SupersededScan {
    /// The first revision that has not been processed.
    next: Revision,
    /// The current batch of changes.
    changes: Vec<Change>,
    changes_done: usize,
    /// Whether the scan has reached its target revision.
    reached_target: bool,
    /// Whether collecting has ended, so that `obsolete` can be recorded.
    is_full: bool,
    /// Obsolete changes that are neither listed nor removed yet.
    obsolete: BTreeMap<Revision, ObsoleteChange>,
    /// Listed changes that must also be removed immediately.
    removals: Vec<Revision>,
    /// The number of obsolete changes found.
    count: u64,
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
    /// The first revision that has not been scanned.
    pub(super) fn next(&self) -> Revision {
        self.next
    }

    /// The number of obsolete changes found.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether the scan has reached its target revision.
    pub(super) fn reached_target(&self) -> bool {
        self.reached_target
    }

    /// Scans until enough obsolete changes are collected or the target is reached. Returns false if the budget ran out first.
    pub(super) fn find<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        while !self.is_full {
            let classified = self.classify(store, target, budget);
            if !classified.map_err(|error| self.with_pages_of_batch(store, error))? {
                return Ok(false);
            }
            self.gather(store, target)?;
            self.is_full = self.reached_target || self.obsolete.len() >= MAX_PENDING_ROWS;
        }
        Ok(true)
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
        self.reached_target = self.changes.is_empty();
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
                Some(changed_key(view, revision, record, &change)?.into())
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

    /// Determines what the current batch makes obsolete. Returns false if the budget ran out first.
    fn classify<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        while let Some(change) = self.changes.get(self.changes_done) {
            if !budget.take() {
                return Ok(false);
            }
            let revision = change.revision;
            assert!(revision.main <= target, "the walk is past its target");
            let previous = match change.previous {
                Some(previous) => {
                    bytes_before(store, previous, change)?.map(|bytes| (previous, bytes))
                }
                None => None,
            };
            if let (Some(removed), None) = (change.previous, previous)
                && !can_be_listed(removed)
            {
                // A crash may have interrupted the removal of the previous change. That change is not listed as dead, so no sweep
                // would find the remaining pieces of its value.
                remove_change(store, removed)?;
            }
            if let Some(key) = &change.dropped_key {
                let row = stored_key_row(store, key)?;
                let row = row.filter(|row| row.modified == revision);
                if let Some(slot) = row.map(|row| row.slot) {
                    if let Some(slot) = slot {
                        key_metadata::remove(store, slot)?;
                    }
                    store.remove(TreeId::Keys, key)?;
                }
            }
            let dropped = change.dropped_key.as_ref();
            let dropped = dropped.map(|_| (revision, change.bytes));
            for (obsolete, bytes) in previous.into_iter().chain(dropped) {
                // Remove changes at the compacted revision immediately. A watch may start exactly there, and must not see changes
                // that were superseded within that revision.
                let remove_now = obsolete.main == target || bytes > LARGE_ROW;
                let known = self
                    .obsolete
                    .insert(obsolete, ObsoleteChange { bytes, remove_now });
                self.count += u64::from(known.is_none());
            }
            self.next = Revision::new(revision.main, revision.sub + 1);
            self.changes_done += 1;
        }
        Ok(true)
    }

    /// Lists the collected changes as dead, and removes those that cannot wait for the sweep. Returns false if the budget ran out
    /// first.
    pub(super) fn discard<W: Writer>(
        &mut self,
        store: &mut W,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        while let Some((&first, _)) = self.obsolete.first_key_value() {
            if !budget.take() {
                return Ok(false);
            }
            if can_be_listed(first) {
                self.list_as_dead(store, Stretch::of(first), budget)?;
            } else {
                remove_change(store, first)?;
                self.obsolete.pop_first();
            }
        }
        while let Some(revision) = self.removals.last() {
            if !budget.take() {
                return Ok(false);
            }
            remove_change(store, *revision)?;
            self.removals.pop();
        }
        Ok(true)
    }

    /// Lists the first obsolete changes as dead. It stops at the end of their stretch (1,024 revisions), or at the first change
    /// that cannot be listed.
    fn list_as_dead<W: Writer>(
        &mut self,
        store: &mut W,
        stretch: Stretch,
        budget: &mut Budget,
    ) -> Outcome<()> {
        let is_in_same_list =
            |revision: Revision| Stretch::of(revision) == stretch && can_be_listed(revision);
        let first = || {
            let obsolete = self.obsolete.iter();
            obsolete.take_while(|(revision, _)| is_in_same_list(**revision))
        };
        let mut dead = DeadRows::load(store, stretch)?;
        let bytes = first().map(|(_, obsolete)| obsolete.bytes).sum();
        dead.add(first().map(|(revision, _)| *revision), bytes);
        dead.save(store)?;
        budget.take_up_to((dead.count() / DEAD_ROWS_PER_UNIT) as u32);
        while let Some(entry) = self.obsolete.first_entry()
            && is_in_same_list(*entry.key())
        {
            let (revision, obsolete) = entry.remove_entry();
            if obsolete.remove_now {
                self.removals.push(revision);
            }
        }
        Ok(())
    }

    /// Extends `error` with the missing pages for the rest of the batch.
    fn with_pages_of_batch(&self, view: &impl View, error: PageAccessError) -> PageAccessError {
        add_prefetch_faults(error, |faults| {
            for change in self.changes.iter().skip(self.changes_done) {
                if let Some(previous) = change.previous.filter(|_| !change.is_put) {
                    collect_faults(view, TreeId::Revisions, &previous.key(), faults);
                }
                if let Some(key) = &change.dropped_key {
                    collect_faults(view, TreeId::Keys, key, faults);
                }
            }
        })
    }
}

/// Approximate size of the previous change's row, or `None` if it has already been removed.
fn bytes_before(view: &impl View, previous: Revision, change: &Change) -> Outcome<Option<u64>> {
    match view.get(TreeId::Revisions, &previous.key()) {
        // The exact size is not worth a disk read. Assume that the previous change is as large as the one that superseded it.
        Err(PageAccessError::NeedPages(_)) if change.is_put => Ok(Some(change.bytes)),
        record => Ok(record?.map(|record| change_bytes(previous, record))),
    }
}

/// Approximate bytes of a change's row and of the pieces of its value.
fn change_bytes(revision: Revision, record: Record<'_>) -> u64 {
    let row = Some(record.inline()).filter(|row| RevisionRow::may_have_pieces(row));
    let joined_length = row.and_then(|row| RevisionRow::decode(revision, row)?.joined_length());
    let stored = joined_length.unwrap_or(0) as u64;
    row_bytes(record).saturating_add(stored.saturating_sub(record.blob_length().unwrap_or(0)))
}
