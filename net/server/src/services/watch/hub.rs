//! The hub: all watchers of a reactor, and the delivery of events to them.
//!
//! A *live* watcher ("synced" in etcd) has received every event up to the hub's revision. It gets new events from the event ring,
//! the bounded buffer of recently applied batches. A *lagging* watcher ("unsynced") started at an older revision or has a slow
//! client. It has no queue, only a revision to resume from. Lagging watchers whose streams can accept more data share scans of
//! the store until they reach the hub's revision.
//!
//! No watcher waits long for the pages of another. A live watcher whose previous value is slow to load becomes lagging, and a scan
//! that waits for the disk is *set aside*: it continues in a task of its own, with the watchers that need those pages.
//!
//! The sequencer wakes the hub only for batches that match its [`Subscriptions`], and the hub's revision skips the others when it
//! next runs. A subscription covers only the revisions after its watcher's creation, so a watcher becomes live only beyond those.

mod census;
mod final_progress;
mod lag;
mod live;
mod read_progress;
mod requested_progress;
mod slow_clients;

pub(super) use census::ListedStream;
pub(in crate::services) use census::WatcherState;
pub(super) use lag::{CatchUp, ScanResult, ScanWatcher};
pub(super) use live::Scratch;
pub(in crate::services) use read_progress::report_read;

use super::deliveries::Deliveries;
use super::index::{Group, WatchedKeys, WatcherIndex, WatcherNumber};
use super::lagging::LaggingWatchers;
use super::numbered::IdMap;
use super::outbox::Sink;
use super::retained::RetainedEvents;
use super::watcher::{WatchOptions, Watcher};
use crate::metrics::{DurationHistogram, Gauge, adjust_gauge, observe};
use crate::protocols::grpc::ConnectionInfo;
use crate::replica::events::Subscriptions;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::budget::{Charge, budget};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Signal;
use read_progress::ReadProgress;
use reeve_api::etcdserverpb::{self as pb, ResponseHeader};
use reeve_engine::mvcc::State;
use reeve_engine::pages::PageAccessError;
use requested_progress::{OwedProgress, ProgressRequest};
use slow_clients::SlowClients;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Watchers that are processed between two yield points.
const WATCHERS_PER_SLICE: usize = 256;

/// Watchers that are checked for a due progress notification at a time.
const NOTIFICATIONS_PER_SLICE: usize = 4096;

/// The approximate memory of a watcher, excluding its group.
const WATCHER_BYTES: usize = 184;

/// How often lagging watchers and notifications that could not be sent are checked.
const TICK: Duration = Duration::from_millis(50);

/// One Watch call.
struct Stream {
    sink: Sink,
    /// The stream's watchers by watch ID.
    watchers: BTreeMap<i64, WatcherNumber>,
    next_id: i64,
    owed_progress: Option<OwedProgress>,
    /// No event, progress response or confirmation of a new watcher on this stream has had a higher revision.
    sent_revision: Cell<i64>,
    /// `None` for an internal watch.
    client: Option<Rc<ConnectionInfo>>,
}

impl Stream {
    fn record_sent(&self, revision: i64) {
        self.sent_revision
            .set(self.sent_revision.get().max(revision));
    }
}

/// Whether a watcher could be created.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Creation {
    Created(i64),
    DuplicateId,
    /// The memory budget for watchers is exhausted.
    TooMany,
}

#[derive(Default)]
struct HubState {
    streams: IdMap<u64, Stream>,
    /// The watchers are boxed, so that growing the hash table moves little memory.
    watchers: IdMap<WatcherNumber, Box<Watcher>>,
    /// The watchers that want progress notifications, and the one to check next.
    progress_watchers: BTreeSet<WatcherNumber>,
    next_to_notify: WatcherNumber,
    /// No periodic progress notification is due before this time.
    progress_due: Option<Instant>,
    /// The watchers of closed streams that have not been removed yet.
    closed: Vec<btree_map::IntoValues<i64, WatcherNumber>>,
    progress_requests: VecDeque<ProgressRequest>,
    /// The streams that are owed a progress response, and whose lagging watchers have advanced or ended.
    progress_retries: BTreeSet<u64>,
    index: WatcherIndex,
    read_progress: ReadProgress,
    lagging: LaggingWatchers,
    slow_clients: SlowClients,
    /// The number of scans that are set aside.
    scans_aside: usize,
    retained: RetainedEvents,
    next_stream: u64,
    next_watcher: WatcherNumber,
    /// Live watchers have received all events up to this revision.
    revision: i64,
    /// The revision up to which events are being delivered. It exceeds `revision` only during a delivery.
    delivering_revision: i64,
    /// The newest revision that a watcher or a reader has seen in the store. The hub must reach it even without matching events.
    awaited_revision: i64,
    subscriptions: Subscriptions,
}

impl HubState {
    /// The revision that a watcher must have passed to become live. It cannot join a batch that is being delivered.
    fn live_after(&self) -> i64 {
        self.revision.max(self.delivering_revision)
    }
}

/// The watchers and watch streams of one reactor.
pub(crate) struct Hub {
    handle: Rc<SequencerHandle>,
    state: RefCell<HubState>,
    /// The watchers' charge against the memory budget.
    charge: RefCell<Charge>,
    /// Wakes the delivery task, for example when the ring has new events or a watcher starts in the past.
    wakeup: Signal,
    progress_interval: Duration,
    /// `--watch-progress-on-read`.
    notifies_on_reads: bool,
    fragment_bytes: usize,
}

impl Hub {
    /// A hub without watchers.
    pub(crate) fn new(
        handle: Rc<SequencerHandle>,
        progress_interval: Duration,
        notifies_on_reads: bool,
    ) -> Rc<Self> {
        let fragment_bytes = handle.settings.request_bytes + (512 << 10);
        let state = HubState {
            subscriptions: Subscriptions::new(handle.reactor()),
            ..HubState::default()
        };
        Rc::new(Hub {
            handle,
            state: RefCell::new(state),
            charge: RefCell::new(budget().watchers.charge()),
            wakeup: Signal::default(),
            progress_interval,
            notifies_on_reads,
            fragment_bytes,
        })
    }

    pub(super) fn handle(&self) -> &Rc<SequencerHandle> {
        &self.handle
    }

    pub(super) fn open_stream(&self, sink: Sink) -> u64 {
        let mut state = self.state.borrow_mut();
        let number = state.next_stream;
        state.next_stream += 1;
        adjust_gauge(Gauge::WatchStreams, 1);
        state.streams.insert(
            number,
            Stream {
                sink,
                watchers: BTreeMap::new(),
                next_id: 0,
                owed_progress: None,
                sent_revision: Cell::new(0),
                client: None,
            },
        );
        number
    }

    pub(super) fn close_stream(&self, number: u64) {
        let mut state = self.state.borrow_mut();
        let Some(stream) = state.streams.remove(&number) else {
            return;
        };
        adjust_gauge(Gauge::WatchStreams, -1);
        (state.slow_clients).forget(number, &stream, "a lagging watch stream was closed");
        if is_planted(Bug::ClosedWatchersKept) {
            return;
        }
        state.closed.push(stream.watchers.into_values());
        drop(state);
        while is_planted(Bug::WatchersRemovedAtOnce) && self.remove_closed() {}
        if self.remove_closed() {
            self.wakeup.raise();
        }
    }

    /// Removes a bounded number of the watchers of closed streams. Returns true if more may be left.
    pub(super) fn remove_closed(&self) -> bool {
        let state = &mut *self.state.borrow_mut();
        for _ in 0..WATCHERS_PER_SLICE {
            match state.closed.last_mut().map(Iterator::next) {
                Some(Some(watcher)) => self.forget(state, watcher),
                Some(None) => drop(state.closed.pop()),
                None => return false,
            }
        }
        true
    }

    /// Creates a watcher and sends the confirmation. `start` is the first revision to deliver, or 0 for future events only.
    ///
    /// # Errors
    /// The page with the current revision is not in memory. Nothing has been changed.
    pub(super) fn create(
        &self,
        stream: u64,
        id: i64,
        watched: &WatchedKeys,
        options: WatchOptions,
        start: i64,
    ) -> Result<Creation, PageAccessError> {
        let started_at = Instant::now();
        let mut state = self.state.borrow_mut();
        let state = &mut *state;
        let open = state.streams.get(&stream);
        if open.is_none_or(|open| id != 0 && open.watchers.contains_key(&id)) {
            return Ok(Creation::DuplicateId);
        }
        let is_client = open.is_some_and(|open| matches!(open.sink, Sink::Client(_)));
        if is_client && budget().watchers.is_exhausted() {
            return Ok(Creation::TooMany);
        }
        let current = self.register_watcher(state, watched)?;
        let live_after = state.live_after();
        let Some(open) = state.streams.get_mut(&stream) else {
            unreachable!("the stream must still be open");
        };
        let id = if id == 0 { free_id(open) } else { id };
        let number = state.next_watcher;
        state.next_watcher += 1;
        open.watchers.insert(id, number);
        let mut watcher = Watcher {
            stream,
            id,
            group: state.index.add(watched, number),
            options,
            start,
            next_revision: if start <= 0 { current + 1 } else { start },
            created_revision: current,
            live: false,
            lags_for_pages: false,
            last_sent: started_at,
        };
        watcher.live = watcher.has_caught_up(live_after);
        if options.progress_notify {
            state.progress_watchers.insert(number);
            let due = started_at + self.progress_interval;
            state.progress_due.get_or_insert(due);
        }
        if !watcher.live {
            let position = (watcher.next_revision, number);
            state
                .lagging
                .insert_new(stream, position, current, started_at);
        }
        if !watcher.live || options.progress_notify {
            self.wakeup.raise();
        }
        let response = pb::WatchResponse {
            header: Some(self.handle.header(current)),
            watch_id: id,
            created: true,
            ..pb::WatchResponse::default()
        };
        send(&open.sink, &response);
        open.record_sent(current);
        adjust_gauge(Gauge::Watchers, 1);
        state.watchers.insert(number, Box::new(watcher));
        self.count_memory(state);
        observe(DurationHistogram::WatchControl, started_at.elapsed());
        Ok(Creation::Created(id))
    }

    /// Subscribes to a watcher's keys, and returns the current revision. The order ensures that the sequencer wakes the hub for every
    /// matching event after that revision.
    fn register_watcher(
        &self,
        state: &mut HubState,
        watched: &WatchedKeys,
    ) -> Result<i64, PageAccessError> {
        let (filter, pattern) = (&self.handle.events.filter, watched.pattern());
        state.subscriptions.add(filter, pattern);
        let current = self
            .current_revision()
            .inspect_err(|_| state.subscriptions.remove(filter, pattern))?;
        if state.watchers.is_empty() {
            // Without any watchers, the ring may have received no batches.
            state.revision = current;
        }
        state.awaited_revision = state.awaited_revision.max(current);
        Ok(current.max(state.revision))
    }

    /// Cancels a watcher, if it exists, and sends the confirmation.
    pub(super) fn cancel(&self, stream: u64, id: i64) {
        self.cancel_as_compacted(stream, id, 0);
    }

    /// Like [`Hub::cancel`]. A `compact_revision` other than 0 tells the client to read its keys again.
    pub(super) fn cancel_as_compacted(&self, stream: u64, id: i64, compact_revision: i64) {
        let started_at = Instant::now();
        let mut state = self.state.borrow_mut();
        let Some(open) = state.streams.get_mut(&stream) else {
            return;
        };
        let Some(number) = open.watchers.remove(&id) else {
            return;
        };
        let revision = self.current_revision().unwrap_or(state.revision);
        let response = pb::WatchResponse {
            header: Some(self.handle.header(revision)),
            watch_id: id,
            canceled: true,
            compact_revision,
            ..pb::WatchResponse::default()
        };
        if let Some(open) = state.streams.get(&stream) {
            send(&open.sink, &response);
        }
        self.forget(&mut state, number);
        observe(DurationHistogram::WatchControl, started_at.elapsed());
    }

    fn forget(&self, state: &mut HubState, number: WatcherNumber) {
        if let Some(watcher) = state.watchers.remove(&number) {
            adjust_gauge(Gauge::Watchers, -1);
            state.index.remove(&watcher.group, number);
            state.progress_watchers.remove(&number);
            state.retained.remove_watcher(number);
            state.read_progress.remove(number, &watcher);
            state
                .lagging
                .remove(watcher.stream, (watcher.next_revision, number));
            let (filter, pattern) = (&self.handle.events.filter, watcher.group.watched.pattern());
            state.subscriptions.remove(filter, pattern);
            self.count_memory(state);

            if watcher.lags_for_pages {
                state.retry_progress(watcher.stream);
                self.wakeup.raise();
            }
        }
    }

    fn count_memory(&self, state: &HubState) {
        let bytes = state.watchers.len() * WATCHER_BYTES
            + state.index.bytes()
            + state.read_progress.bytes();
        self.charge.borrow_mut().set(bytes);
    }

    fn current_revision(&self) -> Result<i64, PageAccessError> {
        let store = self.handle.store();
        let view = store.view();
        State::load(&view).map(|state| state.revision)
    }

    /// The groups of a bounded number of a stream's watchers, from the watch ID `first`, and the ID of the next watcher.
    pub(super) fn groups_of(&self, stream: u64, first: i64) -> (Vec<Rc<Group>>, Option<i64>) {
        let state = self.state.borrow();
        let Some(open) = state.streams.get(&stream) else {
            return (Vec::new(), None);
        };
        let mut numbers = open.watchers.range(first..);
        let slice = numbers.by_ref().take(WATCHERS_PER_SLICE);
        let watchers = slice.filter_map(|(_, number)| state.watchers.get(number));
        let groups = watchers.map(|watcher| Rc::clone(&watcher.group)).collect();
        (groups, numbers.next().map(|(id, _)| *id))
    }

    /// Creates an empty buffer for events.
    pub(super) fn deliveries(&self) -> Deliveries {
        Deliveries::new(self.fragment_bytes)
    }

    /// Sends progress notifications to watchers that asked for them and have had no message for an interval.
    pub(crate) fn notify_progress(&self, now: Instant) {
        let state = &mut *self.state.borrow_mut();
        if state.progress_due.is_none_or(|due| now < due) {
            return;
        }
        // A check that leaves out some watchers cannot tell when they are due.
        let is_partial =
            state.next_to_notify > 0 || state.progress_watchers.len() > NOTIFICATIONS_PER_SLICE;
        let mut due = is_partial.then_some(now);
        let mut numbers = state.progress_watchers.range(state.next_to_notify..);
        let mut has_notified = false;
        for number in numbers.by_ref().take(NOTIFICATIONS_PER_SLICE) {
            let Some(watcher) = state.watchers.get_mut(number) else {
                continue;
            };
            let is_quiet =
                now.saturating_duration_since(watcher.last_sent) >= self.progress_interval;
            // A new watcher may have been told a revision that the hub has not reached.
            let is_ahead = watcher.next_revision > state.revision + 1;
            if is_quiet
                && !is_ahead
                && watcher.can_report_progress(state.revision)
                && let Some(stream) = state.streams.get(&watcher.stream)
                && !stream.sink.is_full()
            {
                watcher.last_sent = now;
                has_notified = true;
                self.send_progress(stream, watcher.id, state.revision);
            }
            let next = watcher.last_sent + self.progress_interval;
            due = Some(due.map_or(next, |due| due.min(next)));
        }
        state.progress_due = due.map(|due| due.max(now + TICK / 2));
        state.next_to_notify = numbers.next().copied().unwrap_or(0);
        if has_notified {
            observe(DurationHistogram::WatchProgress, now.elapsed());
        }
    }

    /// The signal that wakes the delivery task.
    pub(crate) fn wakeup(&self) -> &Signal {
        &self.wakeup
    }

    /// How long the delivery task may sleep; `None` if it needs no timer.
    pub(super) fn max_sleep(&self, now: Instant) -> Option<Duration> {
        let state = self.state.borrow();
        if !state.lagging.is_empty() || state.read_progress.has_pending() {
            let due = state.lagging.group_due();
            return Some(due.map_or(TICK, |due| due.saturating_duration_since(now).min(TICK)));
        }
        Some(state.progress_due?.saturating_duration_since(now).max(TICK))
    }

    /// Whether any watcher lags.
    pub(crate) fn has_lagging(&self) -> bool {
        !self.state.borrow().lagging.is_empty()
    }

    /// Wakes the delivery task for a stream that has capacity again.
    pub(super) fn resume(&self, stream: u64) {
        if self.state.borrow().lagging.has_stream(stream) {
            self.wakeup.raise();
        }
    }

    /// A response header with the current revision.
    ///
    /// # Errors
    /// The page with the current revision is not in memory.
    pub(super) fn header(&self) -> Result<ResponseHeader, PageAccessError> {
        Ok(self.handle.header(self.current_revision()?))
    }
}

fn free_id(stream: &mut Stream) -> i64 {
    while stream.watchers.contains_key(&stream.next_id) {
        stream.next_id += 1;
    }
    let id = stream.next_id;
    stream.next_id += 1;
    id
}

fn send(sink: &Sink, response: &pb::WatchResponse) {
    sink.push(prost::Message::encode_to_vec(response));
}

#[cfg(test)]
#[path = "hub_test.rs"]
pub(super) mod hub_test;
