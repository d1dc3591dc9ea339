//! Single-threaded tests of the event ring. The concurrent tests are in `net/tests/interleavings`.

use super::event_ring::RING_BATCHES;
use super::{EventBatch, EventRing};
use reeve_engine::mvcc::Events;

fn batch(revision: i64) -> EventBatch {
    EventBatch {
        after_revision: revision - 1,
        revision,
        events: Some(Events::new()),
    }
}

#[test]
fn readers_resume_at_their_position() {
    let ring = EventRing::default();
    for revision in 2..5 {
        ring.append(batch(revision));
    }
    assert_eq!(ring.next(), 3);
    let (first, batches) = ring.read(1, 10);
    assert_eq!((first, batches.len(), batches[0].revision), (1, 2, 3));
    assert_eq!(ring.read(3, 10).1.len(), 0);
}

#[test]
fn the_oldest_batches_are_evicted() {
    let ring = EventRing::default();
    for revision in 0..RING_BATCHES as i64 + 10 {
        ring.append(batch(revision + 2));
    }
    let (first, batches) = ring.read(0, 1);
    assert_eq!((first, batches[0].revision), (10, 12));
}
