//! A ring buffer of recent watch events, shared by all reactors.
//!
//! The sequencer appends each batch of events once, and wakes the reactors that may watch one of its keys. The ring remembers the
//! first such batch that each reactor has not read. A reactor skips everything before that batch, so it can sleep through any
//! number of other batches, holds on to none of them, and learns the newest revision in constant time.
//!
//! The ring is bounded in bytes: a reactor that falls behind the oldest batch reads the missed events from the store.

use super::watch_filter::{ReactorSet, WatchFilter};
use crate::runtime::sync::Mutex;
use reeve_engine::mvcc::Events;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, PoisonError};

/// The maximum size of the ring.
const RING_BYTES: usize = 32 << 20;

/// Memory overhead per batch and per event, in addition to the encoded messages.
const BATCH_OVERHEAD: usize = 256;
const EVENT_OVERHEAD: usize = 80;

/// The maximum number of batches, however small they are.
pub(super) const RING_BATCHES: usize = 1 << 16;

/// A larger batch wakes all reactors that have watchers, which costs the sequencer less than looking up its keys.
const MAX_MATCHED_EVENTS: usize = 4096;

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
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |events: &Events| events.encoded_bytes() + events.len() * EVENT_OVERHEAD;
        BATCH_OVERHEAD + self.events.as_ref().map_or(0, bytes)
    }
}

/// What a reactor has to deliver next.
#[derive(Debug)]
pub(crate) struct Unread {
    /// No unread batch up to this revision matched the reactor's filter.
    pub(crate) skipped_to: i64,
    /// The following batches. If the first one starts after `skipped_to`, those in between were evicted.
    pub(crate) batches: Vec<Arc<EventBatch>>,
}

/// The next batch that a reactor must read.
#[derive(Clone, Copy, Debug)]
struct Position {
    number: u64,
    after_revision: i64,
}

#[derive(Debug, Default)]
struct Ring {
    batches: VecDeque<Arc<EventBatch>>,
    /// The sequence number of the first batch in `batches`.
    first: u64,
    bytes: usize,
    /// The reactors that have batches to read. Each has been woken.
    positions: BTreeMap<usize, Position>,
    /// The reactors that the next batch wakes, whatever its keys.
    awaiting: ReactorSet,
}

impl Ring {
    fn next(&self) -> u64 {
        self.first + self.batches.len() as u64
    }

    fn revision(&self) -> i64 {
        self.batches.back().map_or(0, |batch| batch.revision)
    }

    /// Appends a batch, and evicts the oldest ones if the ring is full. The new batch stays, whatever its size.
    fn push(&mut self, batch: EventBatch, capacity: usize) {
        self.bytes += batch.bytes();
        self.batches.push_back(Arc::new(batch));

        while self.batches.len() > 1 && (self.bytes > capacity || self.batches.len() > RING_BATCHES)
        {
            if let Some(oldest) = self.batches.pop_front() {
                self.bytes -= oldest.bytes();
                self.first += 1;
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct EventRing {
    capacity: usize,
    ring: Mutex<Ring>,
    pub(crate) filter: WatchFilter,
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
            filter: WatchFilter::default(),
        }
    }

    /// Whether there are any watchers. Without watchers, batches need not be kept.
    pub(crate) fn is_watched(&self) -> bool {
        !self.filter.watching().is_empty()
    }

    /// The sequence number of the next batch.
    pub(crate) fn next(&self) -> u64 {
        let ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        ring.next()
    }

    /// The revision of the newest batch.
    pub(crate) fn revision(&self) -> i64 {
        let ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        ring.revision()
    }

    /// Appends a batch if there are watchers, evicting the oldest ones if the ring is full. The batch's revision must already be
    /// visible in the store. Adds the reactors that the caller must wake to `to_wake`.
    pub(crate) fn publish(&self, batch: EventBatch, to_wake: &mut ReactorSet) {
        let watching = self.filter.watching();
        if watching.is_empty() {
            return;
        }

        // Reactors wait for the lock, so look up the keys before taking it.
        let matching = match &batch.events {
            Some(events)
                if events.len() <= MAX_MATCHED_EVENTS && !events.has_oversized_revision() =>
            {
                let keys = || events.lazy().map(|event| event.without_message().key);
                self.filter.matching(keys)
            }
            _ => watching,
        };

        // A reactor that has a position keeps it, because it must read the earlier batch first. It has already been woken.
        let mut ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        let position = Position {
            number: ring.next(),
            after_revision: batch.after_revision,
        };
        for reactor in matching.iter() {
            ring.positions.entry(reactor).or_insert_with(|| {
                to_wake.insert(reactor);
                position
            });
        }

        // These reactors wait for a revision, so they are woken even if no key matches.
        for reactor in std::mem::take(&mut ring.awaiting).iter() {
            to_wake.insert(reactor);
        }
        ring.push(batch, self.capacity);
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

    /// Takes up to `limit` of a reactor's unread batches. If it gets that many, the reactor must read again, because it is not woken
    /// for the rest. If the ring has not reached the revision `awaited`, the next batch wakes the reactor.
    pub(crate) fn read(&self, reactor: usize, limit: usize, awaited: Option<i64>) -> Unread {
        let mut ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        if awaited.is_some_and(|revision| revision > ring.revision()) {
            ring.awaiting.insert(reactor);
        }
        let Some(position) = ring.positions.remove(&reactor) else {
            // No batch has matched since the last read, so the reactor may skip them all.
            return Unread {
                skipped_to: ring.revision(),
                batches: Vec::new(),
            };
        };

        // The batch at the position may have been evicted. The reactor then finds a gap after `skipped_to`.
        let from = position.number.max(ring.first);
        let unread = ring.batches.range((from - ring.first) as usize..);
        let batches: Vec<_> = unread.take(limit).cloned().collect();

        // While the reactor has a position, `publish` neither moves it past the remaining batches nor wakes it for a match.
        let number = from + batches.len() as u64;
        if let Some(last) = batches.last().filter(|_| number < ring.next()) {
            let rest = Position {
                number,
                after_revision: last.revision,
            };
            ring.positions.insert(reactor, rest);
        }
        Unread {
            skipped_to: position.after_revision,
            batches,
        }
    }
}
