//! Looks up many keys of one tree together.
//!
//! The search *guesses* each key's cell from the slots on its path, starting with those that the previous key followed. A cell that
//! holds the key proves the guess right, and any other outcome leads to an ordinary lookup. Each stage (find the leaf, find the slot,
//! read the cell) runs for all keys before the next, so that their CPU cache misses overlap.

use super::descent::{DEPTH_LIMIT, matching_node};
use super::record::Record;
use super::root::TreeRoot;
use super::search::{find, likely_child, likely_index};
use super::view::View;
use crate::pages::node::Node;
use crate::pages::{Outcome, PageBytes, PageNumber, Pages, TreeId, prefetch_lines};

/// The number of keys to look up together. Their cells must stay in the CPU's first-level cache until they are used.
pub(crate) const BATCH_KEYS: usize = 32;

/// The header and the slots of a typical leaf.
const LEAF_HEAD_BYTES: usize = 256;

/// The key and the inline part of a typical cell.
const CELL_HEAD_BYTES: usize = 128;

/// Looks up the key of each item, and passes the results to `found` in order. An error affects only the items that cause it.
pub(crate) fn get_batch<'v, T, K: AsRef<[u8]>>(
    view: &'v impl View,
    tree: TreeId,
    items: &[T],
    key_of: impl Fn(&T) -> K,
    mut found: impl FnMut(&T, Outcome<Option<Record<'v>>>),
) {
    if items.len() <= 1 {
        for item in items {
            found(item, view.get(tree, key_of(item).as_ref()));
        }
        return;
    }

    let pages = view.pages();
    let mut path = Path::new(pages, view.tree_root(tree), tree as u8);
    let mut keys = Vec::with_capacity(BATCH_KEYS);
    for items in items.chunks(BATCH_KEYS) {
        keys.clear();
        keys.extend(items.iter().map(&key_of));

        let mut leaves = [None; BATCH_KEYS];
        for (leaf, key) in leaves.iter_mut().zip(&keys) {
            *leaf = path.likely_leaf(key.as_ref());
        }

        let (mut cells, mut next) = ([None; BATCH_KEYS], 0);
        for ((cell, leaf), key) in cells.iter_mut().zip(&leaves).zip(&keys) {
            let Some(leaf) = leaf.and_then(|leaf| leaf.open(tree as u8, 0)) else {
                continue;
            };
            // Within a leaf, keys are most often wanted in the order in which they were written.
            let index = likely_index(&leaf, key.as_ref(), next);
            let bytes = leaf.cell(index).unwrap_or_default();
            prefetch_lines(&bytes[..bytes.len().min(CELL_HEAD_BYTES)]);
            (*cell, next) = (Some((leaf, index)), index + 1);
        }

        for ((cell, key), item) in cells.iter().zip(&keys).zip(items) {
            let key = key.as_ref();
            if let Some((leaf, guess)) = cell
                && let Some(index) = confirm(&pages, leaf, *guess, key)
                && let Some(record) = Record::of(&pages, leaf, index)
            {
                found(item, Ok(Some(record)));
            } else {
                found(item, view.get(tree, key));
            }
        }
    }
}

/// The index of `key`, if it is in `leaf`. `guess` is tried first.
#[inline(always)]
fn confirm(pages: &Pages<'_>, leaf: &Node<'_>, guess: usize, key: &[u8]) -> Option<usize> {
    match leaf.short_key(guess) {
        Some(own) if own == key && leaf.key_prefix().is_empty() => Some(guess),
        _ => find(leaf, key, pages).ok()?.ok(),
    }
}

/// A page that has not been read yet, and the number that it must have.
#[derive(Clone, Copy)]
struct UnreadPage<'v>(&'v PageBytes, PageNumber);

impl<'v> UnreadPage<'v> {
    #[inline]
    fn open(self, tree: u8, level: u8) -> Option<Node<'v>> {
        matching_node(self.0, self.1, tree, level)
    }
}

/// An inner page, and the child that the last search there has chosen.
#[derive(Clone, Copy)]
struct Turn<'v> {
    node: Node<'v>,
    index: usize,
    child: UnreadPage<'v>,
}

/// The path of the previous key.
struct Path<'v> {
    pages: Pages<'v>,
    root: Option<UnreadPage<'v>>,
    root_level: u8,
    tree: u8,
    /// Element 0 is the parent of the leaf.
    turns: [Option<Turn<'v>>; DEPTH_LIMIT],
}

impl<'v> Path<'v> {
    fn new(pages: Pages<'v>, root: TreeRoot, tree: u8) -> Self {
        let page = (!root.is_empty()).then(|| pages.page(&root.reference).ok());
        Self {
            pages,
            root: page
                .flatten()
                .map(|page| UnreadPage(page, root.reference.page)),
            root_level: root.level,
            tree,
            turns: [None; DEPTH_LIMIT],
        }
    }

    /// Guesses and prefetches the leaf that holds `key`. Returns `None` if a page is missing or corrupt.
    #[inline]
    fn likely_leaf(&mut self, key: &[u8]) -> Option<UnreadPage<'v>> {
        let mut page = self.root?;
        for level in (0..self.root_level).rev() {
            let turn = self.turns.get_mut(usize::from(level))?;
            let last = turn.filter(|last| std::ptr::eq(last.node.page(), page.0));
            let node = match last {
                Some(last) => last.node,
                None => page.open(self.tree, level + 1)?,
            };

            let guess = last.map_or(0, |last| last.index);
            let index = likely_child(&node, key, guess, &self.pages)?;
            page = match last {
                Some(last) if last.index == index => last.child,
                _ => {
                    let reference = node.inner_cell(index)?.child;
                    let child = UnreadPage(self.pages.page(&reference).ok()?, reference.page);
                    prefetch_lines(&child.0[..LEAF_HEAD_BYTES]);
                    *turn = Some(Turn { node, index, child });
                    child
                }
            };
        }
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::view::sealed::Rooted as _;
    use crate::btree::{Store, StoreOptions};
    use reeve_random::SplitMix64;

    /// The trees have up to four levels. Half of the keys are absent, and batches range from one leaf to the whole tree.
    #[test]
    fn a_batch_finds_what_single_lookups_find() {
        let mut random = SplitMix64::new(1);
        for (records, padding) in [(0, 0), (1, 0), (3000, 0), (3000, 600)] {
            let key = |number: u64| format!("{}{number:06}", "-".repeat(padding));
            let mut store = Store::in_memory(StoreOptions::default());
            for number in 0..records {
                let key = key(2 * (number * 1543 % records) + 1);
                let (key, blob) = (key.as_bytes(), [0; 300]);
                let inserted = store.insert(TreeId::Facts, key, key, Some(&blob), true);
                inserted.unwrap();
            }
            for round in 0..600 {
                let first = random.draw() % (2 * records + 2);
                let number = |index| match round % 4 {
                    0 => first + index,
                    1 => first + 2 * index,
                    2 => first + random.draw() % 200,
                    _ => random.draw() % 7000,
                };
                let keys: Vec<_> = (0..round % 41).map(number).map(key).collect();
                let mut rest = keys.iter();
                get_batch(&store, TreeId::Facts, &keys, String::clone, |key, found| {
                    let expected = store.get(TreeId::Facts, key.as_bytes()).unwrap();
                    let [found, expected] =
                        [found.unwrap(), expected].map(|record| Some(record?.inline()));
                    assert_eq!((Some(key), found), (rest.next(), expected));
                });
                assert_eq!(rest.next(), None);
            }
        }
    }

    /// Consecutive revisions must not need the ordinary lookup. Large transactions give many slots the same head, and a jump makes
    /// the guesses wrong, neither of which may change a result.
    #[test]
    fn guesses_are_right_for_consecutive_revisions_and_harmless_for_others() {
        let consecutive = |number: u128| number << 64;
        let transactions = |number: u128| (number / 100) << 64 | (number % 100);
        let jumps = |number: u128| ((number / 5990) << 40 | (number % 5990)) << 64;
        let histories: [fn(u128) -> u128; 3] = [consecutive, transactions, jumps];

        for (revision, right_share) in histories.into_iter().zip([1.0, 1.0, 0.9]) {
            let tree = TreeId::Revisions;
            let mut keys: Vec<_> = (0..6000).map(|at| revision(at).to_be_bytes()).collect();
            let mut store = Store::in_memory(StoreOptions::default());
            for key in &keys {
                store.insert(tree, key, key, Some(&[0; 300]), true).unwrap();
            }
            let mut random = SplitMix64::new(2);
            keys[3000..].sort_by_cached_key(|_| random.draw());

            get_batch(&store, tree, &keys, Clone::clone, |key, found| {
                assert_eq!(found.unwrap().unwrap().inline(), key);
            });

            let pages = store.pages();
            let mut path = Path::new(pages, store.tree_root(tree), tree as u8);
            let right = keys.iter().filter(|key| {
                let leaf = path.likely_leaf(*key).unwrap().open(tree as u8, 0);
                confirm(&pages, &leaf.unwrap(), 0, *key).is_some()
            });
            assert!(right.count() as f64 >= right_share * keys.len() as f64);
        }
    }
}
