//! Delivers new events from the event ring to the live watchers.
//!
//! Delivery yields often, even within a revision, so watchers may be created and cancelled meanwhile. A new watcher never becomes
//! live at the revision that is being delivered, and progress is reported only between revisions.

use super::{Hub, HubState, WATCHERS_PER_SLICE};
use crate::replica::events::EventBatch;
use crate::runtime::budget::budget;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::yield_if_needed;
use crate::services::watch::deliveries::LOW_MEMORY_BYTES;
use crate::services::watch::index::WatcherNumber;
use crate::services::watch::lagging::WATCHERS_PER_SCAN;
use crate::services::watch::outbox::Sink;
use crate::services::watch::previous::read_previous;
use crate::services::watch::response::{Head, event_length, put_event};
use crate::services::watch::send_timer::SendTimer;
use crate::services::watch::wait_budget::WaitBudget;
use crate::services::watch::watcher::{WatchOptions, Watcher};
use bytes::Bytes;
use reeve_engine::mvcc::{Event, Events, LazyEvent};

/// Batches that are taken from the ring at a time.
const BATCHES_PER_READ: usize = 64;

/// Buffers that live delivery reuses from one event to the next.
#[derive(Default)]
pub(in super::super) struct Scratch {
    /// What is left of it in the current call of [`Hub::deliver_live`].
    wait_budget: WaitBudget,
    /// The live watchers that match the current event.
    matched: Vec<(WatcherNumber, WatchOptions)>,
    /// The current event's encoded `prev_kv` field, if any matching watcher wants it.
    previous: Vec<u8>,
    /// Has timed an earlier event of the current batch.
    send_timer: Option<SendTimer>,
}

/// A revision cannot be delivered live, so the watchers must read its events from the store.
struct Undeliverable;

/// One event in the two forms that watchers ask for. A form gets a buffer only if a watcher cannot take it at once, and its watchers
/// then share that buffer.
struct SharedEvent<'a> {
    message: &'a [u8],
    /// The encoded `prev_kv` field.
    previous: &'a [u8],
    without_previous: Option<Bytes>,
    with_previous: Option<Bytes>,
}

impl<'a> SharedEvent<'a> {
    fn new(message: &'a [u8], previous: &'a [u8]) -> Self {
        SharedEvent {
            message,
            previous,
            without_previous: None,
            with_previous: None,
        }
    }

    fn send(&mut self, head: &Head, watcher: &Watcher, sink: &Sink) {
        let (form, previous) = if watcher.options.prev_kv {
            (&mut self.with_previous, self.previous)
        } else {
            (&mut self.without_previous, &[][..])
        };
        if sink.try_push_event(head, watcher.id, self.message, previous) {
            return;
        }

        let encoded = form.get_or_insert_with(|| {
            let mut bytes = Vec::new();
            put_event(self.message, previous, &mut bytes);
            budget().responses.count(bytes)
        });
        sink.push_events(head, watcher.id, false, std::slice::from_ref(encoded));
    }
}

impl Hub {
    /// Delivers new batches from the ring to the live watchers. Returns true if there may be more.
    pub(in super::super) async fn deliver_live(&self, scratch: &mut Scratch) -> bool {
        let unread = {
            let state = &mut *self.state.borrow_mut();
            let awaited = Some(state.awaited_revision).filter(|&awaited| awaited > state.revision);
            let ring = &self.handle.events;
            let unread = ring.read(self.handle.reactor(), BATCHES_PER_READ, awaited);
            state.revision = state.revision.max(unread.skipped_to);
            unread
        };
        let is_full = unread.batches.len() == BATCHES_PER_READ;

        scratch.wait_budget = WaitBudget::default();
        for batch in unread.batches {
            self.deliver_batch(&batch, scratch).await;
            let state = &mut *self.state.borrow_mut();
            state.retained.push(&batch, state.revision);
            // The revision may already be further ahead, if the last watcher was removed and a new one was created meanwhile.
            state.revision = state.revision.max(batch.revision);
            self.respond_to_progress_requests(state);
        }

        // The revision also advances without a batch, when the ring skips events that no watcher here wants.
        self.respond_to_progress_requests(&mut self.state.borrow_mut());
        self.notify_readers(&mut self.state.borrow_mut());

        // One event with many watchers or a large previous value must not keep its memory.
        scratch.matched.clear();
        scratch.matched.shrink_to(WATCHERS_PER_SLICE);
        scratch.previous.clear();
        scratch.previous.shrink_to(LOW_MEMORY_BYTES);
        is_full
    }

    /// Delivers one batch of events.
    async fn deliver_batch(&self, batch: &EventBatch, scratch: &mut Scratch) {
        let delivered = self.state.borrow().revision;
        if batch.revision <= delivered {
            return;
        }

        // This is set before the first yield, so that a watcher created meanwhile does not become live in the middle of the batch.
        self.state.borrow_mut().delivering_revision = batch.revision;

        // Events that the ring has dropped or never had are read from the store, by catching up.
        let has_gap = batch.after_revision > delivered;
        let events = batch.events.as_ref().filter(|_| !has_gap);
        // Watchers of other keys must not wait for a large revision, because a compaction could overtake them.
        let bounds = events.and_then(Events::key_bounds);
        let Some(events) = events.filter(|events| !events.has_oversized_revision()) else {
            if is_planted(Bug::RingGapIgnored) {
                return;
            }
            return self.mark_all_lagging(delivered + 1, bounds).await;
        };
        if bounds.is_some_and(|bounds| self.can_skip(events.len(), bounds)) {
            return;
        }

        scratch.send_timer = None;

        // Each transaction is sent in its own message, as in etcd.
        let mut events = events.lazy().peekable();
        while let Some(first) = events.next() {
            let revision = first.without_message().revision.main;
            let is_same = |event: &LazyEvent<'_>| event.without_message().revision.main == revision;
            let outcome = if events.peek().is_some_and(is_same) {
                let rest = std::iter::from_fn(|| events.next_if(is_same));
                self.deliver_several(std::iter::once(first).chain(rest), revision, scratch)
                    .await
            } else {
                self.deliver_single(&first, scratch).await
            };
            if outcome.is_err() {
                return self.mark_all_lagging(revision, bounds).await;
            }
        }
    }

    /// Whether no key within `bounds` is watched. False if checking that would cost more than looking up the `events`.
    fn can_skip(&self, events: usize, bounds: (&[u8], &[u8])) -> bool {
        let watchers = &self.state.borrow().watchers;
        let mut watched = watchers.values().map(|watcher| &watcher.group.watched);
        watchers.len() <= events && !watched.any(|keys| keys.overlaps(bounds))
    }

    /// Finds the watchers of an event, and reads its previous value if one of them wants that.
    async fn prepare(&self, event: &Event<'_>, scratch: &mut Scratch) -> Result<(), Undeliverable> {
        yield_if_needed().await;
        scratch.matched.clear();
        scratch.previous.clear();

        // The index cannot be borrowed across a yield, so the watchers beyond the first slice are only noted, and checked afterwards.
        let add = |state: &HubState, matched: &mut Vec<_>, number| {
            let watcher = state.watchers.get(&number);
            let watcher = watcher.filter(|watcher| watcher.live && watcher.wants(event));
            matched.extend(watcher.map(|watcher| (number, watcher.options)));
        };
        let mut found = 0;
        let mut later = Vec::new();
        {
            let state = self.state.borrow();
            state.index.find(event.key, |number| {
                found += 1;
                if found <= WATCHERS_PER_SLICE {
                    add(&state, &mut scratch.matched, number);
                } else {
                    later.push(number);
                }
            });
        }
        for numbers in later.chunks(WATCHERS_PER_SLICE) {
            for &number in numbers {
                add(&self.state.borrow(), &mut scratch.matched, number);
            }
            yield_if_needed().await;
        }

        if scratch.matched.iter().any(|(_, options)| options.prev_kv) {
            self.read_previous(event, scratch).await?;
        }
        Ok(())
    }

    /// If the previous value is slow to load, the watchers that want it become lagging, and are no longer among the matched ones.
    async fn read_previous(
        &self,
        event: &Event<'_>,
        scratch: &mut Scratch,
    ) -> Result<(), Undeliverable> {
        let is_watched = |key: &[u8]| self.state.borrow().index.is_watched(key);
        loop {
            let store = self.handle.store();
            let outcome = {
                let view = store.view();
                store.state(&view).and_then(|state| {
                    read_previous(&view, &state, event, &is_watched, &mut scratch.previous)
                })
            };
            let Err(error) = outcome else {
                return Ok(());
            };
            match scratch.wait_budget.wait_for(store.resolve(error)).await {
                Some(loaded) => loaded.map_err(|_| Undeliverable)?,
                None => break,
            }
        }

        let state = &mut *self.state.borrow_mut();
        for (number, _) in scratch
            .matched
            .extract_if(.., |(_, options)| options.prev_kv)
        {
            state.mark_lagging(number, event.revision.main);
            if let Some(watcher) = state.watchers.get_mut(&number) {
                watcher.lags_for_pages = true;
                state.retained.add_watcher(number);
            }
        }
        Ok(())
    }

    /// Delivers a revision with a single event. This common case needs no per-watcher buffers.
    async fn deliver_single(
        &self,
        event: &LazyEvent<'_>,
        scratch: &mut Scratch,
    ) -> Result<(), Undeliverable> {
        self.prepare(&event.without_message(), scratch).await?;
        if scratch.matched.is_empty() {
            return Ok(());
        }

        // The value is decompressed only now that it has a watcher. If memory is short, a large event is left to the catch-up scan,
        // which can send it in pieces.
        let event = event.decompress().ok_or(Undeliverable)?;
        let fits = event_length(event.message, &scratch.previous) <= LOW_MEMORY_BYTES
            || !budget().responses.is_exhausted();

        let revision = event.revision.main;
        let head = Head::new(self.handle.header(revision));
        let mut shared = SharedEvent::new(event.message, &scratch.previous);
        for (slice, watchers) in scratch.matched.chunks(WATCHERS_PER_SLICE).enumerate() {
            if slice > 0 {
                yield_if_needed().await;
            }
            let state = &mut *self.state.borrow_mut();
            let mut send_timer = scratch.send_timer.take().unwrap_or_else(SendTimer::begin);
            for &(number, _) in watchers {
                if !fits {
                    state.mark_lagging(number, revision);
                } else if let Some((watcher, sink)) =
                    state.accept_live(number, revision, 1, &mut send_timer)
                {
                    shared.send(&head, watcher, sink);
                }
            }
            scratch.send_timer = send_timer.end();
        }
        Ok(())
    }

    /// Delivers a revision with several events.
    async fn deliver_several(
        &self,
        events: impl Iterator<Item = LazyEvent<'_>>,
        revision: i64,
        scratch: &mut Scratch,
    ) -> Result<(), Undeliverable> {
        // Nothing is sent until all events are gathered. After a failure, every watcher can therefore resume at this revision.
        let mut deliveries = self.deliveries();
        for event in events {
            self.prepare(&event.without_message(), scratch).await?;
            if scratch.matched.is_empty() {
                continue;
            }
            let event = event.decompress().ok_or(Undeliverable)?;
            if scratch.matched.len().max(deliveries.watchers()) > WATCHERS_PER_SCAN {
                return Err(Undeliverable);
            }
            for &(number, options) in &scratch.matched {
                deliveries.add(number, options, &event, &scratch.previous);
            }
            deliveries.check_budget();
            if deliveries.has_overflowed() {
                return Err(Undeliverable);
            }
        }

        let head = Head::new(self.handle.header(revision));
        let mut batches = deliveries.finish().into_iter().peekable();
        while batches.peek().is_some() {
            let mut send_timer = SendTimer::begin();
            for (number, batch) in batches.by_ref().take(WATCHERS_PER_SLICE) {
                let state = &mut *self.state.borrow_mut();
                if let Some((watcher, sink)) =
                    state.accept_live(number, revision, batch.count, &mut send_timer)
                {
                    deliveries.messages(batch, |part, events| {
                        sink.push_events(&head, watcher.id, part.is_fragment, events)
                    });
                }
            }
            send_timer.end();
            yield_if_needed().await;
        }
        Ok(())
    }

    /// Makes every live watcher catch up from the store, starting at `revision`. If the batch's keys are known to be within
    /// `bounds`, watchers of other keys stay live.
    async fn mark_all_lagging(&self, revision: i64, bounds: Option<(&[u8], &[u8])>) {
        let numbers: Vec<WatcherNumber> = self.state.borrow().watchers.keys().copied().collect();
        for numbers in numbers.chunks(WATCHERS_PER_SLICE) {
            for &number in numbers {
                let state = &mut *self.state.borrow_mut();
                let watcher = state.watchers.get(&number).zip(bounds);
                if watcher.is_none_or(|(watcher, bounds)| watcher.group.watched.overlaps(bounds)) {
                    state.mark_lagging(number, revision);
                }
            }
            yield_if_needed().await;
        }
    }
}

impl HubState {
    /// Records that a live watcher gets `count` events of `revision`, and returns its sink. If the sink is full, the watcher
    /// becomes lagging instead.
    fn accept_live(
        &mut self,
        number: WatcherNumber,
        revision: i64,
        count: u64,
        send_timer: &mut SendTimer,
    ) -> Option<(&Watcher, &Sink)> {
        // A watcher that has become lagging within the revision gets all of its events from a scan.
        let watcher = (self.watchers.get_mut(&number)).filter(|watcher| watcher.live)?;
        let stream = self.streams.get(&watcher.stream)?;
        let sink = &stream.sink;
        if sink.is_full() {
            watcher.lag_from(revision + i64::from(is_planted(Bug::SlowWatcherSkipsRevision)));
            self.lagging
                .insert(watcher.stream, (watcher.next_revision, number));
            sink.wake_hub_when_read();
            return None;
        }
        send_timer.record(count);
        stream.record_sent(revision);
        watcher.next_revision = revision + 1;
        watcher.last_sent = send_timer.started_at;
        Some((&**watcher, sink))
    }

    /// Makes a live watcher catch up from the store, starting at `revision`.
    fn mark_lagging(&mut self, number: WatcherNumber, revision: i64) {
        if let Some(watcher) = self
            .watchers
            .get_mut(&number)
            .filter(|watcher| watcher.live)
        {
            watcher.lag_from(revision);
            self.lagging
                .insert(watcher.stream, (watcher.next_revision, number));
        }
    }
}
