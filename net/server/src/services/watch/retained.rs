//! Keeps events in memory for watchers that lag only because their previous values were slow to load.
//!
//! Their clients have kept up, so a compaction must not cancel them. If it removes their events from the store, they are served from
//! here instead. As for a live watcher, an event then lacks `prev_kv` if that value is compacted.

use super::index::WatcherNumber;
use crate::replica::events::EventBatch;
use crate::runtime::budget::{Charge, budget};
use reeve_engine::mvcc::{LazyEvent, Observer};
use reeve_engine::pages::Outcome;
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A hub retains at most this fraction of the memory budget for responses.
const BUDGET_DIVISOR: usize = 4;

/// A slice looks at this many events at most.
const EVENTS_PER_SLICE: usize = 1024;

#[derive(Default)]
pub(super) struct RetainedEvents {
    watchers: BTreeSet<WatcherNumber>,
    /// The batches that the hub has delivered since `first_revision`. Those that it has skipped matched none of the watchers.
    batches: VecDeque<Arc<EventBatch>>,
    first_revision: i64,
    bytes: usize,
    charge: Option<Charge>,
    /// The compacted revision, as far as scans have run into it.
    compacted: i64,
}

impl RetainedEvents {
    /// Retains the events of a watcher that was live until the batch that is being delivered.
    pub(super) fn add_watcher(&mut self, number: WatcherNumber) {
        self.watchers.insert(number);
    }

    pub(super) fn remove_watcher(&mut self, number: WatcherNumber) {
        if self.watchers.remove(&number) && self.watchers.is_empty() {
            *self = RetainedEvents::default();
        }
    }

    /// Takes the batch that the hub has delivered after `revision`.
    pub(super) fn push(&mut self, batch: &Arc<EventBatch>, revision: i64) {
        if self.watchers.is_empty() || batch.revision <= revision {
            return;
        }
        if self.batches.is_empty() {
            self.first_revision = revision + 1;
        }
        self.bytes += batch.bytes();
        self.batches.push_back(Arc::clone(batch));

        let events = batch.events.as_ref();
        let is_complete = batch.after_revision <= revision
            && events.is_some_and(|events| !events.has_oversized_revision());
        let pool = &budget().responses;
        let limit = if is_complete && !pool.is_exhausted() {
            pool.limit() / BUDGET_DIVISOR
        } else {
            0
        };
        self.discard_while(|_, bytes| bytes > limit);
    }

    /// Discards the batches that all watchers have received.
    pub(super) fn trim(&mut self, next_revision: impl Fn(&WatcherNumber) -> Option<i64>) {
        if let Some(needed) = self.watchers.iter().filter_map(next_revision).min() {
            self.discard_while(|oldest, _| oldest.revision < needed);
        }
    }

    /// `is_surplus` gets the oldest batch, and the size of all.
    fn discard_while(&mut self, is_surplus: impl Fn(&EventBatch, usize) -> bool) {
        while let Some(oldest) = self.batches.front()
            && is_surplus(oldest, self.bytes)
        {
            self.bytes -= oldest.bytes();
            self.first_revision = oldest.revision + 1;
            self.batches.pop_front();
        }

        let charge = (self.charge).get_or_insert_with(|| budget().responses.charge());
        charge.set(self.bytes);
    }

    pub(super) fn note_compaction(&mut self, compacted: i64) {
        self.compacted = self.compacted.max(compacted);
    }

    /// Whether the watcher's events from `next_revision` on are here, and no longer all in the store.
    pub(super) fn serves(&self, number: WatcherNumber, next_revision: i64) -> bool {
        !self.batches.is_empty()
            && (self.first_revision..self.compacted).contains(&next_revision)
            && self.watchers.contains(&number)
    }

    /// Starts a scan for watchers that this [serves](Self::serves).
    pub(super) fn scan(&self, revisions: RangeInclusive<i64>) -> RetainedScan {
        let overlaps = |batch: &&Arc<EventBatch>| {
            batch.revision >= *revisions.start() && batch.after_revision < *revisions.end()
        };
        RetainedScan {
            batches: self.batches.iter().filter(overlaps).cloned().collect(),
            position: 0,
            revisions,
        }
    }
}

/// The counterpart of a `WatchScan` for retained events.
pub(super) struct RetainedScan {
    batches: VecDeque<Arc<EventBatch>>,
    /// The next event of the first batch.
    position: usize,
    revisions: RangeInclusive<i64>,
}

/// The state of a [`RetainedScan`] after a slice.
pub(super) enum Scanned {
    Partly,
    /// All events before this revision were observed.
    Before(i64),
    /// A value cannot be decompressed.
    Unreadable,
}

impl RetainedScan {
    /// Runs one slice.
    ///
    /// # Errors
    /// The observer's. The next slice repeats that event.
    pub(super) fn step(&mut self, observer: &mut impl Observer) -> Outcome<Scanned> {
        let Some(batch) = self.batches.front().cloned() else {
            return Ok(Scanned::Before(self.revisions.end() + 1));
        };

        let events = batch.events.iter().flat_map(|events| events.lazy());
        for (count, event) in events.skip(self.position).enumerate() {
            if count == EVENTS_PER_SLICE || observer.is_slice_full() {
                return Ok(Scanned::Partly);
            }
            if self.wants(&event, observer) {
                let Some(event) = event.decompress() else {
                    return Ok(Scanned::Unreadable);
                };
                if observer.take(&event)?.is_break() {
                    self.revisions = *self.revisions.start()..=event.revision.main;
                }
            }
            self.position += 1;
        }

        self.position = 0;
        self.batches.pop_front();
        if batch.revision >= *self.revisions.end() {
            self.batches.clear();
        }
        Ok(Scanned::Partly)
    }

    fn wants(&self, event: &LazyEvent<'_>, observer: &mut impl Observer) -> bool {
        let event = event.without_message();
        self.revisions.contains(&event.revision.main) && observer.wants(event.key)
    }
}
