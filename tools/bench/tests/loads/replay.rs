//! Tests of `record` and `replay`, with real servers. `REEVE_BIN` selects the recorded server.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use reeve_bench::client::Client;
use reeve_bench::messages::{self, requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::launch::{Process, Signal};
use reeve_testing::process::signal;
use reeve_testing::programs::{Oracle, built_program};
use reeve_testing::server::{Launch, Server};
use reeve_testing::wait_until;
use serde_json::Value;
use tempfile::TempDir;

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault};
use crate::profile::write_logging_wrapper;

const TIMEOUT: Duration = Duration::from_secs(600);

/// A directory in which `reeve-bench` runs. The trace is the file `trace`.
pub(crate) struct Workspace {
    directory: TempDir,
    reeve: PathBuf,
}

impl Workspace {
    pub(crate) fn new() -> Option<Self> {
        Some(Self {
            reeve: built_program("reeve")?,
            directory: tempfile::tempdir().unwrap(),
        })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn empty_server(&self) -> Server {
        Launch::program(self.reeve.clone()).start()
    }

    fn spawn(&self, line: &str) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-bench"));
        command
            .args(line.split_whitespace())
            .current_dir(&self.directory);
        Process::logging_to(&mut command, File::create(self.path("log")).unwrap()).unwrap()
    }

    #[track_caller]
    fn finish(&self, mut process: Process, code: i32, texts: &[&str]) {
        let status = process.wait(TIMEOUT).and_then(|status| status.code());
        let log = self.read("log");
        assert_eq!(status, Some(code), "{log}");
        assert!(
            texts.iter().all(|text| log.contains(text)),
            "{texts:?}: {log}"
        );
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str, code: i32, texts: &[&str]) {
        self.finish(self.spawn(line), code, texts);
    }

    /// Returns once the watch is open.
    fn record(&self, endpoint: &str, flags: &str) -> Process {
        let recorder = self.spawn(&format!("record trace --endpoints={endpoint} {flags}"));
        wait_until!(
            TIMEOUT,
            self.read("log").contains("mode 0600"),
            "{}",
            self.read("log")
        );
        recorder
    }

    /// Records the changes that `write` makes, and ends the recording with Ctrl-C.
    pub(crate) fn record_during(&self, endpoint: &str, flags: &str, write: impl FnOnce()) {
        let mut recorder = self.record(endpoint, &format!("--duration=1h {flags}"));
        wait_until!(
            TIMEOUT,
            self.read("log").contains("listed"),
            "{}",
            self.read("log")
        );
        write();
        recorder.signal(Signal::INT);
        self.finish(recorder, 0, &[]);
    }

    #[track_caller]
    fn replay(&self, endpoint: &str, code: i32, texts: &[&str]) {
        self.run(
            &format!("replay trace --speed=max --endpoints={endpoint}"),
            code,
            texts,
        );
    }
}

pub(crate) struct Store(Client);

impl Store {
    pub(crate) fn of(server: &Server) -> Self {
        let target = Target::new(&[server.endpoint()], &TlsFiles::default(), TIMEOUT).unwrap();
        Self(Client::connect(&target, &target.endpoints[0], TIMEOUT).unwrap())
    }

    pub(crate) fn call(&mut self, method: Method, encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        self.0.call(method, encode).unwrap()
    }

    pub(crate) fn put(&mut self, key: &str, value: impl AsRef<[u8]>, lease: i64) {
        self.call(Method::Put, |out| {
            requests::put(out, key.as_bytes(), value.as_ref(), lease)
        });
    }

    fn revision(&mut self) -> i64 {
        self.0.count(b"\0", b"").unwrap().1
    }

    fn compact(&mut self, revision: i64) {
        self.call(Method::Compact, |out| {
            requests::compact(out, revision, true)
        });
    }

    /// Each key at `revision`, its value, and whether it has a lease. `None` if the revision is compacted.
    fn contents(&mut self, revision: i64) -> Option<Vec<(String, Vec<u8>, bool)>> {
        let all = requests::Range {
            key: b"\0",
            end: b"\0",
            revision,
            ..Default::default()
        };
        let response = self.0.call(Method::Range, |out| all.write(out)).ok()?;
        let keys = responses::range_keys(&response);
        Some(
            keys.map(|found| {
                (
                    found.key.escape_ascii().to_string(),
                    found.value.to_vec(),
                    found.lease != 0,
                )
            })
            .collect(),
        )
    }
}

/// Records 42 revisions: one deletes 150 keys, and the last 10 follow the compacted one.
fn record_mixed_changes(workspace: &Workspace) -> Server {
    let source = Launch::under_test().start();
    let mut store = Store::of(&source);
    let [revoked, kept] = [600, 900].map(|ttl| {
        responses::lease(&store.call(Method::LeaseGrant, |out| requests::lease_grant(out, ttl))).0
    });
    (0..150).for_each(|number| store.put(&format!("old/{number}"), "old", revoked));
    store.put("kept", "", kept);
    let last = store.revision() + 42;
    workspace.record_during(&source.endpoint(), "", || {
        store.call(Method::LeaseRevoke, |out| requests::lease(out, revoked));
        store.call(Method::Txn, |out| {
            requests::Txn(out)
                .then_put(b"\xff", b"1", kept)
                .then_put(b"\0", b"2", 0);
        });
        for number in 0..40 {
            store.put("hot", number.to_string(), 0);
            store.revision();
        }
        store.compact(last - 10);
    });
    assert!(workspace.read("log").contains("SECRETS"));
    assert!(!workspace.read("log").contains("skipped revisions"));
    assert_eq!(store.revision(), last, "the recorder must not write");
    source
}

#[test]
fn a_replay_repeats_the_changes_and_compactions_on_an_empty_server_only() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = record_mixed_changes(&workspace);
    let mode = workspace
        .path("trace")
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    workspace.run(
        &format!("record trace --endpoints={}", source.endpoint()),
        6,
        &["exists"],
    );
    let before = Store::of(&source).revision();
    workspace.replay(&source.endpoint(), 128, &["is not empty"]);
    assert_eq!(Store::of(&source).revision(), before);

    let server = workspace.empty_server();
    let texts = [
        "151 initial keys and 42 writes",
        "2 leases (TTL up to 900 s)",
        "server's limits: 1",
    ];
    workspace.replay(&server.endpoint(), 0, &texts);
    let mut store = Store::of(&server);
    assert_eq!(store.contents(0), Store::of(&source).contents(0));
    let last = store.revision();
    assert!(store.contents(last - 10).is_some() && store.contents(last - 11).is_none());

    store.call(Method::DeleteRange, |out| {
        requests::delete(out, b"\0", b"\0")
    });
    workspace.replay(&server.endpoint(), 0, &["the server is not new: 1"]);
    assert!(store.contents(last).is_some());
}

#[test]
fn versus_profile_and_compare_take_a_trace() {
    reeve_testing::tier::require!(Release);
    let oracle = Oracle::find("versus_profile_and_compare_take_a_trace");
    let Some((oracle, workspace)) = oracle.zip(Workspace::new()) else {
        return;
    };
    record_mixed_changes(&workspace);
    write_logging_wrapper(
        &workspace.path("reeve"),
        &workspace.reeve,
        "development build",
    );
    std::os::unix::fs::symlink(oracle.etcd(), workspace.path("etcd")).unwrap();
    let texts = [
        "delivered every event",
        "CPU, cores",
        "writes per second at full speed",
        "failed comparisons",
        "fewer than 1,000 samples of read, watch event, write,",
        "is a development build",
    ];
    workspace.run(
        "versus --etcd=./etcd --reeve=./reeve replay trace --members=1 --watchers=9 --capacity-duration=0s --json=v.json",
        0,
        &texts,
    );
    let page = workspace.read("replay.html");
    assert!(texts.iter().all(|text| page.contains(text)));
    assert_eq!(page.matches("<svg").count(), 5);
    let json: Value = serde_json::from_str(&workspace.read("v.json")).unwrap();
    for run in [&json["servers"][0]["run"], &json["servers"][1]["run"]] {
        let [writes, reads, events, compactions] =
            [0, 1, 2, 3].map(|index| run["operations"][index]["count"].as_u64().unwrap());
        // The limits of a temporary server fit the largest revision.
        assert_eq!([writes, events, compactions], [42, 42, 1]);
        assert!((37..=40).contains(&reads), "{reads}");
        assert!(run["seconds"].as_f64() >= json["trace"]["seconds"].as_f64());
    }
    workspace.run(
        "profile replay trace --speed=2",
        0,
        &["CPU per write", "report: profile.html"],
    );

    let servers = [workspace.empty_server(), workspace.empty_server()];
    let [a, b] = servers.each_ref().map(Server::endpoint);
    workspace.run(
        &format!("compare --rounds=2 {a} {b} replay trace --speed=max"),
        0,
        &["2 of 2 rounds counted"],
    );
    assert_eq!(Store::of(&servers[0]).contents(0), Some(Vec::new()));
}

#[test]
fn a_lost_write_is_reported() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = Launch::under_test().start();
    let mut store = Store::of(&source);
    // The second trace overwrites the keys that the first one creates.
    for problem in ["is missing", "has another value"] {
        workspace.record_during(&source.endpoint(), "", || {
            (0..60).for_each(|number| store.put(&format!("key{number}"), problem, 0));
        });
        let lost = [
            "differs in 1 key: \"key",
            problem,
            "59 events instead of 60",
        ];
        for (fault, code, texts) in [(Fault::None, 0, &[][..]), (Fault::DroppedWrite, 4, &lost)] {
            let server = workspace.empty_server();
            let proxy = Fake::in_front_of(&server.endpoint(), fault);
            workspace.replay(&proxy.endpoint(), code, texts);
        }
        fs::remove_file(workspace.path("trace")).unwrap();
    }
}

#[test]
fn a_lost_key_is_reported_even_if_the_trace_deletes_it() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = Launch::under_test().start();
    let mut store = Store::of(&source);
    (0..60).for_each(|number| store.put(&format!("key{number}"), "", 0));
    workspace.record_during(&source.endpoint(), "--prefix=key", || {
        // This revision is a gap in the trace.
        store.put("other", "", 0);
        store.call(Method::DeleteRange, |out| {
            requests::delete(out, b"\0", b"\0")
        });
    });
    let lossy = Fake::in_front_of(&source.endpoint(), Fault::DroppedWrite);
    // The second server's failure must not hide the violation.
    let failing = Fake::start(Fault::Refuses);
    let [a, b] = [&lossy, &failing].map(Fake::endpoint);
    let line = format!("compare {a} {b} replay trace --speed=max --max-txn-ops=1");
    workspace.run(&line, 4, &["A: the server lost 1 key"]);
}

fn servers_with_one_cluster_id(workspace: &Workspace) -> [Server; 2] {
    // Servers with the same peer URL have the same cluster ID.
    let url = format!("http://127.0.0.1:{}", reeve_testing::ports::free());
    [(); 2].map(|()| {
        Launch::program(workspace.reeve.clone())
            .member("a", &url, &format!("a={url}"))
            .peer_port(reeve_testing::ports::free())
            .start()
    })
}

pub(crate) const KEY: i64 = 0;
pub(crate) const PUT: i64 = 2;
const COMPACTION: i64 = 4;

/// Writes a trace that ends at its start. Each record has a kind, a time in microseconds and a key.
fn write_trace(workspace: &Workspace, records: &[(i64, i64, &str)], summary: &[u8]) {
    write_trace_until(workspace, records, summary, 0);
}

pub(crate) fn write_trace_until(
    workspace: &Workspace,
    records: &[(i64, i64, &str)],
    summary: &[u8],
    end_micros: i64,
) {
    const END: i64 = 5;
    let mut plain = Vec::new();
    for &(kind, micros, key) in records.iter().chain(&[(END, end_micros, "")]) {
        let mut record = Vec::new();
        messages::integer(&mut record, 1, kind);
        messages::integer(&mut record, 2, micros);
        messages::integer(&mut record, 3, i64::from(kind == PUT));
        messages::bytes(&mut record, 4, key.as_bytes());
        messages::bytes(&mut record, 5, if kind == END { summary } else { b"" });
        plain.extend((record.len() as u32).to_le_bytes());
        plain.extend(record);
    }
    let mut trace = b"\x50\x2a\x4d\x18\x0c\0\0\0reeve trace\x01".to_vec();
    trace.extend(zstd::encode_all(&plain[..], 1).unwrap());
    fs::write(workspace.path("trace"), trace).unwrap();
}

/// The trace has one initial key, and a compaction after its end.
fn write_incomplete_trace(workspace: &Workspace) {
    write_trace(
        workspace,
        &[(KEY, 0, "key"), (COMPACTION, 10_000_000, "")],
        &[],
    );
}

#[test]
fn the_events_are_checked_at_every_endpoint() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    write_trace(&workspace, &[(PUT, 0, "key")], &[]);
    let server = workspace.empty_server();
    let silent = Fake::in_front_of(&server.endpoint(), Fault::SilentWatch);
    let [a, b] = [server.endpoint(), silent.endpoint()];
    let line = format!("replay trace --timeout=15s --endpoints={a},{b}");
    workspace.run(&line, 4, &["goes to 2 of them", "0 events instead of 1"]);
}

#[test]
fn active_watchers_share_streams() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    // The tag of field 4, the fan-out, as a double.
    let summary = [&[0x21][..], &600_f64.to_le_bytes()].concat();
    write_trace(&workspace, &[(PUT, 0, "key")], &summary);
    let server = Launch::program(workspace.reeve.clone())
        .argument("--max-concurrent-streams=8")
        .start();
    let line = format!(
        "replay trace --watchers=700 --endpoints={}",
        server.endpoint()
    );
    workspace.run(&line, 0, &["goes to 600 of them"]);
}

#[test]
fn compare_repeats_the_notes_of_a_trace_and_refuses_an_idle_one() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let servers = [workspace.empty_server(), workspace.empty_server()];
    let [a, b] = servers.each_ref().map(Server::endpoint);
    let line = format!("compare --rounds=1 --json=json --html=html {a} {b} replay trace");
    write_incomplete_trace(&workspace);
    workspace.run(&line, 128, &["nothing to compare"]);
    assert_eq!(Store::of(&servers[0]).revision(), 1);

    let note = "The recording ended early.";
    let mut summary = Vec::new();
    messages::bytes(&mut summary, 7, note.as_bytes());
    write_trace(&workspace, &[(PUT, 0, "key")], &summary);
    workspace.run(&line, 0, &[note]);
    assert!(workspace.read("json").contains(note) && workspace.read("html").contains(note));
}

#[test]
fn a_silent_watch_is_reopened_or_reported() {
    for (fault, code, text) in [
        (Fault::Isolated, 0, "0 keys and 1 changes"),
        (Fault::SilentWatch, 3, "the watch lagged"),
    ] {
        let Some(workspace) = Workspace::new() else {
            return;
        };
        let source = Launch::under_test().start();
        let proxy = Fake::in_front_of(&source.endpoint(), fault);
        let mut recorder = workspace.record(&proxy.endpoint(), "--duration=1h");
        wait_until!(
            TIMEOUT,
            workspace.read("log").contains("listed"),
            "no keys were listed"
        );
        Store::of(&source).put("key", "", 0);
        if fault == Fault::Isolated {
            wait_until!(TIMEOUT, proxy.watches() > 1, "the watch was not reopened");
        }
        recorder.signal(Signal::INT);
        workspace.finish(recorder, code, &[text]);
    }
}

#[test]
fn a_signal_limits_the_second_listing() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = Launch::under_test().start();
    let mut store = Store::of(&source);
    for number in 0..120 {
        store.put(&format!("key/{number}"), "x".repeat(100_000), 0);
    }
    let proxy = Fake::in_front_of(&source.endpoint(), Fault::SilentWatch);
    let mut recorder = workspace.record(&proxy.endpoint(), "--duration=1h --list-rate=1");
    wait_until!(
        TIMEOUT,
        workspace.read("log").contains("listed"),
        "no keys were listed"
    );
    // The keys end as they were, so a complete listing of 12 s would find no missed change.
    store.put("short-lived", "", 0);
    store.call(Method::DeleteRange, |out| {
        requests::delete(out, b"short-lived", b"")
    });
    recorder.signal(Signal::TERM);
    workspace.finish(recorder, 3, &["could not be checked"]);
}

#[test]
fn the_final_state_is_checked_at_every_endpoint() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    write_incomplete_trace(&workspace);
    // The only write goes to the first server, so the second looks like a member that lost it.
    let servers = servers_with_one_cluster_id(&workspace);
    let [a, b] = servers.each_ref().map(Server::endpoint);
    workspace.replay(&format!("{a},{b}"), 4, &[&format!("is missing on {b}")]);
}

#[test]
fn the_cleanup_keeps_a_key_that_was_written_after_the_check() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    write_trace(&workspace, &[(PUT, 0, "key")], &[]);
    let servers = [workspace.empty_server(), workspace.empty_server()];
    let proxy = Fake::in_front_of(&servers[0].endpoint(), Fault::ForeignWrite);
    let [a, b] = [proxy.endpoint(), servers[1].endpoint()];
    let line = format!("compare --rounds=1 {a} {b} replay trace --speed=max");
    workspace.spawn(&line).wait(TIMEOUT).unwrap();
    let mut store = Store::of(&servers[0]);
    let foreign = ("foreign".to_owned(), Vec::new(), false);
    assert_eq!(store.contents(0), Some(vec![foreign]));
    assert!(store.contents(3).is_some(), "its history was compacted");
}

#[test]
fn a_late_compaction_does_not_extend_an_incomplete_trace() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    write_incomplete_trace(&workspace);
    let server = workspace.empty_server();
    let endpoint = server.endpoint();
    let line = format!("replay trace --speed=max --read-rate=1 --json=r --endpoints={endpoint}");
    workspace.run(&line, 0, &[]);
    let json: Value = serde_json::from_str(&workspace.read("r")).unwrap();
    assert_eq!(json["operations"][1]["count"], 0, "reads");
}

#[test]
fn neither_keys_nor_a_trace_are_overwritten() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let servers = servers_with_one_cluster_id(&workspace);
    let [empty, used] = servers.each_ref().map(Server::endpoint);
    workspace.record_during(&used, "", || Store::of(&servers[1]).put("key", "", 0));
    workspace.replay(
        &format!("{empty},{used}"),
        128,
        &[&format!("{used} is not empty")],
    );
    let line = format!("replay trace --endpoints={empty} --json=./trace");
    workspace.run(&line, 6, &["overwrite this trace"]);
    // The second server gets a key after the comparison has begun.
    let line = format!("compare --rounds=1 --keep-data {empty} {empty} replay trace --speed=max");
    workspace.run(&line, 128, &["is not empty"]);
    assert_eq!(
        servers
            .each_ref()
            .map(|server| Store::of(server).revision()),
        [2, 2]
    );
}

#[test]
fn a_recording_waits_for_the_cluster_to_start() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let mut source = Launch::under_test().start();
    Store::of(&source).put("key", "", 0);
    source.kill();

    let line = format!(
        "record trace --endpoints={} --duration=100ms",
        source.endpoint()
    );
    let recorder = workspace.spawn(&line);
    wait_until!(
        TIMEOUT,
        workspace.read("log").contains("waiting for the server"),
        "no warning"
    );
    source.restart();
    workspace.finish(recorder, 0, &["recorded"]);
}

#[test]
fn an_outage_at_the_end_is_reported_and_a_second_signal_keeps_the_trace() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let mut source = Launch::under_test().start();
    Store::of(&source).put("key", "", 0);
    let mut recorder = workspace.record(&source.endpoint(), "--duration=1h");
    wait_until!(
        TIMEOUT,
        workspace.read("log").contains("listed"),
        "no keys were listed"
    );
    source.kill();
    recorder.signal(Signal::INT);
    recorder.signal(Signal::TERM);
    workspace.finish(recorder, 3, &["unavailable at the end"]);
    workspace.replay(
        &workspace.empty_server().endpoint(),
        0,
        &["0 writes in 0.0 s"],
    );
}

#[test]
fn a_failure_at_full_speed_qualifies_the_answer() {
    let oracle = Oracle::find("a_failure_at_full_speed_qualifies_the_answer");
    let Some((oracle, workspace)) = oracle.zip(Workspace::new()) else {
        return;
    };
    record_mixed_changes(&workspace);
    // In its second replay, etcd rejects the largest revision.
    let limit = r#"case "$*" in *txn-ops*) mkdir "$0.used" || set -- "$@" --max-txn-ops=128; esac"#;
    let script = format!("{limit}\nexec '{}' \"$@\"", oracle.etcd().display());
    reeve_testing::programs::write_script(&workspace.path("etcd"), &script);
    let line = "versus --etcd=./etcd replay trace --members=1 --speed=100 --capacity-duration=0s";
    workspace.run(line, 0, &["not checked at full speed"]);
}

#[test]
fn skipped_revisions_and_compactions_are_noticed_behind_a_proxy() {
    let oracle = Oracle::find("skipped_revisions_and_compactions_are_noticed_behind_a_proxy");
    let Some((oracle, workspace)) = oracle.zip(Workspace::new()) else {
        return;
    };
    let source = Launch::under_test().start();
    let endpoint = format!("127.0.0.1:{}", reeve_testing::ports::free());
    let mut command = Command::new(oracle.etcd());
    command
        .current_dir(&workspace.directory)
        .args(["grpc-proxy", "start", "--namespace=in/"]);
    command.args([
        "--endpoints",
        &source.endpoint(),
        "--listen-addr",
        &endpoint,
        "--advertise-client-url",
        &endpoint,
    ]);
    let log = File::create(workspace.path("proxy.log")).unwrap();
    let _proxy = Process::logging_to(&mut command, log).unwrap();
    wait_until!(
        TIMEOUT,
        workspace.read("proxy.log").contains("started gRPC proxy"),
        "the proxy did not start"
    );
    workspace.record_during(&endpoint, "", || {
        for key in ["out/key", "in/key", "out/key"] {
            Store::of(&source).put(key, "", 0);
        }
        Store::of(&source).compact(3);
    });
    assert!(workspace.read("log").contains("skipped revisions"));
    workspace.replay(&workspace.empty_server().endpoint(), 0, &["1 compaction "]);
}

#[test]
fn a_bad_file_is_refused_before_anything_is_written() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    record_mixed_changes(&workspace);
    let good = fs::read(workspace.path("trace")).unwrap();
    let flipped = |index: usize| {
        let mut bytes = good.clone();
        bytes[index] ^= 3;
        bytes
    };
    let server = workspace.empty_server();
    for (bytes, text) in [
        (Vec::new(), "not a trace"),
        (zstd::encode_all(&good[..], 1).unwrap(), "not a trace"),
        (flipped(19), "has version 2"),
        (good[..20].to_vec(), "truncated"),
        (good[..good.len() / 2].to_vec(), "truncated"),
        (good[..good.len() - 1].to_vec(), "truncated"),
        (flipped(100), "corrupt"),
        (flipped(good.len() - 1), "corrupt"),
        (good.repeat(2), "corrupt"),
    ] {
        fs::write(workspace.path("trace"), bytes).unwrap();
        workspace.replay(&server.endpoint(), 6, &[text]);
    }
    assert_eq!(Store::of(&server).revision(), 1);
}

#[test]
fn a_recording_survives_a_restart_unless_it_falls_behind_a_compaction() {
    for (compacts, code, text) in [
        (false, 0, "watch was interrupted"),
        (true, 3, "behind a compaction"),
    ] {
        let Some(workspace) = Workspace::new() else {
            return;
        };
        let mut source = Launch::under_test().start();
        Store::of(&source).put("before", "1", 0);
        let mut recorder = workspace.record(&source.endpoint(), "--duration=1h");
        wait_until!(
            TIMEOUT,
            workspace.read("log").contains("listed"),
            "no keys were listed"
        );
        recorder.signal(Signal::STOP);
        source.kill();
        source.restart();
        let mut store = Store::of(&source);
        (0..3).for_each(|number| store.put("after", number.to_string(), 0));
        if compacts {
            store.compact(5);
        } else {
            recorder.signal(Signal::INT);
        }
        recorder.signal(Signal::CONT);
        workspace.finish(recorder, code, &[text]);
        let text = if compacts {
            "1 initial key and 0 writes in 0.0 s"
        } else {
            "1 initial key and 3 writes"
        };
        workspace.replay(&workspace.empty_server().endpoint(), 0, &[text]);
    }
}

#[test]
fn a_quiet_prefix_resumes_after_a_compaction_unless_a_change_is_lost() {
    for lost in [None, Some(Method::Put), Some(Method::DeleteRange)] {
        let Some(workspace) = Workspace::new() else {
            return;
        };
        let wait_for = |text: &str| {
            wait_until!(
                TIMEOUT,
                workspace.read("log").contains(text),
                "{}",
                workspace.read("log")
            );
        };
        let mut source = Launch::under_test().start();
        let mut store = Store::of(&source);
        store.put("in/listed", "", 0);
        let mut recorder = workspace.record(&source.endpoint(), "--duration=1h --prefix=in/");
        wait_for("listed");
        if lost.is_none() {
            // These changes must keep the recorder's key count correct.
            for key in ["in/a", "in/a", "in/b"] {
                store.put(key, "", 0);
            }
            store.call(Method::DeleteRange, |out| {
                requests::delete(out, b"in/b", b"")
            });
            wait_for("and 4 changes");
        }
        recorder.signal(Signal::STOP);
        source.kill();
        source.restart();
        let mut store = Store::of(&source);
        if let Some(method) = lost {
            // The key is field 1 of both requests.
            store.call(method, |out| messages::bytes(out, 1, b"in/listed"));
        }
        (0..3).for_each(|_| store.put("out", "", 0));
        let revision = store.revision();
        store.compact(revision);
        store.put("in/after", "", 0);
        recorder.signal(Signal::CONT);
        if lost.is_some() {
            workspace.finish(recorder, 3, &["behind a compaction"]);
        } else {
            wait_for("and 5 changes");
            recorder.signal(Signal::INT);
            workspace.finish(recorder, 0, &["resumed after a compaction"]);
        }
    }
}

#[test]
fn the_end_of_a_recording_waits_for_a_frozen_member() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = Launch::under_test().start();
    let mut recorder = workspace.record(&source.endpoint(), "--duration=1h");
    wait_until!(
        TIMEOUT,
        workspace.read("log").contains("listed"),
        "no keys were listed"
    );
    Store::of(&source).put("key", "", 0);
    signal(source.pid(), Signal::STOP);
    recorder.signal(Signal::INT);
    wait_until!(
        TIMEOUT,
        workspace.read("log").contains("finishing"),
        "the signal was ignored"
    );
    // This is longer than the wait for the last changes.
    std::thread::sleep(Duration::from_secs(7));
    signal(source.pid(), Signal::CONT);
    workspace.finish(recorder, 0, &["0 keys and 1 changes"]);
}

#[test]
fn a_listing_continues_after_a_compaction() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let source = Launch::under_test().start();
    let mut store = Store::of(&source);
    (0..6).for_each(|number| store.put(&number.to_string(), vec![7; 1 << 20], 0));
    // At this rate, the last key is listed after five seconds.
    let mut recorder = workspace.record(&source.endpoint(), "--duration=0s --list-rate=1");
    recorder.signal(Signal::STOP);
    store.call(Method::DeleteRange, |out| requests::delete(out, b"5", b""));
    (0..5).for_each(|number| store.put(&number.to_string(), "new", 0));
    store.compact(8);
    recorder.signal(Signal::CONT);
    workspace.finish(recorder, 0, &["5 keys and 6 changes"]);
    let server = workspace.empty_server();
    workspace.replay(&server.endpoint(), 0, &["deletes that found no key: 1"]);
    assert_eq!(Store::of(&server).contents(0), store.contents(0));
}

#[test]
fn a_reader_of_one_prefix_records_over_tls_and_can_anonymize() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::new("ca");
    let ca = format!("--cacert={}", authority.write(folder.path()).display());
    let files = authority.issue(folder.path(), "server", Subject::LOCAL);
    let [certificate, key] = [&files.certificate, &files.key].map(|path| path.to_str().unwrap());
    let flags = [
        "--cert-file",
        certificate,
        "--key-file",
        key,
        "--bcrypt-cost=4",
    ];
    let test = "a_reader_of_one_prefix_records_over_tls_and_can_anonymize";
    let Some(etcd) = Etcd::start_with(test, folder, "https", &flags) else {
        return;
    };
    let endpoint = format!("https://{}", etcd.endpoint);
    let control = |line: &str| {
        let flags = ["--endpoints", &endpoint, &ca].into_iter();
        etcd.control(&Vec::from_iter(flags.chain(line.split(' '))));
    };
    [
        "put /SECRET-1/SECRET-2 SECRET-3",
        "put /other value",
        "user add root:root",
        "user grant-role root root",
        "user add reader:reader",
        "role add reader",
        "role grant-permission reader --prefix read /SECRET-1/",
        "user grant-role reader reader",
        "auth enable",
    ]
    .into_iter()
    .for_each(control);
    let reader = format!("{ca} --user=reader:reader");
    workspace.run(
        &format!("record trace --endpoints={endpoint} {reader}"),
        1,
        &["--prefix"],
    );
    for anonymize in [false, true] {
        let flags = format!("{reader} --prefix=/SECRET-1/ --anonymize={anonymize}");
        workspace.record_during(&endpoint, &flags, || {
            control("--user=root:root put /SECRET-1/SECRET-2 SECRET-4")
        });
        let plain = zstd::decode_all(File::open(workspace.path("trace")).unwrap()).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&plain).contains("SECRET"),
            !anonymize
        );
        workspace.replay(
            &workspace.empty_server().endpoint(),
            0,
            &["1 initial key and 1 write"],
        );
        fs::remove_file(workspace.path("trace")).unwrap();
    }
}
