//! Measures the tombstones at the compacted revision.
//!
//! They stay, with their keys' rows, until a later revision is compacted. A full store accepts no write that would make such a
//! revision, so they must not count against its quota.

use super::tally::tombstone_bytes;
use crate::btree::{TreeId, View};
use crate::mvcc::history::decode_revision_row;
use crate::mvcc::pieces::{next_change, seek_change};
use crate::mvcc::{ChangeKind, Revision};
use crate::pages::{Outcome, PAGE_BYTES};
use crate::rows::Budget;

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// The compacted revision.
    pub(super) revision: i64,
    /// The first change that has not been measured, if any.
    next: Option<Revision>,
    bytes: u64,
}

impl Tombstones {
    pub(super) fn at(revision: i64) -> Self {
        Tombstones {
            revision,
            next: Some(Revision::new(revision, 0)),
            bytes: 0,
        }
    }

    pub(super) fn is_measured(&self) -> bool {
        self.next.is_none()
    }

    /// In whole pages, like the bytes in use.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes - self.bytes % PAGE_BYTES as u64
    }

    pub(super) fn step(&mut self, view: &impl View, budget: &mut Budget) -> Outcome<()> {
        let Some(next) = self.next else {
            return Ok(());
        };

        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, next)?;
        while let Some(current) = entry
            && let Some(revision) = Revision::from_key(&current.key()?)
            && revision.main == self.revision
        {
            if !budget.take() {
                return Ok(());
            }
            let row = decode_revision_row(revision, current.record())?;
            if row.kind == ChangeKind::Delete {
                self.bytes += tombstone_bytes(row.key_length as u64);
            }
            self.next = Some(Revision::new(revision.main, revision.sub + 1));
            entry = next_change(&mut cursor)?;
        }

        self.next = None;
        Ok(())
    }
}
