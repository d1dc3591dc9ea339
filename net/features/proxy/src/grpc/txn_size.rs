//! Counts the operations of an encoded transaction. An empty operation takes two bytes on the wire but over 100 once decoded, so the
//! limit on the message size alone does not bound the decoder's memory.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::fmt::Display;
use tonic::Status;

/// The limit for comparisons and operations, including nested ones. It is generous because the proxy does not know the cluster's
/// `--max-txn-ops`.
const MAX_OPERATIONS: usize = 65_536;

/// Bounds the recursion. It is the server's limit.
const MAX_DEPTH: usize = 256;

/// The field numbers of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;

/// The field number of a nested transaction in `RequestOp`.
const REQUEST_TXN: u32 = 4;

/// Rejects a transaction that is too large to forward, has too many operations, or is too malformed to count them.
pub(super) fn check_txn_size(txn: &[u8], max_bytes: usize) -> Result<(), Status> {
    let length = txn.len();
    if length > max_bytes {
        return Err(Status::resource_exhausted(format!(
            "trying to send message larger than max ({length} vs. {max_bytes})"
        )));
    }
    count(txn, 0, &mut 0)
}

fn count(mut txn: &[u8], depth: usize, total: &mut usize) -> Result<(), Status> {
    if depth > MAX_DEPTH {
        return Err(malformed("transactions are nested too deeply"));
    }
    while let Some((number, mut operation)) = next_field(&mut txn, &[COMPARE, SUCCESS, FAILURE])? {
        *total += 1;
        if *total > MAX_OPERATIONS {
            let text = "etcdserver: too many operations in txn request";
            return Err(Status::invalid_argument(text));
        }
        if number != COMPARE {
            while let Some((_, nested)) = next_field(&mut operation, &[REQUEST_TXN])? {
                count(nested, depth + 1, total)?;
            }
        }
    }
    Ok(())
}

/// Advances past the next length-delimited field with one of these numbers, and returns its number and contents.
fn next_field<'a>(rest: &mut &'a [u8], numbers: &[u32]) -> Result<Option<(u32, &'a [u8])>, Status> {
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(rest).map_err(malformed)?;
        if wire_type == WireType::LengthDelimited && numbers.contains(&number) {
            let length = decode_varint(rest).map_err(malformed)?;
            let length = usize::try_from(length).map_err(malformed)?;
            let contents = rest.split_off(..length);
            let contents = contents.ok_or_else(|| malformed("buffer underflow"))?;
            return Ok(Some((number, contents)));
        }
        skip_field(wire_type, number, rest, DecodeContext::default()).map_err(malformed)?;
    }
    Ok(None)
}

fn malformed(reason: impl Display) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn field(number: u32, contents: Vec<u8>) -> Vec<u8> {
        let mut encoded = Vec::new();
        prost::encoding::bytes::encode(number, &contents, &mut encoded);
        encoded
    }

    fn nest(txn: Vec<u8>) -> Vec<u8> {
        field(FAILURE, field(REQUEST_TXN, txn))
    }

    fn check(txn: &[u8]) -> Result<(), Code> {
        check_txn_size(txn, usize::MAX).map_err(|status| status.code())
    }

    #[test]
    fn comparisons_and_both_branches_count_at_every_level() {
        for number in [COMPARE, SUCCESS, FAILURE] {
            let full = field(number, Vec::new()).repeat(MAX_OPERATIONS);
            assert_eq!(check(&full), Ok(()));
            assert_eq!(check(&nest(full)), Err(Code::InvalidArgument));
        }
    }

    #[test]
    fn truncated_and_deeply_nested_transactions_are_rejected() {
        assert_eq!(check(&nest(Vec::new())[..3]), Err(Code::Internal));
        let deep = (0..=MAX_DEPTH).fold(Vec::new(), |txn, _| nest(txn));
        assert_eq!(check(&deep), Err(Code::Internal));
    }
}
