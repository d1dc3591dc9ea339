//! The set of changes up to the compacted revision that a later change of the same key has superseded.
//!
//! Up to the revision of the last finished compaction, only each key's latest change remains. Every later change points to its
//! predecessor, so one sequential scan of those changes finds everything that has been superseded since. The alternative, looking
//! up the key of each change, would read the whole `keys` tree in random order.

use super::history::{decode_revision_row, revision_of};
use super::pieces::{next_change, seek_change};
use super::revision::Revision;
use super::revision_row::{ChangeKind, RevisionRow};
use super::state::{CompactionProgress, State};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::Budget;
use roaring::RoaringTreemap;
use std::collections::BTreeSet;

/// Revisions whose main and sub parts are below these limits fit in the bitmap.
const MAIN_LIMIT: i64 = 1 << 44;
const SUB_LIMIT: i64 = 1 << 20;

/// The set is built in slices (bounded steps), which must all see the same state of the store.
#[derive(Debug, Default)]
pub(super) struct SupersededSet {
    /// Where the scan resumes, or `None` before it starts.
    next: Option<Revision>,
    is_complete: bool,
    /// Ordered by sub revision first, so that consecutive main revisions map to adjacent bits.
    bitmap: RoaringTreemap,
    /// The few revisions that do not fit in the bitmap.
    overflow: BTreeSet<Revision>,
}

impl SupersededSet {
    /// Scans the changes up to main revision `up_to`. Returns false if the budget ran out first.
    pub(super) fn gather<V: View>(
        &mut self,
        view: &V,
        state: &State,
        up_to: i64,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        if self.is_complete || state.compacted < 0 {
            return Ok(true);
        }
        let next = match self.next {
            Some(next) => next,
            None => Revision::new(CompactionProgress::load(view)?.finished.max(0) + 1, 0),
        };
        self.next = Some(next);
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, next)?;
        while let Some(current_entry) = entry {
            let revision = revision_of(&current_entry.key()?)?;
            if revision.main > up_to {
                break;
            }
            if !budget.take() {
                return Ok(false);
            }
            let change = decode_revision_row(revision, current_entry.record())?;
            if let Some(previous) = change.previous {
                // The predecessor of a create is a tombstone. It is recorded only if it is exactly at the compacted revision,
                // because callers do not look up earlier tombstones.
                let is_needed =
                    change.kind != ChangeKind::Create || previous.main == state.compacted;
                if is_needed && previous.main <= state.compacted {
                    self.insert(previous);
                }
            }
            self.next = Some(Revision::new(revision.main, revision.sub + 1));
            entry = next_change(&mut cursor)?;
        }
        self.is_complete = true;
        Ok(true)
    }

    /// Whether the scan found a later change of the same key.
    pub(super) fn contains(&self, revision: Revision) -> bool {
        match bit_index(revision) {
            Some(bit) => self.bitmap.contains(bit),
            None => self.overflow.contains(&revision),
        }
    }

    fn insert(&mut self, revision: Revision) {
        match bit_index(revision) {
            Some(bit) => self.bitmap.insert(bit),
            None => self.overflow.insert(revision),
        };
    }
}

fn bit_index(revision: Revision) -> Option<u64> {
    let fits = (0..MAIN_LIMIT).contains(&revision.main) && (0..SUB_LIMIT).contains(&revision.sub);
    fits.then(|| {
        revision.sub.cast_unsigned() * MAIN_LIMIT.cast_unsigned() + revision.main.cast_unsigned()
    })
}

/// Whether a change survives compaction. A change after the compacted revision always does. Any other change survives if it is its
/// key's latest as of the compacted revision, unless it is a tombstone before that revision.
pub(super) fn survives_compaction(
    revision: Revision,
    change: &RevisionRow<'_>,
    state: &State,
    superseded: &SupersededSet,
) -> bool {
    // A tombstone at exactly the compacted revision stays, unless the same transaction put the key again.
    let is_gone = change.kind == ChangeKind::Delete && revision.main < state.compacted;
    revision.main > state.compacted || (!is_gone && !superseded.contains(revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinct_revisions_do_not_collide() {
        let mains = [1, 2, 65_536, MAIN_LIMIT - 1, MAIN_LIMIT, i64::MAX];
        let subs = [0, 1, SUB_LIMIT - 1, SUB_LIMIT, i64::MAX];
        let all: Vec<Revision> = mains
            .into_iter()
            .flat_map(|main| subs.map(|sub| Revision::new(main, sub)))
            .collect();
        for &one in &all {
            let mut superseded = SupersededSet::default();
            superseded.insert(one);
            for &other in &all {
                assert_eq!(superseded.contains(other), one == other);
            }
        }
    }
}
