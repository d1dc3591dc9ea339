//! Refills the leaves of the history from which compaction has removed records.
//!
//! History is append-only, so free space inside its leaves is never reused, and two leaves merge only if their records fit in one.
//! Compaction removes records in key order, so when it reaches a leaf it has finished with the previous two. If both of those are
//! dirty anyway, records are moved from the second into the free space of the first.

use super::descent::{TreePath, open_staged};
use super::editor::Editor;
use super::split::shortest_separator;
use crate::pages::cell::{CAPACITY, CellKey, InnerCell};
use crate::pages::node::Node;
use crate::pages::{PageBytes, Reference};

/// A planned move of records to the preceding leaf.
#[derive(Debug)]
struct Move {
    /// The two leaves before the move.
    pages: [PageBytes; 2],
    count: usize,
    /// The separator between them after the move.
    separator: Vec<u8>,
}

impl Editor<'_> {
    /// Moves records between the two leaves that precede the leaf of `path`. The pages on `path` must be writable. At most those
    /// two leaves are copied.
    pub(super) fn refill_leaves(&mut self, path: &TreePath) {
        let parent_step = path.steps[1];
        if path.top == 0 || parent_step.index < 2 {
            return;
        }
        let right = parent_step.index - 1;
        let parent = self.edit(parent_step.page);
        let children = [parent.child(right - 1), parent.child(right)];
        let Some(old) = parent.node().inner_cell(right) else {
            unreachable!("malformed cell in a validated page")
        };
        let available = old.key.stored.len() + parent.node().free_bytes();
        if old.key.run.is_some() {
            return;
        }
        let planned = self.plan_move(&children);
        let Some(planned) = planned.filter(|plan| plan.separator.len() <= available) else {
            return;
        };
        let [left_child, child] = self.apply_move(&planned, &children);
        let key = CellKey {
            stored: &planned.separator,
            run: None,
        };
        let mut cell = Vec::new();
        InnerCell { child, key }.encode(&mut cell);
        let mut parent = self.edit(parent_step.page);
        parent.set_child(right - 1, &left_child);
        parent.remove(right);
        parent.insert(right, key.stored, &cell, false);
    }

    fn plan_move(&self, children: &[Reference; 2]) -> Option<Move> {
        if !children
            .iter()
            .all(|child| self.workspace.is_dirty(child.page))
        {
            return None;
        }
        let left = open_staged(self.workspace, &children[0], self.tree, 0).ok()?;
        let right = open_staged(self.workspace, &children[1], self.tree, 0).ok()?;
        let count = self.fitting_records(&left, &right);
        let (low, high) = (right.key(count.checked_sub(1)?)?, right.key(count)?);
        if low.run.is_some() || high.run.is_some() {
            return None;
        }
        let mut separator = right.key_prefix().to_vec();
        shortest_separator(&self.workspace.pages(), &low, &high, &mut separator).ok()?;
        Some(Move {
            pages: [*left.page(), *right.page()],
            count,
            separator,
        })
    }

    /// How many of the first records of `right` fit into `left`. At least one always stays in `right`.
    fn fitting_records(&self, left: &Node<'_>, right: &Node<'_>) -> usize {
        let first = left.moved_cell(0).key();
        let boundary_cells = [left.moved_cell(left.count() - 1), right.moved_cell(0)];
        let mut uncompressed_bytes = left.whole_bytes();
        let fits = |at: &usize| {
            let cell = right.moved_cell(*at);
            uncompressed_bytes += cell.size_with_prefix(0);
            let key_prefix = self.key_prefix_for(first, cell.key(), || true);
            // In a corrupt file the two leaves may be out of order.
            boundary_cells
                .iter()
                .all(|cell| key_prefix.is_prefix_of(cell.key()))
                && key_prefix.leaf_bytes(left.count() + at + 1, uncompressed_bytes) <= CAPACITY
        };
        (0..right.count() - 1).take_while(fits).count()
    }

    /// Performs the move and returns the references to the two leaves.
    fn apply_move(&mut self, planned: &Move, children: &[Reference; 2]) -> [Reference; 2] {
        let [Some(left), Some(right)] = planned.pages.each_ref().map(Node::new) else {
            unreachable!("both leaves must be valid tree pages")
        };
        let cell = |at: usize| match at.checked_sub(left.count()) {
            None => left.moved_cell(at),
            Some(at) => right.moved_cell(at),
        };
        let (middle, end) = (left.count() + planned.count, left.count() + right.count());
        [(children[0], 0..middle), (children[1], middle..end)].map(|(child, cells)| {
            let page = self.workspace.writable(child.page);
            self.rebuild_leaf(page, cells, cell);
            self.new_reference(page)
        })
    }
}
