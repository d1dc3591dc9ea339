//! A member without a quorum must return the same error codes and messages as etcd, both to clients that require a leader
//! (`hasleader`) and to others.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, MemberListRequest,
    MoveLeaderRequest, PutRequest, RangeRequest, StatusRequest, StatusResponse, WatchCreateRequest,
    WatchRequest, cluster_methods, kv_methods, lease_methods, maintenance_methods, watch_methods,
};
use reeve_api::health::health_methods;
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::{ports, run, scheduler};

/// Time limit for a member to report that there is no leader.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

const UNARY_METHODS: [&str; 20] = [
    kv_methods::RANGE,
    kv_methods::PUT,
    kv_methods::DELETE_RANGE,
    kv_methods::TXN,
    kv_methods::COMPACT,
    lease_methods::LEASE_GRANT,
    lease_methods::LEASE_REVOKE,
    lease_methods::LEASE_TIME_TO_LIVE,
    lease_methods::LEASE_LEASES,
    cluster_methods::MEMBER_ADD,
    cluster_methods::MEMBER_REMOVE,
    cluster_methods::MEMBER_UPDATE,
    cluster_methods::MEMBER_LIST,
    cluster_methods::MEMBER_PROMOTE,
    maintenance_methods::STATUS,
    maintenance_methods::ALARM,
    maintenance_methods::HASH_KV,
    maintenance_methods::MOVE_LEADER,
    health_methods::CHECK,
    health_methods::LIST,
];

/// A response stream, and the sender that keeps the request stream open.
struct OpenStream {
    name: &'static str,
    requests: Sender<Bytes>,
    responses: Result<Streaming<Bytes>, Status>,
}

impl OpenStream {
    async fn new(
        client: &mut Client,
        name: &'static str,
        path: &str,
        first: Vec<u8>,
    ) -> OpenStream {
        let (requests, receiver) = channel(8);
        let queued = requests.send(Bytes::from(first)).await;
        queued.expect("request failed");
        let responses = client.stream_raw(path, ReceiverStream::new(receiver)).await;
        OpenStream {
            name,
            requests,
            responses,
        }
    }

    /// Skips all messages and returns the stream's final status.
    async fn end(self) -> String {
        let mut responses = match self.responses {
            Ok(responses) => responses,
            Err(status) => return describe(self.name, Err(&status)),
        };
        let end = async {
            loop {
                match responses.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return describe(self.name, Ok(())),
                    Err(status) => return describe(self.name, Err(&status)),
                }
            }
        };
        let ended = timeout(NO_LEADER_TIMEOUT, end).await;
        drop(self.requests);
        ended.unwrap_or_else(|_| format!("{} is still open", self.name))
    }
}

fn describe(name: &str, outcome: Result<(), &Status>) -> String {
    match outcome {
        Ok(()) => format!("{name}: well"),
        Err(status) => format!("{name}: {:?} {}", status.code(), status.message()),
    }
}

fn watch() -> Vec<u8> {
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"key"),
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    WatchRequest { request_union }.encode_to_vec()
}

async fn streams(client: &mut Client, names: [&'static str; 2], lease: i64) -> [OpenStream; 2] {
    let keep_alive = LeaseKeepAliveRequest { id: lease }.encode_to_vec();
    let path = lease_methods::LEASE_KEEP_ALIVE;
    [
        OpenStream::new(client, names[0], watch_methods::WATCH, watch()).await,
        OpenStream::new(client, names[1], path, keep_alive).await,
    ]
}

/// Waits until the member reports that there is no leader.
async fn lose_leader(client: &mut Client) {
    let started_at = Instant::now();
    while started_at.elapsed() < NO_LEADER_TIMEOUT {
        let request = StatusRequest::default();
        let status = client.call(maintenance_methods::STATUS, &request).await;
        if matches!(status, Ok(StatusResponse { leader: 0, .. })) {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
    panic!("timed out: the member still knows a leader");
}

/// Sends the requests that need no leader, without the `hasleader` metadata.
async fn without_require_leader(client: &mut Client) -> Vec<String> {
    let serializable = RangeRequest {
        key: Bytes::from_static(b"key"),
        serializable: true,
        ..RangeRequest::default()
    };
    let requests = [
        (kv_methods::RANGE, serializable.encode_to_vec()),
        (
            cluster_methods::MEMBER_LIST,
            MemberListRequest::default().encode_to_vec(),
        ),
        (maintenance_methods::STATUS, Vec::new()),
        (maintenance_methods::HASH_KV, Vec::new()),
        (
            maintenance_methods::MOVE_LEADER,
            MoveLeaderRequest { target_id: 1 }.encode_to_vec(),
        ),
    ];
    let mut outcomes = Vec::new();
    for (path, request) in requests {
        let response = client.call_raw(path, Bytes::from(request)).await;
        outcomes.push(describe(path, response.as_ref().map(drop)));
    }
    outcomes
}

/// The response of an operational HTTP endpoint.
fn fetch(endpoint: &str, path: &str) -> String {
    Http::connect(endpoint).request("GET", path, &[], "").body
}

/// etcd's alerts interpret heartbeat send failures as a slow leader disk, so heartbeats to a member that is down must not count as
/// failures. Heartbeats that a stall delays do count, so one second without a failure is enough.
async fn assert_no_heartbeat_failures(leader: &str) {
    let failures = || -> u64 {
        let metrics = fetch(leader, "/metrics");
        let name = "etcd_server_heartbeat_send_failures_total ";
        let count = metrics.lines().find_map(|line| line.strip_prefix(name));
        count
            .expect("missing metric")
            .parse()
            .expect("invalid count")
    };
    for _ in 0..10 {
        let before = failures();
        sleep(Duration::from_secs(1)).await;
        if failures() == before {
            return;
        }
    }
    panic!("heartbeat send failures keep rising: {}", failures());
}

/// Kills two of three members and collects the responses of the third.
fn outcomes(program: PathBuf, ports: &[(u16, u16)]) -> Vec<String> {
    let mut cluster = Plan::new(3).program(program).on_ports(ports).start();
    cluster.make_leader(0);
    let endpoint = cluster.members[2].endpoint();
    run(async {
        let mut plain = Client::connect(&endpoint).await;
        plain.put(b"key", b"value").await.expect("put failed");
        let grant = LeaseGrantRequest { ttl: 600, id: 7 };
        let granted = plain.call(lease_methods::LEASE_GRANT, &grant).await;
        let lease: LeaseGrantResponse = granted.expect("lease grant failed");
        let mut requiring_leader = plain.clone().require_leader();
        let before = ["an existing watch", "an existing keepalive"];
        let open_streams = streams(&mut requiring_leader, before, lease.id).await;
        for path in [kv_methods::RANGE, kv_methods::PUT] {
            let put = PutRequest {
                key: Bytes::from_static(b"key"),
                ..PutRequest::default()
            };
            let response = requiring_leader.call_raw(path, Bytes::from(put.encode_to_vec()));
            response.await.expect("the cluster must have a leader");
        }
        cluster.kill(1);
        assert_no_heartbeat_failures(&cluster.members[0].endpoint()).await;
        cluster.kill(0);
        lose_leader(&mut plain).await;

        let mut outcomes = Vec::new();
        for path in UNARY_METHODS {
            let response = requiring_leader.call_raw(path, Bytes::new()).await;
            outcomes.push(describe(path, response.as_ref().map(drop)));
        }
        let now = ["a new watch", "a new keepalive"];
        let new = streams(&mut requiring_leader, now, lease.id).await;
        for stream in new.into_iter().chain(open_streams) {
            outcomes.push(stream.end().await);
        }
        outcomes.extend(without_require_leader(&mut plain).await);
        outcomes.push(fetch(&endpoint, "/readyz/linearizable_read"));
        outcomes
    })
}

#[test]
fn require_leader_requests_fail_without_a_leader() {
    let test = "require_leader_requests_fail_without_a_leader";
    let _permit = scheduler::shared();
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (ports::free(), ports::free())).collect();
    let actual = outcomes(programs::under_test(), &ports);
    let refusal = "Unavailable etcdserver: no leader";
    let requiring_leader = &actual[..UNARY_METHODS.len() + 4];
    let answered: Vec<&String> = requiring_leader
        .iter()
        .filter(|outcome| !outcome.ends_with(refusal))
        .collect();
    assert!(answered.is_empty(), "{answered:#?}");
    if let Some(oracle) = Oracle::find(test) {
        assert_eq!(outcomes(oracle.etcd(), &ports), actual);
    }
}
