//! Writes to the destination of a mirror, through failures that leave a write's outcome unknown.
//!
//! Each transaction requires that its keys have not changed since the previous one. A repeated attempt therefore adds no second
//! version, and a delayed one overwrites no later value.

use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{
    self as pb, cluster_methods, kv_methods, request_op::Request, response_op::Response,
};
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// The comparisons need the read permission, and make the request larger.
const GUARD_REFUSALS: [Code; 3] = [
    Code::PermissionDenied,
    Code::InvalidArgument,
    Code::ResourceExhausted,
];

/// A restore raises the revision by at least a billion, less the writes that it loses. Clients do not write half of that between two requests.
const RESTORE_RISE: i64 = 500_000_000;

/// As long as a member holds a watch whose permission was revoked.
const PERMISSION_GAP: Duration = Duration::from_secs(5);

pub(super) struct Write {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
    /// A lease of the destination, or 0.
    pub(super) lease: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    /// One of the leases has expired, so nothing was written.
    LeaseNotFound,
}

impl Write {
    fn request(&self) -> Request {
        let key = self.key.clone();
        match self.value.clone() {
            Some(value) => Request::RequestPut(pb::PutRequest {
                key,
                value,
                lease: self.lease,
                ..pb::PutRequest::default()
            }),
            None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                ..pb::DeleteRangeRequest::default()
            }),
        }
    }

    fn read(&self) -> Request {
        Request::RequestRange(pb::RangeRequest {
            key: self.key.clone(),
            ..pb::RangeRequest::default()
        })
    }

    fn unchanged_since(&self, revision: i64) -> pb::Compare {
        pb::Compare {
            key: self.key.clone(),
            result: CompareResult::Less.into(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(revision + 1)),
            ..pb::Compare::default()
        }
    }

    fn is_applied(&self, read: &pb::ResponseOp) -> bool {
        let Some(Response::ResponseRange(found)) = &read.response else {
            return false;
        };
        let stored = found.kvs.first().map(|kv| (&kv.value, kv.lease));
        stored == self.value.as_ref().map(|value| (value, self.lease))
    }
}

fn has_put(writes: &[Write]) -> bool {
    writes.iter().any(|write| write.value.is_some())
}

fn operations(writes: &[Write], request: fn(&Write) -> Request) -> Vec<pb::RequestOp> {
    writes
        .iter()
        .map(|write| pb::RequestOp {
            request: Some(request(write)),
        })
        .collect()
}

pub(super) struct Destination {
    client: Client,
    /// The header of the last response.
    last: Cell<pb::ResponseHeader>,
    /// A key that the user may read.
    readable_key: RefCell<Option<Bytes>>,
    /// Set by the first refusal, because etcd logs and counts each one.
    is_write_only: Cell<bool>,
}

impl Destination {
    pub(super) fn new(client: Client) -> Self {
        Destination {
            client,
            last: Cell::default(),
            readable_key: RefCell::default(),
            is_write_only: Cell::new(false),
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// The keys in a range, or `None` if the user may not read all of it.
    pub(super) async fn list(&self, range: (Bytes, Bytes)) -> Result<Option<Pages<'_>>, Failure> {
        let request = pb::RangeRequest {
            key: range.0.clone(),
            range_end: range.1.clone(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let response = self
            .client
            .call_with_retry(kv_methods::RANGE, &request, usize::MAX);
        match response.await {
            Ok(_) => Ok(Some(Pages::new(&self.client, range, 0).without_values())),
            Err(status) if status.code() == Code::PermissionDenied => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Fails if the cluster has lost the earlier writes. Without the read permission, only the next write shows that.
    pub(super) async fn check(&self) -> Result<(), Failure> {
        let Some(key) = self.readable_key.borrow().clone() else {
            return Ok(());
        };
        let request = pb::RangeRequest {
            key,
            count_only: true,
            ..pb::RangeRequest::default()
        };

        match self
            .client
            .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
            .await
        {
            Ok(response) => self.advance(response.read::<pb::RangeResponse>()?.header, false),
            // The next write reports a refusal that matters.
            Err(_) => Ok(()),
        }
    }

    /// Notes the header of a linearizable response, and fails if it does not continue the earlier ones.
    fn advance(&self, header: Option<pb::ResponseHeader>, has_put: bool) -> Result<(), Failure> {
        let header = header.unwrap_or_default();
        let last = self.last.replace(header);

        let change = if last.cluster_id != 0 && header.cluster_id != last.cluster_id {
            format!(
                "ID changed from {:x} to {:x}",
                last.cluster_id, header.cluster_id
            )
        } else if header.revision - i64::from(has_put) < last.revision {
            format!("revision went back from {}", last.revision)
        } else if last.revision != 0 && header.revision - last.revision >= RESTORE_RISE {
            format!("revision jumped from {}", last.revision)
        } else {
            return Ok(());
        };
        Err(Failure::error(format!(
            "the destination was restored or replaced: its {change}. Run make-mirror again to copy all keys"
        )))
    }

    /// Applies the writes atomically.
    pub(super) async fn apply(&self, writes: &[Write]) -> Result<Outcome, Failure> {
        if self.is_write_only.get() {
            // This needs a quorum but no permission, so it waits out an outage before the write that cannot be repeated.
            let request = pb::MemberListRequest { linearizable: true };
            self.client
                .call_with_retry(cluster_methods::MEMBER_LIST, &request, usize::MAX)
                .await?;
            return self.apply_without_retry(writes).await;
        }

        loop {
            let revision = self.last.get().revision;
            let request = pb::TxnRequest {
                compare: writes
                    .iter()
                    .map(|write| write.unchanged_since(revision))
                    .collect(),
                success: operations(writes, Write::request),
                failure: operations(writes, Write::read),
            };

            let mut attempts = 0_u64;
            let mut attempt = async || {
                attempts += 1;
                self.client.try_call(kv_methods::TXN, &request).await
            };
            let send = async || self.client.inner().retry(&mut attempt).await;
            let response: pb::TxnResponse = match self.through_gap(send).await {
                Err(status) if GUARD_REFUSALS.contains(&status.code()) => {
                    self.is_write_only
                        .set(status.code() == Code::PermissionDenied);
                    return self.apply_without_retry(writes).await;
                }
                Err(status) => return refused(writes, status),
                Ok(response) => response.read()?,
            };
            self.advance(response.header, response.succeeded && has_put(writes))?;
            self.readable_key
                .replace(writes.first().map(|write| write.key.clone()));

            // The keys were changed either by an earlier attempt, or by another client, whose values the mirror overwrites.
            let mut reads = writes.iter().zip(&response.responses);
            if response.succeeded
                || (attempts > 1 && reads.all(|(write, read)| write.is_applied(read)))
            {
                return Ok(Outcome::Applied);
            }
        }
    }

    /// Repeats a denied write for a while, if an earlier one was permitted. Tools change a permission with a revoke and a grant.
    async fn through_gap<T>(
        &self,
        mut send: impl AsyncFnMut() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let (has_written, start) = (self.last.get().cluster_id != 0, Instant::now());
        loop {
            match send().await {
                Err(status)
                    if status.code() == Code::PermissionDenied
                        && has_written
                        && start.elapsed() < PERMISSION_GAP =>
                {
                    tokio::time::sleep(PERMISSION_GAP / 10).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Sends the smallest request that has this effect.
    async fn apply_without_retry(&self, writes: &[Write]) -> Result<Outcome, Failure> {
        let client = self.client.inner();
        let header = if let [write] = writes
            && let Request::RequestPut(put) = write.request()
        {
            let send = async || {
                client
                    .call_decoded::<pb::PutResponse>(kv_methods::PUT, &put)
                    .await
            };
            self.through_gap(send).await.map(|response| response.header)
        } else {
            let request = pb::TxnRequest {
                success: operations(writes, Write::request),
                ..pb::TxnRequest::default()
            };
            let send = async || {
                client
                    .call_decoded::<pb::TxnResponse>(kv_methods::TXN, &request)
                    .await
            };
            self.through_gap(send).await.map(|response| response.header)
        };

        match header {
            Ok(header) => self.advance(header, has_put(writes))?,
            Err(status) => return refused(writes, status),
        }
        Ok(Outcome::Applied)
    }
}

fn refused(writes: &[Write], status: Status) -> Result<Outcome, Failure> {
    if status.code() == Code::NotFound && writes.iter().any(|write| write.lease != 0) {
        return Ok(Outcome::LeaseNotFound);
    }
    Err(status.into())
}
