//! Calls that stay open indefinitely: waiting Campaign and Lock requests, and observers.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use prost::Message as _;
use reeve_api::v3electionpb::election_methods::{CAMPAIGN, OBSERVE, PROCLAIM};
use reeve_api::v3electionpb::*;
use reeve_api::v3lockpb::lock_methods::LOCK;

use super::fixture::{Fixture, begin, next, value};
use reeve_testing::http2::*;
use reeve_testing::run;

const NAME: Bytes = Bytes::from_static(b"election");
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";

fn pool(name: &str) -> String {
    format!("reeve_client_memory_bytes{{pool=\"{name}\"}}")
}

fn campaign(name: Bytes, value: Bytes) -> CampaignRequest {
    CampaignRequest {
        name,
        value,
        lease: 0,
    }
}

/// Sends a gzip-compressed request `count` times on a new connection, and reads no responses.
fn send(fixture: &Fixture, path: &str, request: &impl prost::Message, count: u32) -> Connection {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder
        .write_all(&request.encode_to_vec())
        .expect("compression failed");
    let mut body = message(&encoder.finish().expect("compression failed"));
    body[0] = 1;
    let headers = [
        call_headers(path),
        header_block(&[("grpc-encoding", "gzip")]),
    ]
    .concat();
    let mut connection = Connection::open(&fixture.server.endpoint());
    for stream in (1..2 * count).step_by(2) {
        connection.send(&frame(HEADERS, END_HEADERS, stream, &headers));
        connection.send(&frame(DATA, END_STREAM, stream, &body));
    }
    connection
}

#[test]
fn waiters_hold_no_serving_memory() {
    let fixture = Fixture::new("waiting campaigns and locks");
    for (path, letter) in [(CAMPAIGN, b'c'), (LOCK, b'l')] {
        // Together, the requests exceed the connection's share of the pool. Lock ignores the value as an unknown field.
        let request = campaign(vec![letter; 2000].into(), vec![0; 500_000].into());
        let connection = send(&fixture, path, &request, 13);
        // All requests but the first wait, with two watchers each.
        fixture.wait_for_metric(WATCHERS, |count| count == 24.0);
        assert_eq!(fixture.metric(&pool("serving")), 0.0);
        assert!(fixture.metric(&pool("watchers")) >= 12.0 * 4.0 * 2000.0);
        drop(connection);
        fixture.wait_for_metric(WATCHERS, |count| count == 0.0);
    }
    fixture.finish();
}

#[test]
fn large_requests_of_open_streams_are_limited() {
    let fixture = Fixture::new("streams with large requests");
    let request = LeaderRequest {
        name: vec![b'n'; 2_000_000].into(),
    };
    // A health check request has the same encoding. 50 of them fit in the pool.
    for (path, connections) in [(OBSERVE, 1), ("/grpc.health.v1.Health/Watch", 3)] {
        let rejected = "grpc_server_handled_total{grpc_code=\"Unavailable\"";
        let before = fixture.metric(rejected);
        let open: Vec<_> = (0..connections)
            .map(|_| send(&fixture, path, &request, 18))
            .collect();
        fixture.wait_for_metric(rejected, |count| count >= before + 4.0);
        assert_eq!(fixture.metric(&pool("serving")), 0.0);
        drop(open);
        fixture.wait_for_metric(&pool("watchers"), |bytes| bytes < 1e6);
    }
    fixture.finish();
}

#[test]
fn slow_observers_share_the_values_of_a_leader() {
    let fixture = Fixture::new("slow observers");
    run(async {
        let mut client = fixture.client().await;
        let request = campaign(NAME, value(0, 1_000_000));
        let elected = client.call::<CampaignResponse>(CAMPAIGN, &request).await;
        let leader = elected.expect("campaign failed").leader;
        let observe = LeaderRequest { name: NAME };
        let _slow = send(&fixture, OBSERVE, &observe, 300);
        fixture.wait_for_metric(WATCHERS, |count| count == 300.0);
        let mut observer = fixture.client().await;
        let mut responses = begin(&mut observer, OBSERVE, observe.encode_to_vec().into()).await;
        for number in 0..4 {
            let response: LeaderResponse = next(&mut responses).await;
            assert!(response.header.is_some());
            assert!(response.kv.expect("missing leader").value == value(number, 1_000_000));
            let request = ProclaimRequest {
                leader: leader.clone(),
                value: value(number + 1, 1_000_000),
            };
            let proclaimed = client.call::<ProclaimResponse>(PROCLAIM, &request).await;
            proclaimed.expect("proclaim failed");
        }
        assert!(fixture.metric(&pool("responses")) < 20e6);
    });
    fixture.finish();
}
