//! Read access to a B+tree page: header, slots and cells.
//!
//! Each cell has one 8-byte slot, and slots are sorted by key:
//!
//! ```text
//!   0  u32  head: four bytes of the key, starting at the page's head offset, as a number
//!   4  u16  offset of the cell
//!   6  u16  length of the cell; the highest bit is set if the record is live
//! ```
//!
//! No input makes this module panic or read outside the page. Invalid data yields `None`.

use super::cell::{
    CAPACITY, CellKey, INNER_KEY, InnerCell, LEAF_KEY, LONG_KEY, LeafCell, SLOT_BYTES,
};
use super::header::{self, HEADER_BYTES};
use super::identity::{PAGE_BYTES, PageBytes};
use super::key_prefix::MovedCell;

/// Set in a slot's length if the record is live.
pub(crate) const LIVE: u16 = 0x8000;

/// An entry of the slot array.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    bytes: [u8; SLOT_BYTES],
}

impl Slot {
    #[inline]
    pub(crate) fn new(head: u32, offset: u16, length: u16, live: bool) -> Slot {
        assert!(
            length & LIVE == 0,
            "the cell length overflows into the live bit"
        );
        let length = if live { length | LIVE } else { length };
        let mut bytes = [0; SLOT_BYTES];
        bytes[..4].copy_from_slice(&head.to_le_bytes());
        bytes[4..6].copy_from_slice(&offset.to_le_bytes());
        bytes[6..].copy_from_slice(&length.to_le_bytes());
        Slot { bytes }
    }

    #[inline]
    pub(crate) fn from_bytes(bytes: [u8; SLOT_BYTES]) -> Slot {
        Slot { bytes }
    }

    pub(crate) fn bytes(self) -> [u8; SLOT_BYTES] {
        self.bytes
    }

    #[inline]
    pub(crate) fn head(self) -> u32 {
        u32::from_le_bytes([self.bytes[0], self.bytes[1], self.bytes[2], self.bytes[3]])
    }

    #[inline]
    pub(crate) fn offset(self) -> usize {
        usize::from(u16::from_le_bytes([self.bytes[4], self.bytes[5]]))
    }

    #[inline]
    pub(crate) fn length(self) -> usize {
        usize::from(u16::from_le_bytes([self.bytes[6], self.bytes[7]]) & !LIVE)
    }

    #[inline]
    pub(crate) fn is_live(self) -> bool {
        self.bytes[7] & (LIVE >> 8) as u8 != 0
    }
}

/// The four bytes of `key` at offset `prefix`, as a number with the same sort order.
#[inline]
pub(crate) fn head_of(key: &[u8], prefix: usize) -> u32 {
    let rest = key.get(prefix..).unwrap_or(&[]);
    match rest.first_chunk::<4>() {
        Some(bytes) => u32::from_be_bytes(*bytes),
        None => {
            let mut bytes = [0; 4];
            bytes[..rest.len()].copy_from_slice(rest);
            u32::from_be_bytes(bytes)
        }
    }
}

/// A read-only view of a tree page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    page: &'a PageBytes,
    slots: &'a [[u8; SLOT_BYTES]],
}

impl<'a> Node<'a> {
    /// Returns `None` if `page` is not a tree page or its slot count is too large.
    #[inline]
    pub(crate) fn new(page: &'a PageBytes) -> Option<Node<'a>> {
        if !header::is_tree_page(page) {
            return None;
        }
        let (slots, _) = page[HEADER_BYTES..].as_chunks::<SLOT_BYTES>();
        let slots = slots.get(..usize::from(header::cells(page)))?;
        Some(Node { page, slots })
    }

    #[inline]
    pub(crate) fn page(&self) -> &'a PageBytes {
        self.page
    }

    #[inline]
    pub(crate) fn level(&self) -> u8 {
        header::kind(self.page)
    }

    /// Number of cells.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.slots.len()
    }

    /// The key prefix that the cells omit.
    #[inline]
    pub(crate) fn key_prefix(&self) -> &'a [u8] {
        &self.page[PAGE_BYTES - usize::from(header::key_prefix(self.page))..]
    }

    /// The rest of `key`, if it starts with the key prefix.
    ///
    /// The prefix ends the page, and `memcmp` may load a whole vector that reaches into the next page of memory. That costs a TLB
    /// miss for every search.
    #[inline]
    pub(crate) fn strip_key_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let key_prefix = self.key_prefix();
        let (start, rest) = key.split_at_checked(key_prefix.len())?;
        let (own_words, own_tail) = key_prefix.as_chunks::<8>();
        let (words, tail) = start.as_chunks::<8>();
        (own_words.iter().eq(words) && own_tail.iter().eq(tail)).then_some(rest)
    }

    /// The number of bytes that all keys share after the key prefix. The four key bytes in each slot (its head) start at this
    /// offset.
    #[inline]
    pub(crate) fn head_offset(&self) -> usize {
        usize::from(header::head_offset(self.page))
    }

    /// The raw slots, in key order.
    #[inline]
    pub(crate) fn slots(&self) -> &'a [[u8; SLOT_BYTES]] {
        self.slots
    }

    #[inline]
    pub(crate) fn slot(&self, index: usize) -> Option<Slot> {
        self.slots.get(index).map(|bytes| Slot::from_bytes(*bytes))
    }

    /// The bytes of a cell.
    #[inline]
    pub(crate) fn cell(&self, index: usize) -> Option<&'a [u8]> {
        let slot = self.slot(index)?;
        self.page.get(slot.offset()..slot.offset() + slot.length())
    }

    /// A cell of a valid page, prepared for copying to another page.
    pub(crate) fn moved_cell(&self, index: usize) -> MovedCell<'a> {
        let (Some(bytes), Some(slot)) = (self.cell(index), self.slot(index)) else {
            unreachable!("malformed cell in a validated page")
        };
        MovedCell {
            key_prefix: self.key_prefix(),
            bytes,
            live: slot.is_live(),
        }
    }

    /// Parses a leaf cell.
    #[inline(always)]
    pub(crate) fn leaf_cell(&self, index: usize) -> Option<LeafCell<'a>> {
        LeafCell::parse(self.cell(index)?)
    }

    /// Parses an inner cell.
    #[inline(always)]
    pub(crate) fn inner_cell(&self, index: usize) -> Option<InnerCell<'a>> {
        InnerCell::parse(self.cell(index)?)
    }

    /// The key of a leaf or inner cell.
    #[inline]
    pub(crate) fn key(&self, index: usize) -> Option<CellKey<'a>> {
        if self.level() == 0 {
            Some(self.leaf_cell(index)?.key)
        } else {
            Some(self.inner_cell(index)?.key)
        }
    }

    /// The part of a cell's key that the page stores, unless it is a long key. Searches use this, because it does not decode the
    /// rest of the cell.
    #[inline]
    pub(crate) fn short_key(&self, index: usize) -> Option<&'a [u8]> {
        let cell = self.cell(index)?;
        if cell.first()? & LONG_KEY != 0 {
            return None;
        }
        if self.level() > 0 {
            return cell.get(INNER_KEY..);
        }
        let (head, rest) = cell.split_first_chunk::<LEAF_KEY>()?;
        rest.get(..usize::from(u16::from_le_bytes([head[1], head[2]])))
    }

    /// The index of the first cell with a meaningful key. An inner page ignores its first key.
    #[inline]
    pub(crate) fn first_key(&self) -> usize {
        usize::from(self.level() > 0)
    }

    /// Whether any key is stored in a run.
    pub(crate) fn has_key_runs(&self) -> bool {
        (0..self.count()).any(|index| self.short_key(index).is_none())
    }

    /// Bytes used by cells, slots and the key prefix.
    pub(crate) fn used_bytes(&self) -> usize {
        let cells = usize::from(header::cells_start(self.page));
        let area = self.page.len().saturating_sub(cells);
        area.saturating_sub(usize::from(header::garbage(self.page))) + self.count() * SLOT_BYTES
    }

    /// Bytes that the cells and slots would use without prefix compression.
    pub(crate) fn whole_bytes(&self) -> usize {
        let key_prefix = self.key_prefix().len();
        (self.used_bytes() + self.count() * key_prefix).saturating_sub(key_prefix)
    }

    /// Bytes available for another cell and its slot.
    pub(crate) fn free_bytes(&self) -> usize {
        CAPACITY.saturating_sub(self.used_bytes())
    }

    /// Live records in the cells `range` of a leaf.
    pub(crate) fn live_in(&self, range: std::ops::Range<usize>) -> u64 {
        let slots = self.slots.get(range).unwrap_or(&[]);
        slots
            .iter()
            .map(|bytes| u64::from(Slot::from_bytes(*bytes).is_live()))
            .sum()
    }

    /// The number of live records in the subtrees of the cells `range` of an inner page. `None` if a cell is malformed.
    pub(crate) fn live_below(&self, range: std::ops::Range<usize>) -> Option<u64> {
        let mut sum = 0u64;
        for index in range {
            sum = sum.checked_add(self.inner_cell(index)?.child.amount)?;
        }
        Some(sum)
    }

    /// Live records in the page's subtree.
    pub(crate) fn live(&self) -> Option<u64> {
        if self.level() == 0 {
            Some(u64::from(header::live(self.page)))
        } else {
            self.live_below(0..self.count())
        }
    }
}
