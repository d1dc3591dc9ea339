//! What a continuous backup costs the cluster, what it loses in a crash, and how fast it is replayed:
//! `cargo test --release --workspace --test recovery -- --ignored --nocapture benchmark`.

use crate::cluster::{Store, launch, three_members};
use crate::tools::{Archive, Archiver, directory, succeeds};
use reeve_api::etcdserverpb::{PutRequest, PutResponse, kv_methods};
use reeve_client::{Client, Connection};
use reeve_testing::server::Server;
use reeve_testing::{report_figures, run};
use std::cell::RefCell;
use std::time::{Duration, Instant};

const WRITERS: u32 = 32;
const RATE: u32 = 1000;

/// The CPU time of all threads of these servers.
fn cpu_seconds(servers: &[Server]) -> f64 {
    let threads = servers
        .iter()
        .flat_map(|server| std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap());
    let stats = threads
        .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok());
    stats
        .map(|stat| stat.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e9)
        .sum()
}

/// The CPU time of the child processes that have exited.
fn children_cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let ticks = stat
        .rsplit_once(") ")
        .unwrap()
        .1
        .split(' ')
        .skip(13)
        .take(2);
    ticks
        .map(|ticks| ticks.parse::<f64>().unwrap() / 100.0)
        .sum()
}

/// Puts 100-byte values, one per `interval`. Returns each revision with the time of its response.
fn write(server: &Server, count: u32, interval: Duration) -> Vec<(i64, Instant)> {
    let connection = Connection {
        limit: Duration::from_secs(60),
        ..Connection::default()
    };
    let client = Client::new(&connection, &[server.endpoint()]).unwrap();
    let (start, acknowledged) = (Instant::now(), RefCell::new(Vec::new()));
    let writers = (0..WRITERS).map(async |writer| {
        for number in (writer..count).step_by(WRITERS as usize) {
            tokio::time::sleep_until((start + interval * number).into()).await;
            let key = format!("key/{}", number.wrapping_mul(7919) % 10_000).into();
            let request = PutRequest {
                key,
                value: format!("{number:0100}").into(),
                ..PutRequest::default()
            };
            let response: PutResponse = client
                .call_decoded(kv_methods::PUT, &request)
                .await
                .unwrap();
            acknowledged
                .borrow_mut()
                .push((response.header.unwrap().revision, Instant::now()));
        }
    });
    run(futures_util::future::join_all(writers));
    acknowledged.take()
}

fn start_archiver(servers: &[Server], archive: &Archive) -> Archiver {
    let archiver = Archiver::with_defaults(servers, archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    archiver
}

#[test]
#[ignore = "a benchmark"]
fn cpu_cost_and_loss_at_1000_writes_per_second() {
    let (mut servers, mut cpu) = (three_members(), [0.0; 2]);
    let leader = servers
        .iter()
        .position(|server| Store::new(server).is_leader())
        .unwrap_or(0);
    let load =
        |servers: &[Server], count| write(&servers[leader], count, Duration::from_secs(1) / RATE);
    load(&servers, RATE);
    for round in 0..8 {
        let place = directory();
        let _archiver =
            (round % 2 == 1).then(|| start_archiver(&servers, &Archive::at(place.path())));
        let before = cpu_seconds(&servers);
        load(&servers, 3 * RATE);
        cpu[round % 2] += cpu_seconds(&servers) - before;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let archiver = start_archiver(&servers, &archive);
    let acknowledged = load(&servers, 3 * RATE + 400);
    let killed_at = Instant::now();
    servers.iter_mut().for_each(Server::kill);
    drop(archiver);
    let (archived, _) = archive.end().unwrap();
    let lost = acknowledged
        .iter()
        .filter(|(revision, _)| *revision > archived);
    let lost_seconds = lost
        .map(|(_, time)| killed_at - *time)
        .max()
        .unwrap_or_default()
        .as_secs_f64();
    report_figures(
        &serde_json::json!({"cpu_seconds": cpu, "cpu_ratio": cpu[1] / cpu[0], "lost_seconds": lost_seconds}),
    );
}

#[test]
#[ignore = "a benchmark"]
fn replay_rate() {
    let count = 1_000_000;
    let (servers, place) = ([launch().start()], directory());
    let archive = Archive::at(place.path());
    let archiver = start_archiver(&servers, &archive);
    write(&servers[0], count, Duration::ZERO);
    archiver.stop();
    let (started, cpu_before) = (Instant::now(), children_cpu_seconds());
    succeeds(archive.restore_command(&launch(), &[]));
    let rate = f64::from(count) / started.elapsed().as_secs_f64();
    let per_cpu_second = f64::from(count) / (children_cpu_seconds() - cpu_before);
    report_figures(
        &serde_json::json!({"changes_per_second": rate, "per_cpu_second": per_cpu_second, "archive": archive.histories()}),
    );
}
