//! The random numbers of the run on this thread.

use reeve_random::SplitMix64;
use std::cell::RefCell;

thread_local! {
    static RANDOM: RefCell<SplitMix64> = const { RefCell::new(SplitMix64::new(0)) };
}

pub(crate) fn seed(seed: u64) {
    RANDOM.set(SplitMix64::new(SplitMix64::new(seed).draw()));
}

pub(crate) fn next() -> u64 {
    RANDOM.with_borrow_mut(SplitMix64::draw)
}

/// A value in `low..=high`.
pub(crate) fn between(low: u64, high: u64) -> u64 {
    low + next() % (high - low + 1)
}

/// An index below `length`, which must not be 0.
pub(crate) fn index(length: usize) -> usize {
    (next() % length as u64) as usize
}

/// Returns true with a probability of `percent` / 100.
pub(crate) fn chance(percent: u64) -> bool {
    next() % 100 < percent
}

/// A random element of `from`, which must not be empty.
pub(crate) fn pick<T: Clone>(from: &[T]) -> T {
    from[index(from.len())].clone()
}
