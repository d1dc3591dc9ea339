//! Finding a key in a page.

use super::run;
use crate::pages::cell::CellKey;
use crate::pages::header::{self, KIND_KEY};
use crate::pages::node::{Node, Slot, head_of};
use crate::pages::{Damage, Outcome, Pages, load_lines};
use std::cmp::Ordering;

/// So many slots were loaded with the header of their page.
const FEW_SLOTS: usize = 60;

/// More are looked through in so many parts.
const PARTS: usize = 8;

/// Damage of the page of `node`.
#[cold]
pub(crate) fn malformed(node: &Node<'_>, what: &'static str) -> Damage {
    Damage::malformed(header::number(node.page()), what)
}

/// Compares what follows a stem of so many bytes in a key with the key of a cell. Looks at the run of a long one only if it must.
#[inline]
fn compare(key: &[u8], stem: usize, cell: &CellKey<'_>, pages: &Pages<'_>) -> Outcome<Ordering> {
    let Some(long) = &cell.run else {
        return Ok(key.cmp(cell.here));
    };
    let known = key.get(..cell.here.len());
    match known.unwrap_or(key).cmp(cell.here) {
        // All that the cell holds is the same, and `key` goes on.
        Ordering::Equal if known.is_some() => {
            let whole = run::read(pages, long, KIND_KEY)?;
            Ok(key.cmp(whole.get(stem..).unwrap_or_default()))
        }
        decided => Ok(decided),
    }
}

/// Finds `key` among the cells from the first whose key counts: its index, or where it would be.
#[inline]
pub(crate) fn find(
    node: &Node<'_>,
    key: &[u8],
    pages: &Pages<'_>,
) -> Outcome<Result<usize, usize>> {
    let (first, prefix) = (node.first_key(), node.prefix());
    let Some(slots) = node.slots().get(first..) else {
        return Ok(Err(0));
    };
    let stem = node.stem();
    let key = if stem.is_empty() {
        key
    } else {
        match key.strip_prefix(stem) {
            Some(rest) => rest,
            None if key < stem => return Ok(Err(0)),
            None => return Ok(Err(node.count())),
        }
    };
    let head = head_of(key, prefix);
    let mut low = first + heads_below(slots, head);
    let same = node.slots().get(low..).unwrap_or(&[]);
    let mut high = low + equal_heads(same, head);
    if low < high && node.level() == 0 {
        load_lines(node.cell(low).unwrap_or_default());
    }
    if prefix > 0 {
        // Every cell shows what all keys begin with. This one is looked at next anyway, and any other would have to come from
        // memory, too.
        let next = if low < high {
            low + (high - low) / 2
        } else {
            low.saturating_sub(1).max(first)
        };
        let sample = node.key(next).and_then(|cell| cell.here.get(..prefix));
        let sample = sample.ok_or_else(|| malformed(node, "a key shorter than the prefix"))?;
        match key[..key.len().min(prefix)].cmp(sample) {
            Ordering::Less => return Ok(Err(first)),
            Ordering::Greater => return Ok(Err(node.count())),
            Ordering::Equal => {}
        }
    }
    while low < high {
        let middle = low + (high - low) / 2;
        let cell = node.key(middle);
        let cell = cell.ok_or_else(|| malformed(node, "a cell contradicts itself"))?;
        match compare(key, stem.len(), &cell, pages)? {
            Ordering::Less => high = middle,
            Ordering::Equal => return Ok(Ok(middle)),
            Ordering::Greater => low = middle + 1,
        }
    }
    Ok(Err(low))
}

/// How many slots have a lower head. Many slots take many lines of the cache, for each of which a plain search would wait.
#[inline]
fn heads_below(slots: &[[u8; 8]], head: u32) -> usize {
    let is_below = |slot: &[u8; 8]| Slot::from_bytes(*slot).head() < head;
    if slots.len() <= FEW_SLOTS {
        return slots.partition_point(is_below);
    }
    // None of these looks depends on another, so the processor waits for all of them together.
    let stride = slots.len().div_ceil(PARTS);
    let pivots = slots.iter().step_by(stride).skip(1);
    let start = stride * pivots.filter(|slot| is_below(slot)).count();
    let near = &slots[start..slots.len().min(start + stride)];
    load_lines(near.as_flattened());
    start + near.partition_point(is_below)
}

/// How many slots from the first have this head. Mostly none or one.
fn equal_heads(slots: &[[u8; 8]], head: u32) -> usize {
    let equal = |slot: &[u8; 8]| Slot::from_bytes(*slot).head() == head;
    match slots {
        [] => 0,
        [one, ..] if !equal(one) => 0,
        [_, two, ..] if equal(two) => slots.partition_point(equal),
        _ => 1,
    }
}

/// The child of an inner page under which `key` belongs.
#[inline]
pub(crate) fn child_index(node: &Node<'_>, key: &[u8], pages: &Pages<'_>) -> Outcome<usize> {
    Ok(match find(node, key, pages)? {
        Ok(index) => index,
        Err(index) => index.saturating_sub(1),
    })
}
