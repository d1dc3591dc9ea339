//! The read interface that readers and the writer share.

use super::count;
use super::cursor::Cursor;
use super::descent::leaf;
use super::record::Record;
use super::root::TreeRoot;
use super::search::{find, malformed};
use crate::pages::node::Node;
use crate::pages::{Outcome, Pages, TreeId};

/// The internals of a view. The module is private, so that only this crate can implement [`View`].
pub(crate) mod sealed {
    use super::{Pages, TreeId, TreeRoot};

    /// Access to one state of all trees: their root pages and the pages below them.
    pub trait Rooted {
        fn pages(&self) -> Pages<'_>;
        fn tree_root(&self, tree: TreeId) -> TreeRoot;
        fn has_key_prefixes(&self) -> bool;
        fn has_packed_values(&self) -> bool;
        fn has_dense_layout(&self) -> bool;
    }
}

/// A consistent view of all trees.
///
/// Implemented by [`ReadView`](super::ReadView) (a published state, on any thread) and by [`Store`](super::Store) (the writer's
/// working root, including unpublished changes). A method that fails has no effect. Returned data borrows from the view.
#[allow(private_bounds)]
pub trait View: sealed::Rooted {
    /// The record under `key`.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    fn get(&self, tree: TreeId, key: &[u8]) -> Outcome<Option<Record<'_>>> {
        let pages = self.pages();
        let Some(leaf) = leaf(&pages, &self.tree_root(tree), tree as u8, key)? else {
            return Ok(None);
        };
        found_record(&pages, &leaf, find(&leaf, key, &pages)?)
    }

    /// Creates a cursor that is not positioned yet.
    fn cursor(&self, tree: TreeId) -> Cursor<'_> {
        Cursor::new(self.pages(), self.tree_root(tree), tree as u8)
    }

    /// The number of live records with keys in `from..to`. `None` means no upper bound. It costs two descents from the root to a
    /// leaf.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    fn count_live(&self, tree: TreeId, from: &[u8], to: Option<&[u8]>) -> Outcome<u64> {
        count::count_live(&self.pages(), &self.tree_root(tree), tree as u8, from, to)
    }

    /// The number of leaves that cover `from..to`. `None` means no upper bound. Reads only inner pages, and stops counting soon
    /// after `limit`.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    fn count_leaves(
        &self,
        tree: TreeId,
        from: &[u8],
        to: Option<&[u8]>,
        limit: u64,
    ) -> Outcome<u64> {
        let (pages, root) = (self.pages(), self.tree_root(tree));
        count::count_leaves(&pages, &root, tree as u8, from, to, limit)
    }
}

/// The record that a search of `leaf` has found, if any.
#[inline]
pub(super) fn found_record<'a>(
    pages: &Pages<'a>,
    leaf: &Node<'a>,
    found: Result<usize, usize>,
) -> Outcome<Option<Record<'a>>> {
    let Ok(index) = found else {
        return Ok(None);
    };
    let record = Record::of(pages, leaf, index);
    Ok(Some(
        record.ok_or_else(|| malformed(leaf, "a cell is malformed"))?,
    ))
}
