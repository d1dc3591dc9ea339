//! Path hints: the writer remembers where it found recent keys, so that reading and then writing a key takes one search.
//!
//! A hint holds the index of the cell that the search chose at each level. It is never invalidated. Instead, the leaf to which it
//! leads must prove it right: that leaf holds the key, or keys on both sides of it. Otherwise the caller searches from the root.

use super::descent::{Step, leaf_with, matching_node};
use super::root::TreeRoot;
use super::search::find;
use crate::checksum::xxh3_64_with_seed;
use crate::pages::node::Node;
use crate::pages::{Outcome, PageBytes, Pages, Reference};
use std::cell::Cell;
use std::cmp::Ordering;

/// A tree with more levels does not use hints.
const HINT_LEVELS: usize = 6;

/// The number of hints that are kept. It far exceeds the number of interleaved searches, so that their hints seldom collide.
const HINT_SLOTS: usize = 256;

/// The probable cell index at each level. Element 0 is for the leaf. An index that is too large means the last cell.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Hint([u16; HINT_LEVELS]);

/// The position of a key in the leaf that covers it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position<'a> {
    pub(crate) leaf: Node<'a>,
    /// As returned by [`find`].
    pub(crate) found: Result<usize, usize>,
}

/// Where a hint has led.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HintedPosition<'a> {
    pub(crate) position: Position<'a>,
    /// Whether the leaf is the last one of its tree.
    pub(crate) is_rightmost: bool,
}

/// The tree in which a key is searched.
#[derive(Clone, Copy)]
pub(crate) struct SearchedTree<'t, 'a> {
    pub(crate) pages: &'t Pages<'a>,
    pub(crate) root: &'t TreeRoot,
    pub(crate) id: u8,
}

impl Hint {
    /// The end of the tree.
    pub(crate) const END: Hint = Hint([u16::MAX; HINT_LEVELS]);

    pub(crate) fn set(&mut self, level: u8, index: usize) {
        if let Some(slot) = self.0.get_mut(usize::from(level)) {
            *slot = index as u16;
        }
    }

    /// Follows the hint through the pages that `page_of` returns, and passes each step to `visit`. Returns `None` unless the leaf
    /// proves that it covers `key`; the caller's own search then reports any error.
    #[inline]
    pub(crate) fn follow<'a>(
        &self,
        tree: SearchedTree<'_, 'a>,
        key: &[u8],
        page_of: impl Fn(&Reference) -> Option<&'a PageBytes>,
        mut visit: impl FnMut(u8, Step),
    ) -> Option<HintedPosition<'a>> {
        let mut reference = tree.root.reference;
        let mut is_rightmost = true;
        for level in (0..=tree.root.level).rev() {
            let hinted = usize::from(*self.0.get(usize::from(level))?);
            let node = matching_node(page_of(&reference)?, reference.page, tree.id, level)?;
            let page = reference.page;
            let last = node.count() - 1;
            let index = hinted.min(last);
            visit(level, Step { page, index });
            if level > 0 {
                is_rightmost &= index == last;
                reference = node.inner_cell(index)?.child;
                continue;
            }

            let found = match compare_with_cell(key, &node, index) {
                Some(Ordering::Equal) => Ok(index),
                Some(Ordering::Greater) if index == last => Err(node.count()),
                _ => find(&node, key, tree.pages).ok()?,
            };

            // A new key that sorts before or after all keys of the leaf may belong in a sibling. Only the last leaf is sure to cover
            // the keys after its own.
            let is_covered = match found {
                Ok(_) => true,
                Err(index) => index > 0 && (index <= last || is_rightmost),
            };
            let position = Position { leaf: node, found };
            return is_covered.then_some(HintedPosition {
                position,
                is_rightmost,
            });
        }
        None
    }
}

/// `None` if the cell has a long key, or if `key` lacks the leaf's key prefix.
#[inline]
pub(super) fn compare_with_cell(key: &[u8], leaf: &Node<'_>, index: usize) -> Option<Ordering> {
    Some(leaf.strip_key_prefix(key)?.cmp(leaf.short_key(index)?))
}

/// The hints of recent keys, in a direct-mapped cache.
#[derive(Debug)]
pub(crate) struct Hints {
    /// Each hint with a part of its key's hash.
    slots: Box<[Cell<(u32, Hint)>; HINT_SLOTS]>,
}

impl Default for Hints {
    fn default() -> Self {
        let slots = Box::new(std::array::from_fn(|_| Cell::default()));
        Hints { slots }
    }
}

impl Hints {
    #[inline]
    fn slot(&self, tree: u8, key: &[u8]) -> (&Cell<(u32, Hint)>, u32) {
        let hash = xxh3_64_with_seed(key, tree.into());
        (&self.slots[hash as usize % HINT_SLOTS], (hash >> 32) as u32)
    }

    /// The hint for `key`, if there is one.
    #[inline]
    pub(crate) fn get(&self, tree: u8, key: &[u8]) -> Option<Hint> {
        let (slot, tag) = self.slot(tree, key);
        Some(slot.get().1).filter(|_| slot.get().0 == tag)
    }

    pub(crate) fn set(&self, tree: u8, key: &[u8], hint: Hint) {
        let (slot, tag) = self.slot(tree, key);
        slot.set((tag, hint));
    }

    /// Finds `key` through its hint, or else searches for it and keeps a hint. Returns `None` if the tree is empty.
    #[inline]
    pub(crate) fn find<'a>(
        &self,
        tree: SearchedTree<'_, 'a>,
        key: &[u8],
    ) -> Outcome<Option<Position<'a>>> {
        let SearchedTree { pages, root, id } = tree;
        let (slot, tag) = self.slot(id, key);
        let (stored_tag, mut hint) = slot.get();
        let page_of = |reference: &Reference| pages.page(reference).ok();
        if stored_tag == tag
            && !root.is_empty()
            && let Some(hinted) = hint.follow(tree, key, page_of, |_, _| {})
        {
            return Ok(Some(hinted.position));
        }

        let visit = |level, index| hint.set(level, index);
        let Some(leaf) = leaf_with(pages, root, id, key, visit)? else {
            return Ok(None);
        };
        let found = find(&leaf, key, pages)?;
        hint.set(0, found.unwrap_or_else(|index| index));
        slot.set((tag, hint));
        Ok(Some(Position { leaf, found }))
    }
}
