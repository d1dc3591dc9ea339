//! Background scrubbing of cached pages, to detect corruption before a read encounters it.

use super::descent::DEPTH_LIMIT;
use super::reader::Reader;
use super::search::malformed;
use super::view::sealed::Rooted;
use crate::pages::cell::{CellBlob, RunShape};
use crate::pages::node::Node;
use crate::pages::{Corruption, Outcome, PageAccessError, Pages, Reference, TreeId};

/// Skipping this many references to uncached pages takes about as long as verifying one page. Skipped references count against the
/// budget, because a file may have a million uncached pages.
const SKIPS_PER_PAGE: usize = 32;

/// Cycles through all trees and verifies each cached page against the checksum in its parent. It never reads from disk.
///
/// Its position consists of cell indexes rather than keys. If a tree changes during a round, some pages may be skipped or verified
/// twice. This is acceptable because every round walks all trees again.
#[derive(Debug)]
pub struct Scrub {
    reader: Reader,
    /// The index of the current tree.
    tree: usize,
    /// The cell at which the scrub resumes, for each level.
    cells: [usize; DEPTH_LIMIT],
    /// Budget overrun of an earlier step, which is charged to later steps. A step can overrun because a long value is always
    /// verified as a whole.
    budget_overrun: usize,
}

/// One step of the walk.
struct Step<'a> {
    pages: Pages<'a>,
    cells: &'a mut [usize; DEPTH_LIMIT],
    /// The remaining budget. Verifying one page costs [`SKIPS_PER_PAGE`].
    budget: usize,
    budget_overrun: &'a mut usize,
}

impl Scrub {
    /// Creates a scrubber for the roots that `reader` sees.
    #[must_use]
    pub fn new(reader: Reader) -> Scrub {
        Scrub {
            reader,
            tree: 0,
            cells: [0; DEPTH_LIMIT],
            budget_overrun: 0,
        }
    }

    /// Verifies `limit` more pages on average. Returns true at the end of a round.
    ///
    /// # Errors
    /// A page is corrupt. The member must stop.
    pub fn step(&mut self, limit: usize) -> Result<bool, Corruption> {
        let step_budget = limit.max(1) * SKIPS_PER_PAGE;
        let budget = step_budget.saturating_sub(self.budget_overrun);
        self.budget_overrun = self.budget_overrun.saturating_sub(step_budget);
        if budget == 0 {
            return Ok(false);
        }
        loop {
            match self.walk(budget) {
                Ok(is_round_complete) => return Ok(is_round_complete),
                Err(PageAccessError::NeedPages(faults)) => {
                    self.reader.space().find_corruption(&faults)?
                }
                Err(PageAccessError::Damage(corruption)) => return Err(*corruption),
                Err(stop) => unreachable!("unexpected error from a page read: {stop}"),
            }
        }
    }

    fn walk(&mut self, mut budget: usize) -> Outcome<bool> {
        let view = self.reader.view();
        while let Some(tree) = TreeId::ALL.get(self.tree) {
            let root = view.tree_root(*tree);
            let mut step = Step {
                pages: view.pages(),
                cells: &mut self.cells,
                budget,
                budget_overrun: &mut self.budget_overrun,
            };
            if !root.is_empty() && !step.page(&root.reference, usize::from(root.level))? {
                return Ok(false);
            }
            budget = step.budget;
            self.tree += 1;
            self.cells = [0; DEPTH_LIMIT];
        }
        self.tree = 0;
        Ok(true)
    }
}

impl Step<'_> {
    /// Verifies a page and its subtree, starting at the saved position. Returns whether the subtree is finished.
    fn page(&mut self, reference: &Reference, level: usize) -> Outcome<bool> {
        // The subtree of an uncached page is skipped. Its pages are verified when they are read.
        let Some(bytes) = self.pages.inspect(reference, 1)? else {
            self.spend(1);
            return Ok(true);
        };
        let node = bytes.first_chunk().and_then(Node::new);
        let Some(node) = node.filter(|node| usize::from(node.level()) == level) else {
            return Err(Corruption::malformed(
                reference.page,
                "the page does not match its reference",
            )
            .into());
        };
        while self.cells[level] < node.count() {
            if self.budget == 0 {
                return Ok(false);
            }
            if level == 0 {
                self.record(&node)?;
            } else if !self.child(&node, level)? {
                return Ok(false);
            }
            self.cells[..level].fill(0);
            self.cells[level] += 1;
        }
        // Only a leaf is charged as a whole page. Inner pages are charged little, because every step has to revisit them on the way
        // to its leaves.
        self.spend(if level == 0 { SKIPS_PER_PAGE } else { 1 });
        Ok(true)
    }

    fn spend(&mut self, amount: usize) {
        *self.budget_overrun += amount.saturating_sub(self.budget);
        self.budget = self.budget.saturating_sub(amount);
    }

    fn child(&mut self, node: &Node<'_>, level: usize) -> Outcome<bool> {
        let Some(cell) = node.inner_cell(self.cells[level]) else {
            return Err(malformed(node, "a cell is malformed").into());
        };
        if !self.page(&cell.child, level - 1)? {
            return Ok(false);
        }
        // Verify a long separator key only after its child. The key may use up a whole step's budget, and every step must make
        // progress.
        if let Some(key) = &cell.key.run {
            self.verify_overflow_pages(key)?;
        }
        Ok(true)
    }

    fn record(&mut self, leaf: &Node<'_>) -> Outcome<()> {
        let Some(cell) = leaf.leaf_cell(self.cells[0]) else {
            return Err(malformed(leaf, "a cell is malformed").into());
        };
        if let Some(key) = &cell.key.run {
            self.verify_overflow_pages(key)?;
        }
        if let CellBlob::Run(blob) = &cell.blob {
            self.verify_overflow_pages(blob)?;
        }
        Ok(())
    }

    fn verify_overflow_pages(&mut self, reference: &Reference) -> Outcome<()> {
        let count = RunShape::of(reference).pages;
        let is_present = self.pages.inspect(reference, count)?.is_some();
        self.spend(if is_present {
            usize::from(count) * SKIPS_PER_PAGE
        } else {
            1
        });
        Ok(())
    }
}
