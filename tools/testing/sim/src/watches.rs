//! Watchers that move between members and must receive every event exactly once and in order.
//!
//! As in the server, a watcher first catches up from the store in small steps, and then receives events as its member publishes
//! them.

use super::log::{Change, History};
use super::options::{MILLISECOND, SECOND};
use super::world::{Event, World};
use super::{SimResult, finding};
use reeve_engine::command::{Interval, Refusal};
use reeve_engine::mvcc::{ChangeKind, Event as StoreEvent, Revision, Step, WatchScan};
use reeve_node::PublishedRoot;
use reeve_raft::MemberId;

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
    /// `None` watches all keys.
    key: Option<Vec<u8>>,
    state: WatchState,
    /// The first revision that the watcher has not received.
    next: i64,
    /// The events that the watcher has received, in order.
    received: Vec<(Revision, Change)>,
    /// The watcher's start revision.
    from: i64,
    /// Half-open ranges of revisions that were compacted before the watcher received them.
    compacted_ranges: Vec<(i64, i64)>,
}

/// Converts a store event to a [`Change`].
pub(crate) fn change_of(event: &StoreEvent<'_>) -> Change {
    let pair = event.key_value();
    Change {
        key: event.key.to_vec(),
        value: (event.kind != ChangeKind::Delete).then(|| pair.value.to_vec()),
        lease: pair.lease,
    }
}

impl Watcher {
    pub(crate) fn new(key: Option<Vec<u8>>) -> Self {
        Watcher {
            key,
            state: WatchState::Disconnected,
            next: 1,
            received: Vec::new(),
            from: 1,
            compacted_ranges: Vec::new(),
        }
    }

    fn wants(&self, event: &StoreEvent<'_>) -> bool {
        let matches_key = self.key.as_ref().is_none_or(|key| *key == event.key);
        matches_key && event.revision.main >= self.next
    }

    fn receive(&mut self, revision: Revision, change: Change) -> SimResult {
        if let Some((before, _)) = self.received.last()
            && *before >= revision
        {
            return Err(finding!("a watcher received {revision:?} after {before:?}"));
        }
        self.received.push((revision, change));
        Ok(())
    }

    /// Checks that the watcher received exactly the history's events, in order, except for compacted ones.
    fn check(&self, log: &History) -> SimResult {
        let mut received = self.received.iter();
        for (revision, record) in log.iter() {
            let is_missed = |(from, to): &(i64, i64)| (*from..*to).contains(&revision);
            if revision < self.from || self.compacted_ranges.iter().any(is_missed) {
                continue;
            }
            let changes = record.changes.iter();
            for change in
                changes.filter(|change| self.key.as_ref().is_none_or(|key| *key == change.key))
            {
                let (at, actual) = match received.next() {
                    Some((at, actual)) => (at.main, Some(actual)),
                    None => (0, None),
                };
                if at != revision || actual != Some(change) {
                    return Err(finding!(
                        "a watcher of {:?} received {actual:?} at {at} instead of {change:?} at {revision}",
                        self.key
                    ));
                }
            }
        }
        match received.next() {
            Some(more) => Err(finding!("a watcher received the extra event {more:?}")),
            None => Ok(()),
        }
    }
}

impl World {
    pub(crate) fn add_watchers(&mut self) {
        for number in 0..self.options.traffic.watchers {
            let key = (number % 2 == 1).then(|| b"second".to_vec());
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
        let mut scan = WatchScan::new(Interval::From(&[]), watcher.next, published, 20);
        let mut events = Vec::new();
        let outcome = loop {
            let step = running.scan(&mut scan, self.options.traffic.scan, &mut |event| {
                if watcher.wants(event) {
                    events.push((event.revision, change_of(event)));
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
                for (revision, change) in events {
                    watcher.receive(revision, change)?;
                }
                watcher.next = watcher.next.max(summary.next);
                if watcher.next > published {
                    watcher.state = WatchState::Synced(id, incarnation);
                }
            }
            Step::Refused(Refusal::Compacted { compacted }) if watcher.next < compacted => {
                self.summary.count("watches compacted");
                watcher.compacted_ranges.push((watcher.next, compacted));
                watcher.next = compacted;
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
            for event in events.iter() {
                if watcher.wants(&event) {
                    watcher.receive(event.revision, change_of(&event))?;
                    self.summary.count("events delivered live");
                }
            }
            // Never move backwards: this member may lag behind the one that the watcher used before.
            watcher.next = watcher.next.max(published.revision + 1);
        }
        Ok(())
    }

    pub(crate) fn check_watchers(&mut self) -> SimResult {
        for watcher in &self.watchers {
            watcher.check(&self.log)?;
            self.summary
                .count_many("events delivered", watcher.received.len() as u64);
        }
        Ok(())
    }
}
