//! Finding a key in a page.
//!
//! Each slot holds four bytes of its key, called the *head*, so that most comparisons need not read the cell.

use super::run;
use crate::pages::cell::CellKey;
use crate::pages::header::{self, KIND_KEY};
use crate::pages::node::{Node, Slot, head_of};
use crate::pages::{Corruption, Outcome, Pages, prefetch_lines};
use std::cmp::Ordering;

/// This many slots are prefetched together with the page header.
const FEW_SLOTS: usize = 60;

/// A larger slot array is divided into this many parts for searching.
const SEARCH_FAN_OUT: usize = 8;

/// Reports corruption in the page of `node`.
#[cold]
pub(crate) fn malformed(node: &Node<'_>, what: &'static str) -> Corruption {
    Corruption::malformed(header::number(node.page()), what)
}

/// Compares `key`, from which the page's key prefix has been stripped, with the long key of a cell. Reads the overflow pages of that
/// key only if necessary.
#[cold]
fn compare_long(key: &[u8], node: &Node<'_>, index: usize, pages: &Pages<'_>) -> Outcome<Ordering> {
    let Some(
        cell @ CellKey {
            run: Some(long), ..
        },
    ) = &node.key(index)
    else {
        return Err(malformed(node, "a cell is malformed").into());
    };
    let key_start = key.get(..cell.stored.len());
    match key_start.unwrap_or(key).cmp(cell.stored) {
        // `key` starts with the part stored in the cell, so the whole long key is needed.
        Ordering::Equal if key_start.is_some() => {
            let whole = run::read(pages, long, KIND_KEY)?;
            Ok(key.cmp(whole.get(node.key_prefix().len()..).unwrap_or_default()))
        }
        decided => Ok(decided),
    }
}

/// Searches a page for `key`, ignoring the unused first key of an inner page. Returns `Ok` with its index, or `Err` with the
/// insertion point.
#[inline]
pub(crate) fn find(
    node: &Node<'_>,
    key: &[u8],
    pages: &Pages<'_>,
) -> Outcome<Result<usize, usize>> {
    let first = node.first_key();
    let prefix = node.head_offset();
    let Some(slots) = node.slots().get(first..) else {
        return Ok(Err(0));
    };

    // A key without the page's key prefix sorts before or after all keys of the page.
    let key = match node.strip_key_prefix(key) {
        Some(rest) => rest,
        None if key < node.key_prefix() => return Ok(Err(0)),
        None => return Ok(Err(node.count())),
    };

    // The heads narrow the search to the cells in `low..high`, without reading any cell.
    let head = head_of(key, prefix);
    let mut low = first + heads_below(slots, head);
    let remaining_slots = node.slots().get(low..).unwrap_or(&[]);
    let mut high = low + equal_heads(remaining_slots, head);

    // Usually at most one cell has this head, so a lookup of an existing key ends here.
    if low < high && node.level() == 0 {
        prefetch_lines(node.cell(low).unwrap_or_default());
        if node.short_key(low) == Some(key) {
            return Ok(Ok(low));
        }
    }

    if prefix > 0 {
        // The heads skip the bytes that all keys of the page share, so they order `key` correctly only if it has those bytes too. Any
        // cell contains them, so use the cell that is compared next anyway, which avoids another cache miss.
        let next = if low < high {
            low + (high - low) / 2
        } else {
            low.saturating_sub(1).max(first)
        };
        let sample = node
            .short_key(next)
            .or_else(|| Some(node.key(next)?.stored));
        let sample = sample.and_then(|stored| stored.get(..prefix));
        let sample = sample.ok_or_else(|| malformed(node, "a key shorter than the prefix"))?;
        match key[..key.len().min(prefix)].cmp(sample) {
            Ordering::Less => return Ok(Err(first)),
            Ordering::Greater => return Ok(Err(node.count())),
            Ordering::Equal => {}
        }
    }

    while low < high {
        let middle = low + (high - low) / 2;
        let ordering = match node.short_key(middle) {
            Some(stored) => key.cmp(stored),
            None => compare_long(key, node, middle, pages)?,
        };
        match ordering {
            Ordering::Less => high = middle,
            Ordering::Equal => return Ok(Ok(middle)),
            Ordering::Greater => low = middle + 1,
        }
    }
    Ok(Err(low))
}

/// The index at which a leaf probably holds `key`, judging only by its slots. `guess` is tried first.
#[inline]
pub(super) fn likely_index(leaf: &Node<'_>, key: &[u8], guess: usize) -> usize {
    let head = head_of(key, leaf.key_prefix().len() + leaf.head_offset());
    match leaf.slot(guess) {
        Some(slot) if slot.head() == head => guess,
        _ => heads_below(leaf.slots(), head),
    }
}

/// The child of an inner page that probably covers `key`. `guess` is tried first. Unless a slot has the key's head, no cell is read,
/// so the result may be wrong for a key that lacks the bytes that all keys of the page share.
#[inline]
pub(super) fn likely_child(
    node: &Node<'_>,
    key: &[u8],
    guess: usize,
    pages: &Pages<'_>,
) -> Option<usize> {
    let head = head_of(key, node.head_offset());
    let reaches = |child: usize| match node.slot(child) {
        Some(slot) if slot.head() == head => node.short_key(child).is_some_and(|own| own <= key),
        slot => slot.is_some_and(|slot| slot.head() < head),
    };
    // Without a short circuit, scattered keys cause no mispredicted branch.
    if (guess == 0 || reaches(guess)) & !reaches(guess + 1) {
        return Some(guess);
    }

    let separators = node.slots().get(1..)?;
    let index = separators.partition_point(|slot| Slot::from_bytes(*slot).head() < head);
    match node.slot(index + 1) {
        Some(slot) if slot.head() == head => child_index(node, key, pages).ok(),
        _ => Some(index),
    }
}

/// The number of slots whose head is less than `head`. A large slot array spans many cache lines, and a plain binary search would
/// stall on each of them.
#[inline]
fn heads_below(slots: &[[u8; 8]], head: u32) -> usize {
    let is_below = |slot: &[u8; 8]| Slot::from_bytes(*slot).head() < head;
    if slots.len() <= FEW_SLOTS {
        return slots.partition_point(is_below);
    }
    // These loads are independent, so the CPU overlaps their cache misses.
    let stride = slots.len().div_ceil(SEARCH_FAN_OUT);
    let pivots = slots.iter().step_by(stride).skip(1);
    let start = stride * pivots.filter(|slot| is_below(slot)).count();
    let candidates = &slots[start..slots.len().min(start + stride)];
    prefetch_lines(candidates.as_flattened());
    start + candidates.partition_point(is_below)
}

/// The number of leading slots with this head, usually 0 or 1.
fn equal_heads(slots: &[[u8; 8]], head: u32) -> usize {
    let equal = |slot: &[u8; 8]| Slot::from_bytes(*slot).head() == head;
    match slots {
        [] => 0,
        [one, ..] if !equal(one) => 0,
        [_, two, ..] if equal(two) => slots.partition_point(equal),
        _ => 1,
    }
}

/// The index of the child of an inner page that covers `key`.
#[inline]
pub(crate) fn child_index(node: &Node<'_>, key: &[u8], pages: &Pages<'_>) -> Outcome<usize> {
    Ok(match find(node, key, pages)? {
        Ok(index) => index,
        Err(index) => index.saturating_sub(1),
    })
}
