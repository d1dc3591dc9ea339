//! Nested transactions, compared with etcd.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;

use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{await_until, run, scheduler};

/// A put nested in `levels` transactions.
fn nested(levels: usize) -> TxnRequest {
    let put = PutRequest {
        key: Bytes::from(format!("{levels} deep")),
        ..PutRequest::default()
    };
    let mut operation = Request::RequestPut(put);
    for _ in 1..levels {
        operation = Request::RequestTxn(txn_with(operation));
    }
    txn_with(operation)
}

fn txn_with(operation: Request) -> TxnRequest {
    TxnRequest {
        success: vec![RequestOp {
            request: Some(operation),
        }],
        ..TxnRequest::default()
    }
}

/// Reports whether the put was applied, or the error. The response is nested too deeply for this client to decode.
async fn nested_put_result(client: &mut Client, levels: usize) -> String {
    let request = Bytes::from(nested(levels).encode_to_vec());
    if let Err(status) = client.call_raw(kv_methods::TXN, request).await {
        return format!("{:?} {}", status.code(), status.message());
    }
    let key = format!("{levels} deep");
    let found = client.get(key.as_bytes()).await.expect("read failed");
    format!("{} put", found.kvs.len())
}

#[test]
fn the_nesting_limit_matches_etcd() {
    let _permit = scheduler::shared();
    const LEVELS: [usize; 8] = [1, 49, 50, 51, 100, 127, 128, 129];
    let fetch = |launch: Launch| {
        let server = launch.start();
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            let mut responses = Vec::new();
            for levels in LEVELS {
                responses.push(nested_put_result(&mut client, levels).await);
            }
            responses
        })
    };
    let actual = fetch(Launch::under_test());
    assert_eq!(actual[4], "1 put");
    if let Some(oracle) = Oracle::find("the_nesting_limit_matches_etcd") {
        assert_eq!(actual, fetch(Launch::program(oracle.etcd())));
    }
}

/// The error messages for a flat and for a nested read of a key of this length. They are empty for a success.
async fn read_errors(client: &mut Client, key_bytes: usize) -> Vec<String> {
    let flat = txn_with(Request::RequestRange(RangeRequest {
        key: vec![b'k'; key_bytes].into(),
        ..RangeRequest::default()
    }));
    let mut errors = Vec::new();
    for txn in [flat.clone(), txn_with(Request::RequestTxn(flat))] {
        let outcome = client.call::<TxnResponse>(kv_methods::TXN, &txn).await;
        let message = outcome.err().map(|status| status.message().to_owned());
        errors.push(message.unwrap_or_default());
    }
    errors
}

#[test]
fn nested_reads_are_refused_and_counted_as_in_etcd() {
    use alarm_request::AlarmAction::{Activate, Deactivate};
    let _permit = scheduler::shared();
    let check = |launch: Launch| {
        let server = launch.start();
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            for (action, alarm, error) in [
                (Activate, AlarmType::Corrupt, "etcdserver: corrupt cluster"),
                (Deactivate, AlarmType::Corrupt, ""),
                (Activate, AlarmType::Nospace, ""),
            ] {
                let request = AlarmRequest {
                    action: action.into(),
                    member_id: 1,
                    alarm: alarm.into(),
                };
                // A new cluster accepts alarms only after it has agreed on a command format.
                let method = maintenance_methods::ALARM;
                await_until!(
                    Duration::from_secs(60),
                    client.call::<AlarmResponse>(method, &request).await.is_ok(),
                    "the alarm request is refused"
                );
                assert_eq!(read_errors(&mut client, 1).await, ["", error]);
            }
            assert_eq!(read_errors(&mut client, 1_500_000).await, ["", ""]);
            let errors = read_errors(&mut client, 1_600_000).await;
            assert_eq!(errors, ["", "etcdserver: request is too large"]);
        });
        let mut http = Http::connect(&server.endpoint());
        let metrics = http.request("GET", "/metrics", &[], "").body;
        let flat_reads = r#"_count{success="true",type="ReadonlyTxn"} 5"#;
        assert!(metrics.contains(flat_reads), "{metrics}");
    };
    check(Launch::under_test());
    if let Some(oracle) = Oracle::find("nested_reads_are_refused_and_counted_as_in_etcd") {
        check(Launch::program(oracle.etcd()));
    }
}
