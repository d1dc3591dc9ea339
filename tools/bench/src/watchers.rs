//! The driver for watchers. It opens watch streams, and measures the time from each put, delete or lease expiry to the
//! arrival of its event.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use super::clock::{Nanos, SECOND};
use super::expected_events::ExpectedEvents;
use super::http2::Status;
use super::http2::status::refuses_token;
use super::messages::{requests, responses};
use super::meter::{Meter, Report, Schedule};
use super::method::Method;
use super::pool::{ConnectionId, ConnectionPool};
use super::result::MISSING_EVENTS;
use super::worker::{Driver, Finish, Turn};

/// After the writers finish, watchers wait until no event has arrived for this long.
pub(super) const QUIET_PERIOD: Nanos = 300_000_000;
/// They wait at least this long while the event of an acknowledged write is missing.
const MISSING_EVENT_TIMEOUT: Nanos = 10 * SECOND;
const TICK: Nanos = SECOND / 20;
/// A timestamp older than this is ignored, because another client must have written the value.
const MAX_TIMESTAMP_AGE: Nanos = 3_600 * SECOND;

/// The watchers of a workload.
#[derive(Debug, Clone)]
pub(crate) struct WatchPlan {
    /// Index of the operation in the run's results.
    pub(crate) operation: usize,
    /// Streams per connection.
    pub(crate) streams: usize,
    /// Watchers per stream.
    pub(crate) watchers: usize,
    /// The watched key ranges. Watcher `w` uses range `w % intervals.len()`.
    pub(crate) intervals: Vec<(Vec<u8>, Vec<u8>)>,
    /// Measure delete events instead of put events. Their latency counts from the expiry time that is stored in the previous value.
    pub(crate) expiries: bool,
    /// After the writers finish, watchers wait until no event has arrived for this long.
    pub(crate) quiet: Nanos,
}

/// Opens streams with watchers, and measures when events arrive.
pub(crate) struct WatchDriver {
    plan: WatchPlan,
    operations: usize,
    stop: Arc<AtomicBool>,
    writers_done: Arc<AtomicBool>,
    sender: Sender<Report>,
    meter: Option<Meter>,
    created: Vec<usize>,
    /// For each connection, whether its watchers were rejected because of an invalid auth token.
    refused: Vec<bool>,
    cancelled: u64,
    unstamped: u64,
    expected: Arc<ExpectedEvents>,
    /// The expected events that have arrived, including those of the warm-up.
    received: u64,
    /// The revision and the arrival of each delete event without a known request. An event can overtake its request's response.
    unmatched_deletes: Vec<(i64, Nanos)>,
    next_match: Nanos,
    last_event: Nanos,
    writers_done_at: Option<Nanos>,
    failure: Option<String>,
}

impl WatchDriver {
    /// Creates a driver with `connection_count` connections, for a run with `operations` operation types.
    #[must_use]
    pub(crate) fn new(
        plan: WatchPlan,
        connection_count: usize,
        operations: usize,
        stop: Arc<AtomicBool>,
        writers_done: Arc<AtomicBool>,
        sender: Sender<Report>,
    ) -> Self {
        Self {
            plan,
            operations,
            stop,
            writers_done,
            sender,
            meter: None,
            created: vec![0; connection_count],
            refused: vec![false; connection_count],
            cancelled: 0,
            unstamped: 0,
            expected: Arc::default(),
            received: 0,
            unmatched_deletes: Vec::new(),
            next_match: 0,
            last_event: 0,
            writers_done_at: None,
            failure: None,
        }
    }

    pub(crate) fn expecting(mut self, events: Arc<ExpectedEvents>) -> Self {
        self.expected = events;
        self
    }

    /// A canceled watcher is an error of its own, and its events will never arrive.
    fn lacks_events(&self) -> bool {
        self.cancelled == 0 && self.received < self.expected.count()
    }

    fn watchers_per_connection(&self) -> usize {
        self.plan.streams * self.plan.watchers
    }

    fn create(&self, connection: ConnectionId, stream: usize, watcher: usize, out: &mut Vec<u8>) {
        let number = (connection * self.plan.streams + stream) * self.plan.watchers + watcher;
        let (key, end) = &self.plan.intervals[number % self.plan.intervals.len()];
        requests::watch_create(out, key, end, 0, self.plan.expiries);
    }

    /// With `--total`, the time and the CPU samples end with the writers, so later events would inflate the rate.
    fn end_period_with_writers(&mut self, now: Nanos) {
        if let Some(meter) = self
            .meter
            .as_mut()
            .filter(|_| self.writers_done.load(Ordering::Relaxed))
        {
            meter.end_period(now);
        }
    }

    /// An event whose `value` begins with the time from which its latency counts.
    fn stamped_event(&mut self, value: &[u8], now: Nanos) {
        self.received += 1;
        self.end_period_with_writers(now);

        let stamp = value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        match stamp.filter(|stamp| *stamp <= now && now - stamp < MAX_TIMESTAMP_AGE) {
            Some(stamp) => {
                if let Some(meter) = &mut self.meter {
                    meter.completed(self.plan.operation, stamp, now);
                }
            }
            None => self.unstamped += 1,
        }
    }

    fn delete_event(&mut self, revision: i64, now: Nanos) {
        self.end_period_with_writers(now);
        self.unmatched_deletes.push((revision, now));
    }

    /// Records the delete events whose requests have been acknowledged.
    fn match_deletes(&mut self) {
        self.unmatched_deletes.retain(|&(revision, arrived_at)| {
            let Some(sent_at) = self.expected.delete_sent_at(revision) else {
                return true;
            };
            self.received += 1;
            if let Some(meter) = &mut self.meter {
                meter.completed(self.plan.operation, sent_at, arrived_at);
            }
            false
        });
    }
}

impl Driver for WatchDriver {
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, _now: Nanos) {
        self.created[connection] = 0;
        for stream in 0..self.plan.streams {
            let tag = stream as u32;
            pool.stream(connection, Method::Watch, tag, |out| {
                self.create(connection, stream, 0, out)
            });
            for watcher in 1..self.plan.watchers {
                pool.send(connection, tag, |out| {
                    self.create(connection, stream, watcher, out)
                });
            }
        }
    }

    fn logged_in(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        if std::mem::take(&mut self.refused[connection]) && pool.usable(connection) {
            (0..self.plan.streams).for_each(|stream| pool.cancel(connection, stream as u32));
            self.ready(pool, connection, now);
        }
    }

    fn message(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        _tag: u32,
        payload: &[u8],
        now: Nanos,
    ) {
        let head = responses::watch_head(payload);
        if head.canceled && refuses_token(&responses::watch_cancel_reason(payload)) {
            self.refused[connection] = true;
            pool.want_login();
            return;
        }
        self.created[connection] += usize::from(head.created && !head.canceled);
        self.cancelled += u64::from(head.canceled);
        if let Some(meter) = self.meter.as_mut().filter(|_| head.canceled) {
            meter.count_error("the server canceled a watcher");
        }
        for (deletion, key_value) in responses::watch_events(payload) {
            self.last_event = now;
            match (self.plan.expiries, deletion) {
                (false, false) => self.stamped_event(key_value.value, now),
                (false, true) => self.delete_event(key_value.mod_revision, now),
                (true, _) => {}
            }
        }
        if self.plan.expiries {
            for previous in responses::watch_previous(payload) {
                self.stamped_event(previous.value, now);
            }
        }
    }

    fn ended(
        &mut self,
        _: &mut ConnectionPool,
        _: ConnectionId,
        _tag: u32,
        status: Status,
        now: Nanos,
    ) {
        match &mut self.meter {
            Some(meter) => meter.failed(self.plan.operation, &status.to_string(), now),
            None => self.failure = Some(format!("a watch stream ended: {status}")),
        }
    }

    fn lost(
        &mut self,
        _: &mut ConnectionPool,
        connection: ConnectionId,
        _: &[u32],
        reason: &str,
        now: Nanos,
    ) {
        self.created[connection] = 0;
        if let Some(meter) = &mut self.meter {
            let text = format!("watch connection lost: {reason}");
            meter.failed(self.plan.operation, &text, now);
        }
    }

    fn prepared(&self, _: &ConnectionPool) -> bool {
        let wanted = self.watchers_per_connection();
        self.failure.is_some() || self.created.iter().all(|&created| created >= wanted)
    }

    fn start(&mut self, schedule: Schedule) {
        // Leaving out late events would flatter a server that lags.
        let schedule = Schedule {
            accept_until: Nanos::MAX,
            ..schedule
        };
        let meter = Meter::new(schedule, self.operations, self.sender.clone());
        self.meter = Some(meter.without_stalls());
    }

    fn turn(&mut self, _pool: &mut ConnectionPool, now: Nanos) -> Turn {
        if now >= self.next_match {
            self.next_match = now + TICK;
            self.match_deletes();
        }
        if let Some(meter) = &mut self.meter {
            meter.tick(now);
        }
        if self.failure.is_some() || self.stop.load(Ordering::Relaxed) {
            return Turn::Done;
        }
        if self.writers_done.load(Ordering::Relaxed) {
            let quiet_since = *self.writers_done_at.get_or_insert(now);
            let timeout = if self.lacks_events() {
                MISSING_EVENT_TIMEOUT.max(self.plan.quiet)
            } else {
                self.plan.quiet
            };
            if now - quiet_since.max(self.last_event) > timeout {
                return Turn::Done;
            }
        }
        Turn::Until(now + TICK)
    }

    fn finish(&mut self, now: Nanos) -> Finish {
        self.match_deletes();
        let is_incomplete = self.lacks_events() && !self.stop.load(Ordering::Relaxed);
        if let Some(meter) = self.meter.as_mut().filter(|_| is_incomplete) {
            meter.count_error(MISSING_EVENTS);
        }
        let mut counters = Vec::new();
        if self.cancelled > 0 {
            counters.push(("watchers that the server cancelled".into(), self.cancelled));
        }
        if self.unstamped > 0 {
            counters.push(("events without a time stamp".into(), self.unstamped));
        }
        if !self.unmatched_deletes.is_empty() {
            let name = "delete events without a request, such as expiries";
            counters.push((name.into(), self.unmatched_deletes.len() as u64));
        }
        let errors = self
            .meter
            .take()
            .map(|meter| meter.finish(now))
            .unwrap_or_default();
        Finish {
            failure: self.failure.take(),
            leases: Vec::new(),
            errors,
            counters,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_counts_however_late_it_arrives() {
        let plan = WatchPlan {
            operation: 0,
            streams: 1,
            watchers: 1,
            intervals: Vec::new(),
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        let (sender, reports) = std::sync::mpsc::channel();
        let mut driver = WatchDriver::new(plan, 1, 1, Arc::default(), Arc::default(), sender);
        driver.start(Schedule {
            start: 0,
            measure: 0,
            end: SECOND,
            accept_until: SECOND,
            interval: SECOND,
        });
        driver.stamped_event(&1_u64.to_be_bytes(), 10 * SECOND);
        driver.finish(11 * SECOND);
        let Ok(Report::Interval(interval)) = reports.recv() else {
            unreachable!("finish must send the last interval")
        };
        assert_eq!(interval.latencies[0].as_ref().unwrap().len(), 1);
    }

    #[test]
    fn an_event_after_the_last_put_does_not_count_toward_the_rate() {
        let plan = WatchPlan {
            operation: 0,
            streams: 1,
            watchers: 1,
            intervals: Vec::new(),
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        let (sender, reports) = std::sync::mpsc::channel();
        let mut driver = WatchDriver::new(plan, 1, 1, Arc::default(), Arc::default(), sender);
        driver.start(Schedule {
            start: 0,
            measure: 0,
            end: Nanos::MAX,
            accept_until: Nanos::MAX,
            interval: SECOND,
        });
        driver.stamped_event(&1_u64.to_be_bytes(), 10);
        driver.writers_done.store(true, Ordering::Relaxed);
        driver.stamped_event(&1_u64.to_be_bytes(), 20);
        driver.finish(30);
        let Ok(Report::Interval(interval)) = reports.recv() else {
            unreachable!("finish must send the last interval")
        };
        assert_eq!((interval.completed(), interval.in_time[0]), (2, 1));
    }

    #[test]
    fn the_event_of_a_delete_is_expected_and_an_expiry_does_not_replace_it() {
        let plan = WatchPlan {
            operation: 0,
            streams: 1,
            watchers: 1,
            intervals: vec![(b"a".to_vec(), b"b".to_vec())],
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        for (revision, latencies) in [(7, 1), (8, 0)] {
            let expected = Arc::new(ExpectedEvents::new(&plan, 1));
            let (sender, reports) = std::sync::mpsc::channel();
            let driver =
                WatchDriver::new(plan.clone(), 1, 1, Arc::default(), Arc::default(), sender);
            let mut driver = driver.expecting(Arc::clone(&expected));
            driver.start(Schedule {
                start: 0,
                measure: 0,
                end: SECOND,
                accept_until: SECOND,
                interval: SECOND,
            });

            // The event arrives before the response.
            driver.delete_event(revision, 20);
            driver.match_deletes();
            expected.record_delete(b"a1", 7, 10);

            let errors = driver.finish(SECOND).errors;
            assert_eq!(errors.contains_key(MISSING_EVENTS), latencies == 0);
            assert!(
                matches!(reports.recv(), Ok(Report::Interval(seen)) if seen.completed() == latencies)
            );
        }
    }

    #[test]
    fn a_missing_event_is_awaited_and_then_reported() {
        let plan = WatchPlan {
            operation: 0,
            streams: 1,
            watchers: 3,
            intervals: vec![(b"a".to_vec(), Vec::new()), (b"b".to_vec(), b"c".to_vec())],
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        let expected = Arc::new(ExpectedEvents::new(&plan, 1));
        for key in ["a", "a1", "b1", "c"] {
            expected.record_put(key.as_bytes());
        }
        assert_eq!(expected.count(), 3);
        for received in [2, 3] {
            let (sender, _reports) = std::sync::mpsc::channel();
            let driver =
                WatchDriver::new(plan.clone(), 1, 1, Arc::default(), Arc::default(), sender);
            let mut driver = driver.expecting(Arc::clone(&expected));
            driver.start(Schedule {
                start: 0,
                measure: 0,
                end: SECOND,
                accept_until: SECOND,
                interval: SECOND,
            });
            for _ in 0..received {
                driver.stamped_event(&1_u64.to_be_bytes(), 2);
            }
            assert_eq!(driver.lacks_events(), received < 3);
            assert_eq!(driver.finish(SECOND).errors.is_empty(), received == 3);
        }
    }
}
