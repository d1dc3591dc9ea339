//! Going round over the pages in memory, to find damage before somebody reads it.

use super::descent::DEPTH_LIMIT;
use super::reader::Reader;
use super::search::malformed;
use super::view::sealed::Rooted;
use crate::pages::cell::{CellBlob, RunShape};
use crate::pages::node::Node;
use crate::pages::{Damage, Outcome, Pages, Reference, Stop, TreeId};

/// References to pages that are not in memory, to be passed over in the time that it takes to compare one page: a file may have
/// a million of them.
const ABSENT_PER_PAGE: usize = 32;

/// A walk over all trees that compares each page in memory with the checksum in its parent. It reads nothing from the disk.
///
/// It remembers its place in a tree by counting, not by keys. Where the tree changes meanwhile it passes over some pages, or
/// sees them twice; the next round begins anew.
#[derive(Debug)]
pub struct Scrub {
    reader: Reader,
    /// The tree it is in.
    tree: usize,
    /// At each level, the cell through which it goes on.
    cells: [usize; DEPTH_LIMIT],
    /// What it has done beyond its limits: a long value is compared as a whole, and the next steps make up for that.
    excess: usize,
}

/// One step of the walk.
struct Step<'a> {
    pages: Pages<'a>,
    cells: &'a mut [usize; DEPTH_LIMIT],
    /// What it may still do: each comparison of a page takes [`ABSENT_PER_PAGE`].
    left: usize,
    excess: &'a mut usize,
}

impl Scrub {
    /// A walk over the roots that `reader` sees.
    #[must_use]
    pub fn new(reader: Reader) -> Scrub {
        Scrub {
            reader,
            tree: 0,
            cells: [0; DEPTH_LIMIT],
            excess: 0,
        }
    }

    /// Compares `limit` more pages, on average. True at the end of a round.
    ///
    /// # Errors
    /// A page is not what was written. The member must not go on.
    pub fn step(&mut self, limit: usize) -> Result<bool, Damage> {
        let allowed = limit.max(1) * ABSENT_PER_PAGE;
        let left = allowed.saturating_sub(self.excess);
        self.excess = self.excess.saturating_sub(allowed);
        if left == 0 {
            return Ok(false);
        }
        loop {
            match self.walk(left) {
                Ok(is_round) => return Ok(is_round),
                Err(Stop::NeedPages(faults)) => self.reader.space().find_damage(&faults)?,
                Err(Stop::Damage(damage)) => return Err(*damage),
                Err(stop) => unreachable!("looking at a page cannot answer {stop}"),
            }
        }
    }

    fn walk(&mut self, mut left: usize) -> Outcome<bool> {
        let view = self.reader.view();
        while let Some(tree) = TreeId::ALL.get(self.tree) {
            let root = view.tree_root(*tree);
            let mut step = Step {
                pages: view.pages(),
                cells: &mut self.cells,
                left,
                excess: &mut self.excess,
            };
            if !root.is_empty() && !step.page(&root.reference, usize::from(root.level))? {
                return Ok(false);
            }
            left = step.left;
            self.tree += 1;
            self.cells = [0; DEPTH_LIMIT];
        }
        self.tree = 0;
        Ok(true)
    }
}

impl Step<'_> {
    /// Compares a page and what is below it, from where the walk has come to. Whether that was all.
    fn page(&mut self, reference: &Reference, level: usize) -> Outcome<bool> {
        // What is below a page that is not in memory is compared when somebody comes to it.
        let Some(bytes) = self.pages.inspect(reference, 1)? else {
            self.spend(1);
            return Ok(true);
        };
        let node = bytes.first_chunk().and_then(Node::new);
        let Some(node) = node.filter(|node| usize::from(node.level()) == level) else {
            return Err(
                Damage::malformed(reference.page, "not the page that is referred to").into(),
            );
        };
        while self.cells[level] < node.count() {
            if self.left == 0 {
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
        // Leaves alone count: the way to them is looked at in each step.
        self.spend(if level == 0 { ABSENT_PER_PAGE } else { 1 });
        Ok(true)
    }

    fn spend(&mut self, amount: usize) {
        *self.excess += amount.saturating_sub(self.left);
        self.left = self.left.saturating_sub(amount);
    }

    fn child(&mut self, node: &Node<'_>, level: usize) -> Outcome<bool> {
        let Some(cell) = node.inner_cell(self.cells[level]) else {
            return Err(malformed(node, "a cell contradicts itself").into());
        };
        if !self.page(&cell.child, level - 1)? {
            return Ok(false);
        }
        // Afterwards: a long key may take all that one step may do, and each step has to get further.
        if let Some(key) = &cell.key.run {
            self.run(key)?;
        }
        Ok(true)
    }

    fn record(&mut self, leaf: &Node<'_>) -> Outcome<()> {
        let Some(cell) = leaf.leaf_cell(self.cells[0]) else {
            return Err(malformed(leaf, "a cell contradicts itself").into());
        };
        if let Some(key) = &cell.key.run {
            self.run(key)?;
        }
        if let CellBlob::Run(blob) = &cell.blob {
            self.run(blob)?;
        }
        Ok(())
    }

    fn run(&mut self, reference: &Reference) -> Outcome<()> {
        let count = RunShape::of(reference).pages;
        let is_present = self.pages.inspect(reference, count)?.is_some();
        self.spend(if is_present {
            usize::from(count) * ABSENT_PER_PAGE
        } else {
            1
        });
        Ok(())
    }
}
