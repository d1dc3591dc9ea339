//! Values are slices of one pool of random bytes, so the model stores only their position and length.

/// Number of distinct start positions in the pool.
const POSITIONS: usize = 1 << 20;
/// Maximum value length.
const MAX_VALUE_BYTES: usize = 32 << 10;

/// Approximate mean length of the generated values.
pub(super) const MEAN_BYTES: u64 = 1376;

/// A value, identified by its position in the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Value {
    start: u32,
    length: u32,
}

impl Value {
    /// Generates a random value. Most are short, as in typical stores, and a few are longer than a page.
    pub(super) fn draw(random: &mut fastrand::Rng) -> Self {
        let length = match random.u32(0..100) {
            0..70 => random.u32(64..512),
            70..97 => random.u32(512..4096),
            _ => random.u32(4096..MAX_VALUE_BYTES as u32),
        };
        Self {
            start: random.u32(..POSITIONS as u32),
            length,
        }
    }
}

/// The pool of random bytes.
pub(super) struct Pool(Vec<u8>);

impl Pool {
    /// Creates a pool. Equal seeds produce equal pools.
    pub(super) fn new(seed: u64) -> Self {
        let mut bytes = vec![0; POSITIONS + MAX_VALUE_BYTES];
        fastrand::Rng::with_seed(seed).fill(&mut bytes);
        Self(bytes)
    }

    /// The bytes of `value`.
    pub(super) fn bytes(&self, value: Value) -> &[u8] {
        let start = value.start as usize;
        &self.0[start..start + value.length as usize]
    }
}
