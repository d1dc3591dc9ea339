//! Seeded random numbers that are the same on every machine and in every version.

use reeve_random::SplitMix64;

/// The random generator of tests. Stored test data and selected seeds depend on the sequence of each method.
#[derive(Clone, Debug)]
pub struct Random(SplitMix64);

impl Random {
    /// Creates a generator. Equal seeds produce equal sequences.
    pub fn new(seed: u64) -> Random {
        Random(SplitMix64::new(seed))
    }

    /// The generator of a test with real processes or threads. Its fixed seed depends on `test`, so that tests which share code
    /// make different choices. See [`real_time_seed`](crate::real_time_seed).
    #[allow(clippy::print_stderr, reason = "shown if the test fails")]
    pub fn with_logged_seed(test: &str) -> Random {
        let mix = |hash: u64, byte: u8| Random::new(hash ^ u64::from(byte)).next();
        let seed = crate::real_time_seed(test.bytes().fold(0, mix) >> 32);
        eprintln!("{test}: REEVE_SEED={seed}");
        Random::new(seed)
    }

    /// The next 64 bits.
    #[allow(clippy::should_implement_trait, reason = "the sequence never ends")]
    #[inline]
    pub fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// A number in `0..end`, which must not be empty.
    #[inline]
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// A number in `0..length`, or 0 if `length` is 0.
    #[inline]
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length.max(1) as u64) as usize
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: i64, high: i64) -> i64 {
        low + self.below(high.abs_diff(low) + 1) as i64
    }

    /// Returns `true` with a probability of `times / out_of`.
    #[inline]
    pub fn chance(&mut self, times: u64, out_of: u64) -> bool {
        self.below(out_of) < times
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.index(choices.len())]
    }

    /// Overwrites `bytes` with data that does not compress.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }

    /// `length` bytes that do not compress.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.fill(&mut bytes);
        bytes
    }
}

#[test]
fn chance_takes_a_ratio() {
    let mut random = Random::new(1);
    let mut hits = |times| (0..1000).filter(|_| random.chance(times, 4)).count();
    assert_eq!([hits(0), hits(4)], [0, 1000]);
    assert!((650..850).contains(&hits(3)));
}
