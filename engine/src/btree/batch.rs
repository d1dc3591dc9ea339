//! Looks up many keys of one tree together.
//!
//! A key near its predecessor in the batch starts from that key's leaf or the leaf's parent instead of from the root. For scattered
//! keys, each stage (find the leaf, find the slot, read the cell) runs for all keys before the next, so that their CPU cache misses
//! overlap.

use super::descent::{checked_node, child};
use super::record::Record;
use super::root::TreeRoot;
use super::search::{child_index, find, likely_index, malformed};
use super::view::{View, found_record};
use crate::pages::node::Node;
use crate::pages::{Outcome, PageBytes, PageNumber, Pages, TreeId, prefetch_lines};

/// The number of keys to look up together. Their cells must stay in the CPU's first-level cache until they are used.
pub(crate) const BATCH_KEYS: usize = 32;

/// The header and the slots of a typical leaf.
const LEAF_HEAD_BYTES: usize = 256;

/// The key and the inline part of a typical cell.
const CELL_HEAD_BYTES: usize = 128;

/// Looks up the key of each item, and passes the results to `found` in order. An error affects only the items that cause it.
///
/// No key of the tree may be longer than [`KEY_INLINE_LIMIT`](super::KEY_INLINE_LIMIT).
pub(crate) fn get_batch<'v, T, K: AsRef<[u8]>>(
    view: &'v impl View,
    tree: TreeId,
    items: &[T],
    key_of: impl Fn(&T) -> K,
    mut found: impl FnMut(&T, Outcome<Option<Record<'v>>>),
) {
    let root = (items.len() > 1).then(|| view.tree_root(tree));
    let Some(root) = root.filter(|root| !root.is_empty()) else {
        for item in items {
            found(item, view.get(tree, key_of(item).as_ref()));
        }
        return;
    };

    let keys: Vec<K> = items.iter().map(key_of).collect();
    let mut search = BatchSearch {
        pages: view.pages(),
        root,
        tree: tree as u8,
        recent: [None; 2],
    };
    let leaves: Vec<_> = keys.iter().map(|key| search.leaf(key.as_ref())).collect();

    let mut guesses: Vec<Outcome<_>> = Vec::with_capacity(items.len());
    let mut previous: Option<(Node<'v>, usize)> = None;
    for (leaf, key) in leaves.into_iter().zip(&keys) {
        guesses.push(leaf.and_then(|(page, number)| {
            let (leaf, next) = match previous {
                Some((leaf, index)) if std::ptr::eq(leaf.page(), page) => (leaf, index + 1),
                _ => (checked_node(page, number, search.tree, 0)?, 0),
            };
            // Within a leaf, keys are most often wanted in the order in which they were written.
            let index = likely_index(&leaf, key.as_ref(), next);
            let cell = leaf.cell(index).unwrap_or_default();
            prefetch_lines(&cell[..cell.len().min(CELL_HEAD_BYTES)]);
            Ok(*previous.insert((leaf, index)))
        }));
    }

    for ((guess, key), item) in guesses.into_iter().zip(&keys).zip(items) {
        let record = guess.and_then(|(leaf, guess)| {
            let index = match leaf.short_key(guess) {
                Some(own) if own == key.as_ref() && leaf.key_prefix().is_empty() => Ok(guess),
                _ => find(&leaf, key.as_ref(), &search.pages)?,
            };
            found_record(&search.pages, &leaf, index)
        });
        found(item, record);
    }
}

/// A page that has not been checked against its number yet, and the keys that belong below it.
#[derive(Clone, Copy)]
struct Subtree<'v> {
    page: &'v PageBytes,
    number: PageNumber,
    from: &'v [u8],
    /// Exclusive. `None` means no upper bound.
    to: Option<&'v [u8]>,
}

impl Subtree<'_> {
    #[inline]
    fn covers(&self, key: &[u8]) -> bool {
        self.to.is_none_or(|to| key < to) && self.from <= key
    }
}

struct BatchSearch<'v> {
    pages: Pages<'v>,
    root: TreeRoot,
    tree: u8,
    /// The last leaf that was found, and the last page of the level above.
    recent: [Option<Subtree<'v>>; 2],
}

impl<'v> BatchSearch<'v> {
    /// Finds and prefetches the leaf that covers `key`, without reading it.
    #[inline]
    fn leaf(&mut self, key: &[u8]) -> Outcome<(&'v PageBytes, PageNumber)> {
        let (top, mut subtree) = match &self.recent {
            [Some(leaf), _] if leaf.covers(key) => return Ok((leaf.page, leaf.number)),
            [_, Some(parent)] if parent.covers(key) => (1, *parent),
            _ => {
                let root = Subtree {
                    page: self.pages.page(&self.root.reference)?,
                    number: self.root.reference.page,
                    from: &[],
                    to: None,
                };
                (self.root.level, root)
            }
        };
        for level in (0..top).rev() {
            let node = checked_node(subtree.page, subtree.number, self.tree, level + 1)?;
            let index = child_index(&node, key, &self.pages)?;
            let separator = |index| {
                let key = node.short_key(index);
                key.ok_or_else(|| malformed(&node, "a separator is malformed"))
            };
            if index > 0 {
                subtree.from = separator(index)?;
            }
            if index + 1 < node.count() {
                subtree.to = Some(separator(index + 1)?);
            }
            let reference = child(&node, index)?;
            (subtree.page, subtree.number) = (self.pages.page(&reference)?, reference.page);
            prefetch_lines(&subtree.page[..LEAF_HEAD_BYTES]);
            if let Some(recent) = self.recent.get_mut(usize::from(level)) {
                *recent = Some(subtree);
            }
        }
        Ok((subtree.page, subtree.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
}
