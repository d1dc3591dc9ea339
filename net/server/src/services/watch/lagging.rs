//! The lagging watchers, and the order in which scans of the history serve them. Their number is exported as the slow watcher metric.
//!
//! A *sweep* is a series of scans from the oldest watcher to the current revision. It takes along every watcher that it passes, and
//! never goes back for a new one, so each watcher is served by the current sweep or the next. Between two scans of a sweep, one scan
//! serves the watcher that is closest to the current revision, so a short lag does not wait for a long one.

use super::index::WatcherNumber;
use crate::metrics::{Gauge, adjust_gauge};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};

/// The maximum number of watchers that share one scan.
pub(super) const WATCHERS_PER_SCAN: usize = 8192;

/// Clients that reconnect create their watchers one after another. To make those share a sweep, new watchers start in groups. A watcher
/// starts at most this long after the previous group for each revision that it lags, which is about twenty times the cost of scanning it.
const DELAY_PER_REVISION: Duration = Duration::from_micros(4);

/// A shorter delay is skipped, and a longer one is cut. The maximum is etcd's interval between scans.
const DELAYS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(100);

/// The first revision that a watcher lacks, and the watcher.
pub(super) type Position = (i64, WatcherNumber);

#[derive(Default)]
pub(super) struct LaggingWatchers {
    by_stream: BTreeMap<u64, BTreeSet<Position>>,
    /// The next group of new watchers with their streams, and the time at which it starts.
    group: BTreeSet<(u64, Position)>,
    group_due: Option<Instant>,
    last_group_started: Option<Instant>,
    /// The watchers of the scans that are set aside. No other scan may take them.
    aside: BTreeSet<(u64, Position)>,
    /// The revisions at which the current sweep has yet to collect watchers.
    sweep: Range<i64>,
    /// Whether the current or next scan is for the newest watcher instead of the sweep.
    is_turn_of_newest: bool,
}

impl LaggingWatchers {
    pub(super) fn insert(&mut self, stream: u64, position: Position) {
        let is_new = self.by_stream.entry(stream).or_default().insert(position);
        adjust_gauge(Gauge::SlowWatchers, i64::from(is_new));
    }

    /// Adds a watcher that was created `now`, when the store was at revision `current`.
    pub(super) fn insert_new(
        &mut self,
        stream: u64,
        position: Position,
        current: i64,
        now: Instant,
    ) {
        let lag = u32::try_from((current - position.0).max(0)).unwrap_or(u32::MAX);
        let delay = (DELAY_PER_REVISION * lag).min(*DELAYS.end());
        if !DELAYS.contains(&delay) || self.group.len() == WATCHERS_PER_SCAN {
            return self.insert(stream, position);
        }
        let due = self.last_group_started.map_or(now, |last| last + delay);
        self.group_due = Some(self.group_due.map_or(due, |other| other.min(due)));
        self.group.insert((stream, position));
        adjust_gauge(Gauge::SlowWatchers, 1);
    }

    pub(super) fn remove(&mut self, stream: u64, position: Position) {
        let was_lagging = self.group.remove(&(stream, position))
            || self.aside.remove(&(stream, position))
            || self.remove_waiting(stream, position);
        self.group_due.take_if(|_| self.group.is_empty());
        adjust_gauge(Gauge::SlowWatchers, -i64::from(was_lagging));
    }

    fn remove_waiting(&mut self, stream: u64, position: Position) -> bool {
        let Some(watchers) = self.by_stream.get_mut(&stream) else {
            return false;
        };
        let was_waiting = watchers.remove(&position);
        if watchers.is_empty() {
            self.by_stream.remove(&stream);
        }
        was_waiting
    }

    /// Keeps a watcher out of further scans, until it is removed or taken back.
    pub(super) fn set_aside(&mut self, stream: u64, position: Position) {
        if self.remove_waiting(stream, position) {
            self.aside.insert((stream, position));
        }
    }

    pub(super) fn take_back(&mut self, stream: u64, position: Position) {
        if self.aside.remove(&(stream, position)) {
            self.by_stream.entry(stream).or_default().insert(position);
        }
    }

    /// Whether no watcher waits for a scan.
    pub(super) fn is_empty(&self) -> bool {
        self.by_stream.is_empty() && self.group.is_empty()
    }

    /// Whether a watcher of the stream could take part in a scan now.
    pub(super) fn has_stream(&self, stream: u64) -> bool {
        self.by_stream.contains_key(&stream)
    }

    /// When the next group of new watchers starts.
    pub(super) fn group_due(&self) -> Option<Instant> {
        self.group_due
    }

    /// Chooses the first revision of the next scan, and a stream with a watcher there. Only streams that are `ready` count, and only
    /// watchers that lack a revision up to `current`.
    pub(super) fn next_scan(
        &mut self,
        current: i64,
        now: Instant,
        is_ready: impl Fn(u64) -> bool,
    ) -> Option<(i64, u64)> {
        if self.group_due.take_if(|due| *due <= now).is_some() {
            self.last_group_started = Some(now);
            for (stream, position) in std::mem::take(&mut self.group) {
                self.by_stream.entry(stream).or_default().insert(position);
            }
        }
        let ready = self
            .by_stream
            .iter()
            .filter(|(stream, _)| is_ready(**stream));
        let within = |revisions: Range<i64>| {
            let positions = (revisions.start.min(revisions.end), 0)..(revisions.end, 0);
            let ready = ready.clone();
            ready.map(move |(&stream, watchers)| (watchers.range(positions.clone()), stream))
        };
        let oldest = |revisions| {
            let first =
                within(revisions).filter_map(|(mut at, stream)| Some((at.next()?.0, stream)));
            first.min()
        };
        let all = 0..current + 1;
        if self.is_turn_of_newest {
            let last = within(all).filter_map(|(mut at, stream)| Some((at.next_back()?.0, stream)));
            return last.max();
        }
        oldest(self.sweep.clone()).or_else(|| {
            let first = oldest(all.clone())?;
            self.sweep = all;
            Some(first)
        })
    }

    /// Records that the scan has ended before revision `next`.
    pub(super) fn finish_scan(&mut self, next: i64, current: i64) {
        if !self.is_turn_of_newest {
            self.sweep.start = next;
        }
        self.is_turn_of_newest = !self.is_turn_of_newest && next <= current;
    }

    /// All streams with the watchers that can take part in a scan, beginning at `first` and wrapping around.
    pub(super) fn streams_from(
        &self,
        first: u64,
    ) -> impl Iterator<Item = (&u64, &BTreeSet<Position>)> {
        let streams = &self.by_stream;
        streams.range(first..).chain(streams.range(..first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: i64 = 30_000;
    const SCAN: i64 = 1000;

    /// Runs a scan of up to [`SCAN`] revisions, if one is due, and returns the watchers that it brought up to date.
    fn scan(lagging: &mut LaggingWatchers, now: Instant) -> Option<Vec<WatcherNumber>> {
        let (from, stream) = lagging.next_scan(CURRENT, now, |_| true)?;
        let next = (from + SCAN).min(CURRENT + 1);
        let members = lagging
            .streams_from(stream)
            .flat_map(|(&stream, watchers)| {
                watchers
                    .range((from, 0)..(next, 0))
                    .map(move |&position| (stream, position))
            });
        let mut done = Vec::new();
        for (stream, (revision, number)) in members.collect::<Vec<_>>() {
            lagging.remove(stream, (revision, number));
            if next > CURRENT {
                done.push(number);
            } else {
                lagging.insert(stream, (next, number));
            }
        }
        lagging.finish_scan(next, CURRENT);
        Some(done)
    }

    /// Before every scan, one watcher arrives at the oldest revision and one at the newest.
    #[test]
    fn no_stream_of_arrivals_starves_a_watcher() {
        let (mut lagging, now) = (LaggingWatchers::default(), Instant::now());
        let mut arrivals = BTreeMap::new();
        for round in 0..1000 {
            let middle = (round % 7 == 0).then_some((2, CURRENT / 2));
            for (kind, revision) in [(0, 1), (1, CURRENT)].into_iter().chain(middle) {
                let number = 3 * round + kind;
                lagging.insert(number as u64 % 5, (revision, number));
                // Two sweeps of 30 scans, each followed by a scan for the newest watcher.
                arrivals.insert(number, round + if kind == 1 { 1 } else { 120 });
            }
            for number in scan(&mut lagging, now).unwrap() {
                arrivals.remove(&number);
            }
            assert!(arrivals.values().all(|due| *due > round), "round {round}");
        }
    }

    /// The hub has time to finish every sweep before the next watcher arrives.
    #[test]
    fn old_watchers_that_arrive_one_by_one_share_their_sweeps() {
        let (mut lagging, mut now) = (LaggingWatchers::default(), Instant::now());
        let (mut scans, mut done) = (0, 0);
        for number in 0..1600 {
            if number < 1000 {
                lagging.insert_new(0, (1, number), CURRENT, now);
            }
            while let Some(finished) = scan(&mut lagging, now) {
                (scans, done) = (scans + 1, done + finished.len());
            }
            assert!(done > 0, "the first watcher must not wait");
            now += Duration::from_micros(200);
        }
        assert_eq!((scans, done), (3 * CURRENT / SCAN, 1000));
    }

    #[test]
    fn a_recent_watcher_does_not_wait_for_a_group() {
        let (mut lagging, now) = (LaggingWatchers::default(), Instant::now());
        lagging.insert_new(0, (1, 0), CURRENT, now);
        while scan(&mut lagging, now).is_some() {}
        lagging.insert_new(0, (1, 1), CURRENT, now);
        lagging.insert_new(0, (CURRENT - 100, 2), CURRENT, now);
        assert_eq!(scan(&mut lagging, now), Some(vec![2]));
        assert_eq!(scan(&mut lagging, now), None);
        lagging.remove(0, (1, 1));
        assert!(lagging.is_empty());
    }
}
