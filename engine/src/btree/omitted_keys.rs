//! Estimates how many bytes prefix compression omits from the keys of a range, which a delete must write out in full.

use super::descent::{child, open};
use super::search::child_index;
use super::view::View;
use crate::pages::key_prefix::KEY_PREFIX_LIMIT;
use crate::pages::node::Node;
use crate::pages::{Outcome, Pages, TreeId, header};

/// The totals of the leaves visited so far.
#[derive(Debug)]
struct Scan<'a> {
    pages: Pages<'a>,
    tree: u8,
    from: &'a [u8],
    to: Option<&'a [u8]>,
    leaves_left: u64,
    /// The number of live records, and the bytes omitted from their keys.
    keys: u64,
    bytes: u64,
    longest_prefix: u64,
}

/// The bytes omitted from the `keys` live keys in `from..to`. Visits at most `max_leaves` leaves, and loads none. The prefix of a leaf
/// that is not in memory is guessed from the separators next to it.
pub(crate) fn omitted_key_bytes(
    view: &impl View,
    tree: TreeId,
    (from, to): (&[u8], Option<&[u8]>),
    keys: u64,
    max_leaves: u64,
) -> Outcome<u64> {
    let root = view.tree_root(tree);
    if root.is_empty() {
        return Ok(0);
    }
    let mut scan = Scan {
        pages: view.pages(),
        tree: tree as u8,
        from,
        to,
        leaves_left: max_leaves,
        keys: 0,
        bytes: 0,
        longest_prefix: 0,
    };
    scan.visit(&open(&scan.pages, &root.reference, scan.tree, root.level)?)?;
    let unvisited = keys.saturating_sub(scan.keys);
    let bytes = unvisited
        .saturating_mul(scan.bytes / scan.keys.max(1))
        .saturating_add(scan.bytes);
    // The first and the last leaf may be mostly outside the range.
    Ok(bytes.min(keys.saturating_mul(scan.longest_prefix)))
}

impl Scan<'_> {
    fn visit(&mut self, node: &Node<'_>) -> Outcome<()> {
        let Some(level) = node.level().checked_sub(1) else {
            self.add_leaf(header::live(node.page()).into(), node.key_prefix().len());
            return Ok(());
        };
        let last = match self.to {
            Some(to) => child_index(node, to, &self.pages)?,
            None => node.count() - 1,
        };
        for index in child_index(node, self.from, &self.pages)?..=last {
            if self.leaves_left == 0 {
                break;
            }
            let reference = child(node, index)?;
            if level > 0 || self.pages.is_present(reference.page) {
                self.visit(&open(&self.pages, &reference, self.tree, level)?)?;
            } else {
                let separators = [index, index + 1].into_iter().filter_map(|at| node.key(at));
                let lengths = separators.map(|separator| separator.length());
                self.add_leaf(reference.amount, lengths.fold(KEY_PREFIX_LIMIT, usize::max));
            }
        }
        Ok(())
    }

    fn add_leaf(&mut self, keys: u64, key_prefix: usize) {
        let key_prefix = key_prefix.min(super::DENSE_KEY_INLINE_LIMIT) as u64;
        self.leaves_left = self.leaves_left.saturating_sub(1);
        self.keys = self.keys.saturating_add(keys);
        self.bytes = self.bytes.saturating_add(keys * key_prefix);
        self.longest_prefix = self.longest_prefix.max(key_prefix);
    }
}
