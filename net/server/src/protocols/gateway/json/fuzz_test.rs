//! Fuzzes the JSON conversion with arbitrary bytes, both as JSON requests and as protobuf responses.

use super::{Progress, Scanner, to_json, to_protobuf};
use crate::fuzz;
use prost::Message;
use reeve_api::{etcdserverpb::TxnRequest, schema};

#[test]
fn fuzz_json_request() {
    let seeds = [
        r#"{"compare":[{"key":"YQ==","target":"VALUE","result":2,"value":"","range_end":"AA"}]}"#,
        r#" {"success":[{"request_put":{"key":"YQ","value":"\u0059g==","lease":"1e2"}},{"requestTxn":{}}]}{}"#,
        r#"{"failure":[{"request_range":{"sort_order":"DESCEND","limit":-1.0,"keys_only":true}}],"x":[null,{"y":"\ud83d\ude00"}]}"#,
        "{\"success\":null,\n\"failure\":[]} 1",
    ]
    .map(|text| text.as_bytes().to_vec());
    let descriptor = &schema::ETCDSERVERPB_TXNREQUEST;
    fuzz::run("json request", &seeds, |bytes| {
        let mut scanner = Scanner::new();
        for (at, byte) in bytes.iter().enumerate() {
            let end = match scanner.step(*byte) {
                Err(text) => return 1_000 + text.len() as u64,
                Ok(Progress::Last) => at + 1,
                Ok(Progress::Before) => at,
                Ok(_) => continue,
            };
            let value = bytes[..end].trim_ascii_start();
            return match to_protobuf(value, descriptor) {
                Err(text) => 2_000 + text.len() as u64,
                Ok(message) => {
                    let decoded =
                        TxnRequest::decode(&*message).expect("the output must be valid protobuf");
                    assert_eq!(
                        decoded.encoded_len(),
                        message.len(),
                        "the encoding must be minimal"
                    );
                    let text = to_json(&message, descriptor)
                        .expect("the message must match its descriptor");
                    // Compare the decoded messages rather than their bytes, because the field order may differ.
                    let again =
                        to_protobuf(&text, descriptor).expect("the generated JSON must parse");
                    assert_eq!(TxnRequest::decode(&*again), Ok(decoded));
                    3_000 + message.len() as u64
                }
            };
        }
        0
    });
}

#[test]
fn fuzz_json_response() {
    let seeds = [
        b"\x0a\x03foo\x12\x03bar\x18\x01\x20\x01".to_vec(),
        b"\x12\x08\x0a\x01a\x2a\x03\xff\xfe\x00\x18\x01".to_vec(),
    ];
    fuzz::run("json answer", &seeds, |bytes| {
        match to_json(bytes, &schema::ETCDSERVERPB_RANGERESPONSE) {
            Ok(text) => {
                serde_json::from_slice::<serde_json::Value>(&text)
                    .expect("the output must be valid JSON");
                1 + text.len() as u64
            }
            Err(_) => 0,
        }
    });
}
