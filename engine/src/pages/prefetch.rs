#![allow(unsafe_code)]
//! CPU prefetch of page contents.
//!
//! In a large store almost every leaf access is a cache miss, and each step of a binary search depends on the previous one.
//! Prefetching the cache lines that every search needs makes these misses overlap.

use super::identity::PageBytes;
use super::lines::LINE_BYTES;

/// Cache lines prefetched per page: the header and about 60 slots.
const LINES: usize = 8;

/// Prefetches the header, slots and key prefix of a tree page.
#[inline]
pub(crate) fn prefetch_slots(page: &PageBytes) {
    prefetch_lines(page);
    prefetch(page[page.len() - LINE_BYTES..].as_ptr());
}

/// Prefetches only the header and the key prefix of a tree page.
#[inline]
pub(crate) fn prefetch_ends(page: &PageBytes) {
    prefetch(page.as_ptr());
    prefetch(page[page.len() - LINE_BYTES..].as_ptr());
}

/// Prefetches the first cache lines of `bytes`.
#[inline]
pub(crate) fn prefetch_lines(bytes: &[u8]) {
    for line in bytes.chunks(LINE_BYTES).take(LINES) {
        prefetch(line.as_ptr());
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: a prefetch has no side effects and never faults. Every x86-64 CPU supports it.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch(_address: *const u8) {}
