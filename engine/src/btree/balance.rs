//! Moves records between two adjacent leaves, without changing the number of pages.
//!
//! Splits alone leave leaves 69 % full if keys arrive in random order, and half full if they arrive in descending or nearly
//! ascending order. A full leaf of a dense key index therefore first passes records to a sibling.

use super::descent::{TreePath, child, open, open_staged};
use super::editor::Editor;
use super::search::malformed;
use super::split::shortest_separator;
use crate::pages::cell::{CAPACITY, INNER_KEY, InnerCell, LONG_KEY_STORED_BYTES, REFERENCE_BYTES};
use crate::pages::key_prefix::MovedCell;
use crate::pages::node::Node;
use crate::pages::{Outcome, PageBytes, Reference};
use std::ops::Range;

/// Less free space than this is not worth rewriting two leaves.
pub(super) const MIN_FREE_BYTES: usize = CAPACITY / 8;

/// The cells of two adjacent leaves, numbered consecutively.
#[derive(Debug)]
pub(super) struct LeafPair<'a> {
    leaves: [Node<'a>; 2],
    /// The size of the first `n` cells and their slots without prefix compression, for each `n`.
    whole_bytes: Vec<usize>,
}

impl<'a> LeafPair<'a> {
    pub(super) fn new(pages: &'a [PageBytes; 2]) -> Self {
        let [Some(left), Some(right)] = pages.each_ref().map(Node::new) else {
            unreachable!("both leaves must be valid tree pages")
        };
        let mut pair = LeafPair {
            leaves: [left, right],
            whole_bytes: vec![0],
        };
        for at in 0..pair.count() {
            let bytes = pair.whole_bytes[at] + pair.cell(at).size_with_prefix(0);
            pair.whole_bytes.push(bytes);
        }
        pair
    }

    /// The number of cells in the left leaf.
    pub(super) fn boundary(&self) -> usize {
        self.leaves[0].count()
    }

    pub(super) fn count(&self) -> usize {
        self.leaves[0].count() + self.leaves[1].count()
    }

    /// The leaf of a cell, and its index there.
    fn locate(&self, at: usize) -> (Node<'a>, usize) {
        match at.checked_sub(self.boundary()) {
            None => (self.leaves[0], at),
            Some(at) => (self.leaves[1], at),
        }
    }

    fn cell(&self, at: usize) -> MovedCell<'a> {
        let (leaf, index) = self.locate(at);
        leaf.moved_cell(index)
    }
}

/// The number of values in `0..end` for which `holds` is true, given that they come first.
pub(super) fn count_while(end: usize, holds: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, end);
    while low < high {
        let middle = low.midpoint(high);
        if holds(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

impl Editor<'_> {
    /// Tries to make space for `added` bytes in the leaf of `path`, by evening it out with a sibling that is in memory.
    pub(super) fn balance(&mut self, path: &mut TreePath, added: usize) {
        // The leaf can be split instead, and that reports any error that concerns the insertion.
        let _ = self.try_balance(path, added);
    }

    fn try_balance(&mut self, path: &mut TreePath, added: usize) -> Outcome<()> {
        let Some(sibling) = self.emptier_sibling(path)? else {
            return Ok(());
        };
        let right = sibling.max(path.steps[1].index);
        let pages = self.copy_pair(path, right)?;
        let pair = LeafPair::new(&pages);
        let (boundary, count) = (pair.boundary(), pair.count());
        // The boundary after this many cells have moved, and the cells that the giver and the receiver then have.
        let after = |moved: usize| {
            if sibling == right {
                let at = boundary - moved;
                (at, 0..at, at..count)
            } else {
                let at = boundary + moved;
                (at, at..count, 0..at)
            }
        };
        let moved = count_while(after(0).1.len() - 1, |before| {
            let (_, giver, receiver) = after(before + 1);
            let limit = self.leaf_bytes(&pair, giver).saturating_add(added);
            self.leaf_bytes(&pair, receiver) <= limit.min(CAPACITY)
        });
        self.move_boundary(path, right, &pair, after(moved).0)
    }

    /// The parent of the leaf of `path`, which must not be the root.
    pub(super) fn staged_parent(&self, path: &TreePath) -> Outcome<Node<'_>> {
        let reference = Reference {
            page: path.steps[1].page,
            ..Reference::default()
        };
        open_staged(self.workspace, &reference, self.tree, 1)
    }

    /// The index in the parent of the adjacent leaf with the most free space, if that is enough.
    fn emptier_sibling(&self, path: &TreePath) -> Outcome<Option<usize>> {
        if path.top == 0 {
            return Ok(None);
        }
        let (parent, pages) = (self.staged_parent(path)?, self.workspace.pages());
        let index = path.steps[1].index;
        let siblings = [index.wrapping_sub(1), index + 1].map(|sibling| {
            let reference = parent.inner_cell(sibling)?.child;
            pages.is_present(reference.page).then_some(())?;
            let leaf = open(&pages, &reference, self.tree, 0).ok()?;
            Some((leaf.free_bytes(), sibling))
        });
        let best = siblings.into_iter().flatten().max();
        Ok(best.and_then(|(free, sibling)| (free >= MIN_FREE_BYTES).then_some(sibling)))
    }

    /// Stages and copies children `right - 1` and `right` of the parent on `path`.
    pub(super) fn copy_pair(&mut self, path: &TreePath, right: usize) -> Outcome<[PageBytes; 2]> {
        let parent = self.staged_parent(path)?;
        let children = [child(&parent, right - 1)?, child(&parent, right)?];
        let mut copy = |child: &Reference| -> Outcome<PageBytes> {
            self.workspace.stage(child)?;
            Ok(*open_staged(self.workspace, child, self.tree, 0)?.page())
        };
        Ok([copy(&children[0])?, copy(&children[1])?])
    }

    /// The size of a leaf with these cells of the pair.
    pub(super) fn leaf_bytes(&self, pair: &LeafPair<'_>, cells: Range<usize>) -> usize {
        let (first, last) = (pair.cell(cells.start), pair.cell(cells.end - 1));
        let has_key_runs = || cells.clone().any(|at| pair.cell(at).has_key_run());
        let key_prefix = self.key_prefix_for(first.key(), last.key(), has_key_runs);
        // In a corrupt file the two leaves may be out of order.
        let mut middle = (pair.boundary() - 1..=pair.boundary()).filter(|at| cells.contains(at));
        if !middle.all(|at| key_prefix.is_prefix_of(pair.cell(at).key())) {
            return usize::MAX;
        }
        let whole = pair.whole_bytes[cells.end] - pair.whole_bytes[cells.start];
        key_prefix.leaf_bytes(cells.len(), whole)
    }

    /// The shortest key that separates the cells before `at` from the others.
    fn separator_at(&self, pair: &LeafPair<'_>, at: usize) -> Outcome<Vec<u8>> {
        let ((leaf, low), (_, high)) = (pair.locate(at - 1), pair.locate(at));
        let Some((low, high)) = leaf.key(low).zip(leaf.key(high)) else {
            return Err(malformed(&leaf, "a cell is malformed").into());
        };
        let mut separator = leaf.key_prefix().to_vec();
        shortest_separator(&self.workspace.pages(), &low, &high, &mut separator)?;
        Ok(separator)
    }

    /// Redistributes the pair's cells so that `boundary` of them are in the left leaf. The pair is children `right - 1` and `right`
    /// of the parent on `path`. Does nothing unless the leaves and their new separator fit. Afterwards `path` is invalid.
    pub(super) fn move_boundary(
        &mut self,
        path: &mut TreePath,
        right: usize,
        pair: &LeafPair<'_>,
        boundary: usize,
    ) -> Outcome<()> {
        let halves = [0..boundary, boundary..pair.count()];
        let fits = |cells: &Range<usize>| self.leaf_bytes(pair, cells.clone()) <= CAPACITY;
        if boundary == pair.boundary() || !halves.iter().all(fits) {
            return Ok(());
        }
        let separator = self.separator_at(pair, boundary)?;
        let separator_pages = self.key_pages(&separator);
        let parent = self.staged_parent(path)?;
        let (Some(old), Some(old_cell)) = (parent.inner_cell(right), parent.cell(right)) else {
            return Err(malformed(&parent, "a cell is malformed").into());
        };
        let key_bytes = match separator_pages {
            0 => separator.len(),
            _ => LONG_KEY_STORED_BYTES + REFERENCE_BYTES,
        };
        if INNER_KEY + key_bytes > old_cell.len() + parent.free_bytes() {
            return Ok(());
        }
        let old_run = old.key.run;
        let runs = [separator_pages, 0, 0];
        self.workspace
            .check_space_with_runs(path.top as u64 + 2, runs, self.from_reserve)?;

        self.make_writable(path);
        let parent = path.steps[1].page;
        let [left_cells, right_cells] = halves;
        let [left, child] =
            [(right - 1, left_cells), (right, right_cells)].map(|(index, cells)| {
                let page = self.edit(parent).child(index).page;
                let page = self.workspace.writable(page);
                self.rebuild_leaf(page, cells, |at| pair.cell(at));
                self.new_reference(page)
            });
        let (key, mut cell) = (self.create_key(&separator), Vec::new());
        InnerCell { child, key }.encode(&mut cell);
        let mut parent = self.edit(parent);
        parent.set_child(right - 1, &left);
        parent.remove(right);
        parent.insert(right, key.stored, &cell, false);
        self.free_run(old_run);
        Ok(())
    }
}
