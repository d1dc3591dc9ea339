//! The cache of range responses for serializable reads. An entry is invalidated by a write through this proxy. It also expires
//! after a few seconds, because the proxy does not see writes that bypass it.

use crate::upstream::Identity;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// The maximum number of entries, as in etcd.
const MAX_ENTRIES: usize = 2048;

/// The maximum total size, including keys and requests.
const MAX_BYTES: usize = 64 << 20;

/// Larger entries are not cached.
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// The lifetime of an entry, which bounds how stale a cached read can be.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The number of recent writes that are remembered, so that a read that was in flight during a write is not cached.
const MAX_RECENT_WRITES: usize = 1024;

/// A write whose keys are longer than this is not remembered. Instead, it raises the oldest revision that may be cached.
const MAX_WRITE_KEY_BYTES: usize = 4 << 10;

/// A key range with etcd's conventions: the end is exclusive, an empty end means a single key, and `\0` means no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interval(pub(super) Bytes, pub(super) Bytes);

impl Interval {
    fn len(&self) -> usize {
        self.0.len() + self.1.len()
    }

    /// Copies the keys, so that the cache does not retain the whole request, including its value.
    fn deep_copy(&self) -> Self {
        Interval(
            Bytes::copy_from_slice(&self.0),
            Bytes::copy_from_slice(&self.1),
        )
    }

    fn is_single_key(&self) -> bool {
        self.1.is_empty()
    }

    /// Whether `key` is below the end of the range. For a single key, whether it is that key.
    fn extends_to(&self, key: &Bytes) -> bool {
        match &*self.1 {
            b"" => *key == self.0,
            b"\0" => true,
            end => **key < *end,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        if self.0 <= other.0 {
            self.extends_to(&other.0)
        } else {
            other.extends_to(&self.0)
        }
    }
}

/// The client's credentials and the encoded request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct CacheKey(pub(super) Identity, pub(super) Bytes);

#[derive(Debug)]
struct Entry {
    cache_key: CacheKey,
    interval: Interval,
    /// The store's revision at the time of the response.
    revision: i64,
    response: Bytes,
    cached_at: Instant,
}

impl Entry {
    fn bytes(&self) -> usize {
        self.response.len() + self.cache_key.1.len() + self.interval.len()
    }
}

/// Cached range responses.
#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Entries by sequence number, oldest first.
    entries: BTreeMap<u64, Entry>,
    by_key: HashMap<CacheKey, u64>,
    /// The entries for single keys, indexed by key.
    key_entries: HashMap<Bytes, BTreeSet<u64>>,
    /// The entries for key ranges. Reads of a past revision are not indexed here or in `key_entries`, because writes cannot
    /// change them.
    range_entries: BTreeSet<u64>,
    next_sequence: u64,
    bytes: usize,
    /// Recent writes, by revision and sequence number.
    writes: BTreeMap<(i64, u64), Interval>,
    /// Responses older than this revision are not cached, because `writes` no longer covers them.
    min_revision: i64,
    /// How often the cache has been cleared.
    epoch: u64,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Changes whenever the cache is cleared. A read that started in an earlier epoch must not be cached, whatever its revision.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn get(&mut self, cache_key: &CacheKey, now: Instant) -> Option<Bytes> {
        let number = *self.by_key.get(cache_key)?;
        let entry = self.entries.get(&number)?;
        if now.saturating_duration_since(entry.cached_at) > MAX_AGE {
            self.remove(number);
            return None;
        }
        Some(entry.response.clone())
    }

    /// Caches a response, unless a later write has invalidated it. Writes never invalidate a read of a past revision.
    pub(super) fn add(
        &mut self,
        cache_key: CacheKey,
        interval: Interval,
        is_historical: bool,
        (revision, response): (i64, Bytes),
        now: Instant,
    ) {
        let mut entry = Entry {
            cache_key,
            interval,
            revision,
            response,
            cached_at: now,
        };
        if entry.bytes() > MAX_ENTRY_BYTES || !is_historical && self.is_outdated(&entry) {
            return;
        }
        entry.interval = entry.interval.deep_copy();
        entry.response = Bytes::copy_from_slice(&entry.response);
        if let Some(number) = self.by_key.get(&entry.cache_key) {
            self.remove(*number);
        }
        let number = self.next_sequence;
        self.next_sequence += 1;
        self.bytes += entry.bytes();
        self.by_key.insert(entry.cache_key.clone(), number);
        match (is_historical, entry.interval.is_single_key()) {
            (true, _) => {}
            (false, true) => {
                let key = entry.interval.0.clone();
                self.key_entries.entry(key).or_default().insert(number);
            }
            (false, false) => {
                self.range_entries.insert(number);
            }
        }
        self.entries.insert(number, entry);
        while self.entries.len() > MAX_ENTRIES || self.bytes > MAX_BYTES {
            let Some(oldest) = self.entries.keys().next().copied() else {
                break;
            };
            self.remove(oldest);
        }
    }

    fn is_outdated(&self, entry: &Entry) -> bool {
        let later_writes = (entry.revision + 1, 0)..;
        entry.revision < self.min_revision
            || self
                .writes
                .range(later_writes)
                .any(|(_, written)| written.overlaps(&entry.interval))
    }

    /// Records a write at `revision`. It invalidates cached entries and the responses that are still in flight.
    pub(super) fn record_write(&mut self, interval: &Interval, revision: i64) {
        self.invalidate(interval);
        if interval.len() > MAX_WRITE_KEY_BYTES {
            self.min_revision = self.min_revision.max(revision);
            return;
        }
        self.writes
            .insert((revision, self.next_sequence), interval.deep_copy());
        self.next_sequence += 1;
        while self.writes.len() > MAX_RECENT_WRITES {
            if let Some(((revision, _), _)) = self.writes.pop_first() {
                self.min_revision = self.min_revision.max(revision);
            }
        }
    }

    /// Removes the entries that overlap `interval`.
    pub(super) fn invalidate(&mut self, interval: &Interval) {
        let mut numbers: Vec<u64> = if interval.is_single_key() {
            self.key_entries
                .get(&interval.0)
                .into_iter()
                .flatten()
                .copied()
                .collect()
        } else {
            let key_entries = self.key_entries.iter();
            let overlapping =
                key_entries.filter(|(key, _)| **key >= interval.0 && interval.extends_to(key));
            overlapping
                .flat_map(|(_, numbers)| numbers)
                .copied()
                .collect()
        };
        numbers.extend(self.range_entries.iter().filter(|number| {
            let entry = self.entries.get(*number);
            entry.is_some_and(|entry| entry.interval.overlaps(interval))
        }));
        for number in numbers {
            self.remove(number);
        }
    }

    /// Removes all entries.
    pub(super) fn clear(&mut self) {
        self.epoch += 1;
        let numbers: Vec<u64> = self.entries.keys().copied().collect();
        for number in numbers {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: u64) {
        let Some(entry) = self.entries.remove(&number) else {
            return;
        };
        self.bytes -= entry.bytes();
        self.by_key.remove(&entry.cache_key);
        self.range_entries.remove(&number);
        if let Some(numbers) = self.key_entries.get_mut(&entry.interval.0) {
            numbers.remove(&number);
            if numbers.is_empty() {
                self.key_entries.remove(&entry.interval.0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(key: &str, end: &str) -> Interval {
        Interval(
            Bytes::copy_from_slice(key.as_bytes()),
            Bytes::copy_from_slice(end.as_bytes()),
        )
    }

    fn cache_key(key: &str, end: &str) -> CacheKey {
        CacheKey(Identity::default(), format!("{key} {end}").into())
    }

    /// Checks the cache against a model that keeps all writes: a cached response must never be older than the last write.
    #[test]
    fn cached_responses_reflect_all_writes_through_the_proxy() {
        let mut random = fastrand::Rng::with_seed(14);
        let now = Instant::now();
        let (mut cache, mut writes) = (Cache::default(), Vec::<(i64, Interval)>::new());
        let mut in_flight = Vec::new();
        let (mut hits, mut revision) = (0, 1);
        let keys = ["a", "b", "c", "d", "e"];
        for _ in 0..200_000 {
            let key = keys[random.usize(..keys.len())];
            let end = ["", "", "c", "f", "\0"][random.usize(..5)];
            match random.usize(..6) {
                0 => {
                    revision += 1;
                    writes.push((revision, interval(key, end)));
                    cache.record_write(&interval(key, end), revision);
                }
                // The server responds now, but the response arrives later.
                1 | 2 if in_flight.len() < 4 => in_flight.push((key, end, revision)),
                3 if !in_flight.is_empty() => {
                    let (key, end, revision) =
                        in_flight.swap_remove(random.usize(..in_flight.len()));
                    let response = (revision, Bytes::from(revision.to_string()));
                    cache.add(
                        cache_key(key, end),
                        interval(key, end),
                        false,
                        response,
                        now,
                    );
                }
                _ => {
                    let Some(response) = cache.get(&cache_key(key, end), now) else {
                        continue;
                    };
                    hits += 1;
                    let cached: i64 = std::str::from_utf8(&response).unwrap().parse().unwrap();
                    let read_range = interval(key, end);
                    let newer = writes.iter().rev().take_while(|(index, _)| *index > cached);
                    for (_, written) in newer {
                        let differs = keys.iter().any(|key| {
                            let key = Bytes::from(*key);
                            let holds = |range: &Interval| key >= range.0 && range.extends_to(&key);
                            holds(written) && holds(&read_range)
                        });
                        assert!(!differs, "{read_range:?} at {cached} after {written:?}");
                    }
                }
            }
        }
        assert!(hits > 1000, "only {hits} cache hits");
    }

    #[test]
    fn entries_expire_and_the_size_is_bounded() {
        let (mut cache, start) = (Cache::default(), Instant::now());
        let add = |cache: &mut Cache, key: &str, length: usize| {
            let response = (1, Bytes::from(vec![0; length]));
            cache.add(
                cache_key(key, ""),
                interval(key, ""),
                false,
                response,
                start,
            );
        };
        add(&mut cache, "a", 1);
        assert!(cache.get(&cache_key("a", ""), start + MAX_AGE).is_some());
        let later = start + MAX_AGE + Duration::from_millis(1);
        assert!(cache.get(&cache_key("a", ""), later).is_none());
        assert_eq!((cache.len(), cache.bytes), (0, 0));
        for number in 0..MAX_ENTRIES + 5 {
            add(&mut cache, &format!("k{number}"), 1);
        }
        assert_eq!(cache.len(), MAX_ENTRIES);
        assert!(cache.get(&cache_key("k4", ""), start).is_none());
        assert!(cache.get(&cache_key("k5", ""), start).is_some());
        for number in 0..100 {
            add(&mut cache, &format!("large{number}"), MAX_ENTRY_BYTES - 100);
        }
        assert!(
            cache.bytes <= MAX_BYTES && cache.len() < 100,
            "cache over its limit with {} entries",
            cache.len()
        );
        add(&mut cache, "too large", MAX_ENTRY_BYTES);
        assert!(cache.get(&cache_key("too large", ""), start).is_none());
        cache.clear();
        let is_empty = cache.key_entries.is_empty() && cache.by_key.is_empty();
        assert!(is_empty && cache.bytes == 0);
    }

    #[test]
    fn a_write_with_a_long_key_invalidates_reads_in_flight() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let long = "k".repeat(MAX_WRITE_KEY_BYTES + 1);
        cache.record_write(&interval(&long, ""), 9);
        let add = |cache: &mut Cache, revision| {
            let response = (revision, Bytes::from("x"));
            cache.add(
                cache_key("a", ""),
                interval(&long, ""),
                false,
                response,
                now,
            );
            cache.get(&cache_key("a", ""), now).is_some()
        };
        assert!(!add(&mut cache, 8));
        assert!(add(&mut cache, 9));
        assert!(cache.writes.is_empty());
    }

    #[test]
    fn writes_do_not_invalidate_past_revisions() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        let response = (1, Bytes::from("x"));
        cache.add(
            cache_key("a", "past"),
            interval("a", ""),
            true,
            response,
            now,
        );
        cache.record_write(&interval("a", "\0"), 9);
        assert!(cache.get(&cache_key("a", "past"), now).is_some());
    }
}
