//! Encodes engine results as protobuf responses. The frequent ones are encoded by hand, directly into the response buffer.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::mvccpb;
use reeve_engine::mvcc::{KeyValue, RangeSummary};

/// The tag of the length-delimited field `number`.
pub(super) const fn delimited(number: u8) -> u8 {
    number << 3 | 2
}

/// The tag of the varint field `number`.
const fn varint(number: u8) -> u8 {
    number << 3
}

/// A response with only a header, which is field 1 of every response.
pub(crate) fn header_only(header: &ResponseHeader) -> Bytes {
    let mut message = Vec::with_capacity(2 + header.encoded_len());
    put_header(header, &mut message);
    message.into()
}

/// Appends the header as field 1.
pub(crate) fn put_header(header: &ResponseHeader, into: &mut Vec<u8>) {
    put_length(1, header.encoded_len(), into);
    header.encode_raw(into);
}

/// Appends the fields of a `RangeResponse` other than `kvs`. Protobuf allows fields in any order.
pub(crate) fn put_range_summary(
    header: &ResponseHeader,
    summary: &RangeSummary,
    into: &mut Vec<u8>,
) {
    put_header(header, into);
    if summary.more {
        into.extend_from_slice(&[varint(3), 1]);
    }
    put_number(4, summary.count, into);
}

/// The bytes of a `RangeStreamResponse` that precede a `RangeResponse` of `length` bytes.
pub(crate) fn range_stream_head(length: usize) -> Bytes {
    let mut head = Vec::with_capacity(6);
    put_length(1, length, &mut head);
    head.into()
}

/// The bytes of a `TxnResponse` that precede its `responses`.
pub(crate) fn txn_head(header: &ResponseHeader, succeeded: bool) -> Vec<u8> {
    let mut head = Vec::with_capacity(64);
    put_header(header, &mut head);
    put_number(2, succeeded.into(), &mut head);
    head
}

/// The bytes of a nested transaction's result that precede its `responses`, whose encoded size is `responses_length`.
pub(crate) fn nested_txn_head(succeeded: bool, responses_length: usize) -> Vec<u8> {
    let fields = txn_head(&ResponseHeader::default(), succeeded);
    let length = fields.len() + responses_length;
    let mut head = Vec::new();
    put_length(3, delimited_length(length), &mut head);
    put_length(4, length, &mut head);
    head.extend(fields);
    head
}

/// Encodes the bytes around the `kvs` of one range result in a `TxnResponse`. `key_values_length` is the encoded size of the
/// `kvs`.
pub(crate) fn around_txn_range(
    summary: &RangeSummary,
    key_values_length: usize,
) -> (Vec<u8>, Vec<u8>) {
    let header = ResponseHeader {
        revision: summary.revision,
        ..ResponseHeader::default()
    };
    let (mut head, mut tail) = (Vec::new(), Vec::new());
    put_number(3, summary.more.into(), &mut tail);
    put_number(4, summary.count, &mut tail);
    let range_length = delimited_length(header.encoded_len()) + key_values_length + tail.len();
    put_length(3, delimited_length(range_length), &mut head);
    put_length(1, range_length, &mut head);
    put_header(&header, &mut head);
    (head, tail)
}

/// Copies a key-value into an owned message.
pub(crate) fn owned(pair: &KeyValue<'_>) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: Bytes::copy_from_slice(pair.key),
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        value: Bytes::copy_from_slice(pair.value),
        lease: pair.lease,
    }
}

/// The size of a length-delimited field with `length` bytes of content.
pub(super) fn delimited_length(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

pub(super) fn put_length(number: u8, length: usize, into: &mut Vec<u8>) {
    into.push(delimited(number));
    encode_varint(length as u64, into);
}

pub(super) fn put_number(number: u8, value: i64, into: &mut Vec<u8>) {
    if value != 0 {
        into.push(varint(number));
        encode_varint(value.cast_unsigned(), into);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb as pb;

    fn header() -> ResponseHeader {
        ResponseHeader {
            cluster_id: u64::MAX,
            member_id: 7,
            revision: 300,
            raft_term: 2,
        }
    }

    fn pair<'a>() -> KeyValue<'a> {
        KeyValue {
            key: b"key",
            create_revision: 2,
            mod_revision: 300,
            version: 4,
            lease: -1,
            value: b"value",
            value_length: 5,
        }
    }

    #[test]
    fn a_header_only_response_matches_prost() {
        let expected = pb::CompactionResponse {
            header: Some(header()),
        };
        assert_eq!(header_only(&header()), expected.encode_to_vec());
    }

    #[test]
    fn a_range_response_round_trips() {
        let mut message = Vec::new();
        put_length(2, pair().encoded_length() as usize, &mut message);
        pair().encode(&mut message);
        let summary = RangeSummary {
            revision: 300,
            count: 9,
            more: true,
        };
        put_range_summary(&header(), &summary, &mut message);
        let decoded = pb::RangeResponse::decode(message.as_slice()).unwrap();
        let kvs = vec![owned(&pair())];
        assert_eq!(
            decoded,
            pb::RangeResponse {
                header: Some(header()),
                kvs,
                more: true,
                count: 9
            }
        );
    }
}
