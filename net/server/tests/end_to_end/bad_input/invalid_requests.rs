//! Requests that are valid HTTP/2 but invalid gRPC or protobuf. They must get etcd's status code, and its message where that is
//! stable.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{PutRequest, RangeRequest, kv_methods};

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

/// An invalid request.
struct InvalidRequest {
    name: &'static str,
    path: &'static str,
    request: Bytes,
    /// Whether to compare the message too. Go's protobuf errors intentionally differ between builds.
    compares_message: bool,
}

fn put(value: usize) -> Bytes {
    let request = PutRequest {
        key: Bytes::from_static(b"key"),
        value: Bytes::from(vec![b'v'; value]),
        ..PutRequest::default()
    };
    Bytes::from(request.encode_to_vec())
}

fn nested_groups(depth: usize) -> Bytes {
    // The start-group tag of field 15, repeated `depth` times.
    Bytes::from(vec![0x7b; depth])
}

fn nested_transactions(depth: usize) -> Bytes {
    let mut inner = Vec::new();
    for _ in 0..depth {
        // RequestOp.request_txn is field 4, TxnRequest.success is field 2.
        let mut operation = vec![0x22];
        prost::encoding::encode_varint(inner.len() as u64, &mut operation);
        operation.extend_from_slice(&inner);
        inner = vec![0x12];
        prost::encoding::encode_varint(operation.len() as u64, &mut inner);
        inner.extend_from_slice(&operation);
    }
    Bytes::from(inner)
}

#[allow(clippy::too_many_lines, reason = "a row for each invalid request")]
fn invalid_requests() -> Vec<InvalidRequest> {
    let call = |name, path, request, compares_message| InvalidRequest {
        name,
        path,
        request,
        compares_message,
    };
    let raw = |bytes: &'static [u8]| Bytes::from_static(bytes);
    vec![
        call("unknown method", "/etcdserverpb.KV/Nothing", raw(b""), true),
        call(
            "unknown service",
            "/nothing.Nothing/Nothing",
            raw(b""),
            true,
        ),
        call("no method", "/etcdserverpb.KV", raw(b""), true),
        call("empty service and method", "//", raw(b""), true),
        call("empty put", kv_methods::PUT, raw(b""), true),
        call("truncated", kv_methods::PUT, raw(b"\x0a\x05abc"), false),
        call(
            "wrong wire type",
            kv_methods::PUT,
            raw(b"\x09\x01\x02\x03\x04\x05\x06\x07\x08"),
            true,
        ),
        call("field zero", kv_methods::PUT, raw(b"\x02\x01a"), false),
        call(
            "unterminated varint",
            kv_methods::RANGE,
            raw(&[0xff; 40]),
            false,
        ),
        call(
            "unmatched end group",
            kv_methods::PUT,
            raw(b"\x0a\x01a\x7c"),
            false,
        ),
        call(
            "unknown field",
            kv_methods::PUT,
            raw(b"\x0a\x01a\xfa\x3f\x03xyz"),
            true,
        ),
        call(
            "deeply nested groups",
            kv_methods::PUT,
            nested_groups(100_000),
            false,
        ),
        call(
            "deeply nested transactions",
            kv_methods::TXN,
            nested_transactions(20_000),
            false,
        ),
        call(
            "bytes in a numeric field",
            kv_methods::RANGE,
            raw(b"\x1a\x01a"),
            true,
        ),
        call("largest value", kv_methods::PUT, put(1_572_864 - 20), true),
        call("value too large", kv_methods::PUT, put(1_572_864), true),
        call(
            "largest message",
            kv_methods::PUT,
            put(2_097_152 - 12),
            true,
        ),
        call("message too large", kv_methods::PUT, put(2_097_152), true),
        call(
            "message far too large",
            kv_methods::PUT,
            put(64 << 20),
            true,
        ),
    ]
}

#[test]
fn invalid_requests_get_etcds_errors() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("invalid_requests_get_etcds_errors");
    let mut server = Launch::under_test().start();
    let etcd = oracle.map(|oracle| Launch::program(oracle.etcd()).start());
    let differences = run(async {
        let mut under_test = Client::connect(&server.endpoint()).await;
        let mut etcd = match &etcd {
            Some(etcd) => Some(Client::connect(&etcd.endpoint()).await),
            None => None,
        };
        let mut differences = Vec::new();
        for call in invalid_requests() {
            let actual = response(&mut under_test, &call).await;
            if let Some(etcd) = &mut etcd {
                let expected = response(etcd, &call).await;
                if expected != actual {
                    differences.push(format!(
                        "{}: etcd {expected:?}, under test {actual:?}",
                        call.name
                    ));
                }
            }
            under_test
                .get(b"key")
                .await
                .expect("the connection must stay usable");
        }
        differences
    });
    assert!(server.is_running(), "{}", server.printed());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    server.assert_log_is_clean();
}

async fn response(client: &mut Client, call: &InvalidRequest) -> (i32, String) {
    match client.call_raw(call.path, call.request.clone()).await {
        Ok(_) => (0, String::new()),
        Err(status) if call.compares_message => {
            (status.code() as i32, status.message().to_string())
        }
        Err(status) => (status.code() as i32, String::new()),
    }
}

#[test]
fn an_invalid_sort_option_is_rejected() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let request = RangeRequest {
            key: Bytes::from_static(b"a"),
            sort_order: 77,
            sort_target: -5,
            ..RangeRequest::default()
        };
        let refused = client
            .call::<reeve_api::etcdserverpb::RangeResponse>(kv_methods::RANGE, &request)
            .await
            .expect_err("an invalid sort option must fail");
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
        assert_eq!(refused.message(), "etcdserver: invalid sort option");
    });
}
