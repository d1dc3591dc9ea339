//! Settings with effects outside the API: log outputs, memory and shared ports.

use std::fs;
use std::time::{Duration, Instant};

use reeve_testing::http1::Http;
use reeve_testing::programs::{Oracle, only_for_reeve, under_test};
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

const READY: &str = "ready to serve client requests";

fn folder() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir")
}

#[test]
fn the_log_goes_to_the_configured_outputs() {
    let _permit = scheduler::shared();
    let folder = folder();
    let file = folder.path().join("reeve.log");
    let outputs = format!("--log-outputs=stderr,file://{}", file.display());
    let mut server = Launch::under_test().argument(outputs).start();
    server.terminate();
    let (written, printed) = (
        fs::read_to_string(&file).expect("failed to read the file"),
        server.stderr.finished(),
    );
    assert!(
        written.contains(READY) && written == printed,
        "{written}\n---\n{printed}"
    );

    let server = Launch::under_test()
        .argument("--log-outputs=stdout")
        .spawn();
    let is_ready = |lines: &[String]| lines.iter().any(|line| line.contains(READY));
    assert!(
        server.stdout.wait(Duration::from_secs(60), is_ready),
        "timed out"
    );
    assert!(!is_ready(&server.stderr.lines_so_far()));
}

#[test]
fn a_log_file_that_cannot_be_opened_is_reported() {
    let _permit = scheduler::shared();
    let missing = folder().path().join("missing/reeve.log");
    let exit = Launch::under_test()
        .argument(format!("--log-outputs={}", missing.display()))
        .run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert!(
        exit.stderr.contains(&missing.display().to_string()),
        "{}",
        exit.stderr
    );
}

#[test]
fn the_console_log_format_has_columns() {
    let _permit = scheduler::shared();
    let server = Launch::under_test()
        .argument("--log-format=console")
        .start();
    let lines = server.stderr.lines_so_far();
    let ready = lines
        .iter()
        .find(|line| line.contains(READY) && !line.contains("not ready"))
        .expect("no readiness line");
    let columns: Vec<&str> = ready.trim_end().split('\t').collect();
    assert_eq!((columns[1], columns[3]), ("info", READY), "{ready}");
}

#[test]
fn a_full_log_file_is_rotated() {
    let _permit = scheduler::shared();
    let folder = folder();
    let file = folder.path().join("reeve.log");
    fs::write(&file, vec![b'\n'; 1 << 20]).expect("failed to write the file");
    let _server = Launch::under_test()
        .argument(format!("--log-outputs=stderr,{}", file.display()))
        .argument("--enable-log-rotation")
        .argument("--log-rotation-config-json={\"maxsize\": 1}")
        .start();
    let count = || {
        fs::read_dir(folder.path())
            .expect("failed to list the directory")
            .count()
    };
    assert_eq!(count(), 2);
    assert!(fs::metadata(&file).expect("stat failed").len() < 1 << 20);
}

/// The process's locked memory in kilobytes.
fn locked_kilobytes(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()))
        .expect("failed to read the file");
    let line = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    let number = line.and_then(|line| line.trim().strip_suffix(" kB"));
    number
        .and_then(|number| number.parse().ok())
        .expect("not a number")
}

#[test]
fn memory_is_locked_but_not_the_page_file() {
    let _permit = scheduler::shared();
    let name = "memory_is_locked_but_not_the_page_file";
    if !only_for_reeve(name) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        reeve_testing::skip(&format!("{name}: it needs root"));
        return;
    }
    let plain = locked_kilobytes(&Launch::under_test().start());
    let server = Launch::under_test().argument("--memory-mlock").start();
    let all = locked_kilobytes(&server);
    assert!(all > plain + (16 << 10), "{all} kB instead of {plain} kB");
    // The page file's mapping covers its maximum size, and must not be locked.
    assert!(all < 64 << 20, "too much memory: {all} kB");
}

#[test]
fn a_member_follows_its_memory_limit() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    const LIMIT: u64 = 128 << 20;
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_follows_its_memory_limit") {
        return;
    }
    let server = Launch::under_test().start();
    let post =
        |path: &str, body: &str| Http::connect(&server.endpoint()).request("POST", path, &[], body);

    // In base64, these are 17 values of just over 1 MiB.
    let value = "A".repeat(1_400_000);
    for key in 'a'..='q' {
        let put = format!(r#"{{"key":"aaa{key}","value":"{value}"}}"#);
        assert_eq!(post("/v3/kv/put", &put).status, 200);
    }

    let limit = Rlimit {
        current: Some(LIMIT),
        maximum: Some(LIMIT),
    };
    let pid = Pid::from_raw(server.pid() as i32);
    prlimit(pid, Resource::Rss, limit).expect("failed to set the limit");
    let has_changed = |lines: &[String]| {
        lines
            .iter()
            .any(|line| line.contains("the memory limit has changed"))
    };
    assert!(server.stderr.wait(Duration::from_secs(120), has_changed));

    let metrics = Http::connect(&server.endpoint()).request("GET", "/metrics", &[], "");
    for sample in [
        format!("reeve_warm_up_limit_bytes {}\n", LIMIT / 4 * 3),
        format!(
            "reeve_client_memory_limit_bytes{{pool=\"responses\"}} {}\n",
            LIMIT / 8
        ),
    ] {
        assert!(metrics.body.contains(&sample), "{sample}");
    }

    let delete_all = r#"{"key":"AA==","range_end":"AA==","prev_kv":true}"#;
    let body = post("/v3/kv/deleterange", delete_all).body;
    assert!(body.contains("its response exceeds 16 MiB"), "{body:.200}");
}

#[test]
fn two_servers_share_a_port_with_so_reuseport() {
    let _permit = scheduler::shared();
    let launch = || Launch::under_test().argument("--socket-reuse-port");
    let first = launch().start();
    let mut second = launch().client_port(first.client_port()).start();
    assert!(second.is_running());
}

#[test]
fn auto_compaction_removes_old_revisions() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("auto_compaction_removes_old_revisions").map(|oracle| oracle.etcd());
    for program in oracle.into_iter().chain([under_test()]) {
        let server = Launch::program(program)
            .argument("--auto-compaction-mode=periodic")
            .argument("--auto-compaction-retention=1s")
            .start();
        let mut http = Http::connect(&server.endpoint());
        let mut fetch = |path: &str, body: &str| http.request("POST", path, &[], body);
        let old = r#"{"key":"YQ==","revision":"2"}"#;
        let deadline = Instant::now() + Duration::from_secs(30);
        assert_eq!(fetch("/v3/kv/put", r#"{"key":"YQ=="}"#).status, 200);
        assert_eq!(fetch("/v3/kv/range", old).status, 200);
        while !fetch("/v3/kv/range", old)
            .body
            .contains("required revision has been compacted")
        {
            assert!(
                Instant::now() < deadline,
                "timed out: no compaction happened"
            );
            assert_eq!(fetch("/v3/kv/put", r#"{"key":"YQ=="}"#).status, 200);
            std::thread::sleep(Duration::from_millis(100));
        }
        let is_logged = |line: &String| line.contains("completed auto periodic compaction");
        let is_logged = |lines: &[String]| lines.iter().any(is_logged);
        assert!(
            server.stderr.wait(Duration::from_secs(60), is_logged),
            "timed out"
        );
    }
}

/// The minimum TTL is 1.5 election timeouts, with the election timeout rounded to whole heartbeats.
#[test]
fn the_minimum_lease_ttl_follows_the_election_timeout() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("the_minimum_lease_ttl_follows_the_election_timeout")
        .map(|oracle| oracle.etcd());
    for program in oracle.into_iter().chain([under_test()]) {
        let server = Launch::program(program)
            .argument("--heartbeat-interval=450")
            .argument("--election-timeout=2700")
            .start();
        let mut http = Http::connect(&server.endpoint());
        let granted = http.request("POST", "/v3/lease/grant", &[], r#"{"TTL":"1"}"#);
        // The TTL would be 4 with the default heartbeat interval, and 2 with the default election timeout.
        assert!(granted.body.contains(r#""TTL":"5""#), "{}", granted.body);
    }
}
