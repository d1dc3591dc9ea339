//! Watchers that move between members and must receive every event exactly once and in order.
//!
//! As in the server, a watcher first catches up from the store in small steps, and then receives events as its member publishes
//! them.

use super::options::{MILLISECOND, SECOND};
use super::world::{Event, World};
use super::{SimResult, finding};
use reeve_api::etcdserverpb::WatchCreateRequest;
use reeve_api::mvccpb::Event as WatchEvent;
use reeve_engine::command::{Interval, Refusal};
use reeve_engine::mvcc::{Event as StoreEvent, Step, WatchScan};
use reeve_node::PublishedRoot;
use reeve_raft::MemberId;
use reeve_sim_checks::{Ledger, WatchCursor, decode_event};

/// A watcher's state, with the member and incarnation that it is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchState {
    Disconnected,
    /// Catching up from the store.
    Unsynced(MemberId, u64),
    /// Receiving events as they are published.
    Synced(MemberId, u64),
}

/// One watcher.
#[derive(Debug)]
pub(crate) struct Watcher {
    state: WatchState,
    cursor: WatchCursor,
}

impl Watcher {
    /// A watcher of one key, or of all keys, from the first revision on.
    fn new(key: Option<&'static str>) -> Self {
        let (key, range_end) = key.map_or(("\0", "\0"), |key| (key, ""));
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: 1,
            ..WatchCreateRequest::default()
        };
        Watcher {
            state: WatchState::Disconnected,
            cursor: WatchCursor { request },
        }
    }

    /// The first revision that the watcher has not received.
    fn next(&self) -> i64 {
        self.cursor.request.start_revision
    }

    fn wants(&self, event: &StoreEvent<'_>) -> bool {
        let request = &self.cursor.request;
        (!request.range_end.is_empty() || request.key == event.key)
            && event.revision.main >= self.next()
    }

    /// Checks the events that a member delivers for the revisions up to `last`.
    fn receive(&mut self, ledger: &Ledger, events: &[WatchEvent], last: i64) -> SimResult {
        self.cursor.check_events(ledger, events, last, 0)?;
        // The member may lag behind the one that the watcher used before.
        if last >= self.next() {
            self.cursor.check_progress(ledger, last)?;
        }
        Ok(())
    }
}

impl World {
    pub(crate) fn add_watchers(&mut self) {
        for number in 0..self.options.traffic.watchers {
            let key = (number % 2 == 1).then_some("second");
            self.watchers.push(Watcher::new(key));
            self.schedule(SECOND, Event::Watch(number as usize));
        }
    }

    /// Advances a watcher: it connects, continues catching up, or may switch members.
    pub(crate) fn watch(&mut self, number: usize) -> SimResult {
        match self.watchers[number].state {
            WatchState::Disconnected => self.connect(number),
            WatchState::Unsynced(id, incarnation) => return self.catch_up(number, id, incarnation),
            WatchState::Synced(id, incarnation) => {
                // Watchers occasionally move to another member.
                if self.is_running(id, incarnation) && !self.random.chance(100) {
                    self.schedule(2 * SECOND, Event::Watch(number));
                } else {
                    self.watchers[number].state = WatchState::Disconnected;
                    self.schedule(10 * MILLISECOND, Event::Watch(number));
                }
            }
        }
        Ok(())
    }

    fn is_running(&self, id: MemberId, incarnation: u64) -> bool {
        let member = self.members.get(&id);
        member.is_some_and(|member| member.incarnation == incarnation && member.is_active(self.now))
    }

    fn connect(&mut self, number: usize) {
        let id = self.random.pick(&self.member_ids());
        let member = &self.members[&id];
        let pause = if member.is_active(self.now) {
            self.watchers[number].state = WatchState::Unsynced(id, member.incarnation);
            self.summary.count("watches started");
            MILLISECOND
        } else {
            100 * MILLISECOND
        };
        self.schedule(pause, Event::Watch(number));
    }

    fn catch_up(&mut self, number: usize, id: MemberId, incarnation: u64) -> SimResult {
        if !self.is_running(id, incarnation) {
            self.watchers[number].state = WatchState::Disconnected;
            self.schedule(10 * MILLISECOND, Event::Watch(number));
            return Ok(());
        }
        let Some(running) = self.members[&id].running.as_ref() else {
            return Ok(());
        };
        let watcher = &self.watchers[number];
        let published = self.published.get(&id).copied().unwrap_or(0);
        let mut scan = WatchScan::new(Interval::From(&[]), watcher.next(), published, 20);
        let mut events = Vec::new();
        let outcome = loop {
            let step = running.scan(&mut scan, self.options.traffic.scan, &mut |event| {
                if watcher.wants(event) {
                    events.push(decode_event(event));
                }
            });
            match step {
                Ok(Step::Yield) => {}
                other => break other,
            }
        };
        let Some(outcome) = self.unless_corrupt(id, outcome)? else {
            self.schedule(MILLISECOND, Event::Watch(number));
            return Ok(());
        };
        self.summary.count("catch-up scans");
        let watcher = &mut self.watchers[number];
        match outcome {
            Step::Done(summary) => {
                let events: Vec<_> = events.into_iter().collect::<Result<_, _>>()?;
                self.summary
                    .count_many("events delivered", events.len() as u64);
                watcher.receive(&self.ledger, &events, summary.next - 1)?;
                if watcher.next() > published {
                    watcher.state = WatchState::Synced(id, incarnation);
                }
            }
            Step::Refused(Refusal::Compacted { compacted }) if watcher.next() < compacted => {
                self.summary.count("watches compacted");
                watcher.cursor.request.start_revision = compacted;
            }
            other => return Err(finding!("a catch-up scan ended with {other:?}")),
        }
        self.schedule(MILLISECOND, Event::Watch(number));
        Ok(())
    }

    /// Delivers newly published events to the member's synced watchers.
    pub(crate) fn notify_watchers(&mut self, id: MemberId, published: &PublishedRoot) -> SimResult {
        let incarnation = self.members[&id].incarnation;
        self.published.insert(id, published.revision);
        for watcher in &mut self.watchers {
            if watcher.state != WatchState::Synced(id, incarnation) {
                continue;
            }
            let Some(events) = &published.events else {
                // A snapshot produces no events, so the watcher catches up from the store unless the revisions are compacted.
                watcher.state = WatchState::Unsynced(id, incarnation);
                continue;
            };
            let wanted = events.iter().filter(|event| watcher.wants(event));
            let events: Vec<_> = wanted
                .map(|event| decode_event(&event))
                .collect::<Result<_, _>>()?;
            self.summary
                .count_many("events delivered live", events.len() as u64);
            watcher.receive(&self.ledger, &events, published.revision)?;
        }
        Ok(())
    }

    /// Checks that every watcher has received all its events.
    pub(crate) fn check_watchers(&self) -> SimResult {
        let is_behind = |watcher: &&Watcher| !watcher.cursor.has_caught_up(&self.ledger);
        match self.watchers.iter().find(is_behind) {
            Some(watcher) => Err(finding!("a watcher lacks events: {watcher:?}")),
            None => Ok(()),
        }
    }
}
