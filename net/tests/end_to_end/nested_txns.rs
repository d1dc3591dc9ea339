//! Nested transactions, up to etcd's depth limit.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, kv_methods};

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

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
