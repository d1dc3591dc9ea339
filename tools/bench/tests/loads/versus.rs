//! Tests of `versus` and of etcd's published command lines, with real servers and few requests.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reeve_bench::result::RunResult;
use reeve_testing::programs::{Oracle, built_program, write_script};
use reeve_testing::server::Launch;
use reeve_testing::{assert_success, ports};
use tempfile::TempDir;

use crate::calibration::WATCHED_MIX;
use crate::run::{bench, errors};

/// A host on which Reeve's Debian package has diverted etcd.
struct Host {
    root: TempDir,
}

impl Host {
    fn new(test: &str) -> Option<Self> {
        let (etcd, reeve) = (Oracle::find(test)?.etcd(), built_program("reeve")?);
        let host = Self {
            root: tempfile::tempdir().unwrap(),
        };
        fs::create_dir(host.path("bin")).unwrap();
        fs::create_dir(host.path("data")).unwrap();
        symlink(reeve, host.path("bin/etcd")).unwrap();
        symlink(etcd, host.path("bin/etcd.distrib")).unwrap();
        Some(host)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn versus(&self, flags: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-bench"));
        command.arg("versus").args(flags.split(' '));
        if !flags.contains("--dir") {
            command.arg("--dir").arg(self.path("data"));
        }
        command.current_dir(self.root.path());
        command.env("PATH", self.path("bin"));
        command.env("ETCD_WAL_DIR", self.path("data/wal-of-another-cluster"));
        command
    }

    fn assert_nothing_is_left(&self) {
        assert_eq!(fs::read_dir(self.path("data")).unwrap().count(), 0);
        for process in fs::read_dir("/proc").unwrap().flatten() {
            let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line);
            assert!(!line.contains(self.root.path().to_str().unwrap()), "{line}");
        }
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn both_servers_are_started_measured_and_profiled() {
    let Some(host) = Host::new("both_servers_are_started_measured_and_profiled") else {
        return;
    };
    let flags =
        "--max-requests=50 --html=v.html --json=v.json --flame-graph=v.svg --profile-seconds=1";
    let output = host.versus(flags).output().unwrap();
    assert_success!(output.status.code(), "{}", errors(&output));
    host.assert_nothing_is_left();
    let text = String::from_utf8_lossy(&output.stdout);
    let reeve = format!("Reeve {}", env!("CARGO_PKG_VERSION"));
    for name in ["etcd 3.7.5", &reeve] {
        let bars = text
            .lines()
            .filter(|line| line.contains(name) && line.contains('█'));
        assert_eq!(bars.count(), 7, "{text}");
        assert!(read(&host.path("v.html")).contains(name));
    }
    let json: serde_json::Value = serde_json::from_str(&read(&host.path("v.json"))).unwrap();
    for benchmark in json["benchmarks"].as_array().unwrap() {
        let runs = benchmark["comparison"]["rounds"][0].clone();
        let runs: [RunResult; 2] = serde_json::from_value(runs).unwrap();
        for (run, command) in runs.iter().zip(["etcd.distrib", "reeve"]) {
            assert_eq!((run.operations[0].count, run.servers.len()), (50, 3));
            assert_eq!(run.servers[0].command, command);
            // Some of these runs are shorter than a tick of the kernel's CPU accounting.
            assert!(run.server_cpu_us().unwrap() > 0.0, "{text}");
            if run.workload == "range" {
                assert_eq!(run.counters["keys read by ranges"], 50);
            }
        }
    }
    assert!(read(&host.path("v.svg")).contains("[reeve_net::"));
}

#[test]
fn a_mix_is_compared_at_several_rates_over_tls() {
    reeve_testing::tier::require!(Release);
    let Some(host) = Host::new("a_mix_is_compared_at_several_rates_over_tls") else {
        return;
    };
    // Small keys shorten the default prefix, which leaves the watchers of the usual one idle.
    let mix = WATCHED_MIX.replace("watch = [", "watch = [{key-prefix = 'b/', watchers = 1}, ");
    fs::write(host.path("<b>.toml"), mix).unwrap();
    let flags = "--tls --members=2 --json=- --key-size=7 mix <b>.toml --key-space-size=20 --rate=20,40 --duration=1s --warm-up=0s \
        --svg=v.svg --reeve-flag=--reactors=1 --min-rate=41 --max-rss-ratio=0.001";
    let output = host.versus(flags).output().unwrap();
    assert_eq!(output.status.code(), Some(5), "{}", errors(&output));
    host.assert_nothing_is_left();

    let page = read(&host.path("versus.html"));
    for report in [&page, &errors(&output)] {
        let parts = [
            "Verdict: FAILED, with exit code 5",
            "at 20/s",
            "below --min-rate 41",
            "misses --max-rss-ratio 0.001",
            "at 40/s",
            "watch event p99",
            "2 members each, TLS, fsync",
            " GMT, ",
            "Reeve flags: --reactors=1",
            "runs of up to 1.0 s, values of 256 bytes",
            "too few to compare tail latencies",
        ];
        assert!(parts.map(|part| report.find(part).expect(part)).is_sorted());
        assert!(report.matches("host was the bottleneck").count() <= 1);
    }
    assert_eq!(page.matches("watchers are idle").count(), 1);
    let svg = read(&host.path("v.svg"));
    assert!(svg.starts_with("<svg xmlns=") && svg.contains("etcd 3.7.5, p99.9"));
    assert_eq!(svg.matches("<circle").count(), 2 * 2 * 3);
    assert!(!svg.contains("<b>") && !page.contains("<b>"));

    // Of 40 requests, the slowest is the 99th percentile.
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["verdict"]["exit_code"], 5);
    let step = &json["benchmarks"][1];
    for side in 0..2 {
        let run: RunResult =
            serde_json::from_value(step["comparison"]["rounds"][0][side].clone()).unwrap();
        let requests = || run.operations[..3].iter();
        assert_eq!(requests().map(|one| one.count).sum::<u64>(), 40);
        assert_eq!(
            step["summary"][side]["p99_us"],
            requests().map(|one| one.latency_us.max).fold(0.0, f64::max)
        );
    }
}

#[test]
fn a_server_keeps_its_name_and_colour_on_either_side_of_a_comparison() {
    let Some(host) = Host::new("a_server_keeps_its_name_and_colour_on_either_side_of_a_comparison")
    else {
        return;
    };
    let servers = [
        Launch::program(host.path("bin/etcd.distrib")).start_serving(),
        Launch::program(host.path("bin/etcd")).start(),
    ];
    let [etcd, reeve] = servers.each_ref().map(|server| server.endpoint());
    let path = host.path("c.html");
    for [a, b] in [[&etcd, &reeve], [&reeve, &etcd]] {
        let output = bench(&[
            "compare",
            a,
            b,
            "--rounds=1",
            "put",
            "--total=5",
            "--html",
            path.to_str().unwrap(),
        ]);
        assert_success!(output.status.code(), "{}", errors(&output));
        let page = read(&path);
        for (name, colour) in [
            ("etcd 3.7.5", "255,127,14"),
            (concat!("Reeve ", env!("CARGO_PKG_VERSION")), "31,119,180"),
        ] {
            assert!(page.split("<div").any(|bar| {
                bar.split_once("</div>")
                    .is_some_and(|(bar, _)| bar.contains(name) && bar.contains(colour))
            }));
        }
    }
}

#[test]
fn bad_input_is_reported_and_leaves_nothing_behind() {
    let Some(host) = Host::new("bad_input_is_reported_and_leaves_nothing_behind") else {
        return;
    };
    let busy = TcpListener::bind(("127.0.0.1", ports::free())).unwrap();
    let port = busy.local_addr().unwrap().port();
    // It fails after etcd has started.
    let script =
        "[ $1 = --version ] && echo 'Reeve Version: 9' && exit\necho 'disk on fire'; seq 9; exit 1";
    write_script(&host.path("broken"), script);
    let assert_fails = |flags: &str, code, text: &str| {
        let output = host
            .versus(&format!("--members=1 --html=v.html {flags}"))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", errors(&output));
        assert!(errors(&output).contains(text), "{}", errors(&output));
        assert!(!host.path("v.html").exists());
        host.assert_nothing_is_left();
    };
    assert_fails("--etcd=./missing", 128, "cannot run ./missing");
    assert_fails("--etcd=bin/etcd", 128, ", not etcd; download etcd");
    assert_fails("--reeve=bin/etcd.distrib", 128, "is etcd 3.7.5, not Reeve");
    assert_fails("--dir=/proc", 6, "cannot create a directory in /proc");
    assert_fails("--flame-graph=/proc/v.svg", 6, "/proc/v.svg");
    let in_use = format!("127.0.0.1:{port}: Address already in use");
    assert_fails(&format!("--first-port={port}"), 6, &in_use);
    assert_fails("--reeve=./broken", 2, "disk on fire");
    assert_fails(
        "put --endpoints=127.0.0.1:1",
        128,
        "--endpoints does not apply",
    );
    assert_fails("put --max-errors=1", 128, "must be 0");
    assert_fails("replay trace --max-errors=1", 128, "must be 0");
    assert_fails("put --rtt=2", 128, "a unit is required");
    assert_fails("put --rtt=1s", 128, "at most 400ms");
    assert_fails("put --rtt=2ms", 128, "at least two");
    assert_fails("put --svg=v.svg", 128, "several rates");
    assert_fails("--max-requests=1 put", 128, "see --total");
    assert_fails("put --etcd-flag=--typo", 2, "etcd 3.7.5 failed to start");
    assert_fails(
        "put --search-p99=1s --etcd-flag=--typo",
        2,
        "etcd 3.7.5 failed to start",
    );
    assert_fails("put --max-cpu-ratio=0", 128, "above zero");
    assert_fails("put --reeve-flag=--typo", 2, "typo");
    fs::remove_file(host.path("bin/etcd.distrib")).unwrap();
    assert_fails("--rounds=1", 128, "etcd was not found on the PATH");
}

#[test]
fn an_interruption_leaves_nothing_behind() {
    let Some(host) = Host::new("an_interruption_leaves_nothing_behind") else {
        return;
    };
    // The first signal arrives while the servers start, and the others during a benchmark.
    for (signal, line) in [
        (Signal::SIGTERM, "starting"),
        (Signal::SIGINT, "put, 1 client"),
        (Signal::SIGHUP, "put, 1 client"),
    ] {
        let mut command = host.versus("--members=1 --json=v.json");
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|text| text.unwrap().starts_with(line)));
        for _ in 0..2 {
            kill(Pid::from_raw(child.id() as i32), signal).unwrap();
        }
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(3), "{}", errors(&output));
        assert!(errors(&output).contains("interrupted"));
        assert!(!host.path("v.json").exists());
        host.assert_nothing_is_left();
    }
}

#[test]
fn a_hangup_is_ignored_under_nohup() {
    let Some(host) = Host::new("a_hangup_is_ignored_under_nohup") else {
        return;
    };
    let mut child = Command::new("nohup")
        .arg(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["versus", "--members=1", "--max-requests=1", "--dir=data"])
        .args(["--etcd=bin/etcd.distrib", "--reeve=bin/etcd"])
        .current_dir(host.root.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    kill(Pid::from_raw(child.id() as i32), Signal::SIGHUP).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    host.assert_nothing_is_left();
}

/// The lines are those of the "Performance" page in etcd's operations guide, with smaller totals.
#[test]
fn the_published_command_lines_are_accepted() {
    let Some(oracle) = Oracle::find("the_published_command_lines_are_accepted") else {
        return;
    };
    let peer_ports = [(); 2].map(|()| ports::free());
    let url = |index: usize| format!("http://127.0.0.1:{}", peer_ports[index]);
    let peers = format!("m0={},m1={}", url(0), url(1));
    let members = [0, 1].map(|index| {
        let launch = Launch::program(oracle.etcd()).peer_port(peer_ports[index]);
        launch
            .member(&format!("m{index}"), &url(index), &peers)
            .spawn()
    });
    assert!(members.iter().all(|member| member.wait_until_ready()));
    let [first, second] = members.each_ref().map(|member| member.endpoint());
    let put = "put --key-size=8 --sequential-keys --total=100 --val-size=256";
    // One of the first two lines names only a follower.
    for line in [
        format!("--endpoints={first} --target-leader --conns=1 --clients=1 {put}"),
        format!("--endpoints={second} --target-leader --conns=100 --clients=1000 {put}"),
        format!("--endpoints={first},{second} --conns=100 --clients=1000 {put}"),
        format!(
            "--endpoints={first},{second} --conns=1 --clients=1 range YOUR_KEY --consistency=l --total=100"
        ),
        format!(
            "--endpoints={first},{second} --conns=100 --clients=1000 range YOUR_KEY --consistency=s --total=100"
        ),
    ] {
        let output = bench(&Vec::from_iter(line.split(' ')));
        assert_success!(output.status.code(), "{line}: {}", errors(&output));
    }
}

#[test]
fn another_cluster_at_the_advertised_url_of_the_leader_is_refused() {
    let test = "another_cluster_at_the_advertised_url_of_the_leader_is_refused";
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let other = Launch::program(oracle.etcd()).start_serving();
    let peer_urls = [(); 2].map(|()| format!("http://127.0.0.1:{}", ports::free()));
    let peers = format!("m0={},m1={}", peer_urls[0], peer_urls[1]);
    let members = [0, 1].map(|index| {
        Launch::program(oracle.etcd())
            .member(&format!("m{index}"), &peer_urls[index], &peers)
            .argument(format!("--advertise-client-urls={}", other.client_url()))
            .spawn()
    });
    assert!(members.iter().all(|member| member.wait_until_ready()));
    let outputs = members.each_ref().map(|member| {
        let endpoints = format!("--endpoints={}", member.endpoint());
        bench(&["put", &endpoints, "--target-leader", "--total=1"])
    });
    // One of the two members is a follower.
    let text = outputs.each_ref().map(errors).concat();
    assert!(text.contains("another server responds there"), "{text}");
}

#[test]
fn a_failure_at_one_rate_does_not_fail_the_next() {
    let Some(host) = Host::new("a_failure_at_one_rate_does_not_fail_the_next") else {
        return;
    };
    let flags = "--members=1 --json=- --etcd-flag=--quota-backend-bytes=2000000 put --val-size=50kB --clients=1 --rate=60,2 \
        --min-rate=0 --max-rss-ratio=1000000 --duration=2s --warm-up=0s";
    let output = host.versus(flags).output().unwrap();
    let text = errors(&output);
    // On a busy host, Reeve may leave requests unanswered too.
    let has_reeve_failed = text.contains("NOT COUNTED: round 1, Reeve");
    let expected = if has_reeve_failed { 5 } else { 0 };
    assert_eq!(output.status.code(), Some(expected), "{text}");
    assert!(
        text.contains("no ratio for --max-rss-ratio (at 60/s)"),
        "{text}"
    );
    assert!(text.contains("etcd 3.7.5 failed (at 60/s), "), "{text}");
    host.assert_nothing_is_left();

    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    for (step, side) in [(0, 1), (1, 0), (1, 1)] {
        assert!(json["benchmarks"][step]["summary"][side]["cpu_us"].is_number());
    }
}

/// Runs a comparison that must succeed. Returns the lines of its report, and its JSON.
fn report(host: &Host, flags: &str) -> (Vec<String>, serde_json::Value) {
    let output = host
        .versus(&format!("--json=v.json {flags}"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_success!(output.status.code(), "{text}{}", errors(&output));
    host.assert_nothing_is_left();

    // An empty line follows the progress.
    let lines = text.lines().skip_while(|line| !line.is_empty()).skip(1);
    let json = serde_json::from_str(&read(&host.path("v.json"))).unwrap();
    (lines.map(str::to_owned).collect(), json)
}

fn first_round(json: &serde_json::Value) -> [RunResult; 2] {
    serde_json::from_value(json["benchmarks"][0]["comparison"]["rounds"][0].clone()).unwrap()
}

#[test]
fn a_round_trip_delays_the_members_and_the_report_begins_with_the_answers() {
    let Some(host) =
        Host::new("a_round_trip_delays_the_members_and_the_report_begins_with_the_answers")
    else {
        return;
    };
    let (lines, json) = report(
        &host,
        "--rtt=20ms put --rate=20 --min-rate=0 --duration=2s --warm-up=0s",
    );
    for (line, name) in lines.iter().zip(["etcd", "Reeve"]) {
        assert!(
            line.starts_with(name) && line.contains(" 20/s") && line.contains("of CPU per request"),
            "{line}"
        );
    }
    for condition in [
        "emulated round trip of 20.0 ms",
        "100 connections in all, spread over all members",
    ] {
        assert!(lines.concat().contains(condition), "{lines:#?}");
    }

    for (side, run) in first_round(&json).iter().enumerate() {
        assert!(run.operations[0].latency_us.min >= 20_000.0);
        assert!(json["round_trip"]["p50_us"][side].as_f64().unwrap() >= 20_000.0);
        // Each member receives about a third of the 40 values of 256 bytes.
        for metrics in &run.metrics {
            let received = metrics["etcd_network_client_grpc_received_bytes_total"];
            assert!(received.after - received.before > 10.0 * 256.0);
        }
    }
}

#[test]
fn a_closed_loop_looks_for_the_limit_unless_its_clients_are_set() {
    reeve_testing::tier::require!(Release);
    let Some(host) = Host::new("a_closed_loop_looks_for_the_limit_unless_its_clients_are_set")
    else {
        return;
    };
    // One lock has one holder, so the trials end soon.
    let (_, json) = report(&host, "--members=1 lock --duration=1s --warm-up=0s");
    assert_ne!(json["benchmarks"][0]["goal"]["limits"][0], "not_sought");
    assert!(first_round(&json).iter().all(|run| run.shape.clients >= 4));

    let (lines, json) = report(&host, "--members=1 put --conns=2 --clients=3 --total=10");
    assert!(
        lines[..2]
            .iter()
            .all(|line| line.contains("Its limit was not found")),
        "{lines:#?}"
    );
    assert!(
        first_round(&json)
            .iter()
            .all(|run| (run.shape.conns, run.shape.clients) == (2, 3))
    );
}

#[test]
fn a_search_says_so_if_no_rate_is_within_the_limit() {
    let Some(host) = Host::new("a_search_says_so_if_no_rate_is_within_the_limit") else {
        return;
    };
    // One client and a round trip of 10 ms allow less than 100 puts per second.
    let flags = "--members=2 --json=v.json --rtt=10ms --search-p99=5s --rate=400 --clients=1 --duration=300ms --warm-up=0s";
    let output = host.versus(flags).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(5), "{text}{}", errors(&output));
    assert_eq!(
        text.matches("kept p99 within 5.00 s at none of the tested rates")
            .count(),
        2,
        "{text}"
    );
    assert!(
        text.contains("only to the leader") && !text.contains('█'),
        "{text}"
    );
    host.assert_nothing_is_left();
}
