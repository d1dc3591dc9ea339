//! Scales the long tests. They run a sample of their cases by default, and all cases if `REEVE_THOROUGH` is set, as before a release.
#![allow(dead_code, unreachable_pub)]

use std::ops::Range;

fn is_thorough() -> bool {
    std::env::var_os("REEVE_THOROUGH").is_some()
}

/// The step between tested bytes or lengths. It is coprime with the block and page sizes, so each block is tested at different
/// offsets.
pub fn stride() -> usize {
    if is_thorough() { 1 } else { 13 }
}

/// An iteration count: `many` in thorough mode, otherwise `few`.
pub fn amount(few: u64, many: u64) -> u64 {
    if is_thorough() { many } else { few }
}

/// The range of seeds for a test, starting at `first`. A test that asserts a minimum coverage should scale it with the number of
/// seeds.
pub fn seeds(first: u64, few: u64, many: u64) -> Range<u64> {
    first..first + amount(few, many)
}
