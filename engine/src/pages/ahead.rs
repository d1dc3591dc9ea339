#![allow(unsafe_code)]
//! Loading what is about to be looked at into the processor's caches.
//!
//! In a large store nearly every leaf has to come from memory, and a search finds out only step by step where it has to look next.
//! What it will need of any page is loaded together, so that it waits once.

use super::identity::PageBytes;
use super::lines::LINE_BYTES;

/// So many lines are loaded of each page: the header, and the slots of some sixty cells.
const LINES: usize = 8;

/// Begins to load the header, the slots and the stem of a tree page. Nothing waits for that.
#[inline]
pub(crate) fn load_slots(page: &PageBytes) {
    load_lines(page);
    load(page[page.len() - LINE_BYTES..].as_ptr());
}

/// Begins to load the first lines of `bytes`.
#[inline]
pub(crate) fn load_lines(bytes: &[u8]) {
    for line in bytes.chunks(LINE_BYTES).take(LINES) {
        load(line.as_ptr());
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn load(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: a hint, which changes nothing and fails for no address. Every processor of this kind has it.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn load(_address: *const u8) {}
