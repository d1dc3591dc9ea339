//! Measures how long writes pause while the members of an etcd cluster are replaced one at a time, with TLS and authentication.
//!
//! | Variable | Default | Meaning |
//! | --- | --- | --- |
//! | `REEVE_SWITCH_MB` | 2000 | The size of the stored values. The test needs 2.5 times this much disk space per member. |
//! | `REEVE_SWITCH_SECONDS` | 10 | The time from a member's readiness to the next replacement. |

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods, maintenance_methods, request_op::Request};
use reeve_client::{Client, Connection};
use serde_json::Value;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::MissedTickBehavior;

use super::rolling::FORWARDING;
use super::secured::{INITIAL_CHECK, Secured};
use super::{READY, as_reeve, data_flag, oracle, tool};
use crate::members::{Cluster, name};
use reeve_testing::programs::Oracle;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{env_number, grpc, notice, report_figures, run, scheduler};

const QUOTA: &str = "--quota-backend-bytes=68719476736";
const WRITERS_PER_MEMBER: usize = 8;
const MAX_PUTS_PER_SECOND: f64 = 1000.0;

/// A writer reconnects after a timeout. With a short timeout, those TLS handshakes can overload a busy machine.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for the steps that take longer with a larger store.
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);

/// An acknowledged put of a new key.
struct Write {
    key: String,
    revision: i64,
    /// The member that the client was connected to.
    member: usize,
    acknowledged: Instant,
}

/// Stores 10 KB values in a single etcd member, and saves its snapshot. That is cheaper than replicating the values.
fn save_snapshot(oracle: &Oracle, megabytes: u64, path: &str) {
    let etcd = Launch::program(oracle.etcd()).argument(QUOTA);
    let etcd = etcd.argument("--unsafe-no-fsync").start();
    let noise = Bytes::from(Random::new(1).bytes(1_000_000));
    run(async {
        let mut client = grpc::Client::connect(&etcd.endpoint()).await;
        for batch in 0..megabytes {
            let put = |number: usize| pb::RequestOp {
                request: Some(Request::RequestPut(pb::PutRequest {
                    key: format!("stored/{number}/{batch}").into(),
                    value: noise.slice(number * 10_000..(number + 1) * 10_000),
                    ..pb::PutRequest::default()
                })),
            };
            let txn = pb::TxnRequest {
                success: (0..100).map(put).collect(),
                ..pb::TxnRequest::default()
            };
            let response = client.call::<pb::TxnResponse>(kv_methods::TXN, &txn).await;
            response.expect("a transaction");
        }
    });
    let endpoint = format!("--endpoints={}", etcd.endpoint());
    let (succeeded, printed) = tool(&oracle.etcdctl(), &[&endpoint, "snapshot", "save", path]);
    assert!(succeeded, "{printed}");
}

fn restore(etcdutl: &Path, snapshot: &str, launch: &Launch) {
    let config = launch.cluster_config();
    let flags = [
        data_flag(launch.folder()),
        format!("--name={}", config.name),
        format!("--initial-cluster={}", config.initial_cluster),
        format!("--initial-advertise-peer-urls={}", config.peer_url),
    ];
    let mut arguments = vec!["snapshot", "restore", snapshot];
    arguments.extend(flags.iter().map(String::as_str));
    let (succeeded, printed) = tool(etcdutl, &arguments);
    assert!(succeeded, "{printed}");
}

fn connect(connection: &Connection, endpoint: String, limit: Duration) -> Client {
    let connection = Connection {
        limit,
        ..connection.clone()
    };
    Client::new(&connection, &[endpoint]).expect("valid settings")
}

/// Puts new keys through one member until `is_stopped` is set.
async fn write(
    client: Client,
    (writer, member): (usize, usize),
    interval: Duration,
    is_stopped: Arc<AtomicBool>,
) -> Vec<Write> {
    let value = Bytes::from(Random::new(writer as u64).bytes(1000));
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut writes: Vec<Write> = Vec::new();
    for number in (0_u64..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        ticks.tick().await;
        let key = format!("written/{writer}/{number}");
        let request = pb::PutRequest {
            key: key.clone().into(),
            value: value.clone(),
            ..pb::PutRequest::default()
        };
        let response = client.call_decoded::<pb::PutResponse>(kv_methods::PUT, &request);
        let Some(header) = response.await.ok().and_then(|response| response.header) else {
            continue;
        };
        let previous = writes.last().map_or(0, |write| write.revision);
        assert!(header.revision > previous, "the revision went back");
        writes.push(Write {
            key,
            revision: header.revision,
            member,
            acknowledged: Instant::now(),
        });
    }
    writes
}

/// Runs the writers of all members until `is_stopped` is set.
fn write_to_all(
    connection: &Connection,
    endpoints: &[String],
    is_stopped: &Arc<AtomicBool>,
) -> Vec<Write> {
    let count = endpoints.len() * WRITERS_PER_MEMBER;
    let interval = Duration::from_secs_f64(count as f64 / MAX_PUTS_PER_SECOND);
    run(LocalSet::new().run_until(async {
        let mut writers = JoinSet::new();
        for writer in 0..count {
            let member = writer % endpoints.len();
            let client = connect(connection, endpoints[member].clone(), WRITE_TIMEOUT);
            let is_stopped = Arc::clone(is_stopped);
            writers.spawn_local(write(client, (writer, member), interval, is_stopped));
        }
        writers.join_all().await.into_iter().flatten().collect()
    }))
}

/// Replaces each member as a rolling update does: SIGTERM, start Reeve, and wait until it is ready.
fn replace_members(cluster: &mut Cluster) {
    let delay = Duration::from_secs(env_number("REEVE_SWITCH_SECONDS", 10));
    std::thread::sleep(Duration::from_secs(2));
    for (member, server) in cluster.members.iter_mut().enumerate() {
        let started_at = Instant::now();
        server.terminate();
        let stop_time = started_at.elapsed();
        *server = as_reeve(server).argument(INITIAL_CHECK).spawn();
        let is_ready = |line: &String| line.contains(FORWARDING) || line.contains(READY);
        let log = &server.stderr;
        let is_ready = log.wait(STEP_TIMEOUT, |lines| lines.iter().any(is_ready));
        assert!(is_ready, "{}", server.printed());
        let (member, startup_time) = (name(member), started_at.elapsed() - stop_time);
        notice(&format!(
            "{member}: etcd stopped in {stop_time:.2?}, Reeve was ready in {startup_time:.2?}"
        ));
        std::thread::sleep(delay);
    }
}

/// Prints the steps of the migration from the members' logs, in order of time.
fn print_steps(cluster: &Cluster) {
    let mut steps = Vec::new();
    for server in &cluster.members {
        for line in server.stderr.lines_so_far() {
            let line: Value = serde_json::from_str(&line).unwrap_or_default();
            let text = |field: &str| line[field].as_str().unwrap_or_default();
            let is_milestone =
                ["recovered", "ready to serve client requests"].contains(&text("msg"));
            if is_milestone || text("caller").starts_with("switch/") {
                let details = ["took", "bytes", "wal-requests", "reason"].into_iter();
                let details =
                    details.filter_map(|name| Some(format!(" {name}={}", line.get(name)?)));
                let (member, details): (_, String) = (server.name(), details.collect());
                steps.push(format!("{} {member}: {}{details}", text("ts"), text("msg")));
            }
        }
    }
    steps.sort();
    notice(&steps.join("\n"));
}

/// The hash of the history up to `revision`.
fn hash(client: &Client, revision: i64) -> u32 {
    let request = pb::HashKvRequest { revision };
    let response = client.call_decoded(maintenance_methods::HASH_KV, &request);
    let response: pb::HashKvResponse = run(response).expect("a hash");
    response.hash
}

fn assert_has_writes(client: &Client, writes: &[Write]) {
    let request = pb::RangeRequest {
        key: "written/".into(),
        range_end: "written0".into(),
        keys_only: true,
        ..pb::RangeRequest::default()
    };
    let response: pb::RangeResponse =
        run(client.call_decoded(kv_methods::RANGE, &request)).expect("the keys");
    let stored = response.kvs.iter();
    let stored: HashMap<&[u8], i64> = stored.map(|kv| (&kv.key[..], kv.mod_revision)).collect();
    for write in writes {
        let found = stored.get(write.key.as_bytes());
        assert_eq!(found, Some(&write.revision), "{}", write.key);
    }
}

/// The longest time from `started_at` to `ended_at` in which none of these writes was acknowledged.
fn longest_pause<'a>(
    writes: impl Iterator<Item = &'a Write>,
    (started_at, ended_at): (Instant, Instant),
) -> Duration {
    let mut times: Vec<Instant> = writes.map(|write| write.acknowledged).collect();
    times.extend([started_at, ended_at]);
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.max().unwrap_or_default()
}

#[test]
#[ignore = "a benchmark: run it with REEVE_BIN set to a release build"]
fn switch_pause_benchmark() {
    let _permit = scheduler::exclusive();
    let Some(oracle) = oracle("switch_pause_benchmark") else {
        return;
    };
    let megabytes = env_number("REEVE_SWITCH_MB", 2000);
    let secured = Secured::new(3);
    let folder = tempfile::tempdir().expect("a directory");
    let snapshot = folder.path().join("snapshot").display().to_string();
    save_snapshot(&oracle, megabytes, &snapshot);
    let mut cluster = secured.start(&oracle, |launch| {
        restore(&oracle.etcdutl(), &snapshot, &launch);
        launch.argument(QUOTA)
    });
    drop(folder);
    let connection = secured.connection();
    let client = |server: &Server| connect(&connection, server.endpoint(), STEP_TIMEOUT);
    let stored_revision = 1 + megabytes.cast_signed();
    let stored_hash = hash(&client(&cluster.members[0]), stored_revision);

    let (started_at, is_stopped) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let load = (
        connection.clone(),
        cluster.endpoints(),
        Arc::clone(&is_stopped),
    );
    let load = std::thread::spawn(move || write_to_all(&load.0, &load.1, &load.2));
    replace_members(&mut cluster);
    let period = (started_at, Instant::now());
    is_stopped.store(true, Ordering::Relaxed);
    let writes = load.join().expect("the writers' checks pass");
    print_steps(&cluster);

    let mut member_pauses = Vec::new();
    for (member, server) in cluster.members.iter().enumerate() {
        assert_has_writes(&client(server), &writes);
        assert_eq!(hash(&client(server), stored_revision), stored_hash);
        let member_writes = writes.iter().filter(|write| write.member == member);
        member_pauses.push(longest_pause(member_writes, period).as_secs_f64());
    }
    report_figures(&serde_json::json!({
        "writes": writes.len(),
        "pause_seconds": longest_pause(writes.iter(), period).as_secs_f64(),
        "pause_seconds_by_member": member_pauses,
    }));
}
