//! The result of a sort as a list of revisions, at about five bytes per key. A slow client holds this instead of the keys.

use super::found::{Found, FoundQueue};
use super::history::{changed_key, found_in, missing, revision_row};
use super::prefetch::{PREFETCH_ROWS, add_prefetch_faults, collect_faults};
use super::revision::Revision;
use crate::btree::{TreeId, View};
use crate::pages::{Outcome, PageAccessError};
use crate::rows::{Budget, RowReader, put_varint};

#[derive(Debug, Default)]
pub(super) struct SortedRevisions {
    /// The main and the sub revision of each key-value, as varints.
    bytes: Vec<u8>,
    /// The offset of the first revision that has not been looked up.
    start: usize,
}

impl SortedRevisions {
    pub(super) fn push(&mut self, revision: Revision) {
        put_varint(&mut self.bytes, revision.main.cast_unsigned());
        put_varint(&mut self.bytes, revision.sub.cast_unsigned());
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.capacity()
    }

    /// Looks up the next key-values and moves them to `found`: at least one if any is left, and as many as `budget` allows.
    pub(super) fn refill(
        &mut self,
        view: &impl View,
        is_keys_only: bool,
        budget: &mut Budget,
        found: &mut FoundQueue,
    ) -> Outcome<()> {
        let mut reader = RowReader::new(&self.bytes[self.start..]);
        while let Some(revision) = next(&mut reader)
            && (budget.take() || found.is_empty())
        {
            let row = revision_row(view, revision);
            let row = row.map_err(|error| with_prefetch(view, reader, error))?;
            let Some((record, change)) = row else {
                return missing(revision);
            };
            let key = changed_key(view, revision, record, &change)?;
            let next = Found::new(&key, &found_in(revision, Some(record))?, is_keys_only);
            budget.take_bytes(next.pair.encoded_length());
            found.push(next);
            self.start = self.bytes.len() - reader.rest().len();
        }
        Ok(())
    }
}

fn next(reader: &mut RowReader<'_>) -> Option<Revision> {
    Some(Revision::new(reader.number()?, reader.number()?))
}

/// Adds the missing pages of the next revisions to `error`, so that all are loaded together.
fn with_prefetch(
    view: &impl View,
    mut reader: RowReader<'_>,
    error: PageAccessError,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        for revision in std::iter::from_fn(|| next(&mut reader)).take(PREFETCH_ROWS as usize) {
            collect_faults(view, TreeId::Revisions, &revision.key(), faults);
        }
    })
}
