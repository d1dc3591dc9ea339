//! Scales the long tests. They run all of their cases in the release tier, and a sample in the others.

use std::ops::Range;

use reeve_tier::size;

/// The step between tested bytes or lengths. It is coprime with the block and page sizes, so each block is tested at different
/// offsets.
pub(crate) fn stride() -> usize {
    size(53, 13, 1)
}

/// Fixed seeds, for a test that asserts a minimum coverage that not every seed reaches. The minimum should scale with the number of
/// seeds.
pub(crate) fn seeds(first: u64, ci: u64, release: u64) -> Range<u64> {
    first..first + size(ci.div_ceil(4), ci, release)
}
