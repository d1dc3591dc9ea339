//! Structural validation of tree pages read from the file.

use super::cell::{CAPACITY, CellKey, LONG_KEY_STORED_BYTES, PREFIX_LIMIT, SLOT_BYTES};
use super::header::{self, HEADER_BYTES};
use super::identity::{PAGE_BYTES, PageBytes};
use super::node::{Node, head_of};

/// Checks the invariants that [`NodeEdit`](super::node_edit::NodeEdit) relies on, and the order of the stored parts of the keys.
///
/// # Errors
/// A description of the first violation.
pub(crate) fn validate_tree_page(page: &PageBytes) -> Result<(), &'static str> {
    let node = Node::new(page).ok_or("not a tree page")?;
    let start = usize::from(header::cells_start(page));
    let slots_end = HEADER_BYTES + node.count() * SLOT_BYTES;
    if start > PAGE_BYTES || start < slots_end {
        return Err("cells and slots overlap");
    }
    let key_prefix = node.key_prefix().len();
    if key_prefix > 0 && node.level() > 0 {
        return Err("an inner page has a key prefix");
    }
    let mut bytes = key_prefix;
    for index in 0..node.count() {
        bytes += check_cell(&node, index, start)?;
    }
    let garbage = usize::from(header::garbage(page));
    if bytes + garbage != PAGE_BYTES - start || node.count() * SLOT_BYTES + bytes > CAPACITY {
        return Err("the cells do not fill their area");
    }
    if node.level() == 0 && u64::from(header::live(page)) != node.live_in(0..node.count()) {
        return Err("the count of live records is wrong");
    }
    if node.live().is_none() {
        return Err("the count of live records overflows");
    }
    check_order(&node)
}

fn check_cell(node: &Node<'_>, index: usize, start: usize) -> Result<usize, &'static str> {
    let slot = node.slot(index).ok_or("a slot is missing")?;
    let key_prefix = node.key_prefix().len();
    if slot.offset() < start || slot.offset() + slot.length() > PAGE_BYTES - key_prefix {
        return Err("a cell is outside the cell area");
    }
    let key = node.key(index).ok_or("malformed cell")?;
    if index >= node.first_key() && head_of(key.stored, node.head_offset()) != slot.head() {
        return Err("a slot's head does not match its key");
    }
    let stored = key_prefix + key.stored.len();
    if key.run.is_some()
        && (stored != LONG_KEY_STORED_BYTES || key.length() <= LONG_KEY_STORED_BYTES)
    {
        return Err("a long key has an invalid length");
    }
    if key.run.is_some() && key_prefix > PREFIX_LIMIT {
        return Err("the key prefix is too long");
    }
    Ok(slot.length())
}

fn check_order(node: &Node<'_>) -> Result<(), &'static str> {
    let (first, prefix) = (node.first_key(), node.head_offset());
    let key_prefix = node.key_prefix().len();
    if prefix > PREFIX_LIMIT.saturating_sub(key_prefix) {
        return Err("the common prefix is too long");
    }
    let mut last: Option<CellKey<'_>> = None;
    for index in first..node.count() {
        let key = node.key(index).ok_or("malformed cell")?;
        let before = last.unwrap_or(key);
        if key.stored.len() < prefix || key.stored.get(..prefix) != before.stored.get(..prefix) {
            return Err("a key lacks the page's common prefix");
        }
        if last.is_some_and(|last| !may_precede(&last, &key, key_prefix)) {
            return Err("the keys are not in order");
        }
        last = Some(key);
    }
    Ok(())
}

/// Whether the stored parts of two keys are consistent with this order.
fn may_precede(before: &CellKey<'_>, after: &CellKey<'_>, key_prefix: usize) -> bool {
    if before.run.is_none() && after.run.is_none() {
        return before.stored < after.stored;
    }
    // Compare the parts of the keys that the page stores. If they are equal, the order depends on the overflow pages, which are not
    // read here.
    let known = |key: &[u8]| key.len().min(LONG_KEY_STORED_BYTES - key_prefix);
    before.stored[..known(before.stored)] <= after.stored[..known(after.stored)]
}
