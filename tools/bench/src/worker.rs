//! The event loop of one worker thread: its connections, and the driver that sends requests on them.
//!
//! In each iteration (a turn), the loop reads once from each ready connection, handles all received frames, and writes the driver's
//! new requests in one batch. It waits in epoll and uses a timerfd for deadlines, because epoll's timeout has millisecond
//! resolution and an open loop needs microseconds.

use std::time::Duration;

use mio::event::Event as Readiness;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::os::fd::{AsFd, AsRawFd};

use super::clock::{Nanos, SECOND, nanos, now};
use super::error::{BenchError, BenchResult};
use super::http2::{Event, Status};
use super::login::Renewal;
use super::meter::Schedule;
use super::pool::{ConnectionId, ConnectionPool};
use super::pooled_connection::{ReadOutcome, State};
use super::process::{ThreadUsage, thread_times};
use super::target::Target;

pub(crate) use super::meter::Finish;

const TIMER: Token = Token(usize::MAX);
const READ_BUFFER: usize = 256 << 10;
/// Initial reconnect delay. It doubles after each failure, up to 64 times this value.
const RETRY_DELAY: Nanos = 20_000_000;
/// Interval between checks for dial timeouts and due reconnects.
const HOUSEKEEPING_INTERVAL: Nanos = 20_000_000;
/// Minimum delay between logins while the server rejects every new token.
const LOGIN_PAUSE: Nanos = SECOND;
/// Logins are paused after this many tokens in a row were rejected. A single one proves nothing: a user may have changed just after
/// the login, or the token may have expired during a stall.
const MAX_REJECTED_TOKENS: u32 = 3;

/// A driver's decision at the end of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Call the driver again no later than this time.
    Until(Nanos),
    /// The driver has finished.
    Done,
}

/// Sends a workload's requests on one worker's connections.
pub(crate) trait Driver: Send {
    /// A connection came up.
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos);

    /// A message of call `tag` arrived.
    fn message(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        payload: &[u8],
        now: Nanos,
    );

    /// Call `tag` has ended.
    fn ended(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        status: Status,
        now: Nanos,
    );

    /// A connection failed, which aborted the calls `tags`. The worker reconnects it.
    fn lost(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tags: &[u32],
        reason: &str,
        now: Nanos,
    );

    /// The connection has a new auth token.
    fn logged_in(&mut self, _pool: &mut ConnectionPool, _connection: ConnectionId, _now: Nanos) {}

    /// When call `tag` was sent, if the driver knows and will repeat the call with a newer auth token.
    fn sent_at(&self, _tag: u32) -> Option<Nanos> {
        None
    }

    /// Whether the setup required before the measurement is complete.
    fn prepared(&self, pool: &ConnectionPool) -> bool {
        pool.up() == pool.len()
    }

    /// The load begins (with its warm-up).
    fn start(&mut self, schedule: Schedule);

    /// Called in each turn, after `start`.
    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn;

    /// Whether the worker, rather than the driver, opens the connections and reconnects them.
    fn keeps_links_open(&self) -> bool {
        true
    }

    /// Sends the last interval to the collector and returns the driver's final state.
    fn finish(&mut self, now: Nanos) -> Finish;
}

impl Driver for Box<dyn Driver> {
    fn ready(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        (**self).ready(pool, connection, now);
    }
    fn message(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        payload: &[u8],
        now: Nanos,
    ) {
        (**self).message(pool, connection, tag, payload, now);
    }
    fn ended(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tag: u32,
        status: Status,
        now: Nanos,
    ) {
        (**self).ended(pool, connection, tag, status, now);
    }
    fn lost(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        tags: &[u32],
        reason: &str,
        now: Nanos,
    ) {
        (**self).lost(pool, connection, tags, reason, now);
    }
    fn logged_in(&mut self, pool: &mut ConnectionPool, connection: ConnectionId, now: Nanos) {
        (**self).logged_in(pool, connection, now);
    }
    fn sent_at(&self, tag: u32) -> Option<Nanos> {
        (**self).sent_at(tag)
    }
    fn prepared(&self, pool: &ConnectionPool) -> bool {
        (**self).prepared(pool)
    }
    fn start(&mut self, schedule: Schedule) {
        (**self).start(schedule);
    }
    fn turn(&mut self, pool: &mut ConnectionPool, now: Nanos) -> Turn {
        (**self).turn(pool, now)
    }
    fn keeps_links_open(&self) -> bool {
        (**self).keeps_links_open()
    }
    fn finish(&mut self, now: Nanos) -> Finish {
        (**self).finish(now)
    }
}

/// The event loop of one thread.
pub(crate) struct Worker<D> {
    poll: Poll,
    events: Events,
    pool: ConnectionPool,
    driver: D,
    buffer: Vec<u8>,
    timer: TimerFd,
    timer_at: Nanos,
    next_housekeeping: Nanos,
    last_failure: Option<String>,
    /// The error of a failed login, which ends the run.
    login_refused: Option<String>,
}

impl<D: Driver> Worker<D> {
    /// Creates a worker with `count` connections, the first of which goes to endpoint `first`.
    ///
    /// # Errors
    /// [`BenchError::Local`] if the epoll instance or timer cannot be created.
    pub(crate) fn new(target: Target, first: usize, count: usize, driver: D) -> BenchResult<Self> {
        let poll = Poll::new().map_err(BenchError::local("epoll"))?;
        let registry = poll
            .registry()
            .try_clone()
            .map_err(BenchError::local("epoll"))?;
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_NONBLOCK)
            .map_err(|error| BenchError::local("timerfd")(error.into()))?;
        registry
            .register(
                &mut SourceFd(&timer.as_fd().as_raw_fd()),
                TIMER,
                Interest::READABLE,
            )
            .map_err(BenchError::local("epoll"))?;
        Ok(Self {
            pool: ConnectionPool::new(target, registry, first, count),
            poll,
            events: Events::with_capacity(1024),
            driver,
            buffer: vec![0; READ_BUFFER],
            timer,
            timer_at: Nanos::MAX,
            next_housekeeping: 0,
            last_failure: None,
            login_refused: None,
        })
    }

    /// Connects and runs the driver's setup until it is prepared or `deadline` passes. Fails earlier if no connection is up within
    /// the dial timeout.
    ///
    /// # Errors
    /// [`BenchError::Unreachable`] with the last connection error, if the setup does not finish in time.
    pub(crate) fn prepare(&mut self, deadline: Nanos, stop: &dyn Fn() -> bool) -> BenchResult<()> {
        if self.driver.keeps_links_open() {
            for connection in 0..self.pool.len() {
                self.pool.open(connection, now())?;
            }
        }
        let dial_deadline = now() + nanos(self.pool.target.dial_timeout);
        while !self.driver.prepared(&self.pool) {
            let unreachable = self.pool.up() == 0 && now() >= dial_deadline;
            if now() >= deadline || unreachable || stop() {
                let why = self
                    .last_failure
                    .clone()
                    .unwrap_or("setup did not finish".into());
                let up = self.pool.up();
                let all = self.pool.len();
                let text = format!("{up} of {all} connections were established in time: {why}");
                return Err(BenchError::Unreachable(text));
            }
            self.one_turn(now() + HOUSEKEEPING_INTERVAL)?;
        }
        Ok(())
    }

    /// Runs the driver to completion. Returns its final state and the thread's CPU usage during the measurement.
    ///
    /// # Errors
    /// [`BenchError::Local`] if polling fails.
    pub(crate) fn run(&mut self, schedule: Schedule) -> BenchResult<(Finish, ThreadUsage)> {
        self.driver.start(schedule);
        let mut measured_from: Option<(Nanos, (u64, u64))> = None;
        loop {
            let at = now();
            if measured_from.is_none() && at >= schedule.measure {
                measured_from = Some((at, thread_times()));
            }
            let wake_at = match self.driver.turn(&mut self.pool, at) {
                Turn::Done => break,
                Turn::Until(at) => at,
            };
            if self.login_refused.is_some() {
                break;
            }
            self.flush_dirty();
            self.one_turn(wake_at)?;
        }
        let ended = now();
        let mut usage = ThreadUsage::default();
        if let Some((started_at, (busy, waiting))) = measured_from {
            let (busy_after, waiting_after) = thread_times();
            let span = (ended - started_at).max(1) as f64;
            usage.busy = busy_after.saturating_sub(busy) as f64 / span;
            usage.waiting = waiting_after.saturating_sub(waiting) as f64 / span;
        }
        let mut finish = self.driver.finish(ended);
        if let Some(why) = self.login_refused.take() {
            finish.failure.get_or_insert(why);
        }
        Ok((finish, usage))
    }

    /// Waits until a connection is ready or `wake_at` is reached, and handles the ready connections.
    fn one_turn(&mut self, wake_at: Nanos) -> BenchResult<()> {
        let before = now();
        let timeout = self.timeout(wake_at.min(before + HOUSEKEEPING_INTERVAL), before)?;
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() != std::io::ErrorKind::Interrupted => {
                return Err(BenchError::local("epoll")(error));
            }
            _ => {}
        }
        let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        for event in &events {
            if event.token() == TIMER {
                let _ = self.timer.wait();
                self.timer_at = Nanos::MAX;
            } else {
                self.connection_ready(event.token().0, event);
            }
        }
        self.events = events;
        let after = now();
        if after >= self.next_housekeeping {
            self.next_housekeeping = after + HOUSEKEEPING_INTERVAL;
            self.housekeeping(after)?;
            self.adopt_token(after);
        }
        if std::mem::take(&mut self.pool.login_wanted) {
            self.log_in_again(after);
        }
        self.flush_dirty();
        self.report_failed();
        Ok(())
    }

    /// Arms the timer for `wake_at` and returns the timeout for epoll.
    fn timeout(&mut self, wake_at: Nanos, now: Nanos) -> BenchResult<Option<Duration>> {
        let Some(wait) = wake_at.checked_sub(now).filter(|wait| *wait > 0) else {
            return Ok(Some(Duration::ZERO));
        };
        // A timer that fires before `wake_at` only causes a spurious wakeup. A timer that would fire later must be rearmed.
        let armed_in_time = self.timer_at > now && self.timer_at <= wake_at;
        if !armed_in_time {
            let expiration =
                Expiration::OneShot(TimeSpec::from_duration(Duration::from_nanos(wait)));
            self.timer
                .set(expiration, TimerSetTimeFlags::empty())
                .map_err(|error| BenchError::local("timerfd")(error.into()))?;
            self.timer_at = wake_at;
        }
        Ok(None)
    }

    fn connection_ready(&mut self, connection: ConnectionId, event: &Readiness) {
        if let State::Down { .. } = self.pool.connections[connection].state {
            return;
        }
        if event.is_writable() {
            self.flush(connection);
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            self.receive(connection);
        }
        if self.pool.connections[connection].dirty {
            self.flush(connection);
        }
    }

    /// Reads and handles all available data on one connection.
    fn receive(&mut self, connection: ConnectionId) {
        let mut buffer = std::mem::take(&mut self.buffer);
        loop {
            let outcome = self.pool.connections[connection].read(&mut buffer);
            match outcome {
                Ok(ReadOutcome::Nothing) => break,
                Ok(ReadOutcome::Bytes { length, more }) => {
                    self.handle(connection, &buffer[..length]);
                    if !more {
                        break;
                    }
                }
                Err(error) => {
                    let reason =
                        self.pool.connections[connection].reason(&self.pool.target, &error);
                    self.handle_connection_loss(connection, &reason);
                    break;
                }
            }
        }
        self.buffer = buffer;
    }

    /// Passes the events in `bytes` to the driver. An incomplete frame at the end is kept for the next read.
    fn handle(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let received = now();
        let mut offset = 0;
        loop {
            match self.pool.connections[connection]
                .http2
                .next_event(bytes, &mut offset)
            {
                Ok(Some(event)) => self.dispatch(connection, event, received),
                Ok(None) => break,
                Err(error) => {
                    let endpoint = self.pool.connections[connection].endpoint;
                    let authority = &self.pool.target.endpoints[endpoint].authority;
                    let reason = format!("{authority}: {error}");
                    self.handle_connection_loss(connection, &reason);
                    return;
                }
            }
            if let State::Down { .. } = self.pool.connections[connection].state {
                return;
            }
        }
        let slot = &mut self.pool.connections[connection];
        slot.carry.extend_from_slice(&bytes[offset..]);
        if slot.http2.is_going_away() && slot.http2.calls() == 0 {
            self.handle_connection_loss(connection, "the server sent GOAWAY");
        } else if !slot.http2.output().is_empty() {
            self.flush(connection);
        }
    }

    fn dispatch(&mut self, connection: ConnectionId, event: Event<'_>, received: Nanos) {
        match event {
            Event::Message { tag, payload } => {
                self.driver
                    .message(&mut self.pool, connection, tag, &payload, received);
            }
            Event::Ended { tag, status } => {
                if status.is_ok() {
                    self.pool.rejected_tokens = 0;
                } else if status.refuses_token() && !self.had_older_token(tag) {
                    self.log_in_again(received);
                }
                self.driver
                    .ended(&mut self.pool, connection, tag, status, received);
            }
            Event::Ready => {
                let slot = &mut self.pool.connections[connection];
                slot.state = State::Up;
                slot.failures = 0;
                self.driver.ready(&mut self.pool, connection, received);
            }
            Event::GoingAway { reason, .. } => self.last_failure = Some(reason),
        }
    }

    fn flush(&mut self, connection: ConnectionId) {
        if let Err(error) = self.pool.connections[connection].flush() {
            let reason = self.pool.connections[connection].reason(&self.pool.target, &error);
            self.handle_connection_loss(connection, &reason);
        }
    }

    fn flush_dirty(&mut self) {
        while let Some(connection) = self.pool.dirty.pop() {
            if self.pool.connections[connection].dirty {
                self.flush(connection);
            }
        }
    }

    /// Closes a failed connection, notifies the driver and schedules a reconnect.
    fn handle_connection_loss(&mut self, connection: ConnectionId, reason: &str) {
        let at = now();
        let slot = &mut self.pool.connections[connection];
        let tags = slot.http2.abandon();
        slot.close();
        slot.failures += 1;
        if self.driver.keeps_links_open() {
            let pause = RETRY_DELAY << (slot.failures - 1).min(6);
            slot.state = State::Down {
                retry_at: Some(at + pause),
            };
        }
        self.last_failure = Some(reason.to_owned());
        self.driver
            .lost(&mut self.pool, connection, &tags, reason, at);
    }

    fn report_failed(&mut self) {
        while let Some((connection, reason)) = self.pool.failed.pop() {
            self.handle_connection_loss(connection, &reason);
        }
    }

    /// Whether call `tag` was sent before the current token was adopted, so that its rejection says nothing about that token.
    fn had_older_token(&self, tag: u32) -> bool {
        let sent_at = self.driver.sent_at(tag);
        sent_at.is_some_and(|sent_at| sent_at < self.pool.token_since)
    }

    /// Requests a new token after the server rejected one. If it rejects every new token, requests fail until the next login is due.
    fn log_in_again(&mut self, at: Nanos) {
        let pool = &mut self.pool;
        let Some(login) = &pool.target.login else {
            return;
        };
        let is_paused =
            pool.rejected_tokens >= MAX_REJECTED_TOKENS && at < pool.token_since + LOGIN_PAUSE;
        if !pool.logging_in && !is_paused {
            pool.logging_in = true;
            pool.rejected_tokens += 1;
            login.begin_renewal(&pool.target, pool.token_number);
        }
    }

    /// Adopts a newer token, regardless of which worker requested it, and resumes sending.
    fn adopt_token(&mut self, at: Nanos) {
        let pool = &mut self.pool;
        let Some(login) = &pool.target.login else {
            return;
        };
        if !pool.logging_in && login.newest() == pool.token_number {
            return;
        }
        match login.since(pool.token_number) {
            Renewal::UnderWay => {}
            Renewal::Refused(why) => {
                self.login_refused = Some(format!(
                    "the auth token was rejected and a new login failed: {why}"
                ));
            }
            Renewal::Done(token) => {
                for connection in &mut pool.connections {
                    connection.http2.set_token(Some(token.text.clone()));
                }
                (pool.token_number, pool.token_since) = (token.number, at);
                pool.logging_in = false;
                for connection in 0..self.pool.len() {
                    self.driver.logged_in(&mut self.pool, connection, at);
                }
            }
        }
    }

    /// Closes connections that exceeded the dial timeout and starts the reconnects that are due.
    fn housekeeping(&mut self, at: Nanos) -> BenchResult<()> {
        for connection in 0..self.pool.len() {
            match self.pool.connections[connection].state {
                State::Opening { deadline } if at >= deadline => {
                    let endpoint = self.pool.connections[connection].endpoint;
                    let authority = self.pool.target.endpoints[endpoint].authority.clone();
                    let waited =
                        (at - self.pool.connections[connection].opened_at) as f64 / SECOND as f64;
                    self.handle_connection_loss(
                        connection,
                        &format!("{authority}: no connection within {waited:.1} s"),
                    );
                }
                State::Down {
                    retry_at: Some(retry_at),
                } if at >= retry_at => {
                    self.pool.open(connection, at)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
