//! Which changes a compaction lets go of.
//!
//! Each change that a compaction walks over has superseded its predecessor, so that the predecessor goes; and where a
//! tombstone before the compacted revision is met, it goes too, and with it the key's row, if the key was not put again. The
//! cost is in proportion to the changes walked over, whatever the size of the store.
//!
//! What goes is gathered in memory and written down in the order of revisions, before the walk's position is. So a change that
//! is noted or gone has no predecessor that is neither, at any moment: a walk that begins again, after a crash or in a
//! snapshot, which leaves out what is noted, lets go of all that is left.

use super::Budget;
use super::dead_rows::{DeadRows, Stretch, can_be_listed, row_bytes};
use crate::btree::{Record, TreeId, View};
use crate::mvcc::history::{changed_key, decode_revision_row, stored_key_row};
use crate::mvcc::pieces::{next_change, remove_change, seek_change};
use crate::mvcc::prefetch::{also_missing, collect_faults};
use crate::mvcc::revision_row::{ChangeKind, RevisionRow};
use crate::mvcc::{Revision, key_metadata};
use crate::pages::{Outcome, PAGE_BYTES, Stop};
use crate::rows::{Writer, bad_record};
use std::collections::BTreeMap;

/// Changes looked at together; nothing can be removed while a cursor stands in the tree.
const BATCH: usize = 128;

/// Rows that are let go of together: the more, the fewer times each stretch is written.
const MAX_PENDING_ROWS: usize = if cfg!(test) { 40 } else { 1 << 16 };

/// So many noted rows are read and written in the time that a budget has for one unit.
const DEAD_ROWS_PER_UNIT: usize = 64;

/// A larger value has pages of its own, about, which are worth more than the page that a removal copies.
const LARGE_ROW: u64 = PAGE_BYTES as u64 / 2;

/// A change that lets go of something.
#[derive(Debug)]
struct Change {
    revision: Revision,
    previous: Option<Revision>,
    /// Bytes of its row.
    bytes: u64,
    /// Whether it put a value.
    is_put: bool,
    /// The key of a tombstone that goes itself.
    dropped_key: Option<Box<[u8]>>,
}

/// What is known of a change that goes.
#[derive(Clone, Copy, Debug)]
struct Obsolete {
    /// Bytes of its row, about.
    bytes: u64,
    /// It does not wait for its stretch to be swept.
    at_once: bool,
}

#[derive(Debug, Default)]
pub(super) struct Superseded {
    /// The first revision that has not been dealt with.
    next: Revision,
    /// Changes from there on.
    changes: Vec<Change>,
    changes_done: usize,
    /// No further change is left up to the target.
    reached_target: bool,
    /// Enough was found: it is noted now, in order.
    is_full: bool,
    /// What goes, and is neither noted nor removed yet.
    obsolete: BTreeMap<Revision, Obsolete>,
    /// What is noted, and is to be removed all the same.
    removals: Vec<Revision>,
    /// How many changes have gone, or will.
    count: u64,
}

impl From<Revision> for Superseded {
    /// Nothing yet, of the changes from this one on.
    fn from(next: Revision) -> Self {
        Self {
            next,
            ..Self::default()
        }
    }
}

impl Superseded {
    /// The first revision that was not looked at.
    pub(super) fn next(&self) -> Revision {
        self.next
    }

    /// How many changes it lets go of.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether the walk has come to its target.
    pub(super) fn reached_target(&self) -> bool {
        self.reached_target
    }

    /// Walks on until there is enough to let go of, or all is found up to the target; false if the budget was spent before.
    pub(super) fn find<W: Writer>(
        &mut self,
        store: &mut W,
        target: i64,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        while !self.is_full {
            let classified = self.classify(store, target, budget);
            if !classified.map_err(|stop| self.with_pages_of_batch(store, stop))? {
                return Ok(false);
            }
            self.gather(store, target)?;
            self.is_full = self.reached_target || self.obsolete.len() >= MAX_PENDING_ROWS;
        }
        Ok(true)
    }

    /// Gathers the next changes.
    fn gather(&mut self, view: &impl View, target: i64) -> Outcome<()> {
        self.changes.clear();
        self.changes_done = 0;
        match self.gather_from_next(view, target) {
            // What was gathered before a page was missing is a batch too.
            Err(_) if !self.changes.is_empty() => {}
            outcome => outcome?,
        }
        self.reached_target = self.changes.is_empty();
        Ok(())
    }

    fn gather_from_next(&mut self, view: &impl View, target: i64) -> Outcome<()> {
        let mut cursor = view.cursor(TreeId::Revisions).for_long_walks();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(here) = entry {
            let (key, record) = (&*here.key()?, here.record());
            let Some(revision) = Revision::from_key(key) else {
                return bad_record(TreeId::Revisions, key, "the key is no revision");
            };
            if revision.main > target || self.changes.len() == BATCH {
                break;
            }
            let change = decode_revision_row(revision, record)?;
            let is_put = change.kind != ChangeKind::Delete;
            let dropped_key = if !is_put && revision.main < target {
                Some(changed_key(revision, record, &change)?.into())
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

    /// Finds out what the gathered changes let go of; false if the budget was spent before.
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
                // A crash may have interrupted its removal, and no note of it exists for a sweep to find the remaining pieces.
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
                // A watch may begin at the very revision that is compacted, and must not see what was superseded there.
                let at_once = obsolete.main == target || bytes > LARGE_ROW;
                let known = self.obsolete.insert(obsolete, Obsolete { bytes, at_once });
                self.count += u64::from(known.is_none());
            }
            self.next = Revision::new(revision.main, revision.sub + 1);
            self.changes_done += 1;
        }
        Ok(true)
    }

    /// Notes what was found, and removes what should go at once; false if the budget was spent before.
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

    /// Notes the first changes that go, as far as they are of this stretch and there is none between that cannot be noted.
    fn list_as_dead<W: Writer>(
        &mut self,
        store: &mut W,
        stretch: Stretch,
        budget: &mut Budget,
    ) -> Outcome<()> {
        let together =
            |revision: Revision| Stretch::of(revision) == stretch && can_be_listed(revision);
        let first = || {
            let obsolete = self.obsolete.iter();
            obsolete.take_while(|(revision, _)| together(**revision))
        };
        let mut dead = DeadRows::load(store, stretch)?;
        let bytes = first().map(|(_, obsolete)| obsolete.bytes).sum();
        dead.add(first().map(|(revision, _)| *revision), bytes);
        dead.save(store)?;
        budget.take_all((dead.count() / DEAD_ROWS_PER_UNIT) as u32);
        while let Some(entry) = self.obsolete.first_entry()
            && together(*entry.key())
        {
            let (revision, obsolete) = entry.remove_entry();
            if obsolete.at_once {
                self.removals.push(revision);
            }
        }
        Ok(())
    }

    /// Names also the pages that the rest of the batch will need.
    fn with_pages_of_batch(&self, view: &impl View, stop: Stop) -> Stop {
        also_missing(stop, |faults| {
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

/// Bytes of the row of the change before, about; `None` if it has gone already.
fn bytes_before(view: &impl View, previous: Revision, change: &Change) -> Outcome<Option<u64>> {
    match view.get(TreeId::Revisions, &previous.key()) {
        // To read a page for it would cost more than it is worth: the value that came after it tells, about.
        Err(Stop::NeedPages(_)) if change.is_put => Ok(Some(change.bytes)),
        record => Ok(record?.map(|record| change_bytes(previous, record))),
    }
}

/// Approximate bytes of a change's row and of the pieces of its value.
fn change_bytes(revision: Revision, record: Record<'_>) -> u64 {
    let row = Some(record.inline()).filter(|row| RevisionRow::is_packed(row));
    let packed = row.and_then(|row| RevisionRow::decode(revision, row)?.packed);
    let stored = packed.map_or(0, |packed| packed.stored as u64);
    row_bytes(record).saturating_add(stored.saturating_sub(record.blob_length().unwrap_or(0)))
}
