//! Finds the versions of several consecutive keys together.
//!
//! A key may need a lookup of its metadata, and several lookups in its history. Each round does the next lookup of every key in one
//! [batch](get_batch).

use super::history::{Search, Version, decode_inline_key_row, row_in_slot, slot_of};
use super::key_metadata;
use super::prefetch::{PREFETCH_BLOB_BYTES, add_prefetch_faults, collect_faults_of};
use super::revision::Revision;
use crate::btree::{Entry, TreeId, View, get_batch};
use crate::pages::{Outcome, PageAccessError};
use std::ops::Range;

/// A batch is full once its keys are this long in total.
const KEY_BYTES: usize = 32 << 10;

/// Rows of `keys`, with their versions as of one revision.
pub(super) struct RowBatch<'v> {
    at: i64,
    compacted: i64,
    keys: Vec<u8>,
    rows: Vec<Row<'v>>,
    /// The indexes of the rows that wait for a metadata slot, and of those that wait for a change.
    slots: Vec<(usize, Revision)>,
    changes: Vec<(usize, Revision)>,
}

struct Row<'v> {
    key: Range<usize>,
    version: Outcome<Option<Version<'v>>>,
}

impl<'v> RowBatch<'v> {
    pub(super) fn new(at: i64, compacted: i64) -> Self {
        Self {
            at,
            compacted,
            keys: Vec::new(),
            rows: Vec::new(),
            slots: Vec::new(),
            changes: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys.len() >= KEY_BYTES
    }

    /// Empties the batch, and allocates space for this many rows.
    pub(super) fn reset(&mut self, rows: usize) {
        self.keys.clear();
        self.rows.clear();
        self.rows.reserve(rows);
    }

    /// Adds a row if its key `is_wanted`, and returns whether it is.
    pub(super) fn push(
        &mut self,
        view: &'v impl View,
        entry: &Entry<'v>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Outcome<bool> {
        let (index, start) = (self.rows.len(), self.keys.len());
        entry.append_key(&mut self.keys)?;
        let key = &self.keys[start..];
        if !is_wanted(key) {
            return Ok(false);
        }
        self.rows.push(Row {
            key: start..self.keys.len(),
            version: Ok(None),
        });
        let record = entry.record();
        if let Some(slot) = slot_of(record) {
            self.slots.push((index, slot));
        } else {
            let row = decode_inline_key_row(view, key, record.inline());
            let search = row.and_then(|row| Search::start(key, &row, self.at));
            self.advance(index, search);
        }
        Ok(true)
    }

    /// Does the remaining lookups of all rows. A row keeps its error until it is [taken](Self::take).
    pub(super) fn resolve(&mut self, view: &'v impl View) {
        let slots = std::mem::take(&mut self.slots);
        let key_of = |&(_, slot): &(usize, Revision)| key_metadata::row_key(slot);
        get_batch(
            view,
            TreeId::Facts,
            &slots,
            key_of,
            |&(index, slot), record| {
                let key = self.key(index);
                let search = record
                    .and_then(|record| key_metadata::in_record(record, slot))
                    .and_then(|metadata| row_in_slot(key, slot, metadata))
                    .and_then(|row| Search::start(key, &row, self.at));
                self.advance(index, search);
            },
        );
        let key_of = |&(_, revision): &(usize, Revision)| revision.key();
        while !self.changes.is_empty() {
            let next = Vec::with_capacity(self.changes.len());
            let round = std::mem::replace(&mut self.changes, next);
            get_batch(
                view,
                TreeId::Revisions,
                &round,
                key_of,
                |&(index, revision), record| {
                    let search = record.and_then(|record| {
                        Search::resume(self.key(index), revision, record, self.at, self.compacted)
                    });
                    self.advance(index, search);
                },
            );
        }
    }

    // This and the decoders before it are always inlined. Returning their large results through memory took a third of a lookup.
    #[inline(always)]
    fn advance(&mut self, index: usize, search: Outcome<Search<'v>>) {
        match search {
            Ok(Search::Needs(revision)) => self.changes.push((index, revision)),
            Ok(Search::Done(version)) => self.rows[index].version = Ok(version),
            Err(error) => self.rows[index].version = Err(error),
        }
    }

    pub(super) fn key(&self, index: usize) -> &[u8] {
        &self.keys[self.rows[index].key.clone()]
    }

    /// Adds the missing pages of the values after row `index` to `error`, so that all are loaded together.
    #[cold]
    pub(super) fn with_later_values(
        &self,
        view: &'v impl View,
        index: usize,
        error: PageAccessError,
    ) -> PageAccessError {
        add_prefetch_faults(error, |faults| {
            let mut bytes = 0;
            for row in &self.rows[index + 1..] {
                if let Ok(Some(version)) = &row.version
                    && bytes < PREFETCH_BLOB_BYTES
                {
                    collect_faults_of(version.stored(view), faults);
                    bytes += version.value_length();
                }
            }
        })
    }

    /// Takes the version of a row. A page fault includes the missing pages of the later rows, so that all are loaded together.
    pub(super) fn take(&mut self, index: usize) -> Outcome<Option<Version<'v>>> {
        let take = |row: &mut Row<'v>| std::mem::replace(&mut row.version, Ok(None));
        take(&mut self.rows[index]).map_err(|error| {
            add_prefetch_faults(error, |faults| {
                let later = self.rows[index + 1..].iter_mut();
                later.for_each(|row| collect_faults_of(take(row), faults));
            })
        })
    }
}
