//! Compares the reported figures with known answers: etcd's own counters, planted delays, and samples in virtual time.
//!
//! A busy host only lengthens real times, so their upper bounds are other times of the same run.

use std::process::Command;
use std::time::Instant;

use reeve_bench::clock::SECOND;
use reeve_bench::collector::Collector;
use reeve_bench::meter::{Meter, Report, Schedule};
use reeve_bench::process::ProcessSample;
use reeve_bench::result::{Latency, RunResult};
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use serde_json::Value;

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault, PUT_DURATION, STALL};
use crate::run::errors;

const PUTS: &str = "etcd_mvcc_put_total";
const RANGES: &str = "etcd_mvcc_range_total";
const EVENTS: &str = "etcd_debugging_mvcc_events_total";
const GRANTS: &str = "etcd_debugging_lease_granted_total";

pub(crate) const WATCHED_MIX: &str =
    "operation = [{action = 'put'}, {action = 'txn-put'}, {action = 'get'}]
watch = [{key-prefix = 'bench/', watchers = 10}]";

/// Runs `line` in a directory that has the file `mix`, and returns the JSON and the messages.
#[track_caller]
pub(crate) fn run(line: &str, mix: &str, code: i32) -> (Value, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("mix"), mix).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-bench"));
    command
        .args(line.split_whitespace())
        .args(["--json=json", "--dial-timeout=60s"]);
    let output = command.current_dir(&directory).output().unwrap();

    let text = errors(&output) + &String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    let json = std::fs::read(directory.path().join("json")).unwrap_or(b"null".into());
    (serde_json::from_slice(&json).unwrap(), text)
}

#[track_caller]
fn measure(endpoint: &str, line: &str, mix: &str) -> RunResult {
    let (json, _) = run(
        &format!("{line} --endpoints={endpoint} --min-rate=0"),
        mix,
        0,
    );
    let result: RunResult = serde_json::from_value(json).unwrap();
    assert!(result.errors.is_empty(), "{line}: {:?}", result.errors);
    result
}

fn increase(result: &RunResult, metric: &str) -> f64 {
    let change = result.metrics[0].get(metric);
    change.map_or(0.0, |change| change.after - change.before)
}

/// A workload, a counter of etcd, the operations that it counts, and those by which the CPU time is divided.
#[rustfmt::skip]
const WORKLOADS: [(&str, &str, &[usize], &[usize]); 24] = [
    ("put", PUTS, &[0], &[0]),
    ("get", RANGES, &[0], &[0]),
    ("range bench/ --prefix", RANGES, &[0], &[0]),
    ("pages --limit=7", RANGES, &[0], &[0]),
    ("delete --sequential-keys", "etcd_mvcc_delete_total", &[0], &[0]),
    ("txn-put --txn-ops=3", PUTS, &[0, 0, 0], &[0]),
    ("txn-mixed", PUTS, &[1], &[0, 1]),
    ("cas --sequential-keys", PUTS, &[0], &[0]),
    ("watch --watch-conns=2 --streams=2", EVENTS, &[1], &[1]),
    ("watch-latency", EVENTS, &[1], &[0]),
    ("lease-grant", GRANTS, &[0], &[0]),
    ("lease-keepalive", "etcd_debugging_lease_renewed_total", &[1], &[0, 1]),
    ("lock", PUTS, &[1], &[1]),
    ("election", PUTS, &[1], &[1]),
    ("conn-storm", RANGES, &[1], &[1]),
    ("ycsb a", PUTS, &[1], &[0, 1]),
    ("ycsb b", RANGES, &[0], &[0, 1]),
    ("ycsb c", RANGES, &[0], &[0]),
    ("ycsb d", RANGES, &[0], &[0, 1]),
    ("ycsb e", RANGES, &[0], &[0, 1]),
    ("ycsb f", RANGES, &[0, 1], &[0, 1]),
    ("mix mix", EVENTS, &[3], &[0, 1, 2]),
    ("kubernetes --no-load", EVENTS, &[6], &[0, 1, 2, 3, 4, 5]),
    ("lease-storm --ttl=5", GRANTS, &[1], &[0]),
];

fn check_workloads(etcd: &Etcd, rate: u32) {
    for (workload, metric, counted, divisors) in WORKLOADS {
        let rate = if workload == "conn-storm" { 0 } else { rate };
        let line = format!(
            "{workload} --rate={rate} --total=40 --key-space-size=40 --conns=4 --clients=4 --threads=2"
        );
        let started = Instant::now();
        let result = measure(&etcd.endpoint, &line, WATCHED_MIX);
        assert!(result.seconds < started.elapsed().as_secs_f64(), "{line}");
        assert!(
            rate == 0 || result.seconds >= 36.0 / f64::from(rate),
            "{line}"
        );

        let operations = &result.operations;
        let count = |indexes: &[usize]| {
            indexes
                .iter()
                .map(|index| operations[*index].count as f64)
                .sum::<f64>()
        };
        assert!(count(counted) > 0.0, "{line}");
        assert_eq!(count(counted), increase(&result, metric), "{line}");

        let in_time: f64 = divisors
            .iter()
            .map(|index| operations[*index].rate * result.seconds)
            .sum();
        if !["watch", "lock", "election"].contains(&&*result.workload) {
            assert_eq!([in_time.round(), count(divisors)], [40.0; 2], "{line}");
        }
        let server = &result.servers[0];
        let generator = &result.generator;
        for (micros, seconds) in [
            (server.cpu_us_per_request, server.cpu_seconds),
            (generator.cpu_us_per_request, generator.cpu_seconds),
        ] {
            // All events of `watch` can arrive after its last put.
            let expected = if in_time > 0.0 {
                seconds * 1e6 / in_time
            } else {
                0.0
            };
            assert!(seconds > 0.0 && (micros - expected).abs() < 0.01, "{line}");
        }

        // By Little's law, four clients cannot wait for longer than four times the run.
        let waited = operations[0].latency_us.mean * operations[0].count as f64 / 1e6;
        assert!(rate > 0 || waited <= 4.01 * result.seconds, "{line}");
    }
}

#[test]
fn closed_loops_agree_with_the_counters_of_etcd() {
    if let Some(etcd) = Etcd::start("closed_loops_agree_with_the_counters_of_etcd") {
        check_workloads(&etcd, 0);
    }
}

#[test]
fn open_loops_agree_with_the_counters_of_etcd() {
    if let Some(etcd) = Etcd::start("open_loops_agree_with_the_counters_of_etcd") {
        check_workloads(&etcd, 400);
    }
}

#[test]
fn the_events_of_deletes_are_counted() {
    let Some(etcd) = Etcd::start("the_events_of_deletes_are_counted") else {
        return;
    };
    let mix = "operation = [{action = 'delete'}]\nwatch = [{key-prefix = 'bench/', watchers = 2}]";
    // The last ten deletes find no key.
    let line = "mix mix --key-space-size=20 --sequential-keys --total=30 --clients=4";
    assert_eq!(
        measure(&etcd.endpoint, line, mix).operations[1].count,
        2 * 20
    );
}

#[test]
fn cpu_time_and_memory_agree_with_the_metrics_of_etcd() {
    let Some(etcd) = Etcd::start("cpu_time_and_memory_agree_with_the_metrics_of_etcd") else {
        return;
    };
    let result = measure(
        &etcd.endpoint,
        "pages --key-space-size=500 --total=600 --clients=8",
        "",
    );
    let server = &result.servers[0];

    // The metric counts in ticks, and includes the scrape.
    let cpu = increase(&result, "process_cpu_seconds_total");
    assert!(
        (server.cpu_seconds - cpu).abs() < 0.05 + cpu / 10.0,
        "{server:?}: {cpu}"
    );
    let rss = result.metrics[0]["process_resident_memory_bytes"].after;
    assert!(
        (0.7..1.4).contains(&(server.rss_bytes as f64 / rss)),
        "{server:?}: {rss}"
    );
}

#[test]
fn the_control_plane_counts_its_writes_and_events() {
    let Some(etcd) = Etcd::start("the_control_plane_counts_its_writes_and_events") else {
        return;
    };
    let line = format!(
        "kubernetes --nodes=2 --heartbeats-only --api-servers=2 --rate=20 --duration=3s --min-rate=21 --val-size=9 --endpoints={}",
        etcd.endpoint
    );
    let (json, text) = run(&line, "", 5);
    assert!(text.contains("--val-size has no effect"), "{text}");
    assert_eq!(text.matches("has no effect").count(), 1);
    let figure = |name: &str| json[name].as_f64().unwrap();
    assert!((1.0..=61.0).contains(&figure("writes")), "{json}");
    assert_eq!(
        (figure("writes_per_second") * 3.0).round(),
        figure("writes")
    );
    assert_eq!(figure("watch_events"), 2.0 * figure("writes"));
}

#[test]
fn a_stall_delays_one_request_of_a_closed_loop_and_all_due_ones_of_an_open_loop() {
    let stall_us = STALL.as_secs_f64() * 1e6;
    let [closed, open] = [0, 200].map(|rate| {
        let server = Fake::start(Fault::Stalls);
        measure(
            &server.endpoint(),
            &format!("put --total=100 --clients=1 --rate={rate}"),
            "",
        )
    });
    for result in [&closed, &open] {
        for micros in [
            result.longest_stall_ms * 1e3,
            result.operations[0].latency_us.max,
        ] {
            assert!(
                (stall_us..result.seconds * 1.002e6).contains(&micros),
                "{micros}"
            );
        }
    }
    assert!(closed.operations[0].latency_us.mean * 100.0 <= closed.seconds * 1.002e6);
    // The first put stalls, and 51 are due within 250 ms.
    assert!(open.operations[0].latency_us.p50 >= stall_us - 250e3);
}

#[test]
fn a_planted_delay_is_in_the_latency_of_puts_and_of_their_events() {
    let server = Fake::start(Fault::Slow);
    for rate in [0, 100] {
        let result = measure(
            &server.endpoint(),
            &format!("watch-latency --total=20 --rate={rate}"),
            "",
        );
        for operation in &result.operations {
            assert!(operation.latency_us.min >= PUT_DURATION.as_secs_f64() * 0.999e6);
            assert!(operation.rate <= 1.0 / PUT_DURATION.as_secs_f64());
        }
    }
}

#[test]
fn percentiles_and_rates_are_exact_in_virtual_time() {
    let schedule = Schedule {
        start: 0,
        measure: SECOND,
        end: 2 * SECOND,
        accept_until: 2 * SECOND,
        interval: SECOND / 10,
    };
    let (sender, reports) = std::sync::mpsc::channel();
    // In each of three seconds, two workers together see every latency from 1 to 10,000 us.
    for worker in 0..2 {
        let mut meter = Meter::new(schedule, 1, sender.clone());
        for request in (2 + worker..30_000).step_by(2) {
            let now = request * 100_000;
            meter.completed(0, now - (request % 10_000 + 1) * 1_000, now);
        }
        meter.finish(3 * SECOND);
    }

    let mut collector = Collector::new(1, schedule.interval, false);
    while let Ok(Report::Interval(interval)) = reports.try_recv() {
        collector.add(interval);
    }
    collector.finish(SECOND);
    let totals = &collector.totals[0];
    assert_eq!(
        Vec::from_iter(totals.series.iter().map(|point| point.rate.round())),
        [1e4; 10]
    );
    let seen = Latency::of(&totals.latencies);
    let figures = [
        seen.min, seen.mean, seen.p50, seen.p90, seen.p99, seen.p999, seen.p9999, seen.max,
    ];
    for (figure, exact) in figures
        .into_iter()
        .zip([1, 5_000, 5_000, 9_000, 9_900, 9_990, 9_999, 10_000])
    {
        assert!((figure / f64::from(exact) - 1.0).abs() < 0.001, "{seen:?}");
    }
}

#[test]
fn a_light_open_loop_uses_every_connection_equally() {
    let server = Fake::start(Fault::None);
    measure(
        &server.endpoint(),
        "put --total=30 --rate=100 --conns=3 --threads=1",
        "",
    );
    assert_eq!(server.puts_by_connection(), [10; 3]);
}

#[test]
fn a_step_reports_the_rate_of_all_requests_without_events() {
    let Some(etcd) = Etcd::start("a_step_reports_the_rate_of_all_requests_without_events") else {
        return;
    };
    let line = format!(
        "mix mix --key-space-size=9 --rate=50,70 --min-rate=0 --duration=1s --warm-up=0s --endpoints={}",
        etcd.endpoint
    );
    let (json, text) = run(&line, WATCHED_MIX, 0);
    let operations = &json["runs"][1][1]["operations"];
    let rate: f64 = (0..3)
        .map(|index| operations[index]["rate"].as_f64().unwrap())
        .sum();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(
        text.contains(&format!("70/s target, {rate:.0}/s achieved")),
        "{text}"
    );
    assert!(text.contains(&format!("│ 70 {rate:.0} ")), "{text}");
}

#[test]
fn sequential_transactions_write_every_key() {
    let Some(etcd) = Etcd::start("sequential_transactions_write_every_key") else {
        return;
    };
    measure(
        &etcd.endpoint,
        "txn-put --sequential-keys --key-space-size=10 --total=10",
        "",
    );
    let result = measure(&etcd.endpoint, "range bench/ --prefix --total=1", "");
    assert_eq!(result.counters["keys read by ranges"], 10);
}

#[test]
fn pinned_pages_do_not_read_at_the_revision_of_another_operation() {
    let Some(etcd) = Etcd::start("pinned_pages_do_not_read_at_the_revision_of_another_operation")
    else {
        return;
    };
    let mix = "operation = [{action = 'pages', limit = 10, pinned = true}, {action = 'get'}]";
    let result = measure(
        &etcd.endpoint,
        "mix mix --key-space-size=20 --total=60",
        mix,
    );
    assert_eq!(
        result.counters["keys read by ranges"],
        10 * result.operations[0].count
    );
}

#[test]
fn the_control_plane_reports_the_cpu_time_of_its_writes_and_of_its_list() {
    let Some(oracle) =
        Oracle::find("the_control_plane_reports_the_cpu_time_of_its_writes_and_of_its_list")
    else {
        return;
    };
    let etcd = Launch::program(oracle.etcd()).start_serving();
    let cpu_seconds = || ProcessSample::read(etcd.pid()).unwrap().cpu_seconds;
    // The share of etcd's CPU time during the whole command that a cost and its count account for.
    let share = |flags: &str, factors: [&str; 2]| {
        let before = cpu_seconds();
        let line = format!(
            "kubernetes {flags} --min-rate=0 --endpoints={}",
            etcd.endpoint()
        );
        let (json, _) = run(&line, "", 0);
        let [cost, count] = factors.map(|name| json[name].as_f64().unwrap());
        cost * count / (cpu_seconds() - before)
    };
    let per_write = ["server_cpu_us_per_write", "writes"];

    let writes = share(
        "--nodes=20 --heartbeats-only --key-prefix=a --duration=2s --rate=500",
        per_write,
    ) / 1e6;
    assert!((0.6..1.001).contains(&writes), "{writes}");

    // Loading 2,000 pods costs far more than these few writes, and is not counted.
    let after_load = share("--nodes=100 --duration=1s --rate=5", per_write) / 1e6;
    assert!(after_load < 0.5, "{after_load}");

    // The rest is the wait for an idle server.
    let list = share(
        "--nodes=100 --no-load",
        ["server_cpu_s_per_gb_listed", "pods_gb"],
    );
    assert!((0.3..1.001).contains(&list), "{list}");
}

#[test]
fn the_bystander_reports_a_planted_stall_and_the_puts_that_the_server_received() {
    let server = Fake::start(Fault::Stalls);
    let line = format!(
        "bystander --floods=small --duration=1500ms --endpoints={}",
        server.endpoint()
    );
    let (json, _) = run(&line, "", 0);
    let received = server.puts_by_connection();
    let mut reported = 0.0;

    // The first of at most 51 puts stalls.
    for phase in ["bystander_alone", "bystander_during_flood"] {
        let [puts, p50, p99] =
            ["puts", "p50_ms", "p99_ms"].map(|name| json[0][phase][name].as_f64().unwrap());
        assert!(received.contains(&(puts as usize)), "{json}: {received:?}");
        assert!(
            (1.0..60.0).contains(&(p99 / 1e3 / STALL.as_secs_f64())),
            "{json}"
        );
        assert!(puts < 3.0 || p50 < p99, "{json}");
        reported += puts;
    }

    // The stall fills the warm-up, so only the 4,000 puts in flight at the end of each flood may be missing.
    for flood in ["flood_alone", "flood_with_bystander"] {
        reported += 1.5
            * json[0][format!("{flood}_puts_per_second")]
                .as_f64()
                .unwrap();
    }
    let missing = received.iter().sum::<usize>() as f64 - reported.round();
    assert!((0.0..=8_000.0).contains(&missing), "{json}: {missing}");
}

#[test]
fn only_swaps_that_wrote_count_as_successful() {
    let Some(etcd) = Etcd::start("only_swaps_that_wrote_count_as_successful") else {
        return;
    };
    let line = "cas --key-space-size=1 --clients=10 --total=100";
    let result = measure(&etcd.endpoint, line, "");
    let swaps = result.counters["successful swaps"];
    assert_eq!(swaps as f64, increase(&result, PUTS));
    assert_eq!(
        swaps + result.counters["transactions that lost the race"],
        100
    );
}

#[test]
fn every_rate_and_round_inserts_new_keys() {
    let Some(oracle) = Oracle::find("every_rate_and_round_inserts_new_keys") else {
        return;
    };
    let servers = [(); 3].map(|()| Launch::program(oracle.etcd()).start_serving());
    let [a, b, c] = servers.each_ref().map(|server| server.endpoint());
    let mix = "operation = [{action = 'insert'}]";
    let line = format!("compare --rounds=2 --keep-data {a} {b} mix mix --total=5");
    let (rounds, _) = run(&line, mix, 0);
    let line =
        format!("mix mix --endpoints={c} --rate=20,40 --min-rate=0 --duration=500ms --warm-up=0s");
    let (steps, _) = run(&line, mix, 0);

    let round = &rounds["rounds"][1];
    for json in [&round[0], &round[1], &steps["runs"][1][1]] {
        let result: RunResult = serde_json::from_value(json.clone()).unwrap();
        let new_keys = increase(&result, "etcd_debugging_mvcc_keys_total");
        assert!(new_keys > 0.0);
        assert_eq!(new_keys, increase(&result, PUTS));
    }
}
