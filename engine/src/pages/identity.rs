//! Page numbers, checkpoint generations and references between pages.

use std::fmt;

/// The page size, in memory and in the file.
pub const PAGE_BYTES: usize = 8192;

const _: () = assert!(PAGE_BYTES.is_multiple_of(4096) && PAGE_BYTES <= 32768);

/// The bytes of one page.
pub type PageBytes = [u8; PAGE_BYTES];

/// A page's zero-based index in the file.
///
/// Pages 0 and 1 are the meta pages, so no tree page has number zero and [`PageNumber::NONE`] can mean "no page".
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct PageNumber(pub u32);

impl PageNumber {
    /// The number that no tree page has.
    pub const NONE: PageNumber = PageNumber(0);

    /// Offset of the page's first byte in the file.
    #[must_use]
    pub fn offset(self) -> u64 {
        u64::from(self.0) * PAGE_BYTES as u64
    }
}

impl fmt::Display for PageNumber {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

/// The number of the checkpoint that wrote a page, or zero if it is unwritten.
///
/// Stored in 48 bits.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Generation(pub u64);

impl Generation {
    /// Not yet written by any checkpoint.
    pub const NONE: Generation = Generation(0);
}

impl fmt::Display for Generation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

/// A parent's pointer to a child page or an overflow run.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Reference {
    /// First page.
    pub page: PageNumber,
    /// XXH3-64 of all its bytes in the file. Not valid while `generation` is [`Generation::NONE`].
    pub checksum: u64,
    /// The checkpoint that wrote the target, or [`Generation::NONE`] until the reference is filled with the target's checksum.
    pub generation: Generation,
    /// For a child page, the number of live records in its subtree. For an overflow run, its length and page count. At most 48
    /// bits.
    pub amount: u64,
}

impl Reference {
    /// Whether checksum and generation are known.
    #[must_use]
    pub(crate) fn is_filled(&self) -> bool {
        self.generation != Generation::NONE
    }
}
