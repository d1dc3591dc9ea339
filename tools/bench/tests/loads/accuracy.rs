//! Checks that `reeve-bench` never reports rates it did not achieve, CPU costs without requests, or success for a failed run, and
//! that it revokes its leases.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault, PUT_DURATION};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reeve_bench::result::{Campaign, Comparison, RunResult};
use reeve_testing::command::{self, Running};
use reeve_testing::wait_until;

fn bench(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(arguments)
        .output()
        .unwrap()
}

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> T {
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

#[track_caller]
fn assert_ends_early(output: &Output, why: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{errors}");
    assert!(errors.contains(why), "{errors}");
}

#[test]
fn reported_rate_does_not_exceed_server_capacity() {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("slow.json");
    let server = Fake::start(Fault::Slow);
    let output = bench(&[
        "put",
        "--endpoints",
        &server.endpoint(),
        "--rate",
        "500",
        "--duration",
        "2s",
        "--warm-up",
        "0s",
        "--json",
        json.to_str().unwrap(),
    ]);
    assert_eq!(output.status.code(), Some(5));
    assert!(String::from_utf8_lossy(&output.stdout).contains("its target is 500/s"));
    assert_eq!(read::<serde_json::Value>(&json)["verdict"]["exit_code"], 5);
    let result: RunResult = read(&json);
    let put = &result.operations[0];
    // Puts are serialized, so no more than this many can have completed.
    let max_puts = result.seconds / PUT_DURATION.as_secs_f64() + 1.0;
    assert!(
        put.rate * result.seconds <= max_puts,
        "{} a second",
        put.rate
    );
    assert!(
        put.count as f64 > max_puts,
        "late responses must count toward latency"
    );
    let busy = result.generator.busiest;
    assert!(
        busy < 0.4,
        "the generator spins while waiting for responses: {busy}"
    );
    // A generator that waited for a CPU reads several intervals' responses at once, so only their sum has a limit.
    let charted: f64 = put.series.iter().map(|point| point.rate / 10.0).sum();
    assert!(
        charted <= max_puts,
        "the last interval includes late responses: {charted}"
    );
}

#[test]
fn a_lease_storm_measures_every_expiry() {
    let Some(etcd) = Etcd::start("a_lease_storm_measures_every_expiry") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("storm.json");
    let line = format!(
        "lease-storm --ttl=5 --total=5 --key-space-size=2 --endpoints={} --json={}",
        etcd.endpoint,
        json.display()
    );
    let output = bench(&Vec::from_iter(line.split(' ')));
    assert_eq!(output.status.code(), Some(0));
    let result: RunResult = read(&json);
    assert_eq!(result.operations[1].count, 5);
    assert!(result.errors.is_empty(), "{:?}", result.errors);
}

/// Runs 100 puts in 2 s, and suspends the load generator for `time` after the first few.
fn run_suspended(time: Duration) -> RunResult {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("stopped.json");
    let server = Fake::start(Fault::None);
    let mut generator = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["put", "--rate", "50", "--duration", "2s", "--warm-up", "0s"])
        .args(["--min-rate=0", "--endpoints", &server.endpoint(), "--json"])
        .arg(&json)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    while server.revision() < 5 && generator.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(1));
    }
    // Suspend the generator between two puts. Otherwise a pending response would wake it up to send the next put.
    std::thread::sleep(Duration::from_millis(8));
    let id = Pid::from_raw(generator.id().try_into().unwrap());
    kill(id, Signal::SIGSTOP).unwrap();
    std::thread::sleep(time);
    kill(id, Signal::SIGCONT).unwrap();
    assert!(generator.wait().unwrap().success());
    read(&json)
}

#[test]
fn requests_due_during_a_suspension_are_still_sent() {
    assert_eq!(
        run_suspended(Duration::from_secs(2)).operations[0].count,
        100
    );
}

#[test]
fn a_suspension_does_not_fail_the_requests_before_a_run() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let generator = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["put", "--dial-timeout", "60s", "--endpoints"])
        .arg(listener.local_addr().unwrap().to_string())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (connection, _) = listener.accept().unwrap();
    connection.peek(&mut [0]).unwrap();
    let id = Pid::from_raw(generator.id().try_into().unwrap());
    // The generator is waiting for a response that never comes.
    for signal in [Signal::SIGSTOP, Signal::SIGCONT].repeat(5) {
        std::thread::sleep(Duration::from_millis(50));
        kill(id, signal).unwrap();
    }
    drop((connection, listener));
    let output = generator.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!errors.contains("Interrupted"), "{errors}");
}

#[test]
fn a_signal_is_not_reported_as_an_unreachable_server() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let generator = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["put", "--dial-timeout", "60s", "--endpoints"])
        .arg(listener.local_addr().unwrap().to_string())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (connection, _) = listener.accept().unwrap();
    let id = Pid::from_raw(generator.id().try_into().unwrap());
    kill(id, Signal::SIGTERM).unwrap();
    drop((connection, listener));
    assert_ends_early(&generator.wait_with_output().unwrap(), "interrupted");
}

#[test]
fn requests_past_the_deadline_are_reported() {
    // Responses are recorded for 10 s after the end of the run, and read for another 2 s.
    let runs = [13, 15]
        .map(|seconds| std::thread::spawn(move || run_suspended(Duration::from_secs(seconds))));
    for run in runs {
        let result = run.join().unwrap();
        let unanswered =
            result.counters["requests that were due but had no response when the run ended"];
        assert_eq!(result.operations[0].count + unanswered, 100);
    }
}

#[test]
fn total_ends_an_overloaded_run() {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("total.json");
    let server = Fake::start(Fault::Slow);
    let endpoint = server.endpoint();
    let load = ["put", "--rate", "2000", "--total", "150", "--clients", "3"];
    let output = ["--endpoints", &endpoint, "--json", json.to_str().unwrap()];
    let output = bench(&[&load[..], &output].concat());
    assert_eq!(output.status.code(), Some(5));
    let result: RunResult = read(&json);
    assert_eq!(result.operations[0].count, 150);
    assert_eq!(server.puts_by_connection(), [150]);
}

#[test]
fn an_unimplemented_method_ends_the_run() {
    let server = Fake::start(Fault::None);
    let output = bench(&["lock", "--endpoints", &server.endpoint()]);
    assert_ends_early(&output, "every request fails: Unimplemented");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        text.contains("generator: - CPU per acquisition"),
        "CPU per request was reported without any request: {text}"
    );
    let (granted, left) = server.leases();
    assert!(granted > 0);
    assert_eq!(left, 0, "leases were left behind");
}

#[test]
fn renewed_leases_are_revoked() {
    let server = Fake::start(Fault::None);
    // The fake server does not implement the keep-alive stream. Only the cleanup of leases matters here.
    bench(&[
        "lease-keepalive",
        "--endpoints",
        &server.endpoint(),
        "--clients",
        "7",
        "--total=14",
        "--timeout=10s",
    ]);
    let (granted, left) = server.leases();
    assert!(granted > 0);
    assert_eq!(left, 0, "leases were left behind");
}

#[test]
fn the_timeout_and_a_signal_bound_the_revocation_of_leases() {
    for (flags, is_signaled) in [
        (["--duration=1s", "--timeout=2s"], false),
        (["--duration=600s", "--timeout=600s"], true),
    ] {
        let server = Fake::start(Fault::HangsWithLeases);
        let mut generator = Running::start(
            Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
                .args(["lock", "--warm-up=0s"])
                .args(["--endpoints", &server.endpoint()])
                .args(flags),
        );
        wait_until!(Duration::from_secs(120), server.leases().0 > 0, "no leases");
        if is_signaled {
            generator.process.signal(command::Signal::TERM);
        }
        generator.finish(Duration::from_secs(50));
    }
}

#[test]
fn persistent_connection_failures_end_a_storm() {
    let server = Fake::start(Fault::Dies);
    let endpoint = server.endpoint();
    let output = bench(&[
        "conn-storm",
        "--endpoints",
        &endpoint,
        "--duration",
        "60s",
        "--warm-up",
        "0s",
    ]);
    assert_ends_early(&output, "failed for 5 s");
}

#[test]
fn keys_of_another_size_do_not_count_as_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("get.json");
    let server = Fake::start(Fault::None);
    let endpoint = server.endpoint();
    let keys = ["--endpoints", &endpoint, "--key-space-size", "500"];
    let put = [
        "put",
        "--key-size",
        "40",
        "--total",
        "500",
        "--sequential-keys",
    ];
    assert_eq!(bench(&[&put, &keys[..]].concat()).status.code(), Some(0));
    let get = ["get", "--total", "200", "--json", json.to_str().unwrap()];
    assert_eq!(bench(&[&get, &keys[..]].concat()).status.code(), Some(0));
    let result: RunResult = read(&json);
    assert!(
        result.counters.is_empty(),
        "a get found no key: {:?}",
        result.counters
    );
}

#[test]
fn a_comparison_keeps_its_rounds_when_a_server_dies() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (a, b) = (Fake::start(Fault::None), Fake::start(Fault::Dies));
    let output = bench(&[
        "compare",
        &a.endpoint(),
        &b.endpoint(),
        "--rounds",
        "9",
        "--html",
        &path("c.html"),
        "put",
        "--total",
        "150",
        "--json",
        &path("c.json"),
    ]);
    assert_ends_early(&output, "down for 5 s");
    let comparison: Comparison = read(Path::new(&path("c.json")));
    assert!((3..9).contains(&comparison.rounds.len()));
    assert!(comparison.ended_early.is_some());
    let page = std::fs::read_to_string(path("c.html")).unwrap();
    assert!(page.contains("NOT COUNTED") && page.contains("Rate by round"));
    assert!(!page.contains("http:") && !page.contains("https:"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains("B / A"), "{text}");
}

#[test]
fn completed_rate_steps_are_kept_when_the_server_dies() {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("steps.json");
    let server = Fake::start(Fault::Dies);
    let output = bench(&[
        "put",
        "--endpoints",
        &server.endpoint(),
        "--rate",
        "200,300,400,500",
        "--duration",
        "1s",
        "--warm-up",
        "0s",
        "--json",
        json.to_str().unwrap(),
    ]);
    assert_ends_early(&output, "ended early");
    let campaign: Campaign = read(&json);
    assert!((1..4).contains(&campaign.runs.len()));
    assert_eq!(campaign.runs[0].0, 200.0);
}
