//! What embedded members do to the process around them. Each test runs alone in a child process, because it observes all of it.

use crate::client::{TIMEOUT, address, eventually, http, put};
use reeve_api::etcdserverpb::{lease_methods, watch_methods};
use reeve_net::embed::{Builder, Cluster, Server};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const IS_CHILD: &str = "REEVE_TEST_IS_CHILD";

/// Runs `body` in a child process that runs only this test. The child must leave no temporary files.
fn in_child(test: &str, variables: &[(&str, &OsStr)], body: fn()) {
    if std::env::var_os(IS_CHILD).is_some() {
        return body();
    }
    let temporary = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("process::{test}"), "--nocapture"])
        .envs(variables.iter().copied())
        .env(IS_CHILD, "1")
        .env("TMPDIR", temporary.path())
        // Each further arena of glibc's allocator would add mappings.
        .env("MALLOC_ARENA_MAX", "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(
        output.status.success() && text.contains(" 1 passed"),
        "{text}"
    );
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
}

#[derive(Debug)]
struct Usage {
    threads: usize,
    descriptors: usize,
    /// Those of files and of io_uring.
    file_mappings: usize,
    mappings: usize,
    heap_bytes: usize,
}

impl Usage {
    fn now() -> Self {
        let heap = ALLOCATOR.stats();
        let maps = fs::read_to_string("/proc/self/maps").unwrap();
        let has_inode = |line: &&str| line.split_whitespace().nth(4) != Some("0");
        Usage {
            threads: fs::read_dir("/proc/self/task").unwrap().count(),
            descriptors: fs::read_dir("/proc/self/fd").unwrap().count(),
            file_mappings: maps.lines().filter(has_inode).count(),
            mappings: maps.lines().count(),
            heap_bytes: heap.bytes_allocated.saturating_sub(heap.bytes_deallocated),
        }
    }
}

/// Starts a member, uses it, and stops it in one of several ways.
fn cycle(round: usize) {
    let builder = Builder::temporary().flag("reactors", 1 + round % 4);
    // A stopping member notices that its requests have finished at its next tick.
    let builder = builder.flag("heartbeat-interval", 10);
    let builder = builder.flag("io", ["auto", "auto", "threads"][round % 3]);
    if round % 10 == 9 {
        return drop(builder.spawn().unwrap());
    }
    let server = builder.start().unwrap();
    let mut watch = post(
        &server,
        "/v3/watch",
        r#"{"create_request": {"key": "YQ=="}}"#,
    );
    assert_eq!(watch.head().status, 200);
    put(&server, "a", "value");
    assert_eq!(
        http(&server, "POST", "/v3/lease/grant", r#"{"TTL": 60}"#).status,
        200
    );
    match round % 5 {
        0 => kill_under_load(&server, || {}),
        1 => assert_eq!(http(&server, "GET", "/metrics", "").status, 200),
        _ => server.stop().unwrap(),
    }
}

fn cluster_cycle() {
    let mut cluster = Cluster::temporary(3).unwrap();
    put(&cluster.members()[0], "a", "value");
    cluster.members()[1].kill().unwrap();
    cluster.restart(1).unwrap().wait_ready(TIMEOUT).unwrap();
    // Without a quorum, the writes are certain to be pending.
    kill_under_load(&cluster.members()[0], || {
        (cluster.members()[1..].iter()).for_each(|member| member.kill().unwrap());
    });
}

/// Kills a member that has open streams, a queue for a lock, and reads and writes in flight. Calls `prepare` a moment before.
fn kill_under_load(server: &Server, prepare: impl FnOnce()) {
    let address = address(server);
    let _locks = [1, 2].map(|id| {
        let grant = format!(r#"{{"TTL": 600, "ID": {id}}}"#);
        assert_eq!(http(server, "POST", "/v3/lease/grant", &grant).status, 200);
        post(
            server,
            "/v3/lock/lock",
            &format!(r#"{{"name": "YQ==", "lease": {id}}}"#),
        )
    });
    let (is_running, running) = std::sync::mpsc::channel();
    let clients = async move {
        let mut client = Client::connect(&address).await;
        let mut streams = Vec::new();
        // A watch of the key "a", and a keepalive of lease 1.
        for (path, request) in [
            (watch_methods::WATCH, &b"\x0a\x03\x0a\x01a"[..]),
            (lease_methods::LEASE_KEEP_ALIVE, b"\x08\x01"),
        ] {
            let requests = tokio_stream::once(request.into()).chain(tokio_stream::pending());
            streams.push(client.stream_raw(path, requests).await.unwrap());
        }
        let mut tasks = tokio::task::JoinSet::new();
        for mut client in vec![client; 8] {
            tasks.spawn(async move {
                while client.put(b"a", b"value").await.is_ok() && client.get(b"a").await.is_ok() {}
            });
        }
        is_running.send(()).unwrap();
        tasks.join_all().await;
    };
    let clients = std::thread::spawn(move || reeve_testing::run(clients));
    running.recv().unwrap();
    prepare();
    std::thread::sleep(Duration::from_millis(50));
    server.kill().unwrap();
    clients.join().unwrap();
}

/// Sends a request without waiting for its response.
fn post(server: &Server, path: &str, body: &str) -> Http {
    let (mut connection, length) = (Http::connect(&address(server)), body.len());
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}");
    connection.send(format!("{head}\r\n\r\n{body}").as_bytes());
    connection
}

#[test]
fn starts_and_stops_leak_nothing() {
    reeve_testing::tier::require!(Ci);
    in_child("starts_and_stops_leak_nothing", &[], || {
        let idle = Usage::now();
        // A thread disappears from /proc a little after its body has returned.
        let settled = || {
            let deadline = Instant::now() + Duration::from_secs(20);
            while Usage::now().threads > idle.threads && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(20));
            }
            Usage::now()
        };
        // Initialize what the process keeps once, such as cached thread stacks and Tokio's two descriptors.
        (0..10).for_each(cycle);
        cluster_cycle();
        let before = settled();
        std::thread::scope(|scope| {
            for first in (0..200).step_by(50) {
                scope.spawn(move || (first..first + 50).for_each(cycle));
            }
        });
        cluster_cycle();
        let after = settled();
        let report = format!("{idle:?}\n{before:?}\n{after:?}");
        assert_eq!(after.threads, idle.threads, "{report}");
        assert_eq!(after.descriptors, before.descriptors, "{report}");
        assert_eq!(after.file_mappings, idle.file_mappings, "{report}");
        // The cache of thread stacks varies a little.
        assert!(after.mappings < before.mappings + 50, "{report}");
        assert!(after.heap_bytes < before.heap_bytes + 200 * 16, "{report}");
    });
}

/// The settings of the process that the `reeve` program changes.
fn process_settings() -> Vec<String> {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap();
    let fields = [
        "SigBlk",
        "SigIgn",
        "SigCgt",
        "THP_enabled",
        "VmLck",
        "Umask",
    ];
    let is_setting = |line: &&str| fields.iter().any(|field| line.starts_with(field));
    let settings = status.lines().filter(is_setting).map(str::to_owned);
    let limits = fs::read_to_string("/proc/self/limits").unwrap();
    settings.chain([limits]).collect()
}

#[test]
fn a_member_leaves_the_process_alone() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    let variables = [
        ("NOTIFY_SOCKET", socket.as_os_str()),
        ("ETCD_ELECTION_TIMEOUT", "invalid".as_ref()),
        ("REEVE_ROOT_PASSWORD", "unused".as_ref()),
    ];
    in_child("a_member_leaves_the_process_alone", &variables, || {
        let (current, maximum) = (Some(512), getrlimit(Resource::Nofile).maximum);
        setrlimit(Resource::Nofile, Rlimit { current, maximum }).unwrap();
        // The Rust runtime has a SIGBUS handler already, so /proc would not show its replacement.
        let bus_errors = std::sync::Arc::default();
        signal_hook::flag::register(
            signal_hook::consts::SIGBUS,
            std::sync::Arc::clone(&bus_errors),
        )
        .unwrap();
        let before = process_settings();
        let server = Server::temporary().unwrap();
        put(&server, "key", "value");
        assert_eq!(process_settings(), before);
        signal_hook::low_level::raise(signal_hook::consts::SIGBUS).unwrap();
        let is_handled = || {
            bus_errors
                .load(std::sync::atomic::Ordering::SeqCst)
                .then_some(())
        };
        eventually("the program's own SIGBUS handler", is_handled);
        let variables = http(&server, "GET", "/debug/vars", "").body;
        assert!(
            variables.contains("cmdline") && !variables.contains("--exact"),
            "{variables}"
        );
    });
    systemd.set_nonblocking(true).unwrap();
    assert!(systemd.recv(&mut [0; 64]).is_err(), "systemd was notified");
}
