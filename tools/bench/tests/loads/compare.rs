//! Tests of `compare`: which data it removes, and which rounds it counts.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse};
use reeve_bench::figures::figures_of;
use reeve_bench::result::Comparison;
use reeve_testing::assert_success;
use reeve_testing::grpc::Client;

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault};
use crate::run::{bench, errors};

/// Runs a comparison that must succeed, and returns its output.
fn compare(arguments: &str) -> String {
    let output = bench(&Vec::from_iter(
        ["compare"].into_iter().chain(arguments.split(' ')),
    ));
    assert_success!(output.status.code(), "{}", errors(&output));
    assert!(!errors(&output).contains("failed"), "{}", errors(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The number of keys, and whether the store still has the revision before the current one.
fn keys_and_history(etcd: &Etcd) -> (i64, bool) {
    reeve_testing::run(async {
        let mut client = Client::connect(&etcd.endpoint).await;
        let keys = client.count(b"\0", b"\0").await.unwrap();
        let header = client.get(b"any").await.unwrap().header.unwrap();
        let request = RangeRequest {
            key: "any".into(),
            revision: header.revision - 1,
            ..RangeRequest::default()
        };
        let past = client.call::<RangeResponse>("/etcdserverpb.KV/Range", &request);
        (keys, past.await.is_ok())
    })
}

#[test]
fn a_comparison_deletes_its_keys_and_compacts_only_on_request() {
    let test = "a_comparison_deletes_its_keys_and_compacts_only_on_request";
    let (Some(empty), Some(used)) = (Etcd::start(test), Etcd::start(test)) else {
        return;
    };
    let endpoints = format!("--endpoints={}", used.endpoint);
    used.control(&[&endpoints, "put", "app/setting", "1"]);
    let both = format!("{} {}", empty.endpoint, used.endpoint);
    let run = |flags: &str| {
        compare(&format!(
            "{both} --rounds=2 {flags} --key-space-size=10 --sequential-keys --total=10"
        ));
        [keys_and_history(&empty), keys_and_history(&used)]
    };
    let line = format!("compare {} 127.0.0.1:typo --compact put", used.endpoint);
    assert!(!bench(&Vec::from_iter(line.split(' '))).status.success());
    assert_eq!(keys_and_history(&used), (1, true));
    // Behind a namespace proxy, a store with other tenants looks just like the empty one.
    assert_eq!(run("put"), [(0, true), (1, true)]);
    assert_eq!(run("--compact get"), [(0, false), (1, false)]);
    // This prefix covers every key of the second store, but they are not the load generator's.
    assert_eq!(run("put --key-prefix=app/"), [(0, true), (11, true)]);
    assert_eq!(run("--keep-data put"), [(10, true), (21, true)]);
    assert_eq!(run("--compact put"), [(10, false), (21, false)]);

    let line = format!("compare {both} --compact pages --revision-lag=1");
    let output = bench(&Vec::from_iter(line.split(' ')));
    assert!(errors(&output).contains("--compact would discard"));
}

#[test]
fn keys_that_another_client_creates_meanwhile_are_kept() {
    let Some(etcd) = Etcd::start("keys_that_another_client_creates_meanwhile_are_kept") else {
        return;
    };
    let endpoint = &etcd.endpoint;
    let control = |line: &str| {
        let line = format!("--endpoints={endpoint} {line}");
        etcd.control(&Vec::from_iter(line.split(' ')));
    };
    // This workload writes only before the first round, so no put is in flight when it is interrupted.
    let get = "get --key-space-size=10 --total=10 --key-prefix=app/";
    let line = format!("compare {endpoint} {endpoint} --rounds=1000000 {get}");
    let mut child = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(line.split(' '))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    // The first key sorts between two generated ones.
    for key in [&format!("{:028}x", 5), "7", "setting"] {
        control(&format!("put app/{key} 1"));
    }
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    lines.for_each(drop);
    child.wait().unwrap();
    assert_eq!(keys_and_history(&etcd), (3, true));
}

#[test]
fn a_round_with_failures_is_reported_and_not_counted() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (json, html) = (path("c.json"), path("c.html"));
    let (a, b) = (Fake::start(Fault::None), Fake::start(Fault::Refuses));
    let (a, b) = (a.endpoint(), b.endpoint());
    let flags = ["--rounds=2", "--json", &json, "--html", &html];
    // The gets succeed and the puts fail.
    let workload = ["ycsb", "a", "--no-load", "--total=40"];
    let output = bench(&[&["compare", &a, &b], &flags[..], &workload].concat());
    assert_eq!(output.status.code(), Some(3), "{}", errors(&output));
    let text = String::from_utf8_lossy(&output.stdout);
    for expected in [
        "0 of 2 rounds",
        "NOT COUNTED: round 2, B:",
        "space exceeded",
    ] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    let comparison: Comparison = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    assert_eq!((comparison.rounds.len(), comparison.figures.len()), (2, 0));
    assert!(
        std::fs::read_to_string(html)
            .unwrap()
            .contains("space exceeded")
    );
}

#[test]
fn a_round_without_a_response_is_not_counted() {
    // Each put takes longer than the whole run.
    let slow = Fake::start(Fault::Slow);
    let endpoint = slow.endpoint();
    let line = format!(
        "compare {endpoint} {endpoint} --rounds=1 --keep-data put --duration=1ms --warm-up=0s"
    );
    let output = bench(&Vec::from_iter(line.split(' ')));
    assert_eq!(output.status.code(), Some(3), "{}", errors(&output));
    let text = String::from_utf8_lossy(&output.stdout);
    for expected in ["0 of 1 rounds", "no request completed"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
}

#[test]
fn every_round_starts_with_its_keys_and_misses_are_reported() {
    let Some(etcd) = Etcd::start("every_round_starts_with_its_keys_and_misses_are_reported") else {
        return;
    };
    let endpoint = &etcd.endpoint;
    let delete = "delete --key-space-size=10 --sequential-keys --total=11";
    let text = compare(&format!("{endpoint} {endpoint} --rounds=2 {delete}"));
    assert!(text.contains("found no key: A 2, B 2\n"), "{text}");
}

#[test]
fn the_measured_processes_are_named() {
    let server = Fake::start(Fault::None);
    let endpoint = server.endpoint();
    let text = compare(&format!(
        "{endpoint} {endpoint} --rounds=1 --keep-data put --total=1"
    ));
    let pid = std::process::id();
    let command = reeve_bench::process::command(pid);
    let expected = format!("B: {endpoint}; CPU and RSS of {command} ({pid})\n");
    assert!(text.contains(&expected), "{text}");
}

#[test]
fn a_round_with_a_failed_compaction_or_a_canceled_watcher_is_not_counted() {
    for (fault, workload, expected) in [
        (
            Fault::RefusesCompactions,
            "put --compact-every=10ms",
            "permission denied",
        ),
        (Fault::CancelsWatcher, "watch-latency", "canceled a watcher"),
    ] {
        let (a, b) = (Fake::start(Fault::None), Fake::start(fault));
        let (a, b) = (a.endpoint(), b.endpoint());
        let line =
            format!("compare {a} {b} --rounds=1 --keep-data {workload} --total=10 --rate=10");
        let output = bench(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.status.code(), Some(3), "{}", errors(&output));
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.contains("0 of 1 rounds") && text.contains(expected),
            "{text}"
        );
    }
}

#[test]
fn the_values_of_an_earlier_run_are_not_compared() {
    let Some(etcd) = Etcd::start("the_values_of_an_earlier_run_are_not_compared") else {
        return;
    };
    let endpoint = &etcd.endpoint;
    let get = |size: usize| format!("get --key-space-size=3 --total=3 --val-size={size}");
    let notes = |size: usize| {
        let line = format!("{} --endpoints={endpoint}", get(size));
        let output = bench(&Vec::from_iter(line.split(' ')));
        assert_success!(output.status.code(), "{}", errors(&output));
        errors(&output)
    };
    assert!(!notes(10).contains("exist already"));
    assert!(notes(20).contains("a value has 10 bytes"));
    compare(&format!("{endpoint} {endpoint} --rounds=1 {}", get(20)));
    assert!(notes(10).contains("a value has 20 bytes"));
}

#[test]
fn a_round_with_unanswered_requests_is_not_counted() {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("c.json");
    let server = Fake::start(Fault::None);
    let (endpoint, path) = (server.endpoint(), json.display());
    compare(&format!(
        "{endpoint} {endpoint} --rounds=1 --keep-data --json={path} put --total=1"
    ));
    let comparison: Comparison = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let mut rounds = comparison.rounds;
    rounds[0].1.longest_stall_ms = 600.0;
    for server in &mut rounds[0].1.servers {
        server.cpu_us_per_request = 0.0;
    }
    let figures = figures_of(&rounds);
    assert!(!figures.iter().any(|one| one.name.starts_with("server CPU")));
    let stall = figures.iter().find(|one| one.name.starts_with("longest"));
    assert_eq!(stall.map(|figure| figure.b), Some(600.0));
    // A real run takes 12 s to give up on a request; `accuracy` tests that it then sets this counter.
    let unanswered = "requests that were due but had no response when the run ended";
    rounds[0].1.counters.insert(unanswered.to_owned(), 1);
    assert!(figures_of(&rounds).is_empty());
}

#[test]
fn the_answer_names_each_winner_and_the_first_chart_follows_the_warning() {
    let server = Fake::start(Fault::None);
    let endpoint = server.endpoint();
    let line = format!("compare {endpoint} {endpoint} --rounds=2 --keep-data put --total=1");
    let mut comparison: Comparison =
        serde_json::from_value(crate::calibration::run(&line, "", 0).0).unwrap();

    for (waiting, warnings, chart) in [(0.0, 0, "<h3>requests/s"), (0.5, 1, "<h3>CPU per request")]
    {
        for (a, b) in &mut comparison.rounds {
            for (run, rate, cpu) in [(a, 100.0, 10.0), (b, 300.0, 20.0)] {
                run.seconds = 1e6;
                run.operations[0].rate = rate;
                run.servers[0].cpu_us_per_request = cpu;
                run.generator.busiest = 0.0;
                run.generator.waiting = waiting;
            }
        }
        let page = reeve_bench::report::compare_html::comparison(&comparison);
        let parts = [
            "<td>100<td>300<td>3.00<td>B",
            "<td>10.0 us<td>20.0 us<td>2.00<td>A",
            "fsync",
            " GMT, ",
            "values of 256 bytes",
            chart,
            "<svg",
        ];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
        assert_eq!(page.matches("was the bottleneck").count(), warnings);
    }
}

#[test]
fn ranges_of_unequal_size_are_reported() {
    let test = "ranges_of_unequal_size_are_reported";
    let (Some(used), Some(empty)) = (Etcd::start(test), Etcd::start(test)) else {
        return;
    };
    let (a, b) = (&used.endpoint, &empty.endpoint);
    used.control(&[&format!("--endpoints={a}"), "put", "app/setting", "1"]);
    for flag in ["--keys-only", "--count-only"] {
        let text = compare(&format!(
            "{a} {b} --rounds=1 range app/ --prefix {flag} --total=3"
        ));
        assert!(text.contains("per request: A 1.0, B 0.0\n"), "{text}");
    }
}

#[test]
fn the_answer_shows_a_slower_operation_and_the_rate_of_a_server_that_fell_behind() {
    let server = Fake::start(Fault::None);
    let endpoint = server.endpoint();
    let line =
        format!("compare {endpoint} {endpoint} --rounds=1 --keep-data ycsb a --no-load --total=20");
    let mut comparison: Comparison =
        serde_json::from_value(crate::calibration::run(&line, "", 0).0).unwrap();
    let answer = |comparison: &mut Comparison| {
        comparison.figures = figures_of(&comparison.rounds);
        let page = reeve_bench::report::compare_html::comparison(comparison);
        page.split_once("</table>").unwrap().0.to_owned()
    };

    let (a, b) = &mut comparison.rounds[0];
    for (run, rate, p99) in [(a, 100.0, 20.0), (b, 300.0, 80.0)] {
        run.operations.iter_mut().for_each(|one| one.rate = rate);
        run.operations[1].latency_us.p99 = p99;
    }
    assert!(answer(&mut comparison).contains(" p99<td>20 us<td>80 us<td>4.00<td>A"));

    let unanswered = "requests that were due but had no response when the run ended";
    comparison.rounds[0].0.counters.insert(unanswered.into(), 9);
    let text = answer(&mut comparison);
    assert!(text.contains("<td>200<td>600<td>-"), "{text}");

    comparison.rounds[0].0.errors.insert("no space".into(), 9);
    assert!(answer(&mut comparison).contains("<td>failed<td>600<td>-"));
}
