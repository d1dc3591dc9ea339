//! Tallies revisions that were applied without the ledger, by scanning their rows once.

use super::spans::HistorySizes;
use super::tally::{Tally, index_bytes, look_up, stored_value_bytes};
use crate::btree::{Record, TreeId, View, blob_pages};
use crate::mvcc::history::decode_revision_row;
use crate::mvcc::pieces::{change_of, is_piece};
use crate::mvcc::{ChangeKind, Revision};
use crate::pages::{Outcome, PAGE_BYTES};
use crate::rows::{Budget, bad_record};

/// A leaf, and the reference to it in an inner page.
const LEAF_BYTES: i64 = PAGE_BYTES as i64 + 48;

#[derive(Debug)]
pub(super) struct Survey {
    /// The finished revisions.
    pub(super) sizes: HistorySizes,
    /// The last revision to measure.
    last: i64,
    /// The revision that the scan has reached, and its tally so far.
    unfinished: Option<(i64, Tally)>,
    /// The key at which the scan resumes.
    resume: Vec<u8>,
    scanned_bytes: u64,
}

impl Survey {
    /// Continues `sizes` up to the revision `last`.
    pub(super) fn new(sizes: HistorySizes, last: i64) -> Self {
        Survey {
            resume: key_after(sizes.end()),
            sizes,
            last,
            unfinished: None,
            scanned_bytes: 0,
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.sizes.end() >= self.last
    }

    pub(super) fn take_scanned_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.scanned_bytes)
    }

    /// Skips the revisions up to `compacted`, and returns their measured bytes.
    pub(super) fn compact(&mut self, compacted: i64) -> u64 {
        if compacted > self.sizes.end() {
            self.unfinished = None;
            self.resume = key_after(compacted);
        }
        self.sizes.compact(compacted)
    }

    pub(super) fn step(&mut self, view: &impl View, budget: &mut Budget) -> Outcome<()> {
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = cursor.seek(&self.resume)?;
        while let Some(current_entry) = entry {
            let (key, record) = (&*current_entry.key()?, current_entry.record());
            let Some(revision) = change_of(key) else {
                return bad_record(TreeId::Revisions, key, "the key is not a revision");
            };
            if revision.main > self.last {
                break;
            }
            if !budget.take() {
                return Ok(());
            }

            let mut tally = match is_piece(key) {
                true => Tally::default(),
                false => tally_change(view, revision, record)?,
            };
            tally.growth += overflow_bytes(key, record);
            tally.growth += i64::from(cursor.is_at_leaf_start()) * LEAF_BYTES;
            self.add(revision.main, tally);

            self.resume.clear();
            self.resume.extend_from_slice(key);
            self.resume.push(0);
            entry = cursor.next()?;
        }

        self.add(self.last, Tally::default());
        self.finish_revision();
        Ok(())
    }

    fn add(&mut self, revision: i64, tally: Tally) {
        self.scanned_bytes += tally.written;
        match &mut self.unfinished {
            Some((unfinished, sum)) if *unfinished == revision => *sum += tally,
            _ => {
                self.finish_revision();
                self.unfinished = Some((revision, tally));
            }
        }
    }

    fn finish_revision(&mut self) {
        let finished = self.unfinished.take();
        if let Some((revision, tally)) =
            finished.filter(|(revision, _)| *revision > self.sizes.end())
        {
            self.sizes.add(revision, tally);
        }
    }
}

fn key_after(revision: i64) -> Vec<u8> {
    Revision::new(revision.saturating_add(1), 0).key().to_vec()
}

fn tally_change(view: &impl View, revision: Revision, record: Record<'_>) -> Outcome<Tally> {
    let row = decode_revision_row(revision, record)?;
    let (key, value) = (row.key_length as u64, stored_value_bytes(&row, record));

    Ok(match (row.kind, row.previous) {
        (ChangeKind::Create, _) => Tally {
            // The scan does not see the pages of the key index.
            growth: index_bytes(key).cast_signed(),
            ..Tally::of_put(key, value, None)
        },
        // One disk read for every put would take too long, so a value that is not in memory counts as large as its successor.
        (ChangeKind::Put, previous) => {
            let previous = previous.and_then(|previous| look_up(view, previous));
            Tally::of_put(key, value, previous.or(Some(value)))
        }
        (ChangeKind::Delete, Some(previous)) => {
            view.get(TreeId::Revisions, &previous.key())?;
            Tally::of_delete(key, look_up(view, previous).unwrap_or(0))
        }
        (ChangeKind::Delete, None) => Tally::of_delete(key, 0),
    })
}

fn overflow_bytes(key: &[u8], record: Record<'_>) -> i64 {
    let length = record.blob_length();
    let length = length.filter(|_| record.blob_in_leaf().is_none());
    let pages = length.map_or(0, |length| blob_pages(key.len(), length as usize));
    i64::from(pages) * PAGE_BYTES as i64
}
