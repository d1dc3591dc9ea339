//! Single-threaded tests of the event ring and its filter. The concurrent tests are in `net/server/tests/interleavings`.

use super::event_ring::RING_BATCHES;
use super::watch_filter::{ReactorSet, WatchFilter};
use super::{EventBatch, EventRing, KeyPattern, Subscriptions};
use reeve_engine::mvcc::Events;
use reeve_random::SplitMix64;

/// Publishes a batch that concerns all watchers or none, and returns the reactors to wake.
fn publish(ring: &EventRing, revision: i64, is_for_all: bool) -> Vec<usize> {
    let mut woken = ReactorSet::default();
    let batch = EventBatch {
        after_revision: revision - 1,
        revision,
        events: (!is_for_all).then(Events::new),
    };
    ring.publish(batch, &mut woken);
    woken.iter().collect()
}

fn ring_watched_by(reactor: usize) -> EventRing {
    let ring = EventRing::default();
    Subscriptions::new(reactor).add(&ring.filter, KeyPattern::key(b"key"));
    ring
}

/// The revision up to which the reactor skips, and the revisions of the batches that it reads.
fn read(ring: &EventRing, reactor: usize, limit: usize) -> (i64, Vec<i64>) {
    let unread = ring.read(reactor, limit, None);
    let revisions = unread.batches.iter().map(|batch| batch.revision);
    (unread.skipped_to, revisions.collect())
}

#[test]
fn a_reactor_is_woken_once_and_reads_from_its_first_matching_batch() {
    let ring = ring_watched_by(200);
    assert_eq!(publish(&ring, 2, false), [0; 0]);
    assert_eq!(publish(&ring, 3, true), [200]);
    assert_eq!(publish(&ring, 4, true), [0; 0]);
    assert_eq!(read(&ring, 200, 1), (2, vec![3]));
    assert_eq!(read(&ring, 200, 1), (3, vec![4]));
    assert_eq!(read(&ring, 200, 1), (4, vec![]));
    assert_eq!(publish(&ring, 5, true), [200]);
}

#[test]
fn only_the_eviction_of_a_matching_batch_leaves_a_gap() {
    let last = RING_BATCHES as i64 + 11;
    for (first_matches, expected) in [(false, (last - 1, vec![last])), (true, (1, vec![12]))] {
        let ring = ring_watched_by(1);
        for revision in 2..=last {
            let matches = revision == last || (revision == 2 && first_matches);
            publish(&ring, revision, matches);
        }
        assert_eq!(read(&ring, 1, 1), expected);
    }
}

#[test]
fn a_reactor_that_awaits_a_revision_is_woken_by_any_batch() {
    let ring = ring_watched_by(1);
    publish(&ring, 2, false);
    ring.read(1, 1, Some(2));
    assert_eq!(publish(&ring, 3, false), [0; 0]);
    ring.read(1, 1, Some(4));
    assert_eq!(publish(&ring, 4, false), [1]);
    assert_eq!(publish(&ring, 5, false), [0; 0]);
}

fn matching(filter: &WatchFilter, key: &[u8]) -> Vec<usize> {
    filter.matching(|| [key].into_iter()).iter().collect()
}

#[test]
fn a_key_matches_only_the_reactors_that_watch_it() {
    let filter = WatchFilter::default();
    for reactor in 0..256 {
        let [start, end] = ['/', '0'].map(|last| format!("/registry/{reactor}{last}"));
        let mut subscriptions = Subscriptions::new(reactor);
        subscriptions.add(&filter, KeyPattern::range(start.as_bytes(), end.as_bytes()));
        subscriptions.add(&filter, KeyPattern::key(reactor.to_string().as_bytes()));
    }
    for reactor in 0..256 {
        for key in [format!("/registry/{reactor}/name"), reactor.to_string()] {
            assert_eq!(matching(&filter, key.as_bytes()), [reactor]);
        }
    }
    assert_eq!(matching(&filter, b"/registry/1000/name"), [0; 0]);
}

#[test]
fn the_filter_has_no_false_negatives_and_ends_up_empty() {
    let mut generator = SplitMix64::new(1);
    let mut below = |limit: usize| (generator.draw() % limit as u64) as usize;
    for stem in [0, 253] {
        let filter = WatchFilter::default();
        let mut reactors: Vec<_> = (0..70).map(Subscriptions::new).collect();
        let mut watchers = Vec::new();
        for _ in 0..4000 {
            let [start, end, key] = [(); 3].map(|()| {
                let tail: Vec<u8> = (0..below(5)).map(|_| [0, 1, 254, 255][below(4)]).collect();
                [vec![7; stem], tail].concat()
            });
            let (pattern, keys) = if start < end {
                (KeyPattern::range(&start, &end), start..end)
            } else {
                let end = [&start[..], &[0]].concat();
                (KeyPattern::key(&start), start..end)
            };
            let reactor = below(reactors.len());
            reactors[reactor].add(&filter, pattern);
            watchers.push((reactor, pattern, keys));
            if watchers.len() > 30 {
                let (reactor, pattern, _) = watchers.swap_remove(below(watchers.len()));
                reactors[reactor].remove(&filter, pattern);
            }
            let found = matching(&filter, &key);
            for (reactor, _, keys) in watchers.iter().filter(|(_, _, keys)| keys.contains(&key)) {
                assert!(found.contains(reactor), "{key:?} in {keys:?}");
            }
        }
        for (reactor, pattern, _) in watchers {
            reactors[reactor].remove(&filter, pattern);
        }
        assert!(filter.watching().is_empty());
    }
}
