//! The driver of connection storms: every client connects, makes one read, closes, and connects
//! again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use super::clock::{Nanos, SECOND};
use super::http2::Status;
use super::messages::requests::Range;
use super::meter::{Meter, Report, Schedule};
use super::method::Method;
use super::pool::{ConnectionId, ConnectionPool};
use super::result::TIMED_OUT;
use super::worker::{Driver, Finish, Turn};

/// Pause after a failed connection, so that a dead server is not hammered.
const RETRY_DELAY: Nanos = SECOND / 10;
/// A run ends when this many connections failed and none succeeded.
const MAX_INITIAL_FAILURES: u64 = 200;
/// The default of `--timeout`.
const DEFAULT_TIMEOUT: Nanos = 30 * SECOND;
/// A run ends when every connection attempt has failed for this long.
const OUTAGE_TIMEOUT: Nanos = 5 * SECOND;

/// The connection storm driver. Each connection is one client.
pub(crate) struct StormDriver {
    operations: usize,
    total: Option<u64>,
    stop: Arc<AtomicBool>,
    sender: Sender<Report>,
    meter: Option<Meter>,
    /// When each client may connect again; `None` while it is connected or connecting.
    reconnect_at: Vec<Option<Nanos>>,
    /// Request timeout.
    timeout: Nanos,
    /// The key to read.
    key: Vec<u8>,
    succeeded: u64,
    failed: u64,
    /// Time of the first failure since the last success.
    failing_since: Option<Nanos>,
    failure: Option<String>,
}

impl StormDriver {
    /// Operation index for the time from the start of connecting to the server's SETTINGS frame.
    pub(crate) const CONNECT: usize = 0;
    /// Operation index for the time from the start of connecting to the response to the first read.
    pub(crate) const FIRST_RESPONSE: usize = 1;

    /// Creates a driver whose `clients` each own a connection and read `key`.
    #[must_use]
    pub(crate) fn new(
        clients: usize,
        key: Vec<u8>,
        operations: usize,
        total: Option<u64>,
        stop: Arc<AtomicBool>,
        sender: Sender<Report>,
    ) -> Self {
        Self {
            operations,
            total,
            stop,
            sender,
            meter: None,
            reconnect_at: vec![Some(0); clients],
            timeout: DEFAULT_TIMEOUT,
            key,
            succeeded: 0,
            failed: 0,
            failing_since: None,
            failure: None,
        }
    }

    pub(crate) fn with_timeout(self, timeout: Nanos) -> Self {
        Self { timeout, ..self }
    }

    fn fail_overdue_reads(&mut self, pool: &mut ConnectionPool, now: Nanos) {
        for connection in 0..self.reconnect_at.len() {
            let age = now.saturating_sub(pool.opened_at(connection));
            if self.reconnect_at[connection].is_none() && age > self.timeout {
                self.count_failure(Self::FIRST_RESPONSE, TIMED_OUT, now);
                self.reconnect_at[connection] = Some(now);
                pool.close(connection);
            }
        }
    }

    fn count_failure(&mut self, operation: usize, text: &str, now: Nanos) {
        self.failed += 1;
        if let Some(meter) = &mut self.meter {
            meter.failed(operation, text, now);
        }
        if self.succeeded == 0 && self.failed >= MAX_INITIAL_FAILURES {
            self.failure
                .get_or_insert_with(|| format!("every connection fails: {text}"));
        }
        let since = *self.failing_since.get_or_insert(now);
        if now - since > OUTAGE_TIMEOUT {
            self.failure
                .get_or_insert_with(|| format!("every connection has failed for 5 s: {text}"));
        }
    }
}

impl Driver for StormDriver {
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        if let Some(meter) = &mut self.meter {
            meter.completed(Self::CONNECT, pool.opened_at(connection), now);
        }
        pool.unary(connection, Method::Range, 0, |out| {
            Range {
                key: &self.key,
                ..Range::default()
            }
            .write(out)
        });
    }

    fn message(&mut self, _: &mut ConnectionPool, _: ConnectionId, _: u32, _: &[u8], _: Nanos) {}

    fn ended(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        _: u32,
        status: Status,
        now: Nanos,
    ) {
        if status.is_ok() {
            self.succeeded += 1;
            self.failing_since = None;
            if let Some(meter) = &mut self.meter {
                meter.completed(Self::FIRST_RESPONSE, pool.opened_at(connection), now);
                if let Some(left) = &mut self.total
                    && now >= meter.schedule().measure
                {
                    *left = left.saturating_sub(1);
                }
            }
            self.reconnect_at[connection] = Some(now);
        } else {
            self.count_failure(Self::FIRST_RESPONSE, &status.to_string(), now);
            self.reconnect_at[connection] = Some(now + RETRY_DELAY);
        }
        pool.close(connection);
    }

    fn lost(
        &mut self,
        _: &mut ConnectionPool,
        connection: ConnectionId,
        _: &[u32],
        reason: &str,
        now: Nanos,
    ) {
        self.count_failure(Self::CONNECT, reason, now);
        self.reconnect_at[connection] = Some(now + RETRY_DELAY);
    }

    fn prepared(&self, _: &ConnectionPool) -> bool {
        true
    }

    fn start(&mut self, schedule: Schedule) {
        self.meter = Some(Meter::new(schedule, self.operations, self.sender.clone()));
    }

    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn {
        let Some(meter) = &mut self.meter else {
            return Turn::Done;
        };
        if now < meter.schedule().start {
            return Turn::Until(meter.schedule().start);
        }
        meter.tick(now);
        let is_over = now >= meter.schedule().end || self.total == Some(0);
        self.fail_overdue_reads(pool, now);

        // The last reads either complete or time out, so none escapes the results.
        let mut open = self.reconnect_at.iter().filter(|at| at.is_none()).count() as u64;
        if (is_over && open == 0) || self.failure.is_some() || self.stop.load(Ordering::Relaxed) {
            return Turn::Done;
        }

        for connection in 0..self.reconnect_at.len() {
            if !is_over
                && self.reconnect_at[connection].is_some_and(|at| now >= at)
                && self.total.is_none_or(|left| open < left)
            {
                open += 1;
                self.reconnect_at[connection] = None;
                if let Err(error) = pool.open(connection, now) {
                    self.failure = Some(error.to_string());
                }
            }
        }
        Turn::Until(now + RETRY_DELAY)
    }

    fn keeps_links_open(&self) -> bool {
        false
    }

    fn finish(&mut self, now: Nanos) -> Finish {
        let errors = self
            .meter
            .take()
            .map(|meter| meter.finish(now))
            .unwrap_or_default();
        Finish {
            failure: self.failure.take(),
            leases: Vec::new(),
            errors,
            counters: Vec::new(),
        }
    }
}
