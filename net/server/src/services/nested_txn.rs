//! Decodes deeply nested transactions.
//!
//! prost limits nesting to 100 messages, which is 49 transactions, whereas etcd accepts as many as `--max-txn-ops` allows. When
//! prost reaches its limit, the transaction is decoded here one level at a time.

use crate::protocols::grpc::{Status, decode};
use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message as _};
use reeve_api::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};
use reeve_engine::command::{MAX_TXN_DEPTH, Refusal};
use std::cell::Cell;

/// Numbers of `TxnRequest.compare`, `TxnRequest.success`, `TxnRequest.failure` and `RequestOp.request_txn`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const REQUEST_TXN: u32 = 4;

/// In requests above this size, the operations are counted before decoding, because two bytes on the wire can decode to more than a
/// hundred bytes in memory.
const PRECOUNT_THRESHOLD_BYTES: usize = 32 * 1024;

/// A transaction that exceeds `--max-txn-ops` by at most this many operations is still cheap to decode. It is rejected by the
/// regular validation, which reports the same error as etcd if the request has several.
const EXCESS_OPERATIONS: usize = 1024;

/// The depth up to which operations are counted. Deeper levels are left to the decoder, which has its own error for excessive
/// nesting.
const COUNTED_DEPTH: usize = 100;

/// A request is reused only if none of its lists has space for more elements than this.
const KEPT_OPERATIONS: usize = 8;

/// Decodes transactions into the lists of an earlier one, so that a small one needs no allocation.
#[derive(Default)]
pub(super) struct TxnDecoder(Cell<TxnRequest>);

impl TxnDecoder {
    /// Decodes a transaction that may have up to `max_operations` (`--max-txn-ops`) operations.
    pub(super) fn decode(
        &self,
        message: Bytes,
        max_operations: usize,
    ) -> Result<TxnRequest, Status> {
        let mut request = self.0.take();
        if message.len() <= PRECOUNT_THRESHOLD_BYTES && request.merge(message.clone()).is_ok() {
            return Ok(request);
        }
        decode_txn(message, max_operations)
    }

    /// Takes back a request that is no longer needed.
    pub(super) fn recycle(&self, mut request: TxnRequest) {
        let branches = request.success.capacity().max(request.failure.capacity());
        if request.compare.capacity().max(branches) <= KEPT_OPERATIONS {
            request.clear();
            self.0.set(request);
        }
    }
}

fn decode_txn(message: Bytes, max_operations: usize) -> Result<TxnRequest, Status> {
    if message.len() > PRECOUNT_THRESHOLD_BYTES
        && has_too_many_operations(
            &message,
            max_operations.saturating_add(EXCESS_OPERATIONS),
            COUNTED_DEPTH,
        )
    {
        return Err(Refusal::TooManyOperations.into());
    }
    decode_nested(message)
}

/// The length-delimited fields of a message, up to its first malformed one.
fn delimited_fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            let mut content = message;
            skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
            if wire_type == WireType::LengthDelimited {
                decode_varint(&mut content).ok()?;
                return Some((number, &content[..content.len() - message.len()]));
            }
        }
        None
    })
}

/// Whether an encoded transaction is certain to exceed the operation limit that `check::txn` applies after decoding.
fn has_too_many_operations(message: &[u8], allowed: usize, depth: usize) -> bool {
    let (mut counts, mut nested) = ([0; 3], Vec::new());
    for (number, content) in delimited_fields(message) {
        if !(COMPARE..=FAILURE).contains(&number) {
            continue;
        }
        let count = &mut counts[(number - COMPARE) as usize];
        *count += 1;
        if *count > allowed {
            return true;
        }
        if number != COMPARE && depth > 0 {
            let operation = delimited_fields(content)
                .filter(|(number, _)| *number <= REQUEST_TXN)
                .last();
            nested.extend(operation.filter(|(number, _)| *number == REQUEST_TXN));
        }
    }
    let left = allowed - counts.into_iter().max().unwrap_or(0);
    nested
        .into_iter()
        .any(|(_, txn)| has_too_many_operations(txn, left, depth - 1))
}

fn decode_nested(message: Bytes) -> Result<TxnRequest, Status> {
    match decode(message.clone()) {
        Err(status) if is_too_deep(&status) => decode_level(message, MAX_TXN_DEPTH),
        decoded => decoded,
    }
}

/// prost's errors can be distinguished only by their text.
fn is_too_deep(status: &Status) -> bool {
    status.message.ends_with("recursion limit reached")
}

/// One encoded field of a message. `whole` includes its tag and length.
struct EncodedField {
    number: u32,
    wire_type: WireType,
    whole: Bytes,
    /// The field without its tag and length.
    content: Bytes,
}

/// Removes the first field from a non-empty message.
fn take_field(message: &mut Bytes) -> Result<EncodedField, DecodeError> {
    let start = message.clone();
    let (number, wire_type) = decode_key(message)?;
    let mut after_key = message.clone();
    skip_field(wire_type, number, message, DecodeContext::default())?;
    let whole = start.slice(..start.len() - message.len());
    if wire_type == WireType::LengthDelimited {
        decode_varint(&mut after_key)?;
    }
    let content = after_key.slice(..after_key.len() - message.len());
    Ok(EncodedField {
        number,
        wire_type,
        whole,
        content,
    })
}

fn decode_level(mut message: Bytes, levels_left: usize) -> Result<TxnRequest, Status> {
    if levels_left == 0 {
        // This is far deeper than any `--max-txn-ops` allows, and etcd's decoder fails here too.
        let text = "grpc: error unmarshalling request: transactions are nested too deeply";
        return Err(Status::internal(text));
    }
    let mut txn = TxnRequest::default();
    let mut others = Vec::new();
    while message.has_remaining() {
        let part = take_field(&mut message)?;
        let operations = match (part.number, part.wire_type) {
            (SUCCESS, WireType::LengthDelimited) => &mut txn.success,
            (FAILURE, WireType::LengthDelimited) => &mut txn.failure,
            _ => {
                others.extend_from_slice(&part.whole);
                continue;
            }
        };
        operations.push(decode_operation(part.content, levels_left)?);
    }
    txn.compare = decode::<TxnRequest>(others.into())?.compare;
    Ok(txn)
}

fn decode_operation(message: Bytes, levels_left: usize) -> Result<RequestOp, Status> {
    let mut rest = message.clone();
    let mut nested: Option<Vec<Bytes>> = None;
    while rest.has_remaining() {
        let part = take_field(&mut rest)?;
        match (part.number, part.wire_type) {
            // Protobuf merges repeated occurrences of a message field.
            (REQUEST_TXN, WireType::LengthDelimited) => {
                nested.get_or_insert_default().push(part.content);
            }
            // In a oneof, the last field wins.
            (..REQUEST_TXN, WireType::LengthDelimited) => nested = None,
            _ => {}
        }
    }
    let Some(mut parts) = nested else {
        return decode(message);
    };
    let txn = match parts.len() {
        1 => parts.swap_remove(0),
        _ => parts.concat().into(),
    };
    let txn = decode_level(txn, levels_left - 1)?;
    Ok(RequestOp {
        request: Some(Request::RequestTxn(txn)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb::{Compare, PutRequest};

    fn put(key: &'static [u8]) -> RequestOp {
        let request = PutRequest {
            key: Bytes::from_static(key),
            ..PutRequest::default()
        };
        RequestOp {
            request: Some(Request::RequestPut(request)),
        }
    }

    /// Nested transactions, each with other operations before and after it.
    fn nested(levels: usize) -> TxnRequest {
        let mut txn = TxnRequest::default();
        for level in 0..levels {
            let inner = RequestOp {
                request: Some(Request::RequestTxn(txn)),
            };
            txn = TxnRequest {
                compare: vec![Compare::default()],
                success: vec![put(b"before")],
                failure: vec![put(b"after")],
            };
            match level % 2 {
                0 => txn.success.push(inner),
                _ => txn.failure.insert(0, inner),
            }
        }
        txn
    }

    #[test]
    fn deeply_nested_transactions_are_decoded() {
        for levels in [0, 1, 48, 49, 50, 51, 128, MAX_TXN_DEPTH - 1] {
            let txn = nested(levels);
            let decoded = decode_nested(txn.encode_to_vec().into());
            assert!(decoded == Ok(txn), "{levels} levels");
        }
    }

    #[test]
    fn too_many_operations_are_refused_before_they_are_decoded() {
        let with = |count| TxnRequest {
            success: vec![put(&[b'k'; 300]); count],
            ..TxnRequest::default()
        };
        let within = |txn| TxnRequest {
            failure: vec![RequestOp {
                request: Some(Request::RequestTxn(txn)),
            }],
            ..TxnRequest::default()
        };
        for (txn, fits) in [
            (with(128 + EXCESS_OPERATIONS), true),
            (with(129 + EXCESS_OPERATIONS), false),
            (within(with(127 + EXCESS_OPERATIONS)), true),
            (within(with(128 + EXCESS_OPERATIONS)), false),
        ] {
            assert_eq!(decode_txn(txn.encode_to_vec().into(), 128).is_ok(), fits);
        }
    }

    #[test]
    fn a_request_leaves_nothing_in_the_next_one() {
        let decoder = TxnDecoder::default();
        let mut truncated = nested(1).encode_to_vec();
        truncated.pop();
        for levels in [2, 0, 60, 1, 1] {
            let txn = nested(levels);
            let decoded = decoder.decode(txn.encode_to_vec().into(), 128).unwrap();
            assert!(decoded == txn, "{levels} levels");
            decoder.recycle(decoded);
            if levels == 1 {
                assert!(decoder.decode(truncated.clone().into(), 128).is_err());
            }
        }
    }

    #[test]
    fn nesting_depth_is_limited() {
        let txn = nested(MAX_TXN_DEPTH).encode_to_vec();
        let refused = decode_nested(txn.into()).unwrap_err();
        assert_eq!(refused.code, crate::protocols::grpc::Code::Internal);
        // A much deeper message, built iteratively so that the test itself does not overflow the stack.
        let mut message = Vec::new();
        while message.len() < 60_000 {
            let mut operation = vec![0x22];
            prost::encoding::encode_varint(message.len() as u64, &mut operation);
            operation.extend_from_slice(&message);
            message = vec![0x12];
            prost::encoding::encode_varint(operation.len() as u64, &mut message);
            message.extend_from_slice(&operation);
        }
        let refused = decode_nested(message.into()).unwrap_err();
        assert_eq!(refused.code, crate::protocols::grpc::Code::Internal);
    }

    #[test]
    fn repeated_parts_of_a_transaction_are_merged() {
        let deep = nested(60);
        let mut operation = RequestOp {
            request: Some(Request::RequestTxn(deep.clone())),
        }
        .encode_to_vec();
        operation.extend(
            RequestOp {
                request: Some(Request::RequestTxn(TxnRequest {
                    success: vec![put(b"more")],
                    ..TxnRequest::default()
                })),
            }
            .encode_to_vec(),
        );
        let mut expected = deep;
        expected.success.push(put(b"more"));
        let decoded = decode_operation(operation.into(), MAX_TXN_DEPTH);
        let request = Some(Request::RequestTxn(expected));
        assert!(decoded == Ok(RequestOp { request }));
    }

    #[test]
    fn errors_within_the_depth_limit_are_reported() {
        let mut message = nested(60).encode_to_vec();
        message.extend([0x12, 5, 1]);
        let refused = decode_nested(message.into()).unwrap_err();
        assert_eq!(refused.code, crate::protocols::grpc::Code::Internal);
    }
}
