//! Keeps a lease alive, and tracks how long it is sure to exist.

use super::duplex::Duplex;
use super::retry::Backoff;
use super::{Client, Leader, UNLIMITED};
use crate::describe_status;
use reeve_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, lease_methods};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

/// Why a lease was not renewed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The lease has expired or was revoked.
    #[error("etcdserver: requested lease not found")]
    NotFound,
    /// No renewal succeeded in time. A later one still can, because a new leader extends all leases.
    #[error("the lease was not renewed in time and may have expired: {}", describe_status(.0))]
    Overdue(Status),
    /// Another attempt would fail in the same way.
    #[error("{}", describe_status(.0))]
    Failed(Status),
}

/// A successful renewal. The server starts the TTL after the request was sent, so counting from then is safe.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    sent_at: Instant,
    ttl: Duration,
}

impl Renewal {
    fn expiry(self) -> Instant {
        self.sent_at + self.ttl
    }

    fn interval(self) -> Duration {
        self.ttl / 3
    }
}

/// Renews a lease three times per TTL. It logs in again and moves to another endpoint as needed.
#[derive(Debug)]
pub struct LeaseKeeper<'a> {
    client: &'a Client,
    id: i64,
    last: Option<Renewal>,
}

impl<'a> LeaseKeeper<'a> {
    /// The lease is renewed only while [`LeaseKeeper::renew`] is awaited.
    #[must_use]
    pub fn new(client: &'a Client, id: i64) -> Self {
        LeaseKeeper {
            client,
            id,
            last: None,
        }
    }

    /// Whether the lease cannot have expired yet.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.last.is_some_and(|last| Instant::now() < last.expiry())
    }

    /// Waits until a renewal is due, and retries it until the lease may have expired. The first call, and a call after an error,
    /// renew at once and retry for the request timeout. This is cancel-safe.
    ///
    /// # Errors
    /// [`LeaseError`].
    pub async fn renew(&mut self) -> Result<LeaseKeepAliveResponse, LeaseError> {
        let outcome = self.retry_when_due().await;
        self.last = None;

        match outcome {
            Ok((_, response)) if response.ttl <= 0 => Err(LeaseError::NotFound),
            Ok((sent_at, response)) => {
                let ttl = Duration::from_secs(response.ttl.unsigned_abs()).min(UNLIMITED);
                self.last = Some(Renewal { sent_at, ttl });
                Ok(response)
            }
            Err(status) if self.client.should_retry(&status) => Err(LeaseError::Overdue(status)),
            Err(status) => Err(LeaseError::Failed(status)),
        }
    }

    async fn retry_when_due(&self) -> Result<(Instant, LeaseKeepAliveResponse), Status> {
        let mut backoff = match self.last {
            Some(last) => {
                sleep_until(last.sent_at + last.interval()).await;
                Backoff::until(last.expiry())
            }
            None => Backoff::new(self.client.request_timeout),
        };

        loop {
            let endpoint = self.client.current.get();
            let status = match timeout_at(self.attempt_deadline(), self.attempt()).await {
                Ok(Ok(renewed)) => return Ok(renewed),
                Ok(Err(status)) => status,
                Err(_) => {
                    self.client.fail_over(endpoint);
                    Status::deadline_exceeded("no response")
                }
            };
            backoff.wait(self.client, status).await?;
        }
    }

    /// A member that hangs must leave time to try another one.
    fn attempt_deadline(&self) -> Instant {
        match self.last {
            None => Instant::now() + UNLIMITED,
            Some(last) if self.client.endpoints.len() == 1 => last.expiry(),
            Some(last) => last.expiry().min(Instant::now() + last.interval()),
        }
    }

    async fn attempt(&self) -> Result<(Instant, LeaseKeepAliveResponse), Status> {
        // The wait for a connection must not count against the new TTL.
        self.client.log_in().await?;
        self.client.ready().await?;

        let sent_at = Instant::now();
        let path = lease_methods::LEASE_KEEP_ALIVE;
        let request = LeaseKeepAliveRequest { id: self.id };
        let mut stream = Duplex::open(self.client, path, &request, Leader::Optional).await?;
        Ok((sent_at, stream.first_response(self.client).await?))
    }
}
