//! XXH3-64, the checksum of pages, WAL blocks, packed values and snapshot streams.
//!
//! The `twox-hash` crate selects its SIMD instructions at run time, so a portable binary still uses AVX2 where the CPU has it. Tests
//! compute their expected checksums with a second implementation, `xxhash-rust`.

use std::hash::Hasher;
use twox_hash::XxHash3_64;

pub(crate) fn xxh3_64(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

pub(crate) fn xxh3_64_with_seed(bytes: &[u8], seed: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, bytes)
}

/// Computes [`xxh3_64`] of bytes that arrive in parts.
#[derive(Clone, Default)]
pub(crate) struct Xxh3(XxHash3_64);

impl Xxh3 {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3 as reference;

    /// Earlier releases wrote their files with the reference implementation. XXH3 has a separate algorithm for each of several
    /// ranges of lengths.
    #[test]
    fn checksums_equal_those_of_the_reference_implementation() {
        let data: Vec<u8> = (0..20_000_u32).map(|at| (at * at / 7) as u8).collect();
        for length in (0..=2100).chain([4088, 8184, 8192, 16_384, 20_000]) {
            let bytes = &data[..length];
            let expected = reference::xxh3_64(bytes);
            assert_eq!(xxh3_64(bytes), expected, "{length} bytes");
            for seed in [0, 1, expected] {
                let expected = reference::xxh3_64_with_seed(bytes, seed);
                assert_eq!(xxh3_64_with_seed(bytes, seed), expected, "{length} bytes");
            }
            for part_bytes in [13, 32, 256, 1000, 8192] {
                let mut hasher = Xxh3::default();
                bytes
                    .chunks(part_bytes)
                    .for_each(|part| hasher.update(part));
                assert_eq!(hasher.digest(), expected, "{length} bytes in parts");
            }
        }
    }
}
