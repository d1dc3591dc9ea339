//! Measures the stored changes of a range of keys, and tells their current versions from their history.

use super::compact::change_bytes;
use super::history::{changed_key, decode_key_row, decode_revision_row, revision_of};
use super::pieces::{is_piece, next_change, seek_change};
use super::prefetch::with_row_prefetch;
use super::revision::Revision;
use super::revision_row::ChangeKind;
use crate::btree::{Record, TreeId, View};
use crate::command::Interval;
use crate::pages::Outcome;
use crate::rows::{Budget, Step};
use std::borrow::Cow;

/// One change that takes space.
#[derive(Clone, Debug)]
pub struct StoredChange<'a> {
    /// The user key.
    pub key: Cow<'a, [u8]>,
    /// The approximate size of its rows.
    pub bytes: u64,
    /// Whether it is the current version of an existing key.
    pub is_current: bool,
}

/// Visits the changes in revision order, including compacted ones that are still stored. It reads no overflow page of a value.
///
/// Its slices (bounded steps) may see different states of the store, so it needs no pin.
#[derive(Clone, Copy, Debug)]
pub struct StoredChangesTask<'a> {
    /// The keys whose changes are visited.
    pub keys: Interval<'a>,
    /// The first change that has not been visited.
    pub next: Revision,
    /// The last main revision to visit.
    pub last: i64,
}

impl StoredChangesTask<'_> {
    /// Does as much of the work as `budget` allows (one slice), and passes each change to `sink`.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(StoredChange<'_>),
    ) -> Outcome<Step<()>> {
        self.scan(view, budget, sink)
            .map_err(|error| error.in_full_scan(TreeId::Revisions))
    }

    fn scan<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(StoredChange<'_>),
    ) -> Outcome<Step<()>> {
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(current_entry) = entry {
            let revision = revision_of(&current_entry.key()?)?;
            if revision.main > self.last {
                break;
            }
            if !budget.take() {
                return Ok(Step::Yield);
            }

            // The rows of the keys are scattered, so those of the next changes are loaded together.
            let change = self.measure(view, revision, current_entry.record());
            let change = change.map_err(|error| {
                with_row_prefetch(cursor.clone(), error, &|key, record| {
                    if is_piece(key) {
                        return Ok(());
                    }
                    self.measure(view, revision_of(key)?, record).map(drop)
                })
            })?;
            if let Some(change) = change {
                budget.take_bytes(change.key.len() as u64);
                sink(change);
            }

            self.next = Revision::new(revision.main, revision.sub + 1);
            entry = next_change(&mut cursor)?;
        }
        Ok(Step::Done(()))
    }

    /// `None` if the change is of another key.
    fn measure<'v, V: View>(
        &self,
        view: &'v V,
        revision: Revision,
        record: Record<'v>,
    ) -> Outcome<Option<StoredChange<'v>>> {
        let change = decode_revision_row(revision, record)?;
        let key = changed_key(view, revision, record, &change)?;
        if !self.keys.contains(&key) {
            return Ok(None);
        }

        let (mut bytes, mut is_current) = (change_bytes(revision, record), false);
        if change.kind != ChangeKind::Delete
            && let Some(key_record) = view.get(TreeId::Keys, &key)?
            && decode_key_row(view, &key, key_record)?.modified == revision
        {
            bytes += (key.len() + key_record.inline().len()) as u64;
            is_current = true;
        }
        Ok(Some(StoredChange {
            key,
            bytes,
            is_current,
        }))
    }
}
