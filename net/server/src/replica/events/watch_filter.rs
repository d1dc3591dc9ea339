//! Tells the sequencer which reactors may have a watcher of a key, so that it wakes no others.
//!
//! Each reactor has a Bloom filter of its watched keys and of the common prefixes of its watched ranges. The filters are stored
//! bit-sliced: a slot is one word with a bit per reactor, so one lookup answers for 64 reactors. The filter has a fixed size and no
//! lock. A false positive costs one wakeup, and there are no false negatives.

use super::FILTER_SLOT_BITS as SLOT_BITS;
use crate::runtime::sync::{AtomicU64, fence};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

const WORD_BITS: usize = u64::BITS as usize;

/// There are at most 256 reactors.
const REACTOR_WORDS: usize = 4;

/// Only this many bytes of a key or prefix are compared.
const MAX_PATTERN_BYTES: usize = 255;

/// A set of reactor indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReactorSet([u64; REACTOR_WORDS]);

impl ReactorSet {
    pub(crate) fn insert(&mut self, reactor: usize) {
        self.0[reactor / WORD_BITS] |= 1 << (reactor % WORD_BITS);
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        set_bits(self.0)
    }
}

/// The positions of the bits that are set, in ascending order.
fn set_bits<const N: usize>(words: [u64; N]) -> impl Iterator<Item = usize> {
    words.into_iter().enumerate().flat_map(|(index, mut word)| {
        std::iter::from_fn(move || {
            let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
            word &= word - 1;
            Some(index * WORD_BITS + bit)
        })
    })
}

/// FNV-1a, which yields the hashes of all prefixes of a key in one pass. A client that causes collisions gains nothing, because it
/// could as well watch all keys.
#[derive(Clone, Copy, Debug)]
struct PrefixHash(u64);

impl PrefixHash {
    const EMPTY: Self = PrefixHash(0xcbf2_9ce4_8422_2325);

    fn extend(self, bytes: &[u8]) -> Self {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        PrefixHash(bytes.iter().fold(self.0, step))
    }

    /// Distinguishes a whole key from a prefix with the same bytes.
    fn end_key(self) -> Self {
        PrefixHash(!self.0)
    }

    fn slots(self) -> [usize; 2] {
        let mixed = (self.0 ^ self.0 >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [mixed, mixed << SLOT_BITS].map(|bits| (bits >> (u64::BITS - SLOT_BITS)) as usize)
    }
}

fn truncated(key: &[u8]) -> &[u8] {
    &key[..key.len().min(MAX_PATTERN_BYTES)]
}

/// A set of keys that includes all keys of a watcher.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPattern {
    slots: [usize; 2],
    /// `None` for a single key.
    prefix_length: Option<usize>,
}

impl KeyPattern {
    pub(crate) fn key(key: &[u8]) -> Self {
        KeyPattern {
            slots: PrefixHash::EMPTY.extend(truncated(key)).end_key().slots(),
            prefix_length: None,
        }
    }

    pub(crate) fn prefix(prefix: &[u8]) -> Self {
        let prefix = truncated(prefix);
        KeyPattern {
            slots: PrefixHash::EMPTY.extend(prefix).slots(),
            prefix_length: Some(prefix.len()),
        }
    }

    /// The common prefix of all keys from `start` to `end`, exclusive.
    pub(crate) fn range(start: &[u8], end: &[u8]) -> Self {
        let common = start.iter().zip(end).take_while(|(a, b)| a == b).count();
        // All keys from "a/" to "a0" also share the slash.
        let shares_next_byte = matches!(
            (&start[common..], &end[common..]),
            ([low, ..], [high]) if low.checked_add(1) == Some(*high)
        );
        Self::prefix(&start[..common + usize::from(shares_next_byte)])
    }
}

/// The filters of 64 reactors.
#[derive(Debug)]
struct Table {
    /// The reactors that have any watcher.
    watching: AtomicU64,
    /// The lengths of all prefixes that were ever added.
    prefix_lengths: [AtomicU64; (MAX_PATTERN_BYTES + 1) / WORD_BITS],
    slots: Vec<AtomicU64>,
}

impl Table {
    fn new() -> Self {
        Table {
            watching: AtomicU64::new(0),
            prefix_lengths: std::array::from_fn(|_| AtomicU64::new(0)),
            slots: (0..1 << SLOT_BITS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn lookup(&self, hash: PrefixHash) -> u64 {
        let [first, second] = hash.slots().map(|slot| self.slots[slot].load(Relaxed));
        first & second
    }

    fn matching<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> u64 {
        let watching = self.watching.load(Relaxed);
        let lengths = self.prefix_lengths.each_ref();
        let lengths = lengths.map(|word| word.load(Relaxed));
        let mut found = 0;
        for key in keys.map(truncated) {
            if found & watching == watching {
                break;
            }
            let (mut hash, mut hashed) = (PrefixHash::EMPTY, 0);
            for length in set_bits(lengths).take_while(|length| *length <= key.len()) {
                (hash, hashed) = (hash.extend(&key[hashed..length]), length);
                found |= self.lookup(hash);
            }
            found |= self.lookup(hash.extend(&key[hashed..]).end_key());
        }
        found
    }
}

/// The filters of all reactors. A table is allocated for its first watcher.
#[derive(Debug, Default)]
pub(crate) struct WatchFilter([OnceLock<Table>; REACTOR_WORDS]);

impl WatchFilter {
    /// The reactors that have any watcher.
    pub(crate) fn watching(&self) -> ReactorSet {
        self.collect(|table| table.watching.load(Relaxed))
    }

    /// The reactors that may have a watcher of one of the keys.
    pub(crate) fn matching<'k, K>(&self, keys: impl Fn() -> K) -> ReactorSet
    where
        K: Iterator<Item = &'k [u8]>,
    {
        self.collect(|table| table.matching(keys()))
    }

    fn collect(&self, word: impl Fn(&Table) -> u64) -> ReactorSet {
        // The sequencer publishes a store version and then reads the filter; a reactor adds a pattern and then reads the store
        // version. This fence and the one in `Subscriptions::add` guarantee that at least one of the two sees the other's write.
        fence(SeqCst);
        ReactorSet(self.0.each_ref().map(|table| table.get().map_or(0, &word)))
    }
}

/// One reactor's part of a [`WatchFilter`]. It counts the patterns in each slot, so that they can be removed.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    reactor: usize,
    counts: BTreeMap<usize, usize>,
}

impl Subscriptions {
    pub(crate) fn new(reactor: usize) -> Self {
        let counts = BTreeMap::new();
        Subscriptions { reactor, counts }
    }

    fn table<'f>(&self, filter: &'f WatchFilter) -> (&'f Table, u64) {
        let table = filter.0[self.reactor / WORD_BITS].get_or_init(Table::new);
        (table, 1 << (self.reactor % WORD_BITS))
    }

    /// Adds a pattern. It applies to every revision after the one that the caller reads from the store next.
    pub(crate) fn add(&mut self, filter: &WatchFilter, pattern: KeyPattern) {
        let (table, bit) = self.table(filter);
        table.watching.fetch_or(bit, Relaxed);
        if let Some(length) = pattern.prefix_length {
            table.prefix_lengths[length / WORD_BITS].fetch_or(1 << (length % WORD_BITS), Relaxed);
        }
        for slot in pattern.slots {
            *self.counts.entry(slot).or_default() += 1;
            table.slots[slot].fetch_or(bit, Relaxed);
        }
        fence(SeqCst);
    }

    /// Removes a pattern that was added.
    pub(crate) fn remove(&mut self, filter: &WatchFilter, pattern: KeyPattern) {
        let (table, bit) = self.table(filter);
        for slot in pattern.slots {
            let Some(count) = self.counts.get_mut(&slot) else {
                unreachable!("a pattern must be removed only once");
            };
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&slot);
                table.slots[slot].fetch_and(!bit, Relaxed);
            }
        }
        if self.counts.is_empty() {
            table.watching.fetch_and(!bit, Relaxed);
        }
    }
}
