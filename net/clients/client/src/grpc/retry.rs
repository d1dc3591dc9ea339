//! Decides which failures are temporary, and waits between attempts. Requests, watches and lease renewals share these rules.

use super::error_text::Incompatible;
use super::{
    Client, MAX_AUTH_REVISION_RETRIES, MAX_RETRY_DELAY, NOT_FOR_LEARNER, RETRY_DELAY, UNLIMITED,
};
use crate::{describe_status, is_caused_by, is_unavailable};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

/// A shorter interruption, such as a move to another endpoint, is not reported.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Temporary errors that etcd sends with the code `Unknown`.
const TEMPORARY_TEXTS: [&str; 6] = [
    "etcdserver: too many requests",
    "not a primary lessor",
    "raft proposal dropped",
    "raft: stopped",
    "context canceled",
    "context deadline exceeded",
];

/// Whether the same request may succeed later or on another member. The failed attempt may still have taken effect.
pub(super) fn is_temporary(status: &Status) -> bool {
    is_unavailable(status)
        || status.code() == Code::DeadlineExceeded
        || TEMPORARY_TEXTS.contains(&status.message())
}

impl Client {
    /// Makes retries and watches wait for the cluster for up to `timeout`, from the first request on.
    #[must_use]
    pub fn retrying_for(mut self, timeout: Duration) -> Self {
        self.retry_timeout = timeout;
        self.awaits_start = true;
        self
    }

    /// Like [`Client::retrying_for`], without a time limit.
    #[must_use]
    pub fn retrying_forever(self) -> Self {
        self.retrying_for(UNLIMITED)
    }

    /// Calls `warn` with a line of text when the client has been retrying for a second, and then every 30 seconds.
    #[must_use]
    pub fn with_warnings(mut self, warn: fn(&str)) -> Self {
        self.warn = Some(warn);
        self
    }

    /// Whether a failure is worth waiting out. Until the cluster has responded, that takes [`Client::retrying_for`], and a wrong
    /// protocol or certificate is final.
    #[must_use]
    pub fn should_retry(&self, status: &Status) -> bool {
        if status.message() == NOT_FOR_LEARNER {
            return self.endpoints.len() > 1;
        }

        let awaits_start = self.awaits_start && !is_caused_by::<Incompatible>(status);
        is_temporary(status) && (self.has_responded.get() || awaits_start)
    }

    /// Repeats `attempt` after temporary failures, for a minute by default. It must be harmless to repeat.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut backoff = Backoff::new(self.retry_timeout);
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(status) => backoff.wait(self, status).await?,
            }
        }
    }

    fn warn_of_wait(&self, status: &Status) {
        let last = self.warned_at.get();
        if let Some(warn) = self.warn
            && last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned_at.set(Some(Instant::now()));
            warn(&format!(
                "{}: waiting for the server",
                describe_status(status)
            ));
        }
    }
}

/// A series of attempts at one operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    started: Instant,
    deadline: Instant,
    delay: Duration,
    /// How many tokens in a row the server has rejected.
    rejected_tokens: usize,
}

impl Backoff {
    pub(super) fn new(timeout: Duration) -> Self {
        Self::until(Instant::now() + timeout)
    }

    pub(super) fn until(deadline: Instant) -> Self {
        Backoff {
            started: Instant::now(),
            deadline,
            delay: RETRY_DELAY,
            rejected_tokens: 0,
        }
    }

    /// Waits until the next attempt is due, or returns the failure if it is final.
    pub(super) async fn wait(&mut self, client: &Client, status: Status) -> Result<(), Status> {
        if client.max_auth_retries(&status) > 0 && self.rejected_tokens < MAX_AUTH_REVISION_RETRIES
        {
            self.rejected_tokens += 1;
            client.is_logged_in.set(false);
        } else if client.should_retry(&status) {
            self.rejected_tokens = 0;
        } else {
            return Err(status);
        }

        sleep_until(self.deadline.min(Instant::now() + self.delay)).await;
        self.delay = MAX_RETRY_DELAY.min(self.delay * 2);
        if Instant::now() >= self.deadline {
            return Err(status);
        }

        if self.rejected_tokens == 0 && self.started.elapsed() >= FIRST_WARNING_DELAY {
            client.warn_of_wait(&status);
        }
        Ok(())
    }
}
