//! The ring of recent events, shared by all reactors.
//!
//! The sequencer appends the events of each batch once; each reactor reads them at its own pace. The ring is bounded by
//! bytes: a reactor, or a watcher, that falls behind its oldest batch reads what it missed from the store.

use crate::sync::{AtomicU64, AtomicUsize, Mutex, fence};
use reeve_engine::mvcc::Events;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// Bytes that the ring keeps at most.
const RING_BYTES: usize = 32 << 20;

/// Memory of a batch, and of each of its events, besides the encoded messages.
const BATCH_OVERHEAD: usize = 256;
const EVENT_OVERHEAD: usize = 80;

/// Batches that the ring keeps, however small.
pub(super) const RING_BATCHES: usize = 1 << 16;

/// The events of one published root.
#[derive(Debug)]
pub(crate) struct EventBatch {
    /// The revision before the first of this batch.
    pub(crate) after_revision: i64,
    /// The current revision with this batch.
    pub(crate) revision: i64,
    /// What happened in between. `None` after a snapshot, and if nobody was known to watch when some of it happened: whoever has begun
    /// since finds the events in the store.
    pub(crate) events: Option<Events>,
}

impl EventBatch {
    fn bytes(&self) -> usize {
        let bytes = |events: &Events| events.encoded_bytes() + events.len() * EVENT_OVERHEAD;
        BATCH_OVERHEAD + self.events.as_ref().map_or(0, bytes)
    }
}

#[derive(Debug, Default)]
struct Ring {
    batches: VecDeque<Arc<EventBatch>>,
    /// Number of the first batch in `batches`.
    first: u64,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct EventRing {
    capacity: usize,
    ring: Mutex<Ring>,
    /// Number of the batch that comes next, readable without the lock.
    next: AtomicU64,
    watchers: AtomicUsize,
}

impl Default for EventRing {
    fn default() -> Self {
        EventRing::for_memory(None)
    }
}

impl EventRing {
    /// A ring that takes at most 1/32 of a memory limit.
    pub(crate) fn for_memory(memory: Option<u64>) -> Self {
        let share = memory.and_then(|bytes| usize::try_from(bytes / 32).ok());
        EventRing {
            capacity: share.map_or(RING_BYTES, |share| share.min(RING_BYTES)),
            ring: Mutex::default(),
            next: AtomicU64::default(),
            watchers: AtomicUsize::default(),
        }
    }

    /// Whether anybody watches. While nobody does, batches need not be kept.
    pub(crate) fn is_watched(&self) -> bool {
        // The sequencer shows a root and then looks for watchers; a watcher counts itself in and then looks at the root. The
        // two fences see to it that at least one of them sees the other.
        fence(Ordering::SeqCst);
        self.watchers.load(Ordering::Acquire) > 0
    }

    /// Counts a watcher in. From then on batches are kept; earlier ones may be missing.
    pub(crate) fn add_watcher(&self) {
        self.watchers.fetch_add(1, Ordering::AcqRel);
        fence(Ordering::SeqCst);
    }

    /// Counts a watcher out.
    pub(crate) fn remove_watcher(&self) {
        let before = self.watchers.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "a watcher is counted out once");
    }

    /// Number of the batch that comes next.
    pub(crate) fn next(&self) -> u64 {
        self.next.load(Ordering::Acquire)
    }

    /// Appends a batch; the oldest ones make room.
    pub(crate) fn append(&self, batch: EventBatch) {
        let mut ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        ring.bytes += batch.bytes();
        ring.batches.push_back(Arc::new(batch));
        while ring.batches.len() > 1
            && (ring.bytes > self.capacity || ring.batches.len() > RING_BATCHES)
        {
            if let Some(oldest) = ring.batches.pop_front() {
                ring.bytes -= oldest.bytes();
                ring.first += 1;
            }
        }
        let next = ring.first + ring.batches.len() as u64;
        self.next.store(next, Ordering::Release);
    }

    /// The batches from number `from` on, at most `limit`, with the number of the first of them: greater than `from` if
    /// the ring no longer has that one.
    pub(crate) fn read(&self, from: u64, limit: usize) -> (u64, Vec<Arc<EventBatch>>) {
        let ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        let from = from.max(ring.first);
        let skip = (from - ring.first) as usize;
        (
            from,
            ring.batches
                .iter()
                .skip(skip)
                .take(limit)
                .cloned()
                .collect(),
        )
    }
}
