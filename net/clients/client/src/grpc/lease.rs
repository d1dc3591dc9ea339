//! Keeps leases alive, and tracks how long one is sure to exist.

use super::duplex::Duplex;
use super::retry::Backoff;
use super::{Client, Leader, UNLIMITED};
use crate::describe_status;
use reeve_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, lease_methods};
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

/// Why a lease was not renewed.
#[derive(Debug, thiserror::Error)]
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

impl Client {
    /// Renews these leases once, in one round trip. Returns those that have expired or were revoked.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub async fn renew_leases(&self, ids: &[i64]) -> Result<HashSet<i64>, Status> {
        let mut ended = HashSet::new();
        let mut requests = ids.iter().map(|&id| LeaseKeepAliveRequest { id });
        let Some(first) = requests.next() else {
            return Ok(ended);
        };

        let path = lease_methods::LEASE_KEEP_ALIVE;
        let mut stream = Duplex::open(self, path, &first, Leader::Optional).await?;
        requests.for_each(|request| stream.send(&request));
        for _ in ids {
            let response: LeaseKeepAliveResponse = stream.response(self).await?;
            if response.ttl <= 0 {
                ended.insert(response.id);
            }
        }

        stream.close(self).await;
        Ok(ended)
    }
}

/// A successful renewal. The server starts the TTL after the request was sent, so counting from then is safe.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    sent_at: Instant,
    received_at: Instant,
    ttl: Duration,
}

impl Renewal {
    fn expiry(self) -> Instant {
        self.sent_at + self.ttl
    }

    fn interval(self) -> Duration {
        self.ttl / 3
    }

    /// etcd's gRPC proxy responds only after its own next renewal. Counting from the response keeps in step with it.
    fn next_due(self, renewals_per_ttl: u32) -> Instant {
        (self.received_at + self.ttl / renewals_per_ttl).min(self.sent_at + self.ttl / 2)
    }
}

/// Renews a lease three times per TTL by default. It logs in again and moves to another endpoint as needed.
#[derive(Debug)]
pub struct LeaseKeeper<'a> {
    client: &'a Client,
    id: i64,
    renewals_per_ttl: u32,
    last: Option<Renewal>,
    has_renewed: bool,
    /// The stream of the last renewal. etcd counts each stream that a client cancels as a failed request.
    stream: Option<Duplex>,
}

impl<'a> LeaseKeeper<'a> {
    /// The lease is renewed only while [`LeaseKeeper::renew`] is awaited.
    #[must_use]
    pub fn new(client: &'a Client, id: i64) -> Self {
        LeaseKeeper {
            client,
            id,
            renewals_per_ttl: 3,
            last: None,
            has_renewed: false,
            stream: None,
        }
    }

    /// Renews this often per TTL, at least twice. With more renewals, the lease outlasts a longer outage.
    #[must_use]
    pub fn renewing(mut self, times_per_ttl: u32) -> Self {
        self.renewals_per_ttl = times_per_ttl.max(2);
        self
    }

    /// The earliest time at which the lease can expire, and its TTL. `None` unless the last call of [`LeaseKeeper::renew`] succeeded.
    #[must_use]
    pub fn validity(&self) -> Option<(Instant, Duration)> {
        self.last.map(|last| (last.expiry(), last.ttl))
    }

    /// Whether the lease cannot have expired yet.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.last.is_some_and(|last| Instant::now() < last.expiry())
    }

    /// Waits until a renewal is due, and retries it until the lease may have expired. The first call, and a call after an error,
    /// renew at once and retry for the request timeout. With [`Client::retrying_for`], that timeout applies until the first
    /// renewal. This is cancel-safe.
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
                self.last = Some(Renewal {
                    sent_at,
                    received_at: Instant::now(),
                    ttl,
                });
                self.has_renewed = true;
                Ok(response)
            }
            Err(status) if self.client.should_retry(&status) => Err(LeaseError::Overdue(status)),
            Err(status) => Err(LeaseError::Failed(status)),
        }
    }

    #[cfg(test)]
    pub(super) fn make_renewal_due(&mut self) {
        self.last = None;
    }

    async fn retry_when_due(&mut self) -> Result<(Instant, LeaseKeepAliveResponse), Status> {
        let mut backoff = match self.last {
            Some(last) => {
                sleep_until(last.next_due(self.renewals_per_ttl)).await;
                Backoff::until(last.expiry())
            }
            None if self.client.awaits_start && !self.has_renewed => {
                Backoff::new(self.client.retry_timeout)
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

    async fn attempt(&mut self) -> Result<(Instant, LeaseKeepAliveResponse), Status> {
        // A stream is kept only after its response, so that a late response cannot pass for that of a later request.
        let open = self.stream.take();

        // The wait for a connection must not count against the new TTL.
        self.client.log_in().await?;
        let (endpoint, _) = self.client.ready().await?;

        let sent_at = Instant::now();
        let request = LeaseKeepAliveRequest { id: self.id };
        let mut stream = match open {
            Some(stream) if stream.endpoint == endpoint => {
                stream.send(&request);
                stream
            }
            _ => {
                let path = lease_methods::LEASE_KEEP_ALIVE;
                Duplex::open(self.client, path, &request, Leader::Optional).await?
            }
        };

        let response = stream.response(self.client).await?;
        self.stream = Some(stream);
        Ok((sent_at, response))
    }
}
