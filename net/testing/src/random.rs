//! Seeded random numbers that are the same on every machine and in every version.

use super::{notice, target};
use reeve_random::SplitMix64;

/// A deterministic random number generator.
pub struct Random(SplitMix64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(SplitMix64::new(seed))
    }

    /// Takes the seed from `REEVE_SEED` or the clock, and prints the command that reproduces the run.
    pub fn with_logged_seed(test: &str) -> Random {
        let seed = match std::env::var("REEVE_SEED") {
            Ok(text) => text.parse().expect("REEVE_SEED must be a number"),
            Err(_) => std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(1, |since| since.as_nanos() as u64),
        };
        notice(&format!(
            "{test}: seed {seed}; repeat with REEVE_SEED={seed} cargo test --workspace --test {} {test}",
            target::test_name(),
        ));
        Random(SplitMix64::new(seed))
    }

    #[allow(clippy::should_implement_trait, reason = "the sequence never ends")]
    pub fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// A number from 0 to `end - 1`.
    pub fn below(&mut self, end: u64) -> u64 {
        assert!(end > 0, "the range must not be empty");
        self.next() % end
    }

    /// A number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: i64, high: i64) -> i64 {
        low + self.below((high - low + 1) as u64) as i64
    }

    /// Returns `true` with a probability of `percent` percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length + 8);
        while bytes.len() < length {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(length);
        bytes
    }
}

/// A value that does not compress. The same length always gives the same value.
pub fn incompressible(length: usize) -> Vec<u8> {
    Random::new(length as u64).bytes(length)
}
