//! The seeded source of election timeouts.

use reeve_random::SplitMix64;

/// Generates the randomized election timeouts.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// A value below `bound`, which must not be 0. The modulo bias is negligible for election timeouts.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        assert!(bound > 0, "the range must not be empty");
        (self.0.draw() % u64::from(bound)) as u32
    }
}
