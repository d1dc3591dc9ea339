//! New events on their way from the ring to the live watchers.

use super::{Hub, HubState, UNSENT_LIMIT};
use crate::services::watch::deliveries::{Deliveries, Previous};
use crate::services::watch::hand_over::HandOver;
use crate::services::watch::response::SingleEvent;
use reeve_engine::btree::ReadView;
use reeve_engine::mvcc::{Event, Events};

/// Batches that are taken from the ring at a time.
const BATCHES_AT_ONCE: usize = 256;

impl Hub {
    /// Hands what is new in the ring to the live watchers. True if there may be more.
    pub(crate) fn deliver_live(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        if state.watchers.is_empty() {
            return false;
        }
        let (first, batches) = self.gate.events.read(state.cursor, BATCHES_AT_ONCE);
        let lost = first > state.cursor;
        state.cursor = first + batches.len() as u64;
        for (place, batch) in batches.iter().enumerate() {
            if batch.revision <= state.revision {
                continue;
            }
            let gap = batch.after_revision > state.revision || (lost && place == 0);
            match &batch.events {
                Some(events) if !gap && events.oversized().is_empty() => {
                    self.deliver(state, events);
                }
                _ => state.all_lag(state.revision + 1),
            }
            state.revision = batch.revision;
        }
        batches.len() == BATCHES_AT_ONCE
    }

    /// Hands events to the live watchers, each transaction in a message of its own, as etcd does.
    fn deliver(&self, state: &mut HubState, events: &Events) {
        let mut deliveries = Deliveries::default();
        let store = self.gate.store();
        let view = store.view();
        let mut revision = 0;
        let mut events = events.iter().peekable();
        while let Some(event) = events.next() {
            if event.revision.main != revision {
                self.hand_over_live(state, &mut deliveries, revision);
                revision = event.revision.main;
            }
            let is_last = events
                .peek()
                .is_none_or(|next| next.revision.main != revision);
            if is_last && deliveries.by_watcher.is_empty() {
                self.hand_over_single(state, &event, &view);
                continue;
            }
            let watchers = &state.watchers;
            let mut previous = Previous::Unread;
            state.index.find(event.key, |number| {
                let Some(watcher) = watchers.get(&number) else {
                    return;
                };
                if watcher.live && watcher.wants(&event) {
                    deliveries.add(
                        number,
                        &event,
                        watcher.options.prev_kv,
                        &mut previous,
                        &view,
                    );
                }
            });
        }
        self.hand_over_live(state, &mut deliveries, revision);
    }

    /// Gives the live watchers what one transaction is to them.
    fn hand_over_live(&self, state: &mut HubState, deliveries: &mut Deliveries, revision: i64) {
        if deliveries.by_watcher.is_empty() {
            return;
        }
        let mut hand_over = HandOver::begin();
        for (number, delivery) in deliveries.by_watcher.drain() {
            self.hand_over(state, number, delivery, revision, None, &mut hand_over);
        }
        hand_over.end();
    }

    /// Hands over the last event of a transaction of which no watcher has got another one. Most transactions have only one, and
    /// then nothing has to be gathered.
    fn hand_over_single(&self, state: &mut HubState, event: &Event<'_>, view: &ReadView<'_>) {
        let HubState {
            index,
            watchers,
            streams,
            lagging,
            ..
        } = state;
        let revision = event.revision.main;
        let (mut previous, mut begun) = (Previous::Unread, None);
        index.find(event.key, |number| {
            let watcher = watchers.get_mut(&number);
            let Some(watcher) = watcher.filter(|it| it.live && it.wants(event)) else {
                return;
            };
            let Some(stream) = streams.get(&watcher.stream) else {
                return;
            };
            let previous = match watcher.options.prev_kv {
                true => previous.read(view, event),
                false => Some(&[][..]),
            };
            let Some(previous) = previous.filter(|_| stream.sink.unsent() <= UNSENT_LIMIT) else {
                watcher.lag_from(revision);
                return lagging.insert(number);
            };
            let (single, hand_over) = begun.get_or_insert_with(|| {
                let single = SingleEvent::new(self.gate.header(revision), event.message);
                (single, HandOver::begin())
            });
            hand_over.note(1);
            watcher.next_revision = revision + 1;
            watcher.told = hand_over.begun;
            // A client that has gone is noticed where its stream is served.
            let _ = stream.sink.push(single.message(watcher.id, previous));
        });
        if let Some((_, hand_over)) = begun {
            hand_over.end();
        }
    }
}
