//! Writes to the destination of a mirror, through failures that leave a write's outcome unknown.
//!
//! Each transaction requires that its keys have not changed since the previous one. A repeated attempt therefore adds no second
//! version, and a delayed one overwrites no later value.

use crate::client::Client;
use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request, response_op::Response};
use std::cell::Cell;
use tonic::Code;

/// The comparisons need the read permission, and make the request larger.
const GUARD_REFUSALS: [Code; 3] = [
    Code::PermissionDenied,
    Code::InvalidArgument,
    Code::ResourceExhausted,
];

pub(super) struct Write {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
}

impl Write {
    fn request(&self) -> Request {
        let key = self.key.clone();
        match self.value.clone() {
            Some(value) => Request::RequestPut(pb::PutRequest {
                key,
                value,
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
        found.kvs.first().map(|kv| &kv.value) == self.value.as_ref()
    }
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
    /// The revision of the last response.
    revision: Cell<i64>,
}

impl Destination {
    pub(super) fn new(client: Client) -> Self {
        Destination {
            client: client.retrying_forever(),
            revision: Cell::new(0),
        }
    }

    /// Applies the writes atomically.
    pub(super) async fn apply(&self, writes: &[Write]) -> Result<(), Failure> {
        loop {
            let revision = self.revision.get();
            let request = pb::TxnRequest {
                compare: writes
                    .iter()
                    .map(|write| write.unchanged_since(revision))
                    .collect(),
                success: operations(writes, Write::request),
                failure: operations(writes, Write::read),
            };

            let mut attempts = 0_u64;
            let attempt = async || {
                attempts += 1;
                self.client.try_call(kv_methods::TXN, &request).await
            };
            let response: pb::TxnResponse = match self.client.inner().retry(attempt).await {
                Err(status) if GUARD_REFUSALS.contains(&status.code()) => {
                    return self.apply_without_retry(writes).await;
                }
                response => response?.read()?,
            };
            self.revision
                .set(response.header.unwrap_or_default().revision);

            // The keys were changed either by an earlier attempt, or by another client, whose values the mirror overwrites.
            let mut reads = writes.iter().zip(&response.responses);
            if response.succeeded
                || (attempts > 1 && reads.all(|(write, read)| write.is_applied(read)))
            {
                return Ok(());
            }
        }
    }

    /// Sends the smallest request that has this effect.
    async fn apply_without_retry(&self, writes: &[Write]) -> Result<(), Failure> {
        if let [write] = writes
            && let Request::RequestPut(put) = write.request()
        {
            return self.client.call(kv_methods::PUT, &put).await.map(drop);
        }

        let request = pb::TxnRequest {
            success: operations(writes, Write::request),
            ..pb::TxnRequest::default()
        };
        self.client.call(kv_methods::TXN, &request).await.map(drop)
    }
}
