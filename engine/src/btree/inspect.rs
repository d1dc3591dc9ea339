//! Visits a tree page by page in key order, for inspection tools. Corrupt pages are reported and skipped.

use super::descent::open;
use super::record::Entry;
use super::search::malformed;
use super::store::Store;
use super::view::sealed::Rooted;
use crate::pages::node::Node;
use crate::pages::{
    Corruption, Outcome, PageAccessError, PageNumber, PageSpace, Reference, TreeId, header,
    validate_tree_page,
};

/// Information about one inspected page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectedPage {
    /// The page number.
    pub page: PageNumber,
    /// The level in the tree, 0 for a leaf.
    pub level: u8,
    /// The number of records or children.
    pub cells: usize,
    /// The number of records in its subtree that are marked as live, according to its parent.
    pub live: u64,
    /// The generation of the checkpoint that wrote it, or 0 if it has not been written.
    pub generation: u64,
    /// The corruption found in the page, if any. Its subtree is then skipped.
    pub damage: Option<Corruption>,
}

/// A depth-first traversal of a tree's pages. It holds a few hundred pending references per level.
#[derive(Debug)]
pub struct TreeInspector {
    tree: TreeId,
    /// A stack of the pages still to visit, with their levels.
    pages_to_visit: Vec<(Reference, u8)>,
}

impl TreeInspector {
    /// Starts at the root of `tree`.
    #[must_use]
    pub fn new(store: &Store, tree: TreeId) -> Self {
        let root = store.tree_root(tree);
        let pages_to_visit = if root.is_empty() {
            Vec::new()
        } else {
            vec![(root.reference, root.level)]
        };
        TreeInspector {
            tree,
            pages_to_visit,
        }
    }

    /// Inspects the next page and, if it is a leaf, passes its records to `record`. Returns `None` after the last page. May block
    /// on disk reads.
    pub fn next(
        &mut self,
        store: &mut Store,
        record: &mut dyn FnMut(&Entry<'_>, &PageSpace),
    ) -> Option<InspectedPage> {
        // Allow the pages visited so far to be evicted.
        store.unpin();
        let (reference, level) = self.pages_to_visit.pop()?;
        let mut seen = InspectedPage {
            page: reference.page,
            level,
            cells: 0,
            live: reference.amount,
            generation: reference.generation.0,
            damage: None,
        };
        seen.damage = self.inspect(store, &reference, &mut seen, record).err();
        Some(seen)
    }

    fn inspect(
        &mut self,
        store: &Store,
        reference: &Reference,
        seen: &mut InspectedPage,
        record: &mut dyn FnMut(&Entry<'_>, &PageSpace),
    ) -> Result<(), Corruption> {
        let (pages, space, tree) = (store.pages(), &**store.space(), self.tree as u8);
        let node: Node<'_> = blocking_read(space, || open(&pages, reference, tree, seen.level))?;
        seen.cells = node.count();
        seen.generation = header::generation(node.page()).0;
        validate_tree_page(node.page()).map_err(|what| malformed(&node, what))?;
        let corrupt = || malformed(&node, "a cell is malformed");
        if seen.level == 0 {
            for index in 0..node.count() {
                let found = Entry::of(&pages, &node, index).ok_or_else(corrupt)?;
                record(&found, space);
            }
            return Ok(());
        }
        for index in (0..node.count()).rev() {
            let child = node.inner_cell(index).ok_or_else(corrupt)?.child;
            self.pages_to_visit.push((child, seen.level - 1));
        }
        Ok(())
    }
}

/// Retries a read until all the pages that it needs are loaded. May block on disk reads.
///
/// # Errors
/// A page is corrupt.
pub fn blocking_read<T>(space: &PageSpace, read: impl Fn() -> Outcome<T>) -> Result<T, Corruption> {
    match space.with_pages(read) {
        Ok(found) => Ok(found),
        Err(PageAccessError::Damage(damage)) => Err(*damage),
        Err(stop) => unreachable!("unexpected error from a page read: {stop}"),
    }
}
