//! Many leases on one keepalive stream, with latency between the members, and their expiry and checkpoints.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use crate::members::Plan;
use crate::proxy;
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::http2::{self, frame};
use reeve_testing::server::Launch;
use reeve_testing::{notice, programs, run, scheduler, tier, wait_until};

const TTL: Duration = Duration::from_secs(10);
/// Leases that are granted concurrently.
const GRANTS_AT_ONCE: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(120);

/// How renewals are sent.
enum Renewer {
    Grpc(UnboundedSender<Bytes>, Box<Streaming<Bytes>>),
    /// One request of the JSON gateway per round, with a stream of renewals as its body.
    Gateway(String),
}

impl Renewer {
    async fn grpc(endpoint: &str) -> Renewer {
        let (sender, receiver) = unbounded_channel();
        // A server may hold back the response headers until its first message.
        sender.send(Bytes::new()).expect("the channel is closed");
        let mut client = Client::connect(endpoint).await;
        let requests = UnboundedReceiverStream::new(receiver);
        let stream = client.stream_raw(lease_methods::LEASE_KEEP_ALIVE, requests);
        let mut responses = stream.await.expect("failed to open the stream");
        responses.message().await.expect("no valid response");
        Renewer::Grpc(sender, Box::new(responses))
    }

    /// Sends all renewals without waiting, as clientv3 does, and expects every lease to be alive, in request order.
    async fn renew(&mut self, ids: Vec<i64>) {
        let ttl = TTL.as_secs().cast_signed();
        match self {
            Renewer::Grpc(sender, responses) => {
                for &id in &ids {
                    let request = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
                    sender
                        .send(request.into())
                        .expect("the stream must be open");
                }
                for id in ids {
                    let message = responses.message().await.expect("no valid response");
                    let response = pb::LeaseKeepAliveResponse::decode(
                        message.expect("the stream must be open"),
                    );
                    let response = response.expect("invalid response");
                    assert_eq!((response.id, response.ttl), (id, ttl));
                }
            }
            Renewer::Gateway(_) if ids.is_empty() => {}
            Renewer::Gateway(endpoint) => {
                let requests = ids.iter().map(|id| format!(r#"{{"ID":"{id}"}}"#));
                let (body, mut http) = (requests.collect::<String>(), Http::connect(endpoint));
                let post = move || http.request("POST", "/v3/lease/keepalive", &[], &body);
                let response = spawn_blocking(post).await.expect("no valid response");
                assert_eq!(response.body.lines().count(), ids.len());
                for (line, id) in response.body.lines().zip(ids) {
                    let expected = format!(r#""ID":"{id}","TTL":"{ttl}""#);
                    assert!(line.contains(&expected), "{line} for lease {id}");
                }
            }
        }
    }
}

async fn grant_with_key(mut client: Client, id: i64, ttl: Duration) -> i64 {
    let ttl = ttl.as_secs().cast_signed();
    let grant = pb::LeaseGrantRequest { ttl, id }.encode_to_vec();
    let granted = client.call_raw(lease_methods::LEASE_GRANT, grant.into());
    granted.await.expect("lease grant failed");
    let put = pb::PutRequest {
        key: format!("leased/{id}").into(),
        lease: id,
        ..Default::default()
    };
    let put = client.call_raw(kv_methods::PUT, put.encode_to_vec().into());
    put.await.expect("put failed");
    id
}

/// Grants leases with one key each and renews them three times per TTL, until `duration` after the last grant. Returns when
/// the last round of renewals has been answered.
async fn hold_leases(client: &Client, mut renewer: Renewer, count: i64, duration: Duration) {
    let (granted, end) = (RefCell::new(Vec::new()), Cell::new(None));
    let granting = async {
        let (mut ids, mut grants) = (1..=count, JoinSet::new());
        loop {
            for id in ids.by_ref().take(GRANTS_AT_ONCE - grants.len()) {
                grants.spawn(grant_with_key(client.clone(), id, TTL));
            }
            let Some(id) = grants.join_next().await else {
                break;
            };
            granted.borrow_mut().push(id.expect("lease grant failed"));
        }
        end.set(Some(Instant::now() + duration));
    };
    let renewing = async {
        let mut slowest = Duration::ZERO;
        loop {
            let (start, ids) = (Instant::now(), granted.borrow().clone());
            let is_last = end.get().is_some_and(|end| start >= end);
            renewer.renew(ids).await;
            slowest = slowest.max(start.elapsed());
            if is_last {
                return notice(&format!(
                    "{count} leases: the slowest round of renewals took {slowest:.1?}"
                ));
            }
            sleep_until((start + TTL / 3).into()).await;
        }
    };
    tokio::join!(granting, renewing);
}

async fn leased_keys(client: &mut Client) -> i64 {
    client
        .count(b"leased/", b"leased0")
        .await
        .expect("count failed")
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    ProxyAtFollower,
    GatewayAtFollower,
}

fn leases_survive(route: Route, latency_ms: u64, count: i64) {
    let duration = TTL * tier::size(1, 1, 3) + Duration::from_secs(1);
    let mut cluster = Plan::new(3).latency_ms(latency_ms).start();
    let member = cluster.follower();
    let endpoint = cluster.members[member].endpoint();
    let proxy = (route == Route::ProxyAtFollower).then(|| proxy::start(&endpoint));
    run(async {
        let renewer = match &proxy {
            Some((_, proxy)) => Renewer::grpc(proxy).await,
            None => Renewer::Gateway(endpoint.clone()),
        };
        let mut client = Client::connect(&endpoint).await;
        hold_leases(&client, renewer, count, duration).await;
        assert_eq!(leased_keys(&mut client).await, count);
    });
}

#[test]
fn one_stream_keeps_many_leases_alive_through_the_proxy() {
    let _permit = scheduler::shared();
    leases_survive(Route::ProxyAtFollower, 30, 1000);
}

#[test]
fn one_stream_keeps_many_leases_alive_through_the_gateway() {
    let _permit = scheduler::shared();
    leases_survive(Route::GatewayAtFollower, 30, 1000);
}

/// Sends many renewals on one stream, and reads the responses only after the member has sent them all. Rust's h2
/// library, which the test client uses, closes the connection if about 12,000 small DATA frames are unread.
fn responses_may_stay_unread(uses_proxy: bool) {
    const RENEWALS: i64 = 40_000;
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    let proxy = uses_proxy.then(|| proxy::start(&server.endpoint()));
    let endpoint = proxy
        .as_ref()
        .map_or(server.endpoint(), |(_, endpoint)| endpoint.clone());
    run(async {
        let Renewer::Grpc(sender, mut responses) = Renewer::grpc(&endpoint).await else {
            unreachable!("expected a gRPC stream");
        };
        for id in 1..=RENEWALS {
            let request = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
            sender
                .send(request.into())
                .expect("the stream must be open");
        }
        let started_at = Instant::now();
        while renewals_answered(&server.endpoint()) < RENEWALS {
            assert!(!sender.is_closed(), "the stream has ended");
            assert!(
                started_at.elapsed() < TIMEOUT,
                "timed out: the stream has stalled"
            );
            sleep(Duration::from_millis(100)).await;
        }
        for id in 1..=RENEWALS {
            let message = responses.message().await.expect("no valid response");
            let response =
                pb::LeaseKeepAliveResponse::decode(message.expect("the stream must be open"));
            assert_eq!(response.expect("invalid response").id, id);
        }
    });
}

fn renewals_answered(endpoint: &str) -> i64 {
    let metrics = Http::connect(endpoint)
        .request("GET", "/metrics", &[], "")
        .body;
    let name = r#"grpc_server_msg_sent_total{grpc_method="LeaseKeepAlive""#;
    let line = metrics.lines().find(|line| line.starts_with(name));
    let count = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    count.unwrap_or(0)
}

#[test]
fn a_rust_client_may_leave_many_renewals_unread() {
    responses_may_stay_unread(false);
}

#[test]
fn a_rust_client_of_the_proxy_may_leave_many_renewals_unread() {
    responses_may_stay_unread(true);
}

/// Go clients send each renewal in its own DATA frame.
#[test]
fn the_proxy_accepts_a_window_full_of_small_frames() {
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    let (_proxy, endpoint) = proxy::start(&server.endpoint());
    let mut connection = http2::Connection::open(&endpoint);
    // This client accepts no responses, so the proxy soon stops taking requests from the stream.
    connection.send(&frame(http2::SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
    while connection.frame(TIMEOUT).0 != http2::WINDOW_UPDATE {}
    let headers = http2::call_headers(lease_methods::LEASE_KEEP_ALIVE);
    let mut frames = frame(http2::SETTINGS, 1, 0, &[]);
    frames.extend(frame(http2::HEADERS, http2::END_HEADERS, 1, &headers));
    let renewal = http2::message(&pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
    frames.extend(frame(http2::DATA, 0, 1, &renewal).repeat((256 << 10) / renewal.len()));
    frames.extend(frame(http2::PING, 0, 0, &[0; 8]));
    assert!(connection.send(&frames));
    while connection.frame(TIMEOUT).0 != http2::PING {}
}

/// Grants leases with one key each, and returns the time at which they expire, give or take a second. Renewing them instead would
/// spread their deadlines over the many seconds that a debug client needs for one round.
async fn grant_expiring_together(client: &Client, count: i64) -> Instant {
    let deadline = Instant::now() + TTL + Duration::from_millis(count.unsigned_abs());
    let (mut ids, mut grants) = (1..=count, JoinSet::new());
    loop {
        let ttl = deadline - Instant::now();
        assert!(
            ttl > TTL / 2,
            "timed out: granting the leases took too long"
        );
        for id in ids.by_ref().take(GRANTS_AT_ONCE - grants.len()) {
            grants.spawn(grant_with_key(client.clone(), id, ttl));
        }
        match grants.join_next().await {
            Some(granted) => granted.expect("lease grant failed"),
            None => return deadline,
        };
    }
}

/// Prints the delay between the expiry of the leases and the deletion of the last key, and the latency of the slowest concurrent
/// put.
#[test]
#[ignore = "a benchmark: run it with REEVE_BIN set to a release build"]
fn lease_expiry_benchmark() {
    let _permit = scheduler::exclusive();
    let count = 100_000;
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let endpoint = cluster.members[leader].endpoint();
    run(async {
        let mut client = Client::connect(&endpoint).await;
        let deadline = grant_expiring_together(&client, count).await;
        assert_eq!(leased_keys(&mut client).await, count);
        let (is_done, mut writer) = (Cell::new(false), client.clone());
        let writing = async {
            let mut slowest = Duration::ZERO;
            while !is_done.get() {
                let start = Instant::now();
                writer.put(b"other", b"value").await.expect("put failed");
                slowest = slowest.max(start.elapsed());
            }
            slowest
        };
        let waiting = async {
            sleep_until(deadline.into()).await;
            while leased_keys(&mut client).await > 0 {
                assert!(
                    deadline.elapsed() < TIMEOUT,
                    "timed out: leased keys did not expire"
                );
                sleep(Duration::from_millis(100)).await;
            }
            is_done.set(true);
            deadline.elapsed()
        };
        let (slowest, late) = tokio::join!(writing, waiting);
        notice(&format!(
            "{count} leases were gone {late:.2?} after their deadline; slowest other put: {slowest:.1?}"
        ));
    });
}

#[test]
fn a_lease_keeps_its_checkpoints_through_a_kill() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_lease_keeps_its_checkpoints_through_a_kill") {
        return;
    }
    let flags = [
        "--experimental-enable-lease-checkpoint",
        "--experimental-enable-lease-checkpoint-persist",
    ];
    let mut server = Launch::under_test().arguments(&flags).start();
    let (id, ttl) = (7, Duration::from_secs(3600));
    run(async { grant_with_key(Client::connect(&server.endpoint()).await, id, ttl).await });
    // In the term of its grant, a lease would get its first checkpoint only after a minute.
    server.kill();
    server.restart();

    // Each checkpoint takes at least a second off the lease. A new leader adds an election timeout.
    let checkpoints = || {
        let metrics = Http::connect(&server.endpoint()).request("GET", "/metrics", &[], "");
        let name = "etcd_server_apply_duration_seconds_count";
        let samples = reeve_doctor::metrics::lines(&metrics.body, name);
        let counts = samples.filter(|(labels, _)| labels.contains("LeaseCheckpoint"));
        counts.map(|(_, count)| count).sum::<f64>()
    };
    wait_until!(TIMEOUT, checkpoints() >= 4.0, "no checkpoints");
    server.kill();
    server.restart();

    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let left: pb::LeaseTimeToLiveResponse = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let response = client.call(lease_methods::LEASE_TIME_TO_LIVE, &request);
        response.await.expect("failed to read the TTL")
    });
    assert!((3300..3598).contains(&left.ttl), "{left:?}");
}
