//! Verifies the structure of whole trees.

use super::descent::open;
use super::inspect::blocking_read;
use super::run;
use super::search::malformed;
use super::store::Store;
use super::view::sealed::Rooted;
use crate::pages::cell::{CellBlob, CellKey, RunShape};
use crate::pages::header::{self, KIND_BLOB, KIND_KEY};
use crate::pages::node::Node;
use crate::pages::{
    Corruption, Outcome, PageNumber, PageSpace, Pages, Reference, TreeId, validate_tree_page,
};
use std::collections::BTreeSet;

/// Statistics collected while verifying all trees.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct TreeStats {
    /// The number of inner pages and leaves.
    pub tree_pages: u64,
    /// The number of overflow pages.
    pub run_pages: u64,
    /// The number of records in all trees.
    pub records: u64,
    /// The number of live records.
    pub live: u64,
    /// Bytes of cells and slots in leaves.
    pub leaf_bytes: u64,
    /// The number of leaves.
    pub leaves: u64,
}

/// A walk in progress.
struct Walk<'a> {
    pages: Pages<'a>,
    space: &'a PageSpace,
    tree: TreeId,
    stats: TreeStats,
    seen: BTreeSet<PageNumber>,
}

/// The key range that a subtree may contain: `from` is inclusive and `to` exclusive.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    from: &'a [u8],
    to: Option<&'a [u8]>,
}

impl Store {
    /// Checks key order, key bounds and record counts in all trees, including unpublished changes. Also checks that no page is used
    /// twice or leaked. It blocks on disk reads and needs memory proportional to the number of pages, so it suits tests, tools and
    /// the startup check of a small store.
    ///
    /// # Errors
    /// The first corruption found.
    ///
    /// # Panics
    /// If pages are marked as used but unreachable.
    pub fn verify(&self) -> Result<TreeStats, Corruption> {
        let (stats, seen) = (TreeStats::default(), BTreeSet::new());
        let (pages, space) = (self.pages(), self.space());
        let mut walk = Walk {
            pages,
            space,
            tree: TreeId::Keys,
            stats,
            seen,
        };
        for tree in TreeId::ALL {
            let root = self.tree_root(tree);
            walk.tree = tree;
            if !root.is_empty() {
                let live = walk.page(
                    &root.reference,
                    root.level,
                    Bounds {
                        from: &[],
                        to: None,
                    },
                )?;
                check_count(&root.reference, live)?;
            }
        }
        let used = self.used_tree_pages();
        let walked = walk.stats.tree_pages + walk.stats.run_pages;
        assert!(
            used == walked,
            "{used} pages are marked as used, {walked} are reachable"
        );
        Ok(walk.stats)
    }
}

fn check_count(reference: &Reference, live: u64) -> Result<(), Corruption> {
    if reference.amount == live {
        return Ok(());
    }
    Err(Corruption::malformed(
        reference.page,
        "the count of live records below it is wrong",
    ))
}

impl<'a> Walk<'a> {
    fn blocking_read<T>(&self, read: impl Fn(&Pages<'a>) -> Outcome<T>) -> Result<T, Corruption> {
        blocking_read(self.space, || {
            read(&self.pages).map_err(|error| error.in_full_scan(self.tree))
        })
    }

    fn mark_seen(&mut self, first: PageNumber, count: u32) -> Result<(), Corruption> {
        for page in first.0..first.0 + count {
            if !self.seen.insert(PageNumber(page)) {
                let what = "referred to twice";
                return Err(Corruption::malformed(PageNumber(page), what));
            }
        }
        Ok(())
    }

    fn check_overflow(&mut self, reference: &Reference, kind: u8) -> Result<&'a [u8], Corruption> {
        let pages = RunShape::of(reference).pages;
        self.mark_seen(reference.page, u32::from(pages))?;
        self.stats.run_pages += u64::from(pages);
        self.blocking_read(|pages| run::read(pages, reference, kind))
    }

    fn key(&mut self, key: &CellKey<'a>) -> Result<&'a [u8], Corruption> {
        match &key.run {
            Some(reference) => self.check_overflow(reference, KIND_KEY),
            None => Ok(key.stored),
        }
    }

    /// Checks a page and its subtree, and returns the number of live records.
    fn page(
        &mut self,
        reference: &Reference,
        level: u8,
        bounds: Bounds<'_>,
    ) -> Result<u64, Corruption> {
        self.mark_seen(reference.page, 1)?;
        self.stats.tree_pages += 1;
        let tree = self.tree as u8;
        let node = self.blocking_read(|pages| open(pages, reference, tree, level))?;
        validate_tree_page(node.page()).map_err(|what| malformed(&node, what))?;
        if level == 0 {
            self.leaf(&node, bounds)
        } else {
            self.inner(&node, level, bounds)
        }
    }

    fn inner(&mut self, node: &Node<'a>, level: u8, bounds: Bounds<'_>) -> Result<u64, Corruption> {
        let mut keys = Vec::new();
        for index in 0..node.count() {
            let cell = node
                .inner_cell(index)
                .ok_or_else(|| malformed(node, "a cell is malformed"))?;
            keys.push(self.key(&cell.key)?);
        }
        let mut live = 0;
        for index in 0..node.count() {
            let from = if index == 0 { bounds.from } else { keys[index] };
            let to = keys.get(index + 1).copied().or(bounds.to);
            if from < bounds.from || to.is_some_and(|to| to <= from) {
                return Err(malformed(node, "its separators are out of bounds"));
            }
            let Some(reference) = node.inner_cell(index).map(|cell| cell.child) else {
                return Err(malformed(node, "a cell is malformed"));
            };
            let below = self.page(&reference, level - 1, Bounds { from, to })?;
            check_count(&reference, below)?;
            live += below;
        }
        Ok(live)
    }

    fn leaf(&mut self, node: &Node<'a>, bounds: Bounds<'_>) -> Result<u64, Corruption> {
        let (mut key, mut last) = (Vec::new(), Vec::new());
        for index in 0..node.count() {
            let cell = node
                .leaf_cell(index)
                .ok_or_else(|| malformed(node, "a cell is malformed"))?;
            key.clear();
            if cell.key.run.is_none() {
                key.extend_from_slice(node.key_prefix());
            }
            key.extend_from_slice(self.key(&cell.key)?);
            if &key[..] < bounds.from || bounds.to.is_some_and(|to| &key[..] >= to) {
                return Err(malformed(node, "a key is out of bounds"));
            }
            if index > 0 && last >= key {
                return Err(malformed(node, "its keys are not in order"));
            }
            std::mem::swap(&mut key, &mut last);
            if let CellBlob::Run(reference) = &cell.blob {
                self.check_overflow(reference, KIND_BLOB)?;
            }
        }
        let live = u64::from(header::live(node.page()));
        self.stats.records += node.count() as u64;
        self.stats.live += live;
        self.stats.leaves += 1;
        self.stats.leaf_bytes += node.used_bytes() as u64;
        Ok(live)
    }
}
