//! Compares the JSON conversion with prost's encoding, and checks the error messages.

use super::{JsonWriter, Progress, Scanner, to_json, to_protobuf};
use bytes::Bytes;
use prost::Message;
use reeve_api::{
    etcdserverpb::{
        Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
        WatchCreateRequest, WatchRequest, compare, request_op, watch_request,
    },
    mvccpb::KeyValue,
    schema,
};

/// Parses `text` in the same two passes as Go: first `encoding/json`, then `protojson`.
fn read<M: Message + Default>(
    text: &str,
    descriptor: &'static schema::Message,
) -> Result<M, String> {
    let mut scanner = Scanner::new();
    let mut end = None;
    for (at, byte) in text.bytes().enumerate() {
        match scanner.step(byte)? {
            Progress::Last => end = Some(at + 1),
            Progress::Before => end = Some(at),
            _ => continue,
        }
        break;
    }
    let value = text.get(..end.unwrap_or(text.len())).unwrap();
    let bytes = to_protobuf(value.trim_start().as_bytes(), descriptor)?;
    Ok(M::decode(bytes.as_slice()).expect("the output must be valid protobuf"))
}

fn put(text: &str) -> Result<PutRequest, String> {
    read(text, &schema::ETCDSERVERPB_PUTREQUEST)
}

#[test]
fn a_string_is_skipped_up_to_its_first_special_byte() {
    let mut scanner = Scanner::new();
    assert_eq!(scanner.skippable(b"true"), 0);
    scanner.step(b'"').unwrap();
    for byte in 0..=u8::MAX {
        let is_special = matches!(byte, 0..0x20 | b'"' | b'\\');
        for position in 0..70 {
            let mut text = [b'a'; 70];
            text[position] = byte;
            assert_eq!(
                scanner.skippable(&text),
                if is_special { position } else { 70 }
            );
        }
    }
    scanner.step(b'\\').unwrap();
    assert_eq!(scanner.skippable(b"n"), 0);
}

#[test]
fn all_json_spellings_of_a_request_are_accepted() {
    let expected = PutRequest {
        key: Bytes::from_static(b"k\xff\xfe?"),
        value: Bytes::from_static(b"v"),
        lease: 123,
        prev_kv: true,
        ..PutRequest::default()
    };
    for text in [
        r#"{"key":"a//+Pw==","value":"dg==","lease":"123","prev_kv":true}"#,
        r#"{"key":"a__-Pw","value":"dg","lease":123,"prevKv":true}"#,
        r#" { "value" : "d\u0067==" , "lease":1.23e2,"prev_kv":true, "key":"a//+Pw" } {"#,
        r#"{"key":"a//+Pw\n","value":"dg","lease":"1230e-1","prevKv":true,"other":[{"a":[]},"]"]}"#,
    ] {
        assert_eq!(put(text), Ok(expected.clone()), "{text}");
    }
    assert_eq!(put("{}"), Ok(PutRequest::default()));
    assert_eq!(
        put(r#"{"key":null,"lease":"0"}"#),
        Ok(PutRequest::default())
    );
}

#[test]
fn nested_messages_get_correct_length_prefixes() {
    let text = r#"{"compare":[{"key":"YQ==","target":"VALUE","result":2,"value":""}],
        "success":[{"request_put":{"key":"YQ==","value":"Yg=="}},{"requestRange":{}}],"failure":[{}]}"#;
    let put = PutRequest {
        key: Bytes::from_static(b"a"),
        value: Bytes::from_static(b"b"),
        ..PutRequest::default()
    };
    let operation = |request| RequestOp {
        request: Some(request),
    };
    let expected = TxnRequest {
        compare: vec![Compare {
            key: Bytes::from_static(b"a"),
            target: compare::CompareTarget::Value as i32,
            result: compare::CompareResult::Less as i32,
            target_union: Some(compare::TargetUnion::Value(Bytes::new())),
            ..Compare::default()
        }],
        success: vec![
            operation(request_op::Request::RequestPut(put)),
            operation(request_op::Request::RequestRange(RangeRequest::default())),
        ],
        failure: vec![RequestOp::default()],
    };
    let descriptor = &schema::ETCDSERVERPB_TXNREQUEST;
    assert_eq!(read(text, descriptor), Ok(expected.clone()));
    // The encoding is also minimal.
    let bytes = to_protobuf(text.as_bytes(), descriptor).unwrap();
    assert_eq!(bytes.len(), expected.encoded_len());
    let filters = r#"{"create_request":{"filters":["NOPUT",1,"UNKNOWN"],"watch_id":"-1"}}"#;
    let create = WatchCreateRequest {
        filters: vec![0, 1],
        watch_id: -1,
        ..WatchCreateRequest::default()
    };
    let expected = WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
    };
    assert_eq!(
        read(filters, &schema::ETCDSERVERPB_WATCHREQUEST),
        Ok(expected)
    );
}

#[test]
fn error_messages_match_go() {
    for (text, expected) in [
        ("x", "invalid character 'x' looking for beginning of value"),
        (
            "{'a'",
            "invalid character '\\'' looking for beginning of object key string",
        ),
        (r#"{"a" 1"#, "invalid character '1' after object key"),
        (
            r#"{"a":1 "b""#,
            "invalid character '\"' after object key:value pair",
        ),
        (
            "{\"a\":tru}",
            "invalid character '}' in literal true (expecting 'e')",
        ),
        ("{\"a\":[1 2]}", "invalid character '2' after array element"),
        (
            "{\"a\":1.}",
            "invalid character '}' after decimal point in numeric literal",
        ),
        (
            "{\"a\":\"\n\"}",
            "invalid character '\\n' in string literal",
        ),
        (
            r#"{"key":1}"#,
            "proto: (line 1:8): invalid value for bytes field key: 1",
        ),
        (
            r#"{"key":"a*"}"#,
            "proto: (line 1:8): invalid value for bytes field key: \"a*\"",
        ),
        (
            r#"{"lease":1.5}"#,
            "proto: (line 1:10): invalid value for int64 field lease: 1.5",
        ),
        (
            "{\n \"lease\":\" 1\"}",
            "proto: (line 2:10): invalid value for int64 field lease: \" 1\"",
        ),
        (
            r#"{"key":"","key":""}"#,
            "proto: (line 1:11): duplicate field \"key\"",
        ),
        ("[]", "proto: syntax error (line 1:1): unexpected token ["),
        (
            "null",
            "proto: syntax error (line 1:1): unexpected token null",
        ),
        (
            r#"{"key":"\ud800\u0041"}"#,
            r#"proto: syntax error (line 1:8): invalid escape code "\\u0041" in string"#,
        ),
        (r#"{"key":"\ud800"}"#, "proto: unexpected EOF"),
    ] {
        assert_eq!(put(text), Err(expected.to_owned()), "{text}");
    }
}

#[test]
fn depth_is_bounded() {
    let nested = |levels: usize| {
        let begin = r#"{"success":[{"request_txn":"#.repeat(levels);
        format!("{begin}{{}}{}", "}]}".repeat(levels))
    };
    let descriptor = &schema::ETCDSERVERPB_TXNREQUEST;
    assert!(read::<TxnRequest>(&nested(40), descriptor).is_ok());
    let refused = read::<TxnRequest>(&nested(200), descriptor).unwrap_err();
    assert_eq!(refused, "proto: exceeded max recursion depth");
    let lists = format!("{{\"x\":{}", "[".repeat(20_000));
    assert_eq!(put(&lists), Err("exceeded max depth".to_owned()));
}

fn range_response() -> RangeResponse {
    let pair = |key: &'static str, lease| KeyValue {
        key: Bytes::from_static(key.as_bytes()),
        create_revision: 2,
        mod_revision: i64::MAX,
        version: 1,
        value: Bytes::from_static(b"\xff\xfe"),
        lease,
    };
    RangeResponse {
        header: Some(ResponseHeader {
            cluster_id: u64::MAX,
            ..ResponseHeader::default()
        }),
        kvs: vec![pair("a", 0), pair("", -1)],
        more: true,
        count: 2,
    }
}

#[test]
fn responses_are_written_whole_and_in_pieces() {
    let descriptor = &schema::ETCDSERVERPB_RANGERESPONSE;
    let message = range_response().encode_to_vec();
    let expected = concat!(
        r#"{"header":{"cluster_id":"18446744073709551615"},"kvs":[{"key":"YQ==","create_revision":"2","#,
        r#""mod_revision":"9223372036854775807","version":"1","value":"//4="},{"create_revision":"2","#,
        r#""mod_revision":"9223372036854775807","version":"1","value":"//4=","lease":"-1"}],"more":true,"count":"2"}"#,
    );
    let text = |text: Vec<u8>| String::from_utf8(text).unwrap();
    assert_eq!(text(to_json(&message, descriptor).unwrap()), expected);
    // The server encodes some responses with the header last.
    let (header, rest) = message.split_at(message[1] as usize + 2);
    let header_last = [rest, header].concat();
    assert_eq!(text(to_json(&header_last, descriptor).unwrap()), expected);
    for size in [1, 2, 7, 64] {
        let (mut writer, mut out) = (JsonWriter::new(descriptor), Vec::new());
        for piece in message.chunks(size) {
            writer.push(piece, &mut out).unwrap();
        }
        writer.finish(&mut out).unwrap();
        assert_eq!(text(out), expected);
    }
    assert_eq!(text(to_json(&[], descriptor).unwrap()), "{}");
    assert!(to_json(&message[..20], descriptor).is_err());
}

#[test]
fn large_nested_messages_and_values_are_converted_while_they_arrive() {
    use reeve_api::etcdserverpb as pb;
    let pair = |bytes: usize| reeve_api::mvccpb::KeyValue {
        key: "key".into(),
        value: (0..=250).cycle().take(bytes).collect(),
        lease: 7,
        ..Default::default()
    };
    let range = pb::RangeResponse {
        kvs: [100_000, 5, 100_001, 100_002].map(pair).into(),
        count: 4,
        ..Default::default()
    };
    let result = pb::ResponseOp {
        response: Some(pb::response_op::Response::ResponseRange(range)),
    };
    let message = prost::Message::encode_to_vec(&pb::TxnResponse {
        responses: vec![result.clone(), result],
        ..Default::default()
    });
    let descriptor = reeve_api::schema::method(pb::kv_methods::TXN)
        .unwrap()
        .response;
    let whole = super::to_json(&message, descriptor).unwrap();
    for size in [1, 1000, 4097] {
        let (mut writer, mut text) = (super::JsonWriter::new(descriptor), Vec::new());
        for piece in message.chunks(size) {
            let before = text.len();
            writer.push(piece, &mut text).unwrap();
            assert!(text.len() - before < 2 * size + 200);
        }
        writer.finish(&mut text).unwrap();
        assert!(text == whole, "pieces of {size} bytes");
    }
    let mut writer = super::JsonWriter::new(descriptor);
    writer.push(&message[..50_000], &mut Vec::new()).unwrap();
    assert!(writer.finish(&mut Vec::new()).is_err());
}
