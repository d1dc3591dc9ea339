//! Faults of the leader that do not end. The other members must serve, and the faulty one must say that it cannot.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, lease_methods, watch_methods};
use reeve_api::health::health_check_response::ServingStatus;
use reeve_api::health::{HealthCheckRequest, HealthCheckResponse, health_methods};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tonic::{Code, Status, Streaming};

use super::RECOVERY_TIMEOUT;
use super::volume::{Frozen, Volume};
use crate::members::{Cluster, Plan};
use crate::network::Rule;
use reeve_testing::grpc::{Client, decode};
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::incompressible;
use reeve_testing::{notice, report_figures, run, scheduler, wait_until};

const LEADER: usize = 0;
const PUT_INTERVAL: Duration = Duration::from_millis(20);
const VALUE_BYTES: usize = 40_000;
const PUT_TIMEOUT: Duration = Duration::from_secs(5);
const SHARED_STALL: Duration = Duration::from_secs(8);
const BENCHMARK_TIME: Duration = Duration::from_secs(30);
/// Shorter than a transfer plus the request timeout, so that waiting for that timeout loses the lease.
const TTL: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The leader's data volume hangs. Its WAL is on another volume.
    DataVolume,
    /// The leader's only volume hangs.
    Volume,
    /// The volumes of all members hang, and the leader's stays hung.
    SharedStall,
    /// The leader's large packets are dropped.
    LargePackets,
}

/// A cluster whose member [`LEADER`] leads.
struct Setup {
    cluster: Cluster,
    volumes: Vec<Volume>,
    fault: Fault,
}

/// The times at which puts through the other members have succeeded.
struct Writes {
    started_at: Instant,
    succeeded_at: Vec<Instant>,
    /// The number of those that were committed by another leader.
    after_failover: usize,
}

impl Writes {
    fn longest_pause(&self) -> Duration {
        let times = [
            &[self.started_at],
            &self.succeeded_at[..],
            &[Instant::now()],
        ]
        .concat();
        let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
        pauses.max().unwrap_or_default()
    }
}

impl Setup {
    fn start(test: &str, program: PathBuf, fault: Fault) -> Option<Setup> {
        let count = match fault {
            Fault::DataVolume | Fault::Volume => 1,
            Fault::SharedStall => 3,
            Fault::LargePackets => 0,
        };
        let volumes: Option<Vec<Volume>> = (0..count).map(|_| Volume::mount(test)).collect();
        let volumes = volumes?;
        let mut plan = Plan::new(3).program(program);
        plan.through_network = fault == Fault::LargePackets;
        let mut cluster = plan.start_with(|member, launch| {
            let Some(volume) = volumes.get(member) else {
                return launch;
            };
            let wal = format!("--wal-dir={}", launch.folder().join("wal").display());
            let launch = launch.data_dir(volume.path().join("data"));
            if fault == Fault::DataVolume {
                launch.argument(wal)
            } else {
                launch
            }
        });
        cluster.make_leader(LEADER);
        Some(Setup {
            cluster,
            volumes,
            fault,
        })
    }

    /// Injects the fault. A volume stays frozen until the result is dropped.
    fn inject(&self) -> Option<Frozen<'_>> {
        let mut frozen: Vec<Frozen<'_>> = self.volumes.iter().map(Volume::freeze).collect();
        if self.fault == Fault::SharedStall {
            self.write(SHARED_STALL, |_| false);
        } else if self.fault == Fault::LargePackets {
            (1..3).for_each(|to| (self.cluster.network()).set(LEADER, to, Rule::SmallPackets));
        }
        frozen.truncate(1);
        frozen.pop()
    }

    /// Writes through the other members at a fixed rate, for `limit` or until `is_done`.
    fn write(&self, limit: Duration, is_done: impl Fn(&Writes) -> bool) -> Writes {
        let (endpoints, value) = (self.cluster.endpoints(), incompressible(VALUE_BYTES));
        let value = Arc::new(value);
        let mut writes = Writes {
            started_at: Instant::now(),
            succeeded_at: Vec::new(),
            after_failover: 0,
        };
        run(async {
            let first = Client::connect(&endpoints[1]).await;
            let clients = [first, Client::connect(&endpoints[2]).await];
            let mut puts = JoinSet::new();
            for (number, client) in clients.iter().cycle().enumerate() {
                let (mut client, key) = (client.clone(), format!("key {number}"));
                let value = Arc::clone(&value);
                puts.spawn(timeout(PUT_TIMEOUT, async move {
                    client.put(key.as_bytes(), &value).await?;
                    let (path, request) = (pb::maintenance_methods::STATUS, pb::StatusRequest {});
                    let status: pb::StatusResponse = client.call(path, &request).await?;
                    let id = status.header.map(|header| header.member_id);
                    Ok::<_, Status>(id == Some(status.leader))
                }));
                sleep(PUT_INTERVAL).await;
                while let Some(outcome) = puts.try_join_next() {
                    if let Ok(Ok(is_leader)) = outcome.expect("the task panicked") {
                        writes.succeeded_at.push(Instant::now());
                        writes.after_failover += usize::from(is_leader);
                    }
                }
                if writes.started_at.elapsed() > limit || is_done(&writes) {
                    break;
                }
            }
        });
        writes
    }

    fn probe(&self, path: &str) -> (u16, String) {
        let endpoint = self.cluster.members[LEADER].endpoint();
        let response = Http::connect(&endpoint).request("GET", path, &[], "");
        (response.status, response.body)
    }

    fn await_log(&self, member: usize, text: &str) {
        let has_text = |lines: &[String]| lines.iter().any(|line| line.contains(text));
        let stderr = &self.cluster.members[member].stderr;
        let is_logged = stderr.wait(RECOVERY_TIMEOUT, |lines| has_text(lines));
        assert!(is_logged, "timed out: no log line has {text:?}");
    }
}

#[test]
fn the_others_serve_while_the_leaders_data_volume_hangs() {
    let _permit = scheduler::shared();
    let test = "the_others_serve_while_the_leaders_data_volume_hangs";
    if !programs::only_for_reeve(test) {
        return;
    }
    let Some(setup) = Setup::start(test, programs::under_test(), Fault::DataVolume) else {
        return;
    };
    let frozen = setup.inject();
    let is_done = |writes: &Writes| writes.after_failover >= 20;
    let writes = setup.write(RECOVERY_TIMEOUT, is_done);
    assert!(is_done(&writes), "timed out: no other member took over");
    let pause = writes.longest_pause();
    notice(&format!("{test}: writes paused for {pause:?}"));

    // The writes go on, because a member that can apply every entry without its hung volume is not stalled.
    let says_why = || setup.probe("/readyz").1.contains("the page file");
    setup.write(RECOVERY_TIMEOUT, |_| says_why());
    assert!(says_why(), "{:?}", setup.probe("/readyz"));
    setup.await_log(LEADER, "this member is stalled");
    let metrics = setup.probe("/metrics").1;
    assert!(metrics.contains("\nreeve_server_stalled 1"));
    for path in ["/readyz", "/health"] {
        let (status, body) = setup.probe(path);
        assert!(status == 503, "{path}: {body}");
    }
    for path in ["/livez", "/health?serializable=true"] {
        assert_eq!(setup.probe(path).0, 200, "{path}");
    }

    drop(frozen);
    let is_ready = || setup.probe("/readyz").0 == 200;
    wait_until!(RECOVERY_TIMEOUT, is_ready(), "the member did not return");
}

/// Opens a stream that sends `request` once and then stays open.
async fn open(client: &mut Client, path: &str, request: &impl Message) -> Streaming<Bytes> {
    let requests = tokio_stream::once(Bytes::from(request.encode_to_vec()));
    let stream = client.stream_raw(path, requests.chain(tokio_stream::pending()));
    stream.await.expect("failed to open the stream")
}

/// Renews lease 1, and returns its TTL.
async fn renew(client: &mut Client) -> Result<i64, Status> {
    let request = pb::LeaseKeepAliveRequest { id: 1 };
    let renewed =
        client.call::<pb::LeaseKeepAliveResponse>(lease_methods::LEASE_KEEP_ALIVE, &request);
    Ok(renewed.await?.ttl)
}

#[test]
fn clients_of_a_leader_with_a_hung_volume_move_on_and_keep_their_leases() {
    let _permit = scheduler::exclusive();
    let test = "clients_of_a_leader_with_a_hung_volume_move_on_and_keep_their_leases";
    if !programs::only_for_reeve(test) {
        return;
    }
    let Some(setup) = Setup::start(test, programs::under_test(), Fault::Volume) else {
        return;
    };
    let endpoints = setup.cluster.endpoints();
    run(async {
        let mut faulty = Client::connect(&endpoints[LEADER]).await;
        let mut healthy = Client::connect(&endpoints[1]).await;
        let create = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: Bytes::from("unchanged"),
            ..pb::WatchCreateRequest::default()
        });
        let request_union = Some(create);
        let request = pb::WatchRequest { request_union };
        let mut watch = open(&mut faulty, watch_methods::WATCH, &request).await;
        watch.message().await.expect("the watch must be created");
        let request = tokio_stream::once(HealthCheckRequest::default().encode_to_vec().into());
        let health = faulty.stream_raw(health_methods::WATCH, request).await;
        let mut health = health.expect("failed to watch the health");
        let mut next_health = async || {
            let message = timeout(RECOVERY_TIMEOUT, health.message()).await;
            let message = message.expect("timed out").expect("the stream failed");
            decode::<HealthCheckResponse>("Watch", message.expect("the stream ended")).status()
        };
        assert_eq!(next_health().await, ServingStatus::Serving);
        let ttl = TTL.as_secs().cast_signed();
        let grant = pb::LeaseGrantRequest { id: 1, ttl };
        let granted = faulty.call::<pb::LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant);
        granted.await.expect("the grant failed");

        let revision = faulty.put(b"key", b"value").await.expect("put failed");
        let frozen = setup.inject();
        healthy.put(b"key", b"value").await.expect("put failed");
        let since = Instant::now();
        let error = loop {
            match renew(&mut faulty).await {
                Ok(renewed) => assert_eq!(renewed, ttl),
                Err(error) => break error,
            }
            assert!(since.elapsed() < RECOVERY_TIMEOUT, "timed out: no failover");
            sleep(TTL / 3).await;
        };
        assert_eq!(error.code(), Code::Unavailable);
        assert_eq!(renew(&mut healthy).await.ok(), Some(ttl));
        let progress = timeout(RECOVERY_TIMEOUT, watch.message()).await;
        let progress = progress.expect("timed out").expect("no progress was sent");
        let progress: pb::WatchResponse = decode("Watch", progress.expect("the stream ended"));
        assert!(
            progress
                .header
                .is_some_and(|header| header.revision >= revision)
        );
        let ended = timeout(RECOVERY_TIMEOUT, watch.message()).await;
        let error = ended.expect("timed out").expect_err("the watch must fail");
        assert_eq!(error.code(), Code::Unavailable);
        assert_eq!(next_health().await, ServingStatus::NotServing);
        drop(frozen);
        assert_eq!(next_health().await, ServingStatus::Serving);
    });
}

/// The longest pause of the writes through the healthy members, in milliseconds. A pause that lasts until the end is `null`.
fn pauses(program: &std::path::Path) -> Option<serde_json::Value> {
    let mut pauses = serde_json::Map::new();
    for fault in [
        Fault::DataVolume,
        Fault::Volume,
        Fault::SharedStall,
        Fault::LargePackets,
    ] {
        let setup = Setup::start("permanent_faults_benchmark", program.to_owned(), fault)?;
        let _frozen = setup.inject();
        let writes = setup.write(BENCHMARK_TIME, |_| false);
        let is_recent = |time: &Instant| time.elapsed() < PUT_TIMEOUT;
        let has_resumed = writes.succeeded_at.last().is_some_and(is_recent);
        let pause = has_resumed.then(|| writes.longest_pause().as_millis() as u64);
        pauses.insert(format!("{fault:?}"), pause.into());
    }
    Some(pauses.into())
}

/// Three members with default flags.
#[test]
#[ignore = "a benchmark: run it with REEVE_BIN set to a release build"]
fn permanent_faults_benchmark() {
    let _permit = scheduler::exclusive();
    let reeve = pauses(&programs::under_test());
    let etcd = Oracle::find("permanent_faults_benchmark").and_then(|oracle| pauses(&oracle.etcd()));
    report_figures(&serde_json::json!({ "etcd_ms": etcd, "reeve_ms": reeve }));
}
