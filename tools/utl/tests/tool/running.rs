//! Live migration from an etcd under write load, with interruptions on both sides.

use crate::populate;
use crate::servers::{Oracle, Program, Server, TIMEOUT, interrupt, reeveutl, start_reeveutl};
use prost::Message as _;
use reeve_api::etcdserverpb::{
    self as pb, kv_methods, lease_methods, request_op::Request, watch_methods,
    watch_request::RequestUnion,
};
use reeve_api::mvccpb::Event;
use reeve_cli::client::{Client, Connection};
use reeve_testing::command::{Running, Signal, isolated};
use reeve_testing::wait_until;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{Scope, scope, sleep};
use std::time::Duration;

/// The duration of the writes in each stage of the test.
pub fn stage() -> Duration {
    Duration::from_millis(reeve_testing::tier::size(400, 400, 4000))
}

/// Waits until the writers have completed 100 more writes. A stalled machine may complete none during a [`stage`].
pub fn await_writes(written: &AtomicU64) {
    let target = written.load(Ordering::Relaxed) + 100;
    wait_until!(
        Duration::from_secs(60),
        written.load(Ordering::Relaxed) >= target,
        "no writes"
    );
}

/// The delay between one writer's writes.
const WRITE_DELAY: Duration = Duration::from_millis(6);

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(work)
}

fn client(url: &str) -> Client {
    let endpoints = [url.to_owned()];
    Client::new(&Connection::default(), &endpoints).unwrap()
}

fn put(key: String, value: Vec<u8>, lease: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..pb::PutRequest::default()
    }
}

fn delete(key: String, range_end: String) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..pb::DeleteRangeRequest::default()
    }
}

/// Sends writes of every kind until stopped. Failures while etcd is down are ignored.
async fn write(url: &str, writer: u64, ttl: i64, stop: &AtomicBool, written: &AtomicU64) {
    let client = client(url);
    let mut lease = 0;
    for round in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let key = |number: u64| format!("load/{writer}/{:03}", number % 300);
        let value = vec![b'a' + (round % 26) as u8; (round * 37 % 500) as usize];
        let done = match round % 10 {
            0 => {
                let request = pb::LeaseGrantRequest { ttl, id: 0 };
                let granted = client
                    .call_decoded(lease_methods::LEASE_GRANT, &request)
                    .await;
                lease = granted.map_or(0, |response: pb::LeaseGrantResponse| response.id);
                lease != 0
            }
            1 => {
                let request = delete(key(round * 7), key(round * 7 + 5));
                client
                    .call(kv_methods::DELETE_RANGE, &request)
                    .await
                    .is_ok()
            }
            2 => {
                let puts =
                    (0..4).map(|index| Request::RequestPut(put(key(index * 60), value.clone(), 0)));
                let deletion = Request::RequestDeleteRange(delete(key(7), key(11)));
                let request = pb::TxnRequest {
                    success: puts
                        .chain([deletion])
                        .map(|request| pb::RequestOp {
                            request: Some(request),
                        })
                        .collect(),
                    ..pb::TxnRequest::default()
                };
                client.call(kv_methods::TXN, &request).await.is_ok()
            }
            3 => {
                let request = put(key(round), value, lease);
                client.call(kv_methods::PUT, &request).await.is_ok()
            }
            _ => {
                let request = put(key(round * 13), value, 0);
                client.call(kv_methods::PUT, &request).await.is_ok()
            }
        };
        written.fetch_add(u64::from(done), Ordering::Relaxed);
        tokio::time::sleep(WRITE_DELAY).await;
    }
}

/// Starts eight writers, which together produce about 1,000 revisions per second.
pub fn spawn_writers<'scope, 'env>(
    scope: &'scope Scope<'scope, 'env>,
    url: &'env str,
    ttl: i64,
    stop: &'env AtomicBool,
    written: &'env AtomicU64,
) {
    for writer in 0..8 {
        scope.spawn(move || block_on(write(url, writer, ttl, stop, written)));
    }
}

/// All watch events between two revisions.
fn changes(url: &str, from: i64, to: i64) -> Vec<Event> {
    let watch = async {
        let client = client(url);
        let request = pb::WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: from,
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        };
        // The request stream must stay open.
        let requests = tokio_stream::iter([request.encode_to_vec().into()]);
        let requests = tokio_stream::StreamExt::chain(requests, tokio_stream::pending());
        let mut responses = client.stream(watch_methods::WATCH, requests).await.unwrap();
        let mut events: Vec<Event> = Vec::new();
        let revision = |event: &Event| event.kv.as_ref().unwrap().mod_revision;
        while events.last().is_none_or(|last| revision(last) < to) {
            let response = responses.message().await.unwrap().unwrap();
            let response = pb::WatchResponse::decode(response).unwrap();
            assert!(!response.canceled, "{response:?}");
            events.extend(response.events);
        }
        events
    };
    let events = block_on(async { tokio::time::timeout(TIMEOUT, watch).await });
    events.expect("timed out waiting for watch events")
}

fn number(text: &str, name: &str) -> i64 {
    let rest = text.split(&format!("\"{name}\":")).nth(1).unwrap();
    let digits = rest.find(|character: char| !character.is_ascii_digit() && character != '-');
    rest[..digits.unwrap_or(rest.len())].parse().unwrap()
}

/// Stops the writers on drop, even if the test panics.
pub struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Interrupts both the migration and etcd while writes continue.
fn follow_with_interruptions(etcd: &mut Server, arguments: &[&str], written: &AtomicU64) {
    let follow = |more: &[&str]| {
        let arguments: Vec<&str> = arguments.iter().chain(more).copied().collect();
        start_reeveutl(&arguments)
    };
    let revision = |etcd: &Server| number(&etcd.ctl("endpoint status -w json"), "revision");
    sleep(stage());
    await_writes(written);
    let started = revision(etcd);
    let killed = follow(&[]);
    killed.next_stderr_line(|line| line.contains("following etcd"));
    sleep(stage());
    await_writes(written);
    drop(killed);
    // Compact a revision that the copy already has, so the migration can resume.
    etcd.ctl(&format!("compaction {started}"));
    let second = follow(&[]);
    second.next_stderr_line(|line| line.contains("resuming from revision"));
    // The first progress line shows that the watch is open. Before that, the client would reconnect without reporting an error.
    second.next_stderr_line(|line| {
        line.contains("behind etcd") || line.contains("up to date with etcd")
    });
    etcd.restart(&[]);
    second.next_stderr_line(|line| line.contains("waiting for the server"));
    sleep(stage());
    await_writes(written);
    let output = interrupt(second);
    assert_eq!(output.code, Some(0), "{output:#?}");
    assert!(
        output.stdout.contains("Run the same command to resume"),
        "{output:#?}"
    );
    // Changes that a watch does not deliver.
    for command in [
        "user add later --new-user-password=later",
        "role add later",
        "lease grant 7000",
    ] {
        etcd.ctl(command);
    }
    sleep(stage());
    await_writes(written);
    // Compact a revision that the copy does not have, so the migration needs another snapshot.
    etcd.ctl(&format!("compaction {}", revision(etcd)));
    let too_early = follow(&["--cut-over"]);
    too_early.next_stderr_line(|line| line.contains("another snapshot is needed"));
    too_early.next_stderr_line(|line| line.contains("still receiving writes"));
    // An interrupted cut-over must fail, so that a script does not go on to stop etcd.
    assert_eq!(interrupt(too_early).code, Some(1));
}

#[test]
fn a_running_etcd_is_followed_until_the_cut_over() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let mut etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    populate(&etcd);
    let url = etcd.url().to_owned();
    let from = format!("--from={url}");
    let data = format!("--data-dir={}", path("reeve").display());
    let migrate = ["migrate", &from, &data];
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    scope(|scope| {
        let _stop = Stop(&stop);
        spawn_writers(scope, &url, 2, &stop, &written);
        follow_with_interruptions(&mut etcd, &migrate, &written);
    });
    // Wait until only the two long-lived leases remain; the others would expire during the comparison.
    let line_count = || etcd.ctl("lease list").lines().count();
    wait_until!(TIMEOUT, line_count() <= 3, "the leases did not expire");
    // The copy's snapshot predates these changes.
    for command in [
        "user add last --new-user-password=last",
        "role add last",
        "user grant-role last last",
        "lease grant 9000",
    ] {
        etcd.ctl(command);
    }
    let ended = reeveutl(&[&migrate[..], &["--cut-over"]].concat());
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stdout.contains("both sides have"), "{}", ended.stdout);
    let second_run = reeveutl(&migrate);
    assert!(
        second_run.stderr.contains("not empty"),
        "{}",
        second_run.stderr
    );

    let reeve = Server::start(&oracle, Program::Reeve, &path("reeve"));
    compare(&etcd, &reeve);
    println!("{} writes", written.load(Ordering::Relaxed));
}

#[test]
fn migrates_an_etcd_compacted_to_its_latest_revision() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    populate(&etcd);
    // From now on, etcd returns a stale cached hash.
    let last = number(&etcd.ctl("endpoint status -w json"), "revision");
    etcd.ctl(&format!("compaction {last}"));
    let from = format!("--from={}", etcd.url());
    let data = format!("--data-dir={}", path("reeve").display());
    let ended = reeveutl(&["migrate", &from, &data, "--cut-over"]);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let expected = format!("at revision {last};");
    assert!(ended.stdout.contains(&expected), "{}", ended.stdout);
}

#[test]
fn a_migration_waits_for_etcd_to_start_but_not_for_a_rejected_password() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let mut etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    for command in [
        "user add root:root",
        "user add copier:secret",
        "role add root",
        "user grant-role root root",
        "user grant-role copier root",
        "auth enable",
    ] {
        etcd.ctl(command);
    }
    etcd.process.kill();

    let from = format!("--from={}", etcd.url());
    let data = format!("--data-dir={}", path("reeve").display());
    let mut migration = start_reeveutl(&["migrate", &from, &data, "--user=copier:secret"]);
    migration.wait_for_log("waiting for the server");
    etcd.restart(&[]);
    migration.wait_for_log("following etcd");

    etcd.ctl("--user=root:root user delete copier");
    let output = migration.finish(TIMEOUT);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(
        output.stderr.contains("authentication failed"),
        "{output:?}"
    );
}

#[test]
fn a_signal_ends_a_migration_that_waits_for_a_second_snapshot() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    let from = format!("--from={}", etcd.url());
    let data = format!("--data-dir={}", path("reeve").display());
    let first = start_reeveutl(&["migrate", &from, &data]);
    first.wait_for_log("following etcd");
    interrupt(first);
    for command in ["put a 1", "put a 2", "put a 3", "compaction 4"] {
        etcd.ctl(command);
    }

    // The second download cannot finish, because the forwarder stops passing responses that are as large as a snapshot.
    let from = format!("--from=http://{}", stalling_forwarder(etcd.url()));
    let mut second = start_reeveutl(&["migrate", &from, &data]);
    second.wait_for_log("fetching a snapshot");
    second.process.signal(Signal::TERM);
    let output = second.finish(TIMEOUT);
    assert_eq!(output.code, None, "{output:?}");

    let from = format!("--from={}", etcd.url());
    let ended = reeveutl(&["migrate", &from, &data, "--cut-over"]);
    assert!(ended.stdout.contains("at revision 4;"), "{ended:?}");
}

/// Forwards connections to `url`, but only the first 12 KiB of each one's responses. Returns its address.
fn stalling_forwarder(url: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let backend = url.trim_start_matches("http://").to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(&backend).unwrap();
            for (from, to, limit) in [(&client, &server, u64::MAX), (&server, &client, 12 << 10)] {
                let (from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                std::thread::spawn(move || std::io::copy(&mut from.take(limit), &mut to));
            }
        }
    });
    address
}

#[test]
fn a_signal_ends_process_1_of_a_container() {
    let probe = isolated("unshare").args(["-pf", "true"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return reeve_testing::skip("signals to process 1: cannot create a PID namespace");
    }
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut container = Running::start(
        isolated("unshare")
            .args(["-pf", "--kill-child", env!("CARGO_BIN_EXE_reeveutl")])
            .arg("migrate")
            .arg(format!("--from=http://{}", listener.local_addr().unwrap()))
            .arg(format!("--data-dir={}", directory.path().display())),
    );
    let _connection = listener.accept().unwrap();

    let id = container.process.pid();
    let child = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
    reeve_testing::process::signal(child.trim().parse().unwrap(), Signal::TERM);
    assert_eq!(container.finish(TIMEOUT).code, Some(143));
}

#[test]
fn a_migration_through_a_grpc_proxy_asks_for_the_member_flags() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    let (_proxy, url) = oracle.grpc_proxy(&etcd, &path("proxy"));

    let from = format!("--from={url}");
    let data = format!("--data-dir={}", path("reeve").display());
    let refused = reeveutl(&["migrate", &from, &data]);
    let advice = "--name and --initial-advertise-peer-urls";
    assert!(refused.stderr.contains(advice), "{refused:?}");

    let peer = "--initial-advertise-peer-urls=http://127.0.0.1:2380";
    start_reeveutl(&["migrate", &from, &data, "--name=a", peer]).wait_for_log("following etcd");
}

/// Compares the history, the current keys, and the users and roles.
pub fn compare(etcd: &Server, reeve: &Server) {
    let hash = etcd.ctl("endpoint hashkv -w json");
    let compacted = number(&hash, "compact_revision");
    let last = number(&hash, "hash_revision");
    println!("revisions {compacted} to {last}");
    // At the compaction revision, etcd returns a stale cached hash.
    for revision in [compacted + 1, last - 20, last] {
        let command = format!("endpoint hashkv --rev={revision} -w json");
        let hashes = [etcd, reeve].map(|server| number(&server.ctl(&command), "hash"));
        assert_eq!(hashes[0], hashes[1], "at {revision}");
    }
    let [theirs, own] = [etcd, reeve].map(|server| changes(server.url(), compacted + 1, last));
    assert!(theirs == own, "the changes differ");
    for command in [
        "get a --from-key",
        "lease list",
        "user list",
        "user get app --detail",
        "role list",
        "role get reader",
    ] {
        let responses = [etcd, reeve].map(|server| {
            let response = server.ctl(command);
            let mut lines: Vec<String> = response.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        });
        assert!(responses[0] == responses[1], "{command}");
    }
}
