//! The page header.
//!
//! A *stamp* is the sequence number of a batch of changes, and a *run* is a sequence of contiguous overflow pages. All integers are
//! little-endian. Layout of a tree page (leaf or inner):
//!
//! ```text
//!   0  u32  page number
//!   4  u8   kind: 0 leaf, 1..=15 inner page of that level, 0xF0.. see the constants
//!   5  u8   tree
//!   6  u16  number of cells
//!   8  u64  generation: the checkpoint that wrote the page (zero in memory until then)
//!  16  u64  creation stamp: the stamp of the batch that created the page
//!  24  u16  start of the cell area, which extends to the key prefix
//!  26  u16  unused bytes within the cell area
//!  28  u8   head offset: bytes that all keys share after the key prefix
//!  29  u8   length of the key prefix, low 8 bits (leaves only; see the module `key_prefix`)
//!  30  u16  low 11 bits: live records; high 5 bits: the high bits of the key prefix length (leaves only)
//!  32       slots, free space, cells, key prefix
//! ```
//!
//! The first page of an overflow run has the same first 24 bytes, with the run's page count instead of the number of cells,
//! followed by:
//!
//! ```text
//!  24  u32  content length in bytes
//!  28  u8   level of the page that owns the run
//!  29  u8   length of the hint
//!  30  u8   1 if the hint is the owner's whole key
//!  31  u8   zero
//!  32       hint (the start of the owner's key), zero padding to a multiple of 8, contents
//! ```

use super::TreeId;
use super::identity::{Generation, PageBytes, PageNumber};

/// Size of the header.
pub(crate) const HEADER_BYTES: usize = 32;

/// The highest level an inner page can have.
pub(crate) const LEVEL_LIMIT: u8 = 15;
/// Kind of the first page of a run that holds a blob.
pub(crate) const KIND_BLOB: u8 = 0xF0;
/// Kind of the first page of a run that holds a long key.
pub(crate) const KIND_KEY: u8 = 0xF1;
/// Kind of a page of the used-page map.
pub(crate) const KIND_USED_MAP: u8 = 0xF2;
/// Kind of a directory page, which refers to map pages.
pub(crate) const KIND_DIRECTORY: u8 = 0xF3;
/// Kind of the two meta pages.
pub(crate) const KIND_META: u8 = 0xF4;

macro_rules! field {
    ($(#[$doc:meta])* $get:ident, $set:ident, $type:ty, $at:literal) => {
        $(#[$doc])*
        #[inline]
        pub(crate) fn $get(page: &PageBytes) -> $type {
            const BYTES: usize = size_of::<$type>();
            let mut bytes = [0; BYTES];
            bytes.copy_from_slice(&page[$at..$at + BYTES]);
            <$type>::from_le_bytes(bytes)
        }

        #[inline]
        pub(crate) fn $set(page: &mut [u8], value: $type) {
            const BYTES: usize = size_of::<$type>();
            page[$at..$at + BYTES].copy_from_slice(&value.to_le_bytes());
        }
    };
}

field!(
    /// The raw page number.
    number_raw, set_number_raw, u32, 0
);
field!(
    /// Kind of the page, or its level in a tree.
    kind, set_kind, u8, 4
);
field!(
    /// The tree's ID.
    tree, set_tree, u8, 5
);
field!(
    /// Number of cells in a tree page.
    cells, set_cells, u16, 6
);
field!(
    /// The raw generation.
    generation_raw, set_generation_raw, u64, 8
);
field!(
    /// Stamp of the batch that created the page.
    created_stamp, set_born, u64, 16
);
field!(
    /// Offset of the lowest cell.
    cells_start, set_cells_start, u16, 24
);
field!(
    /// Unused bytes within the cell area.
    garbage, set_garbage, u16, 26
);
field!(
    /// The number of bytes that all keys share after the key prefix. The four key bytes in each slot (its head) start at this
    /// offset.
    head_offset, set_head_offset, u8, 28
);
field!(
    /// The low bits of the length of a leaf's key prefix.
    key_prefix_low, set_key_prefix_low, u8, 29
);
field!(
    /// The number of live records in a leaf, and the high bits of the length of its key prefix.
    live_and_prefix, set_live_and_prefix, u16, 30
);
field!(
    /// Length of a run's contents.
    run_length, set_run_length, u32, 24
);
field!(
    /// Level of the page that owns a run.
    run_owner_level, set_run_owner_level, u8, 28
);
field!(
    /// The length of a run's hint, which is the start of its owner's key.
    run_hint, set_run_hint, u8, 29
);
field!(
    /// Whether a run's hint is the whole key of its owner.
    run_hint_whole, set_run_hint_whole, u8, 30
);

/// The width of the count of live records.
const LIVE_BITS: u32 = 11;
const LIVE_MASK: u16 = (1 << LIVE_BITS) - 1;

/// Length of a leaf's key prefix. It is less than the page size.
#[inline]
pub(crate) fn key_prefix(page: &PageBytes) -> u16 {
    live_and_prefix(page) >> LIVE_BITS << 8 | u16::from(key_prefix_low(page))
}

/// Number of live records in a leaf.
#[inline]
pub(crate) fn live(page: &PageBytes) -> u16 {
    live_and_prefix(page) & LIVE_MASK
}

#[inline]
pub(crate) fn set_key_prefix_and_live(page: &mut [u8], key_prefix: u16, live: u16) {
    set_key_prefix_low(page, key_prefix as u8);
    set_live_and_prefix(page, key_prefix >> 8 << LIVE_BITS | live);
}

/// The page's own number.
pub(crate) fn number(page: &PageBytes) -> PageNumber {
    PageNumber(number_raw(page))
}

/// The checkpoint that wrote the page.
pub(crate) fn generation(page: &PageBytes) -> Generation {
    Generation(generation_raw(page))
}

/// Whether the page is *settled*, that is, unlikely to change again: it is part of a run, or a leaf of the append-only `revisions`
/// tree.
pub(crate) fn is_settled(page: &PageBytes) -> bool {
    !is_tree_page(page) || is_settled_level(tree(page), kind(page))
}

/// Whether the pages at `level` of the tree with the ID `tree` are settled.
pub(crate) fn is_settled_level(tree: u8, level: u8) -> bool {
    level == 0 && tree == TreeId::Revisions as u8
}

/// Whether the page is a leaf or an inner page.
pub(crate) fn is_tree_page(page: &PageBytes) -> bool {
    kind(page) <= LEVEL_LIMIT
}
