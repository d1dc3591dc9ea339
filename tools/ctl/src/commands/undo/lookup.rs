//! Reads single keys in batches, so that the cost does not depend on the keys around them.

use crate::client::Client;
use crate::failure::Failure;
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::KeyValue;
use tonic::Status;

/// The server's default limit for one transaction. A lower limit is detected.
pub(super) const MAX_BATCH_KEYS: usize = 128;

/// Whether a smaller transaction may succeed.
pub(super) fn exceeds_limit(status: &Status) -> bool {
    let limits = ["too many operations", "too large", "larger than max"];
    limits.iter().any(|text| status.message().contains(text))
}

/// Visits each key that exists at its revision. Revision 0 is the latest.
pub(super) async fn read_keys(
    client: &Client,
    mut keys: &[(Bytes, i64)],
    mut visit: impl FnMut(KeyValue) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let progress = Progress::new("Reading", Unit::Keys, Some(keys.len() as u64));
    let mut max_keys = MAX_BATCH_KEYS;
    while !keys.is_empty() {
        let (batch, rest) = keys.split_at(max_keys.min(keys.len()));
        let request = pb::TxnRequest {
            success: batch.iter().map(read).collect(),
            ..pb::TxnRequest::default()
        };
        let call = client.call_with_retry(kv_methods::TXN, &request, usize::MAX);
        let response: pb::TxnResponse = match call.await {
            Err(status) if exceeds_limit(&status) && batch.len() > 1 => {
                max_keys = batch.len() / 2;
                continue;
            }
            response => response?.read()?,
        };

        for operation in response.responses {
            if let Some(Response::ResponseRange(found)) = operation.response {
                found.kvs.into_iter().try_for_each(&mut visit)?;
            }
        }
        progress.add(batch.len() as u64);
        keys = rest;
    }
    Ok(())
}

fn read((key, revision): &(Bytes, i64)) -> pb::RequestOp {
    let request = pb::RangeRequest {
        key: key.clone(),
        revision: *revision,
        ..pb::RangeRequest::default()
    };
    pb::RequestOp {
        request: Some(Request::RequestRange(request)),
    }
}
