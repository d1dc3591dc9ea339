//! The driver for request-response workloads. It runs a set of logical clients, each with one operation in flight. In a closed
//! loop, a client sends its next request after the previous response. In an open loop, requests are sent at scheduled times, called
//! arrivals.

use std::collections::VecDeque;
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use super::clock::{Nanos, SECOND};
use super::http2::{Code, Status};
use super::meter::{Meter, Report, Schedule};
use super::pacing::{Arrivals, IdleClients};
use super::pool::{ConnectionId, ConnectionPool};
use super::result::{TIMED_OUT, UNANSWERED};
use super::session::{Caller, Next, STREAM_TAG, Session};
use super::worker::{Driver, Finish, Turn};

/// Interval between checks for timed-out requests.
const TIMEOUT_CHECK_INTERVAL: Nanos = SECOND / 10;
/// How long to wait for in-flight requests once their responses are no longer recorded.
const DRAIN_TIMEOUT: Nanos = 2 * SECOND;
/// A run ends when every connection has been down for this long.
const OUTAGE_TIMEOUT: Nanos = 5 * SECOND;
/// A run ends when this many requests of one operation failed and none succeeded.
const MAX_INITIAL_FAILURES: u64 = 1_000;

/// The limits and pacing of one worker's share of the load.
pub(crate) struct Load {
    /// Logical clients of this worker.
    pub(crate) clients: usize,
    /// Operations to complete (`None`: until the schedule's end).
    pub(crate) total: Option<u64>,
    /// Arrival times for an open loop; `None` for a closed one.
    pub(crate) arrivals: Option<Arrivals>,
    /// Request timeout.
    pub(crate) timeout: Nanos,
    /// Number of operation types in the run.
    pub(crate) operations: usize,
    /// Set when the user ends the run.
    pub(crate) stop: Arc<AtomicBool>,
    /// Channel to the collector.
    pub(crate) sender: Sender<Report>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Idle,
    Busy,
    /// Waiting for its connection to come back up.
    AwaitingConnection,
    /// Its auth token was rejected. The request is retried after the next login.
    AwaitingLogin,
}

#[derive(Clone, Copy)]
struct Client {
    activity: Activity,
    operation: u32,
    /// When the operation began or, in an open loop, when it was scheduled to begin.
    since: Nanos,
    sent: Nanos,
    /// Whether the operation counts toward `--total`.
    counted: bool,
}

/// Drives the clients of one worker.
pub(crate) struct OperationDriver<S> {
    session: S,
    load: Load,
    meter: Option<Meter>,
    clients: Vec<Client>,
    idle: IdleClients,
    overdue: VecDeque<Nanos>,
    connection_count: usize,
    in_flight: usize,
    /// Number of clients waiting to retry, and the total number of retries.
    postponed: usize,
    retried: u64,
    /// The number of open-loop responses that arrived too late to be recorded.
    late_responses: u64,
    /// The session's counters at the start of the measurement, subtracted from the final ones.
    warm_up_counters: Option<Vec<(String, u64)>>,
    /// Successes and failures of each operation.
    outcomes: Vec<(u64, u64)>,
    next_timeout_check: Nanos,
    down_since: Option<Nanos>,
    last_reason: String,
    failure: Option<String>,
}

impl<S: Session> OperationDriver<S> {
    /// A driver over `connection_count` connections; client `c` uses connection `c % connection_count`.
    pub(crate) fn new(session: S, load: Load, connection_count: usize) -> Self {
        let idle_client = Client {
            activity: Activity::Idle,
            operation: 0,
            since: 0,
            sent: 0,
            counted: false,
        };
        Self {
            session,
            meter: None,
            clients: vec![idle_client; load.clients],
            idle: IdleClients::new(load.clients, connection_count),
            overdue: VecDeque::new(),
            connection_count,
            in_flight: 0,
            postponed: 0,
            retried: 0,
            late_responses: 0,
            warm_up_counters: None,
            outcomes: vec![(0, 0); load.operations],
            next_timeout_check: 0,
            down_since: None,
            last_reason: String::new(),
            failure: None,
            load,
        }
    }

    fn schedule(&self) -> Option<Schedule> {
        self.meter.as_ref().map(Meter::schedule)
    }

    fn connection_of(&self, client: u32) -> ConnectionId {
        client as usize % self.connection_count
    }

    fn may_begin(&self, now: Nanos) -> bool {
        self.load.total != Some(0)
            && self.failure.is_none()
            && self.schedule().is_some_and(|schedule| now < schedule.end)
    }

    /// Begins the next operation of a client whose previous one is over.
    fn begin(&mut self, pool: &mut ConnectionPool, client: u32, since: Nanos, now: Nanos) {
        let connection = self.connection_of(client);
        if !pool.usable(connection) {
            self.clients[client as usize].activity = Activity::AwaitingConnection;
            if self.load.arrivals.is_some() {
                self.overdue.push_front(since);
            }
            return;
        }
        let operation =
            self.session
                .begin(client, &mut Caller::new(pool, connection, client)) as u32;
        let counted = self
            .schedule()
            .is_some_and(|schedule| now >= schedule.measure);
        self.clients[client as usize] = Client {
            activity: Activity::Busy,
            operation,
            since,
            sent: now,
            counted,
        };
        self.in_flight += 1;
        if let Some(left) = self.load.total.as_mut().filter(|_| counted) {
            *left = left.saturating_sub(1);
        }
        if let Some(meter) = self.meter.as_mut().filter(|_| self.load.arrivals.is_some()) {
            meter.late(now.saturating_sub(since), now);
        }
    }

    /// Handles a client that has become free: it starts its next operation or waits for the next arrival.
    fn continue_client(&mut self, pool: &mut ConnectionPool, client: u32, now: Nanos) {
        self.clients[client as usize].activity = Activity::Idle;
        if self.session.blocks_others(client) {
            // The other clients' latency must not include a wait for the schedule. This request replaces the next arrival.
            let end = self.schedule().map_or(0, |schedule| schedule.end);
            if let Some(arrivals) = &mut self.load.arrivals
                && self.overdue.pop_front().is_none()
            {
                arrivals.next_before(end);
            }
            self.begin(pool, client, now, now);
        } else if self.load.arrivals.is_none() {
            if self.may_begin(now) {
                self.begin(pool, client, now, now);
            }
        } else if self.load.total == Some(0) {
            // The total has been reached, so the remaining overdue arrivals are dropped.
            self.overdue.clear();
            self.idle.push(client);
        } else if let Some(since) = self.overdue.pop_front() {
            self.begin(pool, client, since, now);
        } else {
            self.idle.push(client);
        }
    }

    /// Postpones an operation whose token was rejected until a new token is available. Its latency counts from the first attempt.
    fn postpone(&mut self, pool: &mut ConnectionPool, client: u32, now: Nanos) {
        self.in_flight -= 1;
        self.session.reset(client);
        self.retried += 1;
        self.postponed += 1;
        let slot = &mut self.clients[client as usize];
        slot.activity = Activity::AwaitingLogin;
        if let Some(left) = self.load.total.as_mut().filter(|_| slot.counted) {
            *left += 1;
        }
        if pool.usable(self.connection_of(client)) {
            self.retry_operation(pool, client, now);
        }
    }

    fn retry_operation(&mut self, pool: &mut ConnectionPool, client: u32, now: Nanos) {
        self.postponed -= 1;
        let slot = &mut self.clients[client as usize];
        slot.activity = Activity::Idle;
        let since = slot.since;
        // Another client may have used up the total. In an open loop, retry even after the run, because the request was due in it.
        let due = self.load.arrivals.is_some() && self.load.total != Some(0);
        if due || self.may_begin(now) {
            self.begin(pool, client, since, now);
        }
    }

    /// Resumes the clients that are waiting for `connection`.
    fn resume(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        for client in (connection as u32..self.clients.len() as u32).step_by(self.connection_count)
        {
            match self.clients[client as usize].activity {
                Activity::AwaitingConnection => self.continue_client(pool, client, now),
                Activity::AwaitingLogin if pool.usable(connection) => {
                    self.retry_operation(pool, client, now)
                }
                _ => {}
            }
        }
    }

    /// Sends the open-loop requests that are due, and returns the time of the next arrival.
    fn send_due(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Nanos {
        let Some(schedule) = self.schedule() else {
            return now;
        };
        let stop_at = if self.may_begin(now) {
            now
        } else {
            schedule.end.saturating_sub(1)
        };
        loop {
            if self.load.total == Some(0) {
                return Nanos::MAX;
            }
            let Some(arrivals) = &mut self.load.arrivals else {
                return Nanos::MAX;
            };
            let Some(due) = arrivals.next_before(stop_at + 1) else {
                // Do not wake up for an arrival after the end of the run.
                let next = arrivals.peek();
                return if next < schedule.end {
                    next
                } else {
                    Nanos::MAX
                };
            };
            match self.idle.pop() {
                Some(client) => self.begin(pool, client, due, now),
                None => self.overdue.push_back(due),
            }
        }
    }

    fn count_failure(&mut self, client: u32, text: &str, code: Code, now: Nanos) {
        let operation = self.clients[client as usize].operation as usize;
        let (succeeded, failed) = &mut self.outcomes[operation];
        *failed += 1;
        // Retrying an unimplemented method cannot succeed.
        let is_fatal = *failed >= MAX_INITIAL_FAILURES || code == Code::UNIMPLEMENTED;
        if *succeeded == 0 && is_fatal {
            self.failure
                .get_or_insert_with(|| format!("every request fails: {text}"));
        }
        if let Some(meter) = &mut self.meter {
            meter.failed(operation, text, now);
        }
    }

    /// Fails timed-out requests, and ends the run if every connection has been down for too long.
    fn check_timeouts(&mut self, pool: &mut ConnectionPool, now: Nanos) {
        self.next_timeout_check = now + TIMEOUT_CHECK_INTERVAL;
        for client in 0..self.clients.len() as u32 {
            let Client { activity, sent, .. } = self.clients[client as usize];
            if activity == Activity::Busy && now.saturating_sub(sent) > self.load.timeout {
                pool.cancel(self.connection_of(client), client);
                self.in_flight -= 1;
                self.session.reset(client);
                self.count_failure(client, TIMED_OUT, Code::DEADLINE_EXCEEDED, now);
                self.continue_client(pool, client, now);
            }
        }
        let any_usable =
            pool.logging_in || (0..pool.len()).any(|connection| pool.usable(connection));
        match self.down_since {
            _ if any_usable => self.down_since = None,
            None => self.down_since = Some(now),
            Some(since) if now - since > OUTAGE_TIMEOUT => {
                let reason = format!(
                    "every connection has been down for 5 s: {}",
                    self.last_reason
                );
                self.failure.get_or_insert(reason);
            }
            Some(_) => {}
        }
        if let Some(meter) = &mut self.meter {
            meter.tick(now);
        }
    }

    /// Fails all in-flight requests of a connection.
    fn fail_connection(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        text: &str,
        code: Code,
        now: Nanos,
    ) {
        for client in (connection as u32..self.clients.len() as u32).step_by(self.connection_count)
        {
            if self.clients[client as usize].activity == Activity::Busy {
                self.in_flight -= 1;
                self.session.reset(client);
                self.count_failure(client, text, code, now);
                self.continue_client(pool, client, now);
            }
        }
    }

    /// All counters since the start of the run, including the warm-up.
    fn total_counters(&self) -> Vec<(String, u64)> {
        let mut counters = self.session.counters();
        let text = "requests retried after re-authentication";
        counters.push((text.to_owned(), self.retried));
        counters
    }

    /// Number of open-loop requests that are due but not in flight.
    fn unsent(&self) -> usize {
        let postponed = match self.load.arrivals {
            Some(_) => self.postponed,
            None => 0,
        };
        self.overdue.len() + postponed
    }

    /// Whether an open loop has consumed all its arrivals. If the load generator was suspended, some remain after the end.
    fn has_consumed_arrivals(&self, end: Nanos) -> bool {
        let arrivals = self.load.arrivals.as_ref();
        arrivals.is_none_or(|arrivals| arrivals.peek() >= end)
    }

    /// Consumes the arrivals that remain because the load generator was suspended past the end of the run, and returns their
    /// number.
    fn drain_arrivals(&mut self, now: Nanos) -> u64 {
        let end = self.schedule().map(|schedule| schedule.end);
        match (&mut self.load.arrivals, end.filter(|end| now >= *end)) {
            (Some(arrivals), Some(end)) => {
                iter::from_fn(|| arrivals.next_before(end)).count() as u64
            }
            _ => 0,
        }
    }

    fn is_over(&self, now: Nanos) -> bool {
        let Some(schedule) = self.schedule() else {
            return true;
        };
        if self.failure.is_some() || self.load.stop.load(Ordering::Relaxed) {
            return true;
        }
        let is_drained = match self.load.total {
            Some(left) => left == 0 && self.in_flight == 0,
            None => {
                now >= schedule.end
                    && self.has_consumed_arrivals(schedule.end)
                    && self.in_flight == 0
                    && self.unsent() == 0
            }
        };
        is_drained
            || now
                >= schedule
                    .accept_until
                    .max(schedule.end)
                    .saturating_add(DRAIN_TIMEOUT)
    }
}

impl<S: Session> Driver for OperationDriver<S> {
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        self.resume(pool, connection, now);
    }

    fn logged_in(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        self.resume(pool, connection, now);
    }

    fn sent_at(&self, tag: u32) -> Option<Nanos> {
        self.clients.get(tag as usize).map(|client| client.sent)
    }

    fn message(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        payload: &[u8],
        now: Nanos,
    ) {
        if tag != STREAM_TAG {
            self.session.message(tag, payload);
        } else if let Some(client) = self.session.streamed(connection, payload) {
            self.ended(pool, connection, client, Status::OK, now);
        }
    }

    fn ended(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        status: Status,
        now: Nanos,
    ) {
        if tag == STREAM_TAG {
            self.session.stream_ended(connection);
            self.fail_connection(pool, connection, &status.to_string(), status.code, now);
            return;
        }
        let next = self
            .session
            .answered(tag, &status, &mut Caller::new(pool, connection, tag));
        if next == Next::Sent {
            self.clients[tag as usize].sent = now;
            return;
        }
        let Client {
            operation,
            since,
            sent,
            ..
        } = self.clients[tag as usize];
        if status.refuses_token() && pool.renews_token(sent) {
            self.postpone(pool, tag, now);
            return;
        }
        self.in_flight -= 1;
        if next == Next::Done {
            self.outcomes[operation as usize].0 += 1;
            if let Some(meter) = &mut self.meter {
                self.late_responses += u64::from(now >= meter.schedule().accept_until);
                meter.completed(operation as usize, since, now);
            }
        } else {
            self.session.reset(tag);
            let text = if status.is_ok() {
                "unexpected response".to_owned()
            } else {
                status.to_string()
            };
            self.count_failure(tag, &text, status.code, now);
            if status.code == Code::UNAVAILABLE {
                self.last_reason = text;
            }
        }
        self.continue_client(pool, tag, now);
    }

    fn lost(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        _: &[u32],
        reason: &str,
        now: Nanos,
    ) {
        reason.clone_into(&mut self.last_reason);
        self.session.stream_ended(connection);
        let text = format!("connection lost: {reason}");
        self.fail_connection(pool, connection, &text, Code::UNAVAILABLE, now);
    }

    fn start(&mut self, schedule: Schedule) {
        self.meter = Some(Meter::new(
            schedule,
            self.load.operations,
            self.load.sender.clone(),
        ));
        if let Some(arrivals) = &mut self.load.arrivals {
            arrivals.start(schedule.start);
        }
        self.next_timeout_check = schedule.start + TIMEOUT_CHECK_INTERVAL;
    }

    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn {
        let Some(schedule) = self.schedule() else {
            return Turn::Done;
        };
        if now < schedule.start {
            return Turn::Until(schedule.start);
        }
        if self.is_over(now) {
            return Turn::Done;
        }
        if self.load.arrivals.is_none() {
            while let Some(client) = self.idle.pop() {
                self.continue_client(pool, client, now);
            }
        }
        if self.warm_up_counters.is_none() && now >= schedule.measure {
            self.warm_up_counters = Some(self.total_counters());
        }
        let next_arrival = self.send_due(pool, now);
        if now >= self.next_timeout_check {
            self.check_timeouts(pool, now);
        }
        let end = if now < schedule.end {
            schedule.end
        } else {
            Nanos::MAX
        };
        Turn::Until(self.next_timeout_check.min(next_arrival).min(end))
    }

    fn finish(&mut self, now: Nanos) -> Finish {
        let mut counters = self.total_counters();
        for (name, before) in self.warm_up_counters.take().unwrap_or_default() {
            if let Some((_, count)) = counters.iter_mut().find(|(known, _)| *known == name) {
                *count -= before;
            }
        }
        counters.retain(|(_, count)| *count > 0);
        let unanswered = self.in_flight as u64 * u64::from(self.load.arrivals.is_some());
        let unsent =
            self.unsent() as u64 + unanswered + self.late_responses + self.drain_arrivals(now);
        if unsent > 0 {
            counters.push((UNANSWERED.into(), unsent));
        }
        let errors = self
            .meter
            .take()
            .map(|meter| meter.finish(now))
            .unwrap_or_default();
        Finish {
            failure: self.failure.take(),
            leases: self.session.leases(),
            errors,
            counters,
        }
    }
}
