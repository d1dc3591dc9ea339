//! Selects the lagging watchers for a catch-up scan, and delivers the scan's results to them.

use super::{Hub, HubState, Stream, WATCHERS_PER_SLICE, send};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::yield_if_needed;
use crate::services::pinned_read::PinnedRead;
use crate::services::watch::deliveries::{Batch, Deliveries};
use crate::services::watch::index::{WatcherIndex, WatcherNumber};
use crate::services::watch::lagging::WATCHERS_PER_SCAN;
use crate::services::watch::outbox::Sink;
use crate::services::watch::response::Head;
use crate::services::watch::retained::RetainedScan;
use crate::services::watch::send_timer::SendTimer;
use crate::services::watch::streamed::StreamedEvents;
use crate::services::watch::watcher::WatchOptions;
use reeve_api::etcdserverpb as pb;
use std::rc::Rc;
use std::time::Instant;

/// A scan ends after this many revisions, with or without events, so that other lagging watchers get their turn.
const REVISIONS_PER_SCAN: i64 = 16_384;

/// Each scan that is set aside holds its events in memory. The last one keeps all its watchers, and no further one starts.
const MAX_SCANS_ASIDE: usize = 8;

/// A watcher that takes part in a scan.
pub(in super::super) struct ScanWatcher {
    pub(in super::super) number: WatcherNumber,
    pub(in super::super) options: WatchOptions,
    pub(in super::super) next_revision: i64,
}

/// A scan for lagging watchers.
pub(in super::super) struct CatchUp {
    pub(in super::super) members: Vec<ScanWatcher>,
    /// Maps a key to the indexes in `members` of its watchers.
    pub(in super::super) index: WatcherIndex,
    /// Whether the watchers belong to clients. Internal watchers get separate scans, because their events cannot be streamed in
    /// pieces.
    pub(in super::super) is_for_clients: bool,
    pub(in super::super) from: i64,
    pub(in super::super) to: i64,
    /// The watchers' events are compacted, and come from the retained batches.
    is_retained: bool,
    /// The scan runs in a task of its own, and is no longer a part of the sweep.
    is_aside: bool,
}

/// The result of a scan.
pub(in super::super) struct ScanResult {
    pub(in super::super) deliveries: Deliveries,
    /// The first revision that was not scanned.
    pub(in super::super) next: i64,
    /// The pinned version of the store that was scanned. `compacted` is the compacted revision when the scan began.
    pub(in super::super) read: Rc<PinnedRead>,
    pub(in super::super) compacted: i64,
}

impl Hub {
    /// Selects the revisions of the next scan, and the watchers that lack them and whose streams have capacity.
    pub(in super::super) fn plan_catch_up(&self) -> Option<CatchUp> {
        let state = &mut *self.state.borrow_mut();
        if state.scans_aside == MAX_SCANS_ASIDE {
            return None;
        }

        let current = state.revision;
        let streams = &state.streams;
        let ready = |stream| streams.get(&stream).filter(|open| !open.sink.is_full());
        let is_ready = |stream| ready(stream).is_some();

        // Even if no watcher lacks a revision, those that start after the hub's revision need an empty scan to become live.
        let first = state.lagging.next_scan(current, Instant::now(), is_ready);
        let (from, first_stream) = first.unwrap_or((current + 1, 0));
        let to = current.min(from + REVISIONS_PER_SCAN);

        let mut members = Vec::new();
        let mut index = WatcherIndex::default();
        // The first watcher that joins decides whether the scan is for clients or for internal watchers, and where its events come from.
        let (mut is_for_clients, mut is_retained) = (None, None);
        for (&stream, positions) in state.lagging.streams_from(first_stream) {
            let Some(open) = ready(stream) else {
                continue;
            };
            let is_client = matches!(open.sink, Sink::Client(_));
            if is_for_clients == Some(!is_client) {
                continue;
            }

            let scanned = positions.range((from, 0)..(to + 1, 0));
            let ahead = positions.range((current + 1, 0)..);
            for &(next_revision, number) in
                scanned.chain(ahead).take(WATCHERS_PER_SCAN - members.len())
            {
                let is_served = state.retained.serves(number, next_revision);
                // A watcher that starts after the hub's revision and before its creation waits for the hub to advance.
                if let Some(watcher) = state.watchers.get(&number)
                    && (next_revision <= current || watcher.has_caught_up(current))
                    && *is_retained.get_or_insert(is_served) == is_served
                {
                    is_for_clients = Some(is_client);
                    index.add(&watcher.group.watched, members.len());
                    members.push(ScanWatcher {
                        number,
                        options: watcher.options,
                        next_revision,
                    });
                }
            }
        }

        Some(CatchUp {
            from: members.iter().map(|member| member.next_revision).min()?,
            to,
            members,
            index,
            is_for_clients: is_for_clients?,
            is_retained: is_retained?,
            is_aside: false,
        })
    }

    /// The events of a scan that was just planned, unless they come from the store.
    pub(in super::super) fn retained_scan(&self, catch_up: &CatchUp) -> Option<RetainedScan> {
        let retained = &self.state.borrow().retained;
        (catch_up.is_retained).then(|| retained.scan(catch_up.from..=catch_up.to))
    }

    /// Lets other scans run while this one waits for pages. Its watchers that do not need those pages leave it, and start again.
    pub(in super::super) fn set_aside(
        &self,
        catch_up: &mut CatchUp,
        is_waiting: impl Fn(&ScanWatcher) -> bool,
    ) {
        let state = &mut *self.state.borrow_mut();
        if !std::mem::replace(&mut catch_up.is_aside, true) {
            state.scans_aside += 1;
            state.lagging.finish_scan(catch_up.from, state.revision);
        }

        catch_up.index = WatcherIndex::default();
        for member in std::mem::take(&mut catch_up.members) {
            let Some(watcher) = state.watchers.get_mut(&member.number) else {
                continue;
            };
            let position = (member.next_revision, member.number);
            if is_waiting(&member) || state.scans_aside == MAX_SCANS_ASIDE {
                watcher.lags_for_pages = true;
                state.lagging.set_aside(watcher.stream, position);
                (catch_up.index).add(&watcher.group.watched, catch_up.members.len());
                catch_up.members.push(member);
            } else {
                state.lagging.take_back(watcher.stream, position);
                self.wakeup.raise();
            }
        }
    }

    /// Records that a scan has ended before revision `next`.
    fn end_scan(&self, catch_up: &CatchUp, next: i64) {
        let state = &mut *self.state.borrow_mut();
        if catch_up.is_aside {
            state.scans_aside -= 1;
        } else {
            state.lagging.finish_scan(next, state.revision);
        }
    }

    /// Ends a scan without a result. Its watchers wait for another one.
    pub(in super::super) fn abandon_scan(&self, catch_up: &CatchUp, next: i64) {
        self.end_scan(catch_up, next);

        let state = &mut *self.state.borrow_mut();
        for member in &catch_up.members {
            if let Some(watcher) = state.watchers.get(&member.number) {
                let position = (member.next_revision, member.number);
                state.lagging.take_back(watcher.stream, position);
            }
        }
    }

    /// Delivers the result of a scan. Watchers that have reached the hub's revision become live.
    pub(in super::super) async fn finish_scan(&self, catch_up: &CatchUp, mut scanned: ScanResult) {
        self.end_scan(catch_up, scanned.next);

        let mut batches = scanned.deliveries.finish();
        let revision = self.state.borrow().revision.max(scanned.next - 1);
        let head = Rc::new(Head::new(self.handle.header(revision)));
        for members in catch_up.members.chunks(WATCHERS_PER_SLICE) {
            let mut send_timer = SendTimer::begin();
            for member in members {
                let batch = batches.remove(&member.number);
                let state = &mut *self.state.borrow_mut();
                state.advance(member.number, batch, &scanned, &head, &mut send_timer);
            }
            send_timer.end();
            yield_if_needed().await;
        }

        let state = &mut *self.state.borrow_mut();
        (state.retained).trim(|number| Some(state.watchers.get(number)?.next_revision));
    }

    /// Cancels the watchers of a scan whose next revision has been compacted, unless another scan can use retained events.
    pub(in super::super) fn end_compacted(&self, catch_up: &CatchUp, compacted: i64) {
        let response = pb::WatchResponse {
            // As in etcd, the header has no revision.
            header: Some(self.handle.header(0)),
            canceled: true,
            compact_revision: compacted,
            ..pb::WatchResponse::default()
        };
        self.abandon_scan(catch_up, compacted.min(catch_up.to + 1));

        let mut state = self.state.borrow_mut();
        state.retained.note_compaction(compacted);
        let is_lost = |member: &&ScanWatcher| {
            member.next_revision < compacted
                && (catch_up.is_retained
                    || !state.retained.serves(member.number, member.next_revision))
        };
        let lost = Vec::from_iter(catch_up.members.iter().filter(is_lost));
        drop(state);
        self.end(lost.into_iter(), response);
    }

    /// Cancels all watchers of a scan because their events cannot be read.
    pub(in super::super) fn end_unreadable(&self, catch_up: &CatchUp, reason: &str) {
        let response = pb::WatchResponse {
            header: Some(self.handle.header(0)),
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..pb::WatchResponse::default()
        };
        self.abandon_scan(catch_up, catch_up.from);
        self.end(catch_up.members.iter(), response);
    }

    fn end<'m>(
        &self,
        members: impl Iterator<Item = &'m ScanWatcher>,
        mut response: pb::WatchResponse,
    ) {
        let state = &mut *self.state.borrow_mut();
        for member in members {
            let Some(watcher) = state.watchers.get(&member.number) else {
                continue;
            };
            state.log_cancellation(watcher, response.compact_revision != 0);
            if let Some(open) = state.streams.get_mut(&watcher.stream) {
                open.watchers.remove(&watcher.id);
                response.watch_id = watcher.id;
                if !is_planted(Bug::CompactedWatcherDropped) {
                    send(&open.sink, &response);
                }
            }
            self.forget(state, member.number);
        }
    }
}

impl HubState {
    /// Sends a watcher its events from a scan, if there are any, and advances it to the end of the scan.
    fn advance(
        &mut self,
        number: WatcherNumber,
        batch: Option<Batch>,
        scanned: &ScanResult,
        head: &Rc<Head>,
        send_timer: &mut SendTimer,
    ) {
        let live_after = self.live_after();
        let Some(watcher) = self.watchers.get_mut(&number) else {
            return;
        };
        let Some(open @ Stream { sink, .. }) = self.streams.get(&watcher.stream) else {
            return;
        };

        if let Some(mut batch) = batch {
            if scanned.next <= head.revision() {
                batch.layout.expect_more();
            }
            send_timer.record(batch.count);
            open.record_sent(batch.layout.revision);
            watcher.last_sent = send_timer.started_at;
            match sink {
                // The scan has kept only the sizes of the events, so the stream's task reads them again while it sends.
                Sink::Client(outbox) if scanned.deliveries.has_overflowed() => {
                    outbox.stream(StreamedEvents {
                        read: Rc::clone(&scanned.read),
                        compacted: scanned.compacted,
                        head: Rc::clone(head),
                        watch_id: watcher.id,
                        group: Rc::clone(&watcher.group),
                        options: watcher.options,
                        first: batch.first,
                        layout: batch.layout,
                    })
                }
                _ => scanned.deliveries.messages(batch, |part, events| {
                    sink.push_events(&head.for_part(part), watcher.id, part.is_fragment, events)
                }),
            }
        }

        // Lagging watchers are ordered by their next revision, so the watcher is removed before that changes.
        self.lagging
            .remove(watcher.stream, (watcher.next_revision, number));
        watcher.next_revision = watcher.next_revision.max(scanned.next);
        watcher.live = watcher.has_caught_up(live_after);
        if watcher.live {
            self.retained.remove_watcher(number);
        } else {
            self.lagging
                .insert(watcher.stream, (watcher.next_revision, number));
            if sink.is_full() {
                sink.wake_hub_when_read();
            }
        }

        if watcher.lags_for_pages {
            watcher.lags_for_pages = !watcher.live;
            let stream = watcher.stream;
            self.retry_progress(stream);
        }
    }
}
