//! A ring buffer of recent watch events, shared by all reactors.
//!
//! The sequencer appends each batch of events once, and each reactor reads them at its own pace. The ring is bounded in bytes: a
//! reactor or watcher that falls behind the oldest batch reads the missed events from the store.

use crate::sync::{AtomicU64, AtomicUsize, Mutex, fence};
use reeve_engine::mvcc::Events;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// The maximum size of the ring.
const RING_BYTES: usize = 32 << 20;

/// Memory overhead per batch and per event, in addition to the encoded messages.
const BATCH_OVERHEAD: usize = 256;
const EVENT_OVERHEAD: usize = 80;

/// The maximum number of batches, however small they are.
pub(super) const RING_BATCHES: usize = 1 << 16;

/// The events between two consecutive published versions (roots) of the store.
#[derive(Debug)]
pub(crate) struct EventBatch {
    /// The revision just before this batch.
    pub(crate) after_revision: i64,
    /// The last revision of this batch.
    pub(crate) revision: i64,
    /// The events between the two revisions. `None` if a snapshot was installed, or if there were no watchers during part of the
    /// batch. Watchers then read these events from the store.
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
    /// The sequence number of the first batch in `batches`.
    first: u64,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct EventRing {
    capacity: usize,
    ring: Mutex<Ring>,
    /// The sequence number of the next batch, readable without the lock.
    next: AtomicU64,
    watchers: AtomicUsize,
}

impl Default for EventRing {
    fn default() -> Self {
        EventRing::for_memory(None)
    }
}

impl EventRing {
    /// Creates a ring that uses at most 1/32 of the memory limit.
    pub(crate) fn for_memory(memory: Option<u64>) -> Self {
        let share = memory.and_then(|bytes| usize::try_from(bytes / 32).ok());
        EventRing {
            capacity: share.map_or(RING_BYTES, |share| share.min(RING_BYTES)),
            ring: Mutex::default(),
            next: AtomicU64::default(),
            watchers: AtomicUsize::default(),
        }
    }

    /// Whether there are any watchers. Without watchers, batches need not be kept.
    pub(crate) fn is_watched(&self) -> bool {
        // The sequencer publishes a store version and then checks for watchers; a watcher registers and then reads the store
        // version. This fence and the one in `add_watcher` guarantee that at least one of the two sees the other's write.
        fence(Ordering::SeqCst);
        self.watchers.load(Ordering::Acquire) > 0
    }

    /// Registers a watcher. Batches are kept from now on; earlier ones may be missing.
    pub(crate) fn add_watcher(&self) {
        self.watchers.fetch_add(1, Ordering::AcqRel);
        fence(Ordering::SeqCst);
    }

    /// Unregisters a watcher.
    pub(crate) fn remove_watcher(&self) {
        let before = self.watchers.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "a watcher must be unregistered only once");
    }

    /// The sequence number of the next batch.
    pub(crate) fn next(&self) -> u64 {
        self.next.load(Ordering::Acquire)
    }

    /// Appends a batch, evicting the oldest ones if the ring is full.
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

    /// Evicts the batches before sequence number `end`, to free their memory. The newest batch stays, so that a reader that has
    /// missed some notices the gap.
    pub(crate) fn discard_before(&self, end: u64) {
        let mut ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        let count = (end.saturating_sub(ring.first) as usize).min(ring.batches.len().max(1) - 1);
        let discarded: Vec<_> = ring.batches.drain(..count).collect();
        ring.first += count as u64;
        ring.bytes -= discarded.iter().map(|batch| batch.bytes()).sum::<usize>();
        // Reactors wait for the lock, so free the batches after releasing it.
        drop(ring);
    }

    /// Returns the sequence number of the first available batch at or after `from`, and up to `limit` batches starting there. The
    /// number is greater than `from` if batch `from` has been evicted.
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
