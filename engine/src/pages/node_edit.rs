//! In-place modification of a B+tree page that this process created or validated.
//!
//! Each slot caches four bytes of its key, called the *head*. They start at the page's *head offset*, after the bytes that all keys
//! share.

use super::cell::{
    CAPACITY, InnerCell, PREFIX_LIMIT, REFERENCE_BYTES, SLOT_BYTES, encode_reference,
};
use super::header::{self, HEADER_BYTES};
use super::identity::{PAGE_BYTES, PageBytes, Reference};
use super::key_prefix::MovedCell;
use super::lines::TrackedPage;
use super::node::{Node, Slot, head_of};

/// A tree page being modified. It is consistent before and after each call.
#[derive(Debug)]
pub(crate) struct NodeEdit<'a> {
    page: TrackedPage<'a>,
}

impl<'a> NodeEdit<'a> {
    /// Starts modifying `page`.
    pub(crate) fn new(page: impl Into<TrackedPage<'a>>) -> NodeEdit<'a> {
        NodeEdit { page: page.into() }
    }

    /// Formats a page as an empty tree page. It must be zeroed except for its page number and creation stamp.
    pub(crate) fn format(page: &'a mut PageBytes, tree: u8, level: u8) -> NodeEdit<'a> {
        assert!(
            level <= header::LEVEL_LIMIT,
            "the tree level exceeds LEVEL_LIMIT"
        );
        header::set_kind(page, level);
        header::set_tree(page, tree);
        let mut edit = NodeEdit::new(page);
        edit.clear();
        edit
    }

    /// The end of the cell area.
    fn cells_end(&self) -> usize {
        PAGE_BYTES - usize::from(header::key_prefix(&self.page))
    }

    /// Removes all cells but keeps the key prefix.
    fn clear(&mut self) {
        header::set_cells(self.page.header(), 0);
        let end = self.cells_end();
        header::set_cells_start(self.page.header(), end as u16);
        header::set_garbage(self.page.header(), 0);
        header::set_head_offset(self.page.header(), 0);
        self.set_live(0);
    }

    fn set_live(&mut self, live: u16) {
        let key_prefix = header::key_prefix(&self.page);
        header::set_key_prefix_and_live(self.page.header(), key_prefix, live);
    }

    /// A read-only view of the page.
    pub(crate) fn node(&self) -> Node<'_> {
        let Some(node) = Node::new(&self.page) else {
            unreachable!("the edited page is not a valid tree page")
        };
        node
    }

    fn slot(&self, index: usize) -> Slot {
        let Some(slot) = self.node().slot(index) else {
            unreachable!("cell {index} of {} does not exist", self.node().count())
        };
        slot
    }

    fn slot_at(index: usize) -> usize {
        HEADER_BYTES + index * SLOT_BYTES
    }

    fn set_slot(&mut self, index: usize, slot: Slot) {
        let at = Self::slot_at(index);
        self.page
            .bytes(at..at + SLOT_BYTES)
            .copy_from_slice(&slot.bytes());
    }

    fn count(&self) -> usize {
        usize::from(header::cells(&self.page))
    }

    fn add_live(&mut self, before: bool, after: bool) {
        let live = header::live(&self.page) - u16::from(before) + u16::from(after);
        self.set_live(live);
    }

    /// Ensures that the gap between slots and cells fits a cell of `length` bytes and its slot, compacting the page if needed.
    fn make_gap(&mut self, length: usize) {
        let needed = Self::slot_at(self.count() + 1) + length;
        if needed > usize::from(header::cells_start(&self.page)) {
            self.compact();
        }
        assert!(
            needed <= usize::from(header::cells_start(&self.page)),
            "the cell does not fit in the page"
        );
    }

    /// Packs all cells at the end of the page.
    fn compact(&mut self) {
        let old = *self.page;
        let (count, mut start) = (self.count(), self.cells_end());
        let page = self.page.bytes(0..PAGE_BYTES);
        let (slots, _) = old[HEADER_BYTES..Self::slot_at(count)].as_chunks();
        for (index, slot) in slots.iter().copied().map(Slot::from_bytes).enumerate() {
            let (from, length) = (slot.offset(), slot.length());
            start -= length;
            page[start..start + length].copy_from_slice(&old[from..from + length]);
            let moved = Slot::new(slot.head(), start as u16, length as u16, slot.is_live());
            page[Self::slot_at(index)..][..SLOT_BYTES].copy_from_slice(&moved.bytes());
        }
        page[Self::slot_at(count)..start].fill(0);
        header::set_cells_start(self.page.header(), start as u16);
        header::set_garbage(self.page.header(), 0);
    }

    /// Writes a cell just below the cell area and returns its offset.
    fn write_cell(&mut self, cell: &[u8]) -> u16 {
        let start = usize::from(header::cells_start(&self.page)) - cell.len();
        self.page
            .bytes(start..start + cell.len())
            .copy_from_slice(cell);
        header::set_cells_start(self.page.header(), start as u16);
        start as u16
    }

    /// Inserts a cell at `index`. `key` is the part of the key that the cell stores.
    pub(crate) fn insert(&mut self, index: usize, key: &[u8], cell: &[u8], live: bool) {
        let count = self.count();
        assert!(index <= count, "the insert position is out of bounds");
        self.make_gap(cell.len());
        let offset = self.write_cell(cell);
        let (from, to) = (Self::slot_at(index), Self::slot_at(count));
        self.page.shift(from..to, from + SLOT_BYTES);
        header::set_cells(self.page.header(), count as u16 + 1);
        let head = head_of(key, usize::from(header::head_offset(&self.page)));
        self.set_slot(index, Slot::new(head, offset, cell.len() as u16, live));
        self.add_live(false, live);
        if !self.shares_prefix(key) || (count + 1).is_power_of_two() {
            self.refresh_heads();
        }
    }

    /// Whether `key` matches the page's other keys up to the head offset.
    fn shares_prefix(&self, key: &[u8]) -> bool {
        let node = self.node();
        let prefix = node.head_offset();
        if prefix == 0 {
            return true;
        }
        // Comparing with any one other key would be enough. But the new key may be the first or the last, so compare with both of
        // those.
        let others = [node.first_key(), node.count() - 1];
        others.iter().all(|index| {
            let other = node.key(*index).map_or(&[][..], |key| key.stored);
            key.len() >= prefix && other.get(..prefix) == key.get(..prefix)
        })
    }

    /// Recomputes the head offset and all slot heads.
    pub(crate) fn refresh_heads(&mut self) {
        let node = self.node();
        let (first, count) = (node.first_key(), node.count());
        let mut prefix = 0;
        // With a single key, the head offset would cover the whole key, and the next insert would invalidate it. So it stays 0.
        if count > first + 1
            && let (Some(low), Some(high)) = (node.key(first), node.key(count - 1))
        {
            let same = low
                .stored
                .iter()
                .zip(high.stored)
                .take_while(|(a, b)| a == b)
                .count();
            prefix = same.min(PREFIX_LIMIT.saturating_sub(node.key_prefix().len()));
        }
        header::set_head_offset(self.page.header(), prefix as u8);
        for index in 0..count {
            let slot = self.slot(index);
            let head = self
                .node()
                .key(index)
                .map_or(0, |key| head_of(key.stored, prefix));
            let (offset, length) = (slot.offset() as u16, slot.length() as u16);
            self.set_slot(index, Slot::new(head, offset, length, slot.is_live()));
        }
    }

    /// Marks a cell's bytes as unused.
    fn free_cell(&mut self, slot: Slot) {
        let start = usize::from(header::cells_start(&self.page));
        if slot.offset() == start {
            header::set_cells_start(self.page.header(), (start + slot.length()) as u16);
        } else {
            let garbage = header::garbage(&self.page) + slot.length() as u16;
            header::set_garbage(self.page.header(), garbage);
        }
    }

    /// Removes a cell.
    pub(crate) fn remove(&mut self, index: usize) {
        let (count, slot) = (self.count(), self.slot(index));
        self.free_cell(slot);
        let (from, to) = (Self::slot_at(index + 1), Self::slot_at(count));
        self.page.shift(from..to, from - SLOT_BYTES);
        header::set_cells(self.page.header(), count as u16 - 1);
        self.add_live(slot.is_live(), false);
        if count == 1 {
            self.clear();
        } else if count - 1 <= self.node().first_key() {
            // An inner page with one cell has no meaningful key, and therefore no shared bytes.
            header::set_head_offset(self.page.header(), 0);
        }
    }

    /// Replaces a cell with one that has the same key. Other slots change only if the page must be compacted.
    pub(crate) fn replace(&mut self, index: usize, key: &[u8], cell: &[u8], live: bool) {
        let slot = self.slot(index);
        let gap = usize::from(header::cells_start(&self.page)) - Self::slot_at(self.count());
        let offset = if slot.length() == cell.len() {
            let byte_range = slot.offset()..slot.offset() + cell.len();
            self.page.bytes(byte_range).copy_from_slice(cell);
            slot.offset() as u16
        } else if cell.len() <= gap {
            self.free_cell(slot);
            self.write_cell(cell)
        } else {
            self.remove(index);
            return self.insert(index, key, cell, live);
        };
        let length = cell.len() as u16;
        self.set_slot(index, Slot::new(slot.head(), offset, length, live));
        self.add_live(slot.is_live(), live);
    }

    /// Replaces the reference to a child.
    pub(crate) fn set_child(&mut self, index: usize, child: &Reference) {
        assert!(self.node().level() > 0, "cannot set a child of a leaf");
        let at = self.slot(index).offset() + 1;
        self.page
            .bytes(at..at + REFERENCE_BYTES)
            .copy_from_slice(&encode_reference(child));
    }

    /// The reference to a child.
    pub(crate) fn child(&self, index: usize) -> Reference {
        let cell = self.node().cell(index).and_then(InnerCell::parse);
        let Some(cell) = cell else {
            unreachable!("malformed cell in the edited inner page")
        };
        cell.child
    }

    /// Replaces the key prefix and all cells. `cells` must be sorted, and their keys must start with `key_prefix`.
    pub(crate) fn rebuild<'c>(
        &mut self,
        key_prefix: &[u8],
        cells: impl Iterator<Item = MovedCell<'c>>,
    ) {
        header::set_key_prefix_and_live(self.page.header(), key_prefix.len() as u16, 0);
        self.page
            .bytes(PAGE_BYTES - key_prefix.len()..PAGE_BYTES)
            .copy_from_slice(key_prefix);
        self.clear();
        let (mut start, mut live_cells) = (self.cells_end(), 0);
        for (index, cell) in cells.enumerate() {
            let length = cell.size_with_prefix(key_prefix.len()) - SLOT_BYTES;
            assert!(
                Self::slot_at(index + 1) + length <= start,
                "the cells do not fit in the page"
            );
            start -= length;
            cell.write_with_prefix(key_prefix.len(), self.page.bytes(start..start + length));
            self.set_slot(index, Slot::new(0, start as u16, length as u16, cell.live));
            header::set_cells(self.page.header(), index as u16 + 1);
            live_cells += u16::from(cell.live);
        }
        header::set_cells_start(self.page.header(), start as u16);
        self.set_live(live_cells);
        let gap = Self::slot_at(self.count())..usize::from(header::cells_start(&self.page));
        self.page.bytes(gap).fill(0);
        self.refresh_heads();
    }
}

const _: () = assert!(CAPACITY < 0x8000, "offsets and lengths must fit in 15 bits");
