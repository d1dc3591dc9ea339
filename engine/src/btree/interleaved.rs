//! Searches for several keys at once, ahead of the writes that need them.
//!
//! Each step of a search waits for memory, and depends on the previous step. Doing one step for all keys before the next one makes
//! these waits overlap. The results are only [hints](super::hints), so the tree may change before they are used.

use super::descent::{child, matching_node};
use super::hints::{Hint, Hints, compare_with_cell};
use super::record::Record;
use super::root::TreeRoot;
use super::search::{child_index, find};
use crate::pages::node::{Node, Slot, head_of};
use crate::pages::{PageBytes, Pages, Reference, Workspace, prefetch_ends, prefetch_lines};
use arrayvec::ArrayVec;
use std::cmp::Ordering;
use std::hint::select_unpredictable;

/// The number of searches to interleave. A CPU core cannot wait for many more cache lines at once.
pub(crate) const INTERLEAVED_KEYS: usize = 16;

/// Tells from a key's record whether writing the key will change that record.
pub(crate) type WillChange<'a> = dyn FnMut(Record<'_>) -> bool + 'a;

/// Stores a hint for each of the first [`INTERLEAVED_KEYS`] keys, and prefetches the cache lines that writing the key needs. A key is
/// skipped if a page on its path is not in memory or is corrupt.
pub(crate) fn prepare_writes(
    (workspace, root, tree): (&Workspace, &TreeRoot, u8),
    keys: &[&[u8]],
    hints: &Hints,
    mut will_change: Option<&mut WillChange<'_>>,
) {
    let pages = workspace.pages();
    let Some(Ok(page)) = (!root.is_empty()).then(|| pages.page(&root.reference)) else {
        return;
    };
    let start = |key| Descent {
        key,
        hint: Hint::default(),
        reference: root.reference,
        page,
    };
    let keys = keys.iter().copied().take(INTERLEAVED_KEYS);
    let mut descents: ArrayVec<_, INTERLEAVED_KEYS> = keys.map(start).collect();
    for level in (1..=root.level).rev() {
        descents.retain(|descent| descent.choose_child(&pages, tree, level).is_some());
        descents.retain(|descent| descent.open_child(&pages).is_some());
    }

    let searches = descents.iter().filter_map(|at| LeafSearch::new(at, tree));
    let mut searches: ArrayVec<_, INTERLEAVED_KEYS> = searches.collect();
    while searches.iter().any(|search| search.length > 1) {
        searches.iter_mut().for_each(LeafSearch::halve);
    }
    for search in &searches {
        let (Descent { key, mut hint, .. }, index) = (*search.descent, search.index());
        prefetch_lines(search.leaf.cell(index).unwrap_or_default());
        hint.set(0, index);
        hints.set(tree, key, hint);
    }

    // The cells are read only now, when all of them are on their way to the cache.
    for search in &searches {
        if let Some(will_change) = &mut will_change
            && search
                .record(&pages)
                .is_some_and(|record| !will_change(record))
        {
            continue;
        }
        workspace.prefetch_copy(&search.leaf, search.index());
    }
}

/// A search on its way to the leaf, and the page that it has reached.
#[derive(Clone, Copy)]
struct Descent<'a> {
    key: &'a [u8],
    hint: Hint,
    reference: Reference,
    page: &'a PageBytes,
}

impl<'a> Descent<'a> {
    fn choose_child(&mut self, pages: &Pages<'a>, tree: u8, level: u8) -> Option<()> {
        let node = matching_node(self.page, self.reference.page, tree, level)?;
        let index = child_index(&node, self.key, pages).ok()?;
        self.hint.set(level, index);
        self.reference = child(&node, index).ok()?;
        Some(())
    }

    fn open_child(&mut self, pages: &Pages<'a>) -> Option<()> {
        self.page = pages.page(&self.reference).ok()?;
        prefetch_ends(self.page);
        Some(())
    }
}

/// A binary search for the first slot of a leaf whose head is at least that of the key. It reads no cell.
struct LeafSearch<'a> {
    descent: &'a Descent<'a>,
    leaf: Node<'a>,
    head: u32,
    /// The result is in `start..=start + length`.
    start: usize,
    length: usize,
}

impl<'a> LeafSearch<'a> {
    fn new(descent: &'a Descent<'a>, tree: u8) -> Option<Self> {
        let leaf = matching_node(descent.page, descent.reference.page, tree, 0)?;
        Some(LeafSearch {
            descent,
            leaf,
            head: head_of(descent.key, leaf.key_prefix().len() + leaf.head_offset()),
            start: 0,
            length: leaf.count(),
        })
    }

    fn is_below(&self, index: usize) -> bool {
        Slot::from_bytes(self.leaf.slots()[index]).head() < self.head
    }

    /// Does not branch on the slot, because a misprediction would cancel the loads of the other searches.
    fn halve(&mut self) {
        let middle = self.start + self.length / 2;
        self.length -= self.length / 2;
        self.start = select_unpredictable(self.is_below(middle), middle, self.start);
    }

    /// The result, once `length` is 1.
    fn index(&self) -> usize {
        self.start + usize::from(self.is_below(self.start))
    }

    /// The key's record, once `length` is 1.
    fn record(&self, pages: &Pages<'a>) -> Option<Record<'a>> {
        let (key, index) = (self.descent.key, self.index());
        let index = match compare_with_cell(key, &self.leaf, index) {
            Some(Ordering::Equal) => index,
            _ => find(&self.leaf, key, pages).ok()?.ok()?,
        };
        Record::of(pages, &self.leaf, index)
    }
}
