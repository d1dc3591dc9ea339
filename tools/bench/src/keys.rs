//! Generates a workload's keys and chooses among them.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::error::{BenchError, BenchResult};
use super::sizes::Sizes;

/// How keys are chosen.
#[derive(Debug, Clone)]
pub(crate) enum Order {
    /// In order, using a counter shared by all clients that wraps around at the end.
    Sequential,
    /// Every key equally likely.
    Uniform,
    /// A Zipf distribution, with the popular keys scattered over the key space.
    Zipfian(Arc<Zipfian>),
    /// A Zipf distribution in which the most recently inserted keys are the most popular.
    Latest(Arc<Zipfian>),
}

impl Order {
    /// Parses `sequential`, `uniform`, `zipfian` or `latest` for a space of `count` keys.
    ///
    /// # Errors
    /// [`BenchError::Options`] for any other value.
    pub(crate) fn parse(text: &str, count: u64, exponent: f64) -> BenchResult<Self> {
        match text {
            "sequential" => Ok(Self::Sequential),
            "uniform" => Ok(Self::Uniform),
            "zipfian" => Ok(Self::Zipfian(Arc::new(Zipfian::new(count, exponent)))),
            "latest" => Ok(Self::Latest(Arc::new(Zipfian::new(count, exponent)))),
            _ => Err(BenchError::Options(format!(
                "key order {text:?} is not sequential, uniform, zipfian or latest"
            ))),
        }
    }
}

/// A set of numbered keys. Each is a prefix plus a decimal number, zero-padded to the key size.
#[derive(Debug)]
pub(crate) struct KeySpace {
    prefix: Vec<u8>,
    sizes: Sizes,
    count: u64,
    sequence: AtomicU64,
    inserted: AtomicU64,
}

impl KeySpace {
    /// Creates a space of `count` keys.
    ///
    /// # Errors
    /// [`BenchError::Options`] if `count` is zero or the key size is too small for the prefix and digits.
    pub(crate) fn new(prefix: &str, sizes: Sizes, count: u64) -> BenchResult<Self> {
        if count == 0 {
            return Err(BenchError::Options(
                "--key-space-size must be at least 1".into(),
            ));
        }
        let digits = (count - 1).checked_ilog10().unwrap_or(0) as usize + 1;
        let needed = prefix.len() + digits;
        if sizes.smallest() < needed {
            return Err(BenchError::Options(format!(
                "--key-size {} is too small for {count} keys with prefix {prefix:?}: {needed} are \
                 needed",
                sizes.smallest()
            )));
        }
        Ok(Self {
            prefix: prefix.as_bytes().to_vec(),
            sizes,
            count,
            sequence: AtomicU64::new(0),
            inserted: AtomicU64::new(count),
        })
    }

    /// The initial number of keys.
    #[must_use]
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The common prefix.
    #[must_use]
    pub(crate) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The key range of this space: exact if all keys have the same size, otherwise the range of the prefix.
    #[must_use]
    pub(crate) fn interval(&self) -> (Vec<u8>, Vec<u8>) {
        let mut first = Vec::new();
        if self.sizes.smallest() == self.sizes.largest() {
            let mut end = Vec::new();
            self.write(0, &mut first);
            self.write(self.count - 1, &mut end);
            end.push(0);
            return (first, end);
        }
        first.extend_from_slice(&self.prefix);
        if first.is_empty() {
            first.push(0);
        }
        (first, self.end())
    }

    /// Sizes of the keys.
    #[must_use]
    pub(crate) fn sizes(&self) -> &Sizes {
        &self.sizes
    }

    /// The range end for the prefix.
    #[must_use]
    pub(crate) fn end(&self) -> Vec<u8> {
        prefix_end(&self.prefix)
    }

    /// Length in bytes of key `index`.
    #[must_use]
    pub(crate) fn length(&self, index: u64) -> usize {
        match &self.sizes {
            Sizes::Fixed(size) => *size,
            // Seed the size with the index, because a key must have the same size whenever it is used.
            sizes => sizes.draw(&mut fastrand::Rng::with_seed(index)),
        }
    }

    /// Appends key `index`, of [`KeySpace::length`] bytes.
    pub(crate) fn write(&self, index: u64, out: &mut Vec<u8>) {
        let start = out.len();
        let digits_from = start + self.prefix.len();
        let end = start + self.length(index);
        out.extend_from_slice(&self.prefix);
        out.resize(end, b'0');
        let mut rest = index;
        for slot in out[digits_from..].iter_mut().rev() {
            if rest == 0 {
                break;
            }
            *slot = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
    }

    /// Chooses a key.
    pub(crate) fn choose(&self, order: &Order, random: &mut fastrand::Rng) -> u64 {
        match order {
            Order::Sequential => self.sequence.fetch_add(1, Ordering::Relaxed) % self.count,
            Order::Uniform => random.u64(..self.count),
            Order::Zipfian(zipfian) => scatter(zipfian.draw(random)) % self.count,
            Order::Latest(zipfian) => {
                let newest = self.inserted.load(Ordering::Relaxed) - 1;
                newest.saturating_sub(zipfian.draw(random))
            }
        }
    }

    /// Returns the index of a new, unused key.
    pub(crate) fn insert(&self) -> u64 {
        self.inserted.fetch_add(1, Ordering::Relaxed)
    }
}

/// Remembers the keys that a workload's earlier runs have inserted on one server.
#[derive(Default)]
pub(crate) struct Inserts(RefCell<Vec<Arc<KeySpace>>>);

impl Inserts {
    /// Makes each of a new run's `spaces` continue after the last key that the previous run inserted.
    pub(crate) fn resume(&self, spaces: Vec<Arc<KeySpace>>) {
        for (previous, space) in self.0.take().iter().zip(&spaces) {
            let next = previous.inserted.load(Ordering::Relaxed);
            space.inserted.fetch_max(next, Ordering::Relaxed);
        }
        self.0.replace(spaces);
    }
}

/// The range end for all keys with `prefix`. For the empty prefix this is `\0`, which means unbounded.
#[must_use]
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// Spreads ranks over the key space (FNV-1a, as YCSB's scrambled zipfian does).
fn scatter(rank: u64) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    for byte in rank.to_le_bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

/// Zipf-distributed ranks, by the method of Gray et al., "Quickly generating billion-record
/// synthetic databases" (SIGMOD 1994), which YCSB uses too.
#[derive(Debug)]
pub(crate) struct Zipfian {
    count: u64,
    exponent: f64,
    alpha: f64,
    zeta: f64,
    eta: f64,
}

impl Zipfian {
    /// A distribution over the ranks 0 to `count - 1`. `exponent` must be between 0 and 1, exclusive (YCSB uses 0.99).
    #[must_use]
    pub(crate) fn new(count: u64, exponent: f64) -> Self {
        let partial = |n: u64| {
            (1..=n)
                .map(|rank| (rank as f64).powf(-exponent))
                .sum::<f64>()
        };
        let zeta = partial(count);
        let eta = (1.0 - (2.0 / count as f64).powf(1.0 - exponent)) / (1.0 - partial(2) / zeta);
        Self {
            count,
            exponent,
            alpha: 1.0 / (1.0 - exponent),
            zeta,
            eta,
        }
    }

    /// Draws a rank; 0 is the most frequent.
    pub(crate) fn draw(&self, random: &mut fastrand::Rng) -> u64 {
        let uniform = random.f64();
        let scaled = uniform * self.zeta;
        if scaled < 1.0 || self.count == 1 {
            return 0;
        }
        if scaled < 1.0 + 0.5f64.powf(self.exponent) {
            return 1;
        }
        let rank = self.count as f64 * (self.eta * uniform - self.eta + 1.0).powf(self.alpha);
        (rank as u64).min(self.count - 1)
    }
}
