//! Finds the key range in an encoded request without decoding it. Only the start of the request may be available.

use prost::encoding::{WireType, decode_key, decode_varint};
use reeve_api::etcdserverpb::kv_methods as kv;
use reeve_api::v3electionpb::election_methods as election;
use reeve_api::v3lockpb::lock_methods as lock;

/// Transactions are searched to this depth.
const MAX_DEPTH: u32 = 4;

/// A key and a range end.
pub(super) type KeyRange<'a> = (&'a [u8], &'a [u8]);

/// The length-delimited fields of a message, up to the first byte that is invalid. The last field may be cut off.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            let value = decode_varint(&mut message).ok()?;
            match wire_type {
                WireType::Varint => {}
                WireType::LengthDelimited => {
                    let length = usize::try_from(value).ok()?.min(message.len());
                    let (field, rest) = message.split_at(length);
                    message = rest;
                    return Some((number, field));
                }
                _ => return None,
            }
        }
    })
}

fn field(message: &[u8], wanted: u32) -> Option<&[u8]> {
    fields(message).find_map(|(number, field)| (number == wanted).then_some(field))
}

fn range(message: &[u8], key: u32, range_end: u32) -> Option<KeyRange<'_>> {
    let range_end = field(message, range_end).unwrap_or_default();
    Some((field(message, key)?, range_end))
}

/// For a message whose second field is a value, which must never be shown.
fn single_key(message: &[u8]) -> Option<KeyRange<'_>> {
    Some((field(message, 1)?, &[]))
}

/// The range of the first comparison or operation.
fn of_txn(txn: &[u8], depth: u32) -> Option<KeyRange<'_>> {
    let (number, first) = fields(txn).next()?;
    if number == 1 {
        return range(first, 3, 64);
    }
    match fields(first).next()? {
        (1 | 3, request) => range(request, 1, 2),
        (2, put) => single_key(put),
        (4, nested) if depth < MAX_DEPTH => of_txn(nested, depth + 1),
        _ => None,
    }
}

/// The keys that a request names, or the name of its lock or election.
pub(super) fn key_range<'a>(path: &str, request: &'a [u8]) -> Option<KeyRange<'a>> {
    match path {
        kv::RANGE | kv::RANGE_STREAM | kv::DELETE_RANGE => range(request, 1, 2),
        kv::TXN => of_txn(request, 0),
        kv::PUT | lock::LOCK | lock::UNLOCK => single_key(request),
        election::CAMPAIGN | election::LEADER | election::OBSERVE => single_key(request),
        election::PROCLAIM | election::RESIGN => single_key(field(request, 1)?),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use reeve_api::etcdserverpb::{self as pb, auth_methods, request_op::Request};

    #[test]
    fn no_part_of_a_value_is_taken_for_a_key() {
        let put = pb::PutRequest {
            key: "k".into(),
            value: "secret".into(),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(Request::RequestPut(put.clone())),
            }],
            ..Default::default()
        };
        for (path, request) in [
            (kv::PUT, put.encode_to_vec()),
            (kv::TXN, txn.encode_to_vec()),
        ] {
            assert_eq!(key_range(path, &request), Some((&b"k"[..], &b""[..])));
            for length in 0..request.len() {
                let (key, end) = key_range(path, &request[..length]).unwrap_or_default();
                assert!(b"k".starts_with(key) && end.is_empty());
            }
        }
        let login = put.encode_to_vec();
        assert_eq!(key_range(auth_methods::AUTHENTICATE, &login), None);
    }

    #[test]
    fn a_transaction_is_known_by_its_first_comparison() {
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                target: 2,
                key: "a".into(),
                range_end: "b".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = txn.encode_to_vec();
        assert_eq!(key_range(kv::TXN, &request), Some((&b"a"[..], &b"b"[..])));
    }
}
