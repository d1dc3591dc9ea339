//! Hash maps for sequential numbers that the server assigns. Clients cannot choose these keys, so the hash need not resist
//! collision attacks.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A hash map with server-assigned numbers as keys.
pub(super) type IdMap<N, V> = HashMap<N, V, BuildHasherDefault<IdHasher>>;

/// Fibonacci hashing (Knuth, "The Art of Computer Programming", section 6.4).
#[derive(Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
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

    /// Rotates the hash, because its high bits are mixed best but the hash table indexes by the low bits.
    fn finish(&self) -> u64 {
        self.0.rotate_left(26)
    }
}
