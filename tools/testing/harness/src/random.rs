//! Seeded random numbers that are the same on every machine and in every version.

pub use reeve_tier::Random;

/// A value that does not compress. The same length always gives the same value.
pub fn incompressible(length: usize) -> Vec<u8> {
    Random::new(length as u64).bytes(length)
}
