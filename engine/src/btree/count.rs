//! Counts live records and leaves using the information in inner pages.
//!
//! Each record has a *live* flag, which is set on insertion. For example, the row of a key is live unless the key is deleted. Each
//! reference in an inner page holds the number of live records in its subtree.

use super::descent::{child, open};
use super::root::TreeRoot;
use super::search::{child_index, find, malformed};
use crate::pages::{Outcome, PageAccessError, Pages, Reference};

/// The maximum number of missing pages to request at once when counting leaves.
const MAX_FAULTS: usize = 64;

/// An inner page that is not in memory is assumed to have this many leaves. The estimate avoids loading more pages than are needed
/// to reach the caller's `limit`.
const ASSUMED_LEAVES_PER_PAGE: u64 = 32;

/// The number of live records with keys in `from..to`. `None` means no upper bound.
pub(crate) fn count_live(
    pages: &Pages<'_>,
    root: &TreeRoot,
    tree: u8,
    from: &[u8],
    to: Option<&[u8]>,
) -> Outcome<u64> {
    if root.is_empty() || to.is_some_and(|to| to <= from) {
        return Ok(0);
    }
    let end = match to {
        Some(to) => live_below(pages, root, tree, to)?,
        None => root.reference.amount,
    };
    let start = if from.is_empty() {
        0
    } else {
        live_below(pages, root, tree, from)?
    };
    Ok(end.saturating_sub(start))
}

/// The number of live records with keys less than `key`.
fn live_below(pages: &Pages<'_>, root: &TreeRoot, tree: u8, key: &[u8]) -> Outcome<u64> {
    let mut node = open(pages, &root.reference, tree, root.level)?;
    let mut sum = 0u64;
    for level in (0..root.level).rev() {
        let index = child_index(&node, key, pages)?;
        let left = node.live_below(0..index);
        let left = left.ok_or_else(|| malformed(&node, "its subtree counts are inconsistent"))?;
        sum = sum.saturating_add(left);
        node = open(pages, &child(&node, index)?, tree, level)?;
    }
    let index = find(&node, key, pages)?.unwrap_or_else(|index| index);
    Ok(sum.saturating_add(node.live_in(0..index)))
}

/// The number of leaves that cover `from..to`. `None` means no upper bound. Counting stops soon after `limit`.
pub(crate) fn count_leaves(
    pages: &Pages<'_>,
    root: &TreeRoot,
    tree: u8,
    from: &[u8],
    to: Option<&[u8]>,
    limit: u64,
) -> Outcome<u64> {
    if root.is_empty() {
        return Ok(0);
    }
    let top = (&root.reference, root.level);
    leaves_below(pages, top, tree, (Some(from), to), limit)
}

/// Like [`count_leaves`], for one subtree. A bound is `None` if the range extends beyond the subtree on that side.
fn leaves_below(
    pages: &Pages<'_>,
    (reference, level): (&Reference, u8),
    tree: u8,
    (from, to): (Option<&[u8]>, Option<&[u8]>),
    limit: u64,
) -> Outcome<u64> {
    if level == 0 {
        return Ok(1);
    }
    let node = open(pages, reference, tree, level)?;
    let first = from.map_or(Ok(0), |key| child_index(&node, key, pages))?;
    let last = to.map_or(Ok(node.count() - 1), |key| child_index(&node, key, pages))?;
    if level == 1 {
        return Ok((last + 1).saturating_sub(first) as u64);
    }
    let mut sum = 0;
    let mut missing = Vec::new();
    for index in first..=last {
        let bounds = (
            from.filter(|_| index == first),
            to.filter(|_| index == last),
        );
        let below = (&child(&node, index)?, level - 1);
        match leaves_below(pages, below, tree, bounds, limit) {
            Ok(leaves) => sum += leaves,
            Err(PageAccessError::NeedPages(faults)) => missing.extend(faults),
            Err(error) => return Err(error),
        }
        if sum + missing.len() as u64 * ASSUMED_LEAVES_PER_PAGE >= limit
            || missing.len() >= MAX_FAULTS
        {
            break;
        }
    }
    if missing.is_empty() {
        Ok(sum)
    } else {
        Err(PageAccessError::NeedPages(missing))
    }
}
