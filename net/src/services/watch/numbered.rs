//! Maps whose keys this server has counted out. No client chooses them, so they need no hash that resists one.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A map from such numbers.
pub(super) type Numbered<N, V> = HashMap<N, V, BuildHasherDefault<NumberHasher>>;

/// Fibonacci hashing (Knuth, "The Art of Computer Programming", section 6.4).
#[derive(Default)]
pub(super) struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    /// The high bits are the well mixed ones, and tables begin with the low ones.
    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}
