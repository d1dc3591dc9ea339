//! Many, large and malformed requests.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use prost::Message as _;
use reeve_api::etcdserverpb::*;
use tokio::task::JoinSet;

use super::fixture::{END, FIRST, Fixture, key, load, scaled, value};
use reeve_testing::grpc::Client;
use reeve_testing::http2::*;
use reeve_testing::run;

/// Puts `count` values at once, spread over `connections`.
async fn burst(fixture: &Fixture, connections: u64, count: u64, bytes: usize) {
    let mut puts = JoinSet::new();
    let value = value(0, bytes);
    for connection in 0..connections {
        let client = fixture.client().await;
        for number in (connection..count).step_by(connections as usize) {
            let (mut client, value) = (client.clone(), value.clone());
            puts.spawn(async move { client.put(&key(number), &value).await.expect("put failed") });
        }
    }
    puts.join_all().await;
    let stored = fixture.client().await.count(&FIRST, &END).await;
    assert_eq!(stored.expect("count failed") as u64, count);
}

#[test]
fn a_burst_on_one_connection_is_not_refused() {
    let mut fixture = Fixture::new("burst on one connection");
    fixture.start_bystander(None);
    run(burst(&fixture, 1, scaled(2000).max(2000), 20_000));
    fixture.finish();
}

#[test]
fn a_burst_of_large_puts_on_many_connections_is_not_refused() {
    let mut fixture = Fixture::new("burst on many connections");
    fixture.start_bystander(None);
    run(burst(&fixture, scaled(40), scaled(200).max(60), 1_000_000));
    fixture.finish();
}

#[test]
fn malformed_transactions_do_not_stall_the_server() {
    let mut fixture = Fixture::new("malformed transactions");
    fixture.start_bystander(None);
    run(async {
        let mut calls = JoinSet::new();
        for _ in 0..scaled(4) {
            // One request consists of compares with the wrong wire type, which the server skips. The other consists of empty
            // operations.
            for (field, failure) in [
                ([0x08, 0], None),
                (
                    [0x12, 0],
                    Some("etcdserver: too many operations in txn request"),
                ),
            ] {
                let mut client = fixture.client().await;
                calls.spawn(async move {
                    let outcome = client
                        .call_raw(kv_methods::TXN, field.repeat(700_000).into())
                        .await;
                    assert_eq!(outcome.as_ref().err().map(tonic::Status::message), failure);
                });
            }
        }
        calls.join_all().await;
    });
    fixture.finish();
}

/// Enables authentication, and returns a token.
async fn log_in(client: &mut Client) -> String {
    let root = || "root".to_owned();
    let user = AuthUserAddRequest {
        name: root(),
        password: root(),
        ..Default::default()
    };
    let grant = AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    for (path, request) in [
        (auth_methods::USER_ADD, user.encode_to_vec()),
        (
            auth_methods::ROLE_ADD,
            AuthRoleAddRequest { name: root() }.encode_to_vec(),
        ),
        (auth_methods::USER_GRANT_ROLE, grant.encode_to_vec()),
        (auth_methods::AUTH_ENABLE, Vec::new()),
    ] {
        client.call_raw(path, request.into()).await.expect(path);
    }
    let login = AuthenticateRequest {
        name: root(),
        password: root(),
    };
    let response = client
        .call::<AuthenticateResponse>(auth_methods::AUTHENTICATE, &login)
        .await;
    response.expect("authentication failed").token
}

/// A gRPC message with its prefix, compressed with gzip.
fn gzipped(put: &PutRequest) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder
        .write_all(&put.encode_to_vec())
        .expect("compression failed");
    let mut body = message(&encoder.finish().expect("compression failed"));
    body[0] = 1;
    body
}

#[test]
fn compressed_requests_count_at_their_full_size() {
    let mut fixture = Fixture::new("gzip requests that wait");
    let token = run(async { log_in(&mut fixture.client().await).await });
    fixture.start_bystander(Some(token));
    let put = PutRequest {
        key: key(0),
        value: Bytes::from(vec![0; 2_000_000]),
        ..PutRequest::default()
    };
    let body = gzipped(&put);
    // The Raft index in this token is never reached, and the requests must not wait for it.
    let extra_headers = header_block(&[
        ("grpc-encoding", "gzip"),
        ("token", "abcdefghijklmnop.99999999"),
    ]);
    let headers = [call_headers(kv_methods::PUT), extra_headers].concat();
    let mut connections = Vec::new();
    for _ in 0..scaled(10).max(2) * 4 {
        let mut connection = Connection::open(&fixture.server.endpoint());
        // Send as many requests as fit in the connection's flow-control window.
        for stream in (1..50).step_by(2) {
            connection.send(&frame(HEADERS, END_HEADERS, stream, &headers));
            connection.send(&frame(DATA, END_STREAM, stream, &body));
        }
        connection.send(&frame(PING, 0, 0, &[0; 8]));
        connections.push(connection);
    }
    for connection in &mut connections {
        while connection.frame(std::time::Duration::from_secs(60)).0 != PING {}
    }
    let refused = "grpc_server_handled_total{grpc_code=\"Unauthenticated\"";
    fixture.wait_for_metric(refused, |calls| calls >= 25.0 * connections.len() as f64);
    fixture.finish();
}

#[test]
fn a_write_whose_response_would_not_fit_in_memory_is_applied_without_it() {
    let fixture = Fixture::new("delete with 150 MB of prev_kv");
    run(async {
        let mut client = fixture.client().await;
        load(&mut client, 150, 1_000_000).await;
        let delete = DeleteRangeRequest {
            key: FIRST,
            range_end: END,
            prev_kv: true,
        };
        let deleted = client.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &delete);
        let error = deleted.await.expect_err("too large");
        let expected = "etcdserver: the request was applied, but its response exceeds 32 MiB";
        assert_eq!(error.message(), expected);
        assert_eq!(client.count(&FIRST, &END).await.expect("count failed"), 0);
    });
    fixture.finish();
}
