//! Scales the long tests: a sample by default, and everything if `REEVE_THOROUGH` is set, as in CI.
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

/// A test's seeds, starting at `first`. Coverage thresholds should scale with their number.
pub fn seeds(first: u64, few: u64, many: u64) -> Range<u64> {
    first..first + amount(few, many)
}
