//! The history ledger: how many bytes a compaction to each revision would free.
//!
//! A change turns the version that it replaces into history, and a tombstone is history from the start. Each command reports those
//! bytes in a [`Tally`], and the ledger sums them over [spans](spans) of revisions. The figures are estimates and belong to this
//! member: no digest or response depends on them.
//!
//! The ledger is saved now and then, in the row `history` of the `meta` tree. A [`survey`] measures the revisions that the row does
//! not cover: the last ones before a restart, and all that were restored, imported or written by a release without the ledger.
//! Such a release ignores the row, which stays valid for the revisions that it covers.
//!
//! ```text
//! inline  format (1)
//! blob    varints: reclaimable bytes, the revision before the first span, then each span's number of revisions and its bytes
//! ```

mod spans;
mod survey;
mod tally;
mod tombstones;

#[cfg(test)]
mod ledger_test;

pub use spans::{HistorySizes, Span};
pub(crate) use tally::{Replaced, Tallying};

use super::State;
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, RowReader, Step, Writer, put_varint};
use survey::Survey;
use tally::Tally;
use tombstones::Tombstones;

const KEY: &[u8] = b"history";
const FORMAT: &[u8] = &[1];

/// The ledger is saved after this many bytes were written, surveyed or freed, which limits the survey after a restart.
const SAVE_INTERVAL_BYTES: u64 = 2 << 20;

/// The sizes of a store's history.
#[derive(Debug)]
pub struct HistoryLedger {
    /// Measures the revisions before `recent`, if there are any.
    survey: Option<Survey>,
    recent: HistorySizes,
    tombstones: Tombstones,
    /// The tombstones of earlier compacted revisions that the sweep has not freed yet.
    unswept_tombstone_bytes: u64,
    reclaimable_bytes: u64,
    total_bytes: u64,
    unsaved_bytes: u64,
}

impl HistoryLedger {
    pub(crate) fn load(view: &impl View, state: &State) -> Outcome<Self> {
        let row = view.get(TreeId::Meta, KEY)?;
        let blob = match row.filter(|row| row.inline() == FORMAT) {
            Some(row) => row.blob()?,
            None => None,
        };
        // The row only saves a survey, so one that cannot be used is not an error.
        let saved = blob.and_then(decode);
        let saved = saved.filter(|(_, sizes)| sizes.end() <= state.revision);
        let (reclaimable_bytes, sizes) = saved.unwrap_or((0, HistorySizes::after(1)));

        let mut ledger = HistoryLedger {
            survey: Some(Survey::new(sizes, state.revision)),
            recent: HistorySizes::after(state.revision),
            tombstones: Tombstones::default(),
            unswept_tombstone_bytes: 0,
            reclaimable_bytes,
            total_bytes: 0,
            unsaved_bytes: 0,
        };
        ledger.compact(state.compacted);
        ledger.end_survey_if_finished();
        Ok(ledger)
    }

    /// Records a finished command, and the state after it.
    #[inline]
    pub(crate) fn record(&mut self, tally: Tally, state: &State) {
        if tally.written > 0 {
            self.recent.add(state.revision, tally);
            self.total_bytes += tally.replaced;
            self.unsaved_bytes += tally.written;
        } else {
            self.compact(state.compacted);
        }
    }

    fn compact(&mut self, compacted: i64) {
        if let Some(survey) = &mut self.survey {
            self.reclaimable_bytes += survey.compact(compacted);
        }
        self.reclaimable_bytes += self.recent.compact(compacted);
        if compacted > self.tombstones.revision {
            self.unswept_tombstone_bytes += self.tombstones.bytes();
            self.tombstones = Tombstones::at(compacted);
        }
    }

    /// The bytes of the tombstones at the compacted revision, as far as they have been measured. No compaction can free them yet.
    /// After the next one, they are included until they are freed, so that a compaction never raises what is left without them.
    #[must_use]
    pub fn tombstone_bytes(&self) -> u64 {
        self.tombstones.bytes() + self.unswept_tombstone_bytes
    }

    /// Whether the figures may still change without a write.
    #[must_use]
    pub fn is_measuring(&self) -> bool {
        self.survey.is_some() || !self.tombstones.is_measured()
    }

    /// The bytes that compacting the current revision would free, as far as they have been measured.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        let surveyed = self.survey.as_ref().map(|survey| survey.sizes.bytes());
        surveyed.unwrap_or(0) + self.recent.bytes()
    }

    /// The bytes of compacted history that have not been removed yet.
    #[must_use]
    pub fn reclaimable_bytes(&self) -> u64 {
        self.reclaimable_bytes
    }

    /// The history that commands have produced since the ledger was loaded.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The sizes of the whole history, unless a part of it has not been surveyed yet.
    #[must_use]
    pub fn complete(&self) -> Option<&HistorySizes> {
        self.survey.is_none().then_some(&self.recent)
    }

    /// The sizes as far as they are known.
    #[must_use]
    pub fn known(&self) -> HistorySizes {
        match &self.survey {
            Some(survey) => survey.sizes.clone().followed_by(&self.recent),
            None => self.recent.clone(),
        }
    }

    /// Records that a sweep has freed `bytes`.
    pub fn note_freed(&mut self, bytes: u64) {
        let tombstones = bytes.min(self.unswept_tombstone_bytes);
        self.unswept_tombstone_bytes -= tombstones;
        self.reclaimable_bytes = self.reclaimable_bytes.saturating_sub(bytes - tombstones);
        self.unsaved_bytes += bytes;
    }

    /// Records that all compactions have been swept, except for `dead_bytes`. This ends the errors of earlier estimates.
    pub fn note_swept(&mut self, dead_bytes: u64) {
        self.reclaimable_bytes = dead_bytes;
        self.unswept_tombstone_bytes = 0;
    }

    /// Whether [`Self::step`] has work.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.is_measuring() || self.is_save_due()
    }

    /// Whether [`Self::step`] would write to the store.
    #[must_use]
    pub fn is_save_due(&self) -> bool {
        self.unsaved_bytes >= SAVE_INTERVAL_BYTES
    }

    /// Saves the ledger if that is due, and runs one slice of the survey. Call it only between commands.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt.
    pub fn step(&mut self, store: &mut impl Writer, budget: &mut Budget) -> Outcome<Step<()>> {
        if self.is_save_due() {
            // A save that fails is not repeated at once, because it would hold up the survey on a full disk.
            self.unsaved_bytes = 0;
            self.save(store)?;
        }

        self.tombstones.step(store, budget)?;
        if let Some(survey) = &mut self.survey {
            let outcome = survey.step(store, budget);
            self.unsaved_bytes += survey.take_scanned_bytes();
            outcome?;
            self.end_survey_if_finished();
        }
        Ok(if self.is_due() {
            Step::Yield
        } else {
            Step::Done(())
        })
    }

    fn end_survey_if_finished(&mut self) {
        if let Some(survey) = self.survey.take_if(|survey| survey.is_finished()) {
            self.recent = survey.sizes.followed_by(&self.recent);
        }
    }

    /// Saves the revisions up to the first one that has not been measured.
    fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let surveyed = self.survey.as_ref().map(|survey| &survey.sizes);
        let sizes = surveyed.unwrap_or(&self.recent);

        let mut blob = Vec::new();
        put_varint(&mut blob, self.reclaimable_bytes);
        put_varint(&mut blob, sizes.start().unsigned_abs());
        for span in sizes.spans() {
            put_varint(&mut blob, span.end.abs_diff(span.start));
            put_varint(&mut blob, span.bytes);
        }
        store.insert(TreeId::Meta, KEY, FORMAT, Some(&blob), true)
    }
}

/// The reclaimable bytes and the sizes in a saved row.
fn decode(blob: &[u8]) -> Option<(u64, HistorySizes)> {
    // No page file is this large, and the limit keeps all sums from overflowing.
    let bytes = |reader: &mut RowReader<'_>| reader.varint().filter(|bytes| *bytes < 1 << 46);

    let mut reader = RowReader::new(blob);
    let reclaimable_bytes = bytes(&mut reader)?;
    let mut sizes = HistorySizes::after(reader.number()?);
    while !reader.is_empty() {
        let revisions = reader.number().filter(|count| *count > 0)?;
        sizes.push(sizes.end().checked_add(revisions)?, bytes(&mut reader)?);
    }
    Some((reclaimable_bytes, sizes))
}
