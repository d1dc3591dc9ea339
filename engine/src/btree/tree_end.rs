//! Sizes appended records so that they fill the last leaf of a tree exactly.

use super::descent::last_leaf;
use super::run;
use super::view::View;
use crate::pages::cell::{CAPACITY, CELL_LIMIT, LEAF_KEY, REFERENCE_BYTES, SLOT_BYTES};
use crate::pages::{Outcome, TreeId};

/// If a leaf has less free space than this, the space is left unused, because another record's key and slot would take about as
/// much.
const MIN_PIECE_BYTES: usize = 48;

/// The free space in the last leaf of `revisions`. It is only a layout hint and does not limit what can be inserted.
#[derive(Debug)]
pub(crate) struct TreeEnd {
    free: usize,
}

impl TreeEnd {
    /// Measures the last leaf. Also returns whether the tree has a key at or after `key`.
    pub(crate) fn of_revisions(view: &impl View, key: &[u8]) -> Outcome<(Self, bool)> {
        let tree = TreeId::Revisions;
        let last = last_leaf(&view.pages(), &view.tree_root(tree), tree as u8)?;
        let free = last.map_or(0, |leaf| leaf.free_bytes());
        let last_key = last.and_then(|leaf| leaf.key(leaf.count() - 1));
        Ok((
            Self { free },
            last_key.is_some_and(|last| last.stored >= key),
        ))
    }

    /// How many of `wanted` bytes the next record's blob should hold: whole overflow pages if there is enough data, otherwise as
    /// much as fills the leaf. `key` and `inline` are the lengths of the record's other parts.
    pub(crate) fn take(&mut self, key: usize, inline: usize, wanted: usize) -> usize {
        let bytes_without_blob = LEAF_KEY + key + inline;
        let in_run = run::whole_page_bytes(key, wanted + MIN_PIECE_BYTES).min(wanted);
        if in_run > 0 {
            self.append(bytes_without_blob + REFERENCE_BYTES);
            return in_run;
        }
        let fits = self.free.saturating_sub(SLOT_BYTES + bytes_without_blob);
        let mut blob_bytes = wanted.min(CELL_LIMIT.saturating_sub(bytes_without_blob));
        if fits >= MIN_PIECE_BYTES {
            blob_bytes = blob_bytes.min(fits);
        }
        self.append(bytes_without_blob + blob_bytes);
        blob_bytes
    }

    fn append(&mut self, cell: usize) {
        let bytes = SLOT_BYTES + cell;
        let in_new_leaf = CAPACITY.saturating_sub(bytes);
        self.free = self.free.checked_sub(bytes).unwrap_or(in_new_leaf);
    }
}
