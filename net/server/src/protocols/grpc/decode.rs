//! Decodes requests as Go's protobuf library does: a field with a known number but the wrong wire type is treated as unknown and
//! skipped.

use super::Status;
use crate::metrics::count_failed_stream;
use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};
use reeve_api::schema::{self, Field, Kind};

/// The nesting depth up to which fields with the wrong wire type are dropped. It equals prost's recursion limit.
const MAX_DEPTH: u32 = 100;

/// Decodes a request.
pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    let error = match M::decode(message.clone()) {
        Ok(request) => return Ok(request),
        Err(error) => error,
    };
    let Some(schema) = schema_of::<M>().filter(|_| is_wrong_wire_type(&error)) else {
        return Err(error.into());
    };
    let mut valid_fields = Vec::with_capacity(message.len());
    copy_valid_fields(schema, &message, MAX_DEPTH, &mut valid_fields)?;
    Ok(M::decode(Bytes::from(valid_fields))?)
}

/// Decodes a message of a long-lived stream. An invalid message ends the stream, and is counted in etcd's stream failure metric
/// under the label `streams`.
pub(crate) fn decode_streamed<M: Message + Default>(
    streams: &'static str,
    message: Bytes,
) -> Result<M, Status> {
    decode(message).inspect_err(|_| count_failed_stream(streams))
}

/// prost's errors can be distinguished only by their text.
fn is_wrong_wire_type(error: &DecodeError) -> bool {
    error.to_string().contains("invalid wire type: ")
}

/// The schema of `M`, which is a request or the type of one of a request's fields. It is found by name, because generated types are
/// named like their messages.
fn schema_of<M>() -> Option<&'static schema::Message> {
    let name = std::any::type_name::<M>().rsplit("::").next()?;
    let requests = schema::METHODS.iter().map(|method| method.request);
    let fields = requests.clone().flat_map(|request| request.fields);
    let nested = fields.filter_map(|field| match field.kind {
        Kind::Message(message) => Some(message),
        _ => None,
    });
    let mut messages = requests.chain(nested);
    messages.find(|message| message.name.rsplit('.').next() == Some(name))
}

fn accepts(field: &Field, wire_type: WireType) -> bool {
    match field.kind {
        Kind::Text | Kind::Bytes | Kind::Message(_) => wire_type == WireType::LengthDelimited,
        // A list of numbers may be packed.
        _ => {
            wire_type == WireType::Varint || field.is_list && wire_type == WireType::LengthDelimited
        }
    }
}

/// Appends the known fields of `message` that have the right wire type, in one pass.
fn copy_valid_fields(
    schema: &schema::Message,
    mut message: &[u8],
    depth: u32,
    into: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    while !message.is_empty() {
        let start = message;
        let (number, wire_type) = decode_key(&mut message)?;
        let mut content = message;
        skip_field(wire_type, number, &mut message, DecodeContext::default())?;
        let Some(field) = schema
            .field(number)
            .filter(|field| accepts(field, wire_type))
        else {
            continue;
        };
        let (Kind::Message(nested), 1..) = (field.kind, depth) else {
            into.extend_from_slice(&start[..start.len() - message.len()]);
            continue;
        };
        let length_at = into.len() + start.len() - content.len();
        decode_varint(&mut content)?;
        into.extend_from_slice(&start[..start.len() - content.len()]);
        let content_at = into.len();
        copy_valid_fields(
            nested,
            &content[..content.len() - message.len()],
            depth - 1,
            into,
        )?;
        let length = into.len() - content_at;
        overwrite_varint(length, &mut into[length_at..content_at]);
    }
    Ok(())
}

/// Overwrites a varint with a value that is not larger, padded to the same width.
fn overwrite_varint(mut value: usize, varint: &mut [u8]) {
    for byte in varint {
        *byte = *byte & 0x80 | (value & 0x7f) as u8;
        value >>= 7;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::grpc::Code;
    use reeve_api::etcdserverpb::{
        PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
    };

    fn put(key: &'static [u8]) -> PutRequest {
        PutRequest {
            key: Bytes::from_static(key),
            ..PutRequest::default()
        }
    }

    fn wrap(key: &[u8], content: &[u8]) -> Vec<u8> {
        let mut field = key.to_vec();
        prost::encoding::encode_varint(content.len() as u64, &mut field);
        field.extend_from_slice(content);
        field
    }

    #[test]
    fn skipping_fields_updates_the_length_of_a_nested_message() {
        let inner = [[0x10, 7].repeat(20_000), put(b"kept").encode_to_vec()].concat();
        let decoded: RequestOp = decode(wrap(&[0x12], &inner).into()).unwrap();
        assert_eq!(decoded.request, Some(Request::RequestPut(put(b"kept"))));
    }

    #[test]
    fn a_field_with_the_wrong_wire_type_is_skipped() {
        // Field 1 (the key) as a 64-bit number, then a valid value, then the lease as a string.
        let message = b"\x09\x01\x02\x03\x04\x05\x06\x07\x08\x12\x01v\x1a\x02no";
        let request: PutRequest = decode(Bytes::from_static(message)).unwrap();
        let expected = PutRequest {
            value: Bytes::from_static(b"v"),
            ..PutRequest::default()
        };
        assert_eq!(request, expected);
    }

    #[test]
    fn valid_fields_of_a_nested_message_are_kept() {
        let operation = RequestOp {
            request: Some(Request::RequestPut(put(b"kept"))),
        };
        let transaction = TxnRequest {
            success: vec![operation],
            ..TxnRequest::default()
        };
        let encoded = transaction.encode_to_vec();
        // The value of the put, field 2, as a number: success { request_put { key, value } }.
        let inner = [put(b"kept").encode_to_vec(), vec![0x10, 7]].concat();
        let message = wrap(&[0x12], &wrap(&[0x12], &inner));
        assert_ne!(message, encoded);
        let decoded: TxnRequest = decode(Bytes::from(message)).unwrap();
        assert_eq!(decoded, transaction);
    }

    #[test]
    fn other_errors_are_reported() {
        for fault in [&b"\x0a\x05abc"[..], b"\x02\x01a", b"\x1a\x01a\x0a\x05abc"] {
            let refused = decode::<RangeRequest>(Bytes::copy_from_slice(fault)).unwrap_err();
            assert_eq!(refused.code, Code::Internal, "{fault:?}");
            let text = "grpc: error unmarshalling request: ";
            assert!(refused.message.starts_with(text), "{refused:?}");
        }
    }

    /// Decoding terminates on any input, and accepts everything that prost accepts.
    #[test]
    fn random_bytes_are_decoded_or_refused() {
        let mut random = reeve_testing::random::Random::new(1);
        for _ in 0..20_000 {
            let bytes: Vec<u8> = (0..24)
                .map(|_| {
                    // Small numbers are more likely to be valid tags and lengths.
                    let end = *random.pick(&[32, 256]);
                    random.below(end) as u8
                })
                .collect();
            let lenient = decode::<TxnRequest>(Bytes::from(bytes.clone()));
            if let Ok(strict) = TxnRequest::decode(bytes.as_slice()) {
                assert_eq!(lenient, Ok(strict));
            }
        }
    }
}
