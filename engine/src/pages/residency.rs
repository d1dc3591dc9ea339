//! Which pages of the file are in memory, and which of them have been compared with their checksum lately.
//!
//! One bit a page. Memory is given back in *blocks* of 64 KiB, the unit in which the kernel maps
//! neighbours of a page that it brings in ("fault-around"), chosen by a second-chance clock (Corbató,
//! "A paging experiment with the Multics system", 1968).
//!
//! # Pages that change while they are in memory
//!
//! A page is compared with the checksum in its parent when it is brought in. But the mapping is the kernel's: it may drop a
//! page at any time and read it again at the next access, unchecked; and whoever writes to the file changes what is mapped.
//! Comparing at each access would cost as much as a read itself. So a comparison counts for a while:
//!
//! - The host lets all comparisons expire at a steady pace ([`PageSpace::expire_checks`](super::PageSpace::expire_checks)). The
//!   next access to a page compares it again, before anything is answered from it. That costs one look at its bytes for
//!   each page that is in use and each interval, however often it is read: the fast path is the same load as without.
//! - The kernel drops what was not accessed for long. Such a page is compared at its next access, whatever happened to it. It is
//!   asked before whether it has the page, so that nobody waits for the disk. Its answer is about all pages of a block and counts as long
//!   as a comparison, until it turns out to drop pages. A walk that meets a dropped page asks about those ahead, too.
//! - What is about to be changed is copied first, and the copy is compared: a wrong byte never gets a right checksum.
//! - A [`Scrub`](crate::btree::Scrub) goes round over what is in memory, so that damage is also found where nobody reads.
//! - The host looks every few milliseconds whether somebody else has written to the file
//!   ([`PageSpace::look_for_writes`](super::PageSpace::look_for_writes)); then all comparisons expire at once.
//!
//! What is left: a page that was compared, changes, and is read again before the next of these looks; or, while the member
//! itself writes to the file, within one interval.

use super::identity::{PAGE_BYTES, PageNumber};
use crate::sync::{AtomicBool, AtomicU32, AtomicU64, Ordering, zeros};

/// Pages in a block.
pub(crate) const BLOCK_PAGES: u32 = (65536 / PAGE_BYTES) as u32;
/// Bytes of a block.
pub(crate) const BLOCK_BYTES: u64 = 65536;

const _: () = assert!(64 % BLOCK_PAGES == 0, "a block's bits lie in one word");

/// In the state of a block: one of its pages was used since the clock passed. The lowest bits say which of its pages were
/// compared with their checksums since these comparisons expired, those above them which ones the operating system was seen to
/// have in memory since then.
const USED: u32 = 1 << (2 * BLOCK_PAGES);

/// What is known of a page of the file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Presence {
    /// It has to be brought in.
    Absent,
    /// It is in memory, and has to be compared with its checksum before it is used.
    Unchecked,
    /// It may be used.
    Checked,
}

/// The bits, and how many blocks have any.
pub(crate) struct Residency {
    words: Box<[AtomicU64]>,
    /// See [`USED`].
    states: Box<[AtomicU32]>,
    /// Blocks with a bit.
    blocks: AtomicU64,
    /// No block from here on ever had a bit. A multiple of a word's blocks.
    end: AtomicU64,
    hand: AtomicU64,
    /// The operating system was seen to have dropped a page since comparisons expired: what it has said of others may be old.
    has_dropped: AtomicBool,
}

impl std::fmt::Debug for Residency {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Residency")
            .field("blocks", &self.blocks)
            .finish_non_exhaustive()
    }
}

fn bits(page: PageNumber) -> (usize, u32) {
    (page.0 as usize / 64, page.0 % 64)
}

fn block_mask(block: u32) -> (usize, u64) {
    let first = block * BLOCK_PAGES;
    let ones = (1u64 << BLOCK_PAGES) - 1;
    (first as usize / 64, ones << (first % 64))
}

/// The bit of `page` in the state of its block.
fn checked_bit(page: u32) -> u32 {
    1 << (page % BLOCK_PAGES)
}

/// The bit that says of `page` that the operating system has it.
fn cached_bit(page: u32) -> u32 {
    checked_bit(page) << BLOCK_PAGES
}

impl Residency {
    /// All pages below `pages`, none resident.
    pub(crate) fn new(pages: u32) -> Residency {
        let words = (pages as usize).div_ceil(64);
        Residency {
            words: zeros(words),
            states: zeros(words * (64 / BLOCK_PAGES as usize)),
            blocks: AtomicU64::new(0),
            end: AtomicU64::new(0),
            hand: AtomicU64::new(0),
            has_dropped: AtomicBool::new(false),
        }
    }

    /// What is known of `page`; marks its block as used if it is there.
    #[inline]
    pub(crate) fn touch(&self, page: PageNumber) -> Presence {
        let (word, bit) = bits(page);
        let Some(word) = self.words.get(word) else {
            return Presence::Absent;
        };
        if word.load(Ordering::Acquire) >> bit & 1 == 0 {
            return Presence::Absent;
        }
        let state = &self.states[(page.0 / BLOCK_PAGES) as usize];
        let (found, wanted) = (state.load(Ordering::Relaxed), USED | checked_bit(page.0));
        if found & wanted == wanted {
            return Presence::Checked;
        }
        if found & USED == 0 {
            state.fetch_or(USED, Ordering::Relaxed);
        }
        if found & checked_bit(page.0) == 0 {
            Presence::Unchecked
        } else {
            Presence::Checked
        }
    }

    /// What is known of all of `count` pages from `first`; marks them as used.
    pub(crate) fn touch_run(&self, first: PageNumber, count: u32) -> Presence {
        let Some(end) = first.0.checked_add(count) else {
            return Presence::Absent;
        };
        let mut all = Presence::Checked;
        for page in first.0..end {
            match self.touch(PageNumber(page)) {
                Presence::Absent => return Presence::Absent,
                Presence::Unchecked => all = Presence::Unchecked,
                Presence::Checked => {}
            }
        }
        all
    }

    /// Whether all of `count` pages from `first` are resident; marks nothing.
    pub(crate) fn has_run(&self, first: PageNumber, count: u32) -> bool {
        let has = |page| {
            let (word, bit) = bits(PageNumber(page));
            let word = self.words.get(word);
            word.is_some_and(|word| word.load(Ordering::Acquire) >> bit & 1 == 1)
        };
        first
            .0
            .checked_add(count)
            .is_some_and(|end| (first.0..end).all(has))
    }

    /// Marks `count` pages from `first` as resident and used, and as compared or not.
    pub(crate) fn set_run(&self, first: PageNumber, count: u32, checked: bool) {
        for page in first.0..first.0 + count {
            let (word, bit) = bits(PageNumber(page));
            let block = page / BLOCK_PAGES;
            if checked {
                // It was brought in just now.
                let known = checked_bit(page) | cached_bit(page);
                self.states[block as usize].fetch_or(USED | known, Ordering::Relaxed);
            } else {
                self.forget_check(page);
                self.states[block as usize].fetch_or(USED, Ordering::Relaxed);
            }
            let old = self.words[word].fetch_or(1 << bit, Ordering::AcqRel);
            if old & block_mask(block).1 == 0 {
                self.blocks.fetch_add(1, Ordering::Relaxed);
                let end = u64::from(block + 1).next_multiple_of(u64::from(64 / BLOCK_PAGES));
                self.end.fetch_max(end, Ordering::Relaxed);
            }
        }
    }

    /// Notes that `count` pages from `first`, which are resident, have been compared with their checksum.
    pub(crate) fn note_checked(&self, first: PageNumber, count: u32) {
        for page in first.0..first.0 + count {
            let state = &self.states[(page / BLOCK_PAGES) as usize];
            state.fetch_or(checked_bit(page), Ordering::Relaxed);
        }
    }

    /// Whether the operating system has `page` in memory, or had it since comparisons expired. If that is not known, `look` tells
    /// it of all pages of a block, from the given one on, as bits: to ask for one costs as much.
    pub(crate) fn is_cached(&self, page: PageNumber, look: impl FnOnce(PageNumber) -> u32) -> bool {
        let Some(state) = self.states.get((page.0 / BLOCK_PAGES) as usize) else {
            return false;
        };
        let is_known = state.load(Ordering::Relaxed) & cached_bit(page.0) != 0;
        if is_known && !self.has_dropped.load(Ordering::Relaxed) {
            return true;
        }
        let found = look(PageNumber(page.0 - page.0 % BLOCK_PAGES)) << BLOCK_PAGES;
        state.fetch_or(found & (USED - 1), Ordering::Relaxed);
        let is_there = found & cached_bit(page.0) != 0;
        if !is_there {
            self.has_dropped.store(true, Ordering::Relaxed);
        }
        is_there
    }

    fn forget_check(&self, page: u32) {
        let state = &self.states[(page / BLOCK_PAGES) as usize];
        state.fetch_and(!(checked_bit(page) | cached_bit(page)), Ordering::Relaxed);
    }

    /// From now on every page has to be compared again before it is used.
    pub(crate) fn expire_checks(&self) {
        self.has_dropped.store(false, Ordering::Relaxed);
        let blocks = 64 / BLOCK_PAGES as usize;
        let end = self.end.load(Ordering::Relaxed) as usize / blocks;
        for (word, states) in self.words[..end].iter().zip(self.states.chunks(blocks)) {
            if word.load(Ordering::Relaxed) != 0 {
                for state in states {
                    state.fetch_and(USED, Ordering::Relaxed);
                }
            }
        }
    }

    /// Marks `count` pages from `first` as not resident.
    pub(crate) fn clear_run(&self, first: PageNumber, count: u32) {
        for page in first.0..first.0 + count {
            let (word, bit) = bits(PageNumber(page));
            let Some(word) = self.words.get(word) else {
                return;
            };
            let old = word.fetch_and(!(1 << bit), Ordering::AcqRel);
            let mask = block_mask(page / BLOCK_PAGES).1;
            if old >> bit & 1 == 1 && old & mask == 1 << bit {
                self.blocks.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    /// Whether any page of the block is resident.
    pub(crate) fn has_any(&self, block: u32) -> bool {
        let (word, mask) = block_mask(block);
        self.words[word].load(Ordering::Acquire) & mask != 0
    }

    /// Bytes of blocks that have a resident page: the mapping may hold more, of freed pages, and of neighbours that the kernel
    /// keeps in one piece with these and maps with them.
    pub(crate) fn bytes(&self) -> u64 {
        self.blocks.load(Ordering::Relaxed) * BLOCK_BYTES
    }

    /// Moves the clock on until `wanted` blocks have lost their bits, or it has gone round once;
    /// answers the blocks, whose memory may be given back after an epoch of all readers.
    ///
    /// Never more than one round: so whatever is used between two sweeps stays, and an operation that
    /// asks for pages and is repeated gets on, even if it needs more than the budget.
    pub(crate) fn sweep(&self, wanted: u64) -> Vec<u32> {
        let total = self.end.load(Ordering::Relaxed);
        let mut victims = Vec::new();
        let mut steps = 0;
        while (victims.len() as u64) < wanted && steps < total {
            let at = self.hand.load(Ordering::Relaxed) % total;
            let (word, mask) = block_mask(at as u32);
            let word = &self.words[word];
            let present = word.load(Ordering::Relaxed);
            if present == 0 && at.is_multiple_of(u64::from(64 / BLOCK_PAGES)) {
                // A whole word without a resident page.
                self.hand
                    .store(at + u64::from(64 / BLOCK_PAGES), Ordering::Relaxed);
                steps += u64::from(64 / BLOCK_PAGES);
                continue;
            }
            self.hand.store(at + 1, Ordering::Relaxed);
            steps += 1;
            let state = &self.states[at as usize];
            if present & mask == 0 || state.fetch_and(!USED, Ordering::Relaxed) & USED != 0 {
                continue;
            }
            if word.fetch_and(!mask, Ordering::AcqRel) & mask != 0 {
                self.blocks.fetch_sub(1, Ordering::Relaxed);
                victims.push(at as u32);
            }
        }
        victims
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn the_operating_system_is_asked_once_about_the_pages_of_a_block() {
        let residency = Residency::new(64);
        residency.set_run(PageNumber(0), 64, true);
        residency.expire_checks();
        let looks = Cell::new(0);
        let is_cached = |page| {
            residency.is_cached(PageNumber(page), |block| {
                assert_eq!(block, PageNumber(8));
                looks.set(looks.get() + 1);
                0b1110_1111
            })
        };
        assert!(is_cached(9) && is_cached(15) && is_cached(8));
        assert_eq!(looks.get(), 1);
        // What it did not have may have come since.
        assert!(!is_cached(12) && !is_cached(12));
        assert_eq!(looks.get(), 3);
        // It drops pages, and may have dropped this one by now.
        assert!(is_cached(9) && is_cached(9));
        assert_eq!(looks.get(), 5);
        residency.expire_checks();
        assert!(is_cached(9) && is_cached(9));
        assert_eq!(looks.get(), 6);
        assert_eq!(residency.touch(PageNumber(9)), Presence::Unchecked);
    }
}
