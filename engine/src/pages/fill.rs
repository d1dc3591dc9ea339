//! Fills in the checksums of a tree page's references before the page is written.
//!
//! A reference is *unfilled* until it holds the checksum and generation of its target, which are known only once the target is
//! written.

use super::cell::{
    BLOB_RUN, INNER_KEY, LEAF_KEY, LONG_KEY, REFERENCE_BYTES, decode_reference, encode_reference,
};
use super::identity::{PageBytes, Reference};
use super::node::Node;

/// Calls `fill` on every unfilled reference in a tree page.
pub(crate) fn fill_references(page: &mut PageBytes, mut fill: impl FnMut(&mut Reference)) {
    let mut offsets = [0; 2];
    let count = Node::new(page).map_or(0, |node| node.count());
    for index in 0..count {
        let found = reference_offsets(page, index, &mut offsets);
        for at in &offsets[..found] {
            let Some(bytes) = page[*at..].first_chunk::<REFERENCE_BYTES>() else {
                unreachable!("out-of-bounds cell in a validated page")
            };
            let mut reference = decode_reference(bytes);
            if !reference.is_filled() {
                fill(&mut reference);
                page[*at..*at + REFERENCE_BYTES].copy_from_slice(&encode_reference(&reference));
            }
        }
    }
}

/// Whether all references in a valid tree page are filled, as they must be in the file.
pub(crate) fn is_filled(page: &PageBytes) -> bool {
    let mut offsets = [0; 2];
    let count = Node::new(page).map_or(0, |node| node.count());
    (0..count).all(|index| {
        let found = reference_offsets(page, index, &mut offsets);
        offsets[..found].iter().all(|at| {
            let bytes = page[*at..].first_chunk::<REFERENCE_BYTES>();
            bytes.is_some_and(|bytes| decode_reference(bytes).is_filled())
        })
    })
}

/// The offset and value of each reference to overflow pages (a run) in a valid tree page.
pub(crate) fn run_references(page: &PageBytes) -> Vec<(usize, Reference)> {
    let (mut offsets, mut runs) = ([0; 2], Vec::new());
    let Some(node) = Node::new(page) else {
        return runs;
    };
    // An inner cell's first reference is to its child.
    let skipped = usize::from(node.level() > 0);
    for index in 0..node.count() {
        let found = reference_offsets(page, index, &mut offsets);
        for at in offsets.iter().take(found).skip(skipped) {
            if let Some(bytes) = page[*at..].first_chunk::<REFERENCE_BYTES>() {
                runs.push((*at, decode_reference(bytes)));
            }
        }
    }
    runs
}

/// Stores the page offsets of the references in cell `index` in `into`, and returns their number.
fn reference_offsets(page: &PageBytes, index: usize, into: &mut [usize; 2]) -> usize {
    let Some(node) = Node::new(page) else {
        return 0;
    };
    let Some(slot) = node.slot(index) else {
        return 0;
    };
    let (start, end) = (slot.offset(), slot.offset() + slot.length());
    let flags = page[start];
    let mut count = 0;
    let mut add = |at: usize| {
        into[count] = at;
        count += 1;
    };
    if node.level() > 0 {
        add(start + 1);
        if flags & LONG_KEY != 0 {
            assert!(
                end - start >= INNER_KEY + REFERENCE_BYTES,
                "the cell is too short"
            );
            add(end - REFERENCE_BYTES);
        }
    } else {
        if flags & LONG_KEY != 0 {
            let length = |at: usize| usize::from(u16::from_le_bytes([page[at], page[at + 1]]));
            add(start + LEAF_KEY + length(start + 1) + length(start + 3));
        }
        if flags & BLOB_RUN != 0 {
            add(end - REFERENCE_BYTES);
        }
    }
    count
}
