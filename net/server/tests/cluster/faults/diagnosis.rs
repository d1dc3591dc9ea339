//! The incidents that an operator is paged for. `reevectl doctor` and the log must name each cause, and nothing in its healthy twin.

use std::time::Duration;

use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, watch_methods};
use serde_json::Value;

use super::volume::Volume;
use crate::members::{Cluster, Plan, name};
use crate::network::Rule;
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::command::{self, Output};
use reeve_testing::grpc::Client;
use reeve_testing::http2::{self, Connection, frame};
use reeve_testing::programs::{self, only_for_reeve};
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Server};
use reeve_testing::watch::WatchStream;
use reeve_testing::{run, scheduler, wait, wait_until};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Longer than a request may take without a warning.
const DELAY: Duration = Duration::from_millis(600);

const MEGABYTE: usize = 1_000_000;

fn reevectl(endpoints: &[String], arguments: &str) -> Output {
    let program = programs::built_program("reevectl").expect("reevectl is missing");
    let mut command = command::isolated(program);
    command.arg(format!("--endpoints={}", endpoints.join(",")));
    command::run(command.args(arguments.split(' ')), b"", TIMEOUT)
}

/// The findings with their advice, one per line.
fn findings(cluster: &Cluster) -> String {
    let output = reevectl(&cluster.endpoints(), "doctor -w json");
    let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    let findings = report["findings"].as_array().expect("no findings");
    let line = |finding: &Value| format!("{} {}\n", finding["text"], finding["advice"]);
    findings.iter().map(line).collect()
}

#[track_caller]
fn await_finding(cluster: &Cluster, text: &str) -> String {
    wait::until_ok(TIMEOUT, || {
        let found = findings(cluster);
        if found.contains(text) {
            Ok(found)
        } else {
            Err(found)
        }
    })
}

/// Waits until there is no finding, except for the true ones about the disk and the CPU of a busy host.
#[track_caller]
fn await_no_finding(cluster: &Cluster) {
    let is_about_host = |line: &str| line.contains("WAL") || line.contains("round trip");
    wait_until!(
        TIMEOUT,
        findings(cluster).lines().all(is_about_host),
        "{}",
        findings(cluster)
    );
}

/// The arguments of the first `reevectl` command in the findings.
fn advised_command(findings: &str) -> &str {
    let mut quoted = findings.split('`');
    let command = quoted.find_map(|text| text.strip_prefix("reevectl "));
    command.expect("no command")
}

/// The first line of the log that contains all these texts.
fn find_line(server: &Server, texts: &[&str]) -> Option<Value> {
    let mut lines = server.stderr.lines_so_far().into_iter();
    let line = lines.find(|line| texts.iter().all(|text| line.contains(text)))?;
    Some(serde_json::from_str(&line).expect("invalid JSON"))
}

#[track_caller]
fn await_line(server: &Server, texts: &[&str]) -> Value {
    wait::until_ok(TIMEOUT, || {
        find_line(server, texts).ok_or_else(|| server.stderr.lines_so_far())
    })
}

/// Puts a value `count` times, or until that fails. Returns the last revision.
fn overwrite(server: &Server, key: &str, bytes: usize, count: usize) -> Result<i64, tonic::Code> {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let (value, mut revision) = (incompressible(bytes), 0);
        for _ in 0..count {
            let put = client.put(key.as_bytes(), &value).await;
            revision = put.map_err(|status| status.code())?;
        }
        Ok(revision)
    })
}

/// Starts a put, and ends the fault that delays it after [`DELAY`].
fn put_during_fault(server: &Server, end_fault: impl FnOnce()) {
    let endpoint = server.endpoint();
    let put = std::thread::spawn(move || {
        run(async {
            Client::connect(&endpoint)
                .await
                .put(b"key", b"")
                .await
                .is_ok()
        })
    });
    std::thread::sleep(DELAY);
    end_fault();
    put.join().expect("the client panicked");
}

/// A call whose client reads nothing, so that at most 64 KiB are sent to it.
fn stuck_call(server: &Server, path: &str, request: &[u8]) -> Connection {
    let mut connection = Connection::open(&server.endpoint());
    connection.send(&frame(
        http2::HEADERS,
        http2::END_HEADERS,
        1,
        &http2::call_headers(path),
    ));
    connection.send(&frame(
        http2::DATA,
        http2::END_STREAM,
        1,
        &http2::message(request),
    ));
    connection
}

fn watch_request() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: "busy".into(),
        start_revision: 1,
        ..Default::default()
    }
}

/// A watch whose client reads only the confirmation.
fn stuck_watch(server: &Server) -> Connection {
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(watch_request())),
    };
    let mut connection = stuck_call(server, watch_methods::WATCH, &request.encode_to_vec());
    while connection.frame(TIMEOUT).0 != http2::DATA {}
    connection
}

/// Reads the responses of a [`stuck_call`] until the server has logged a line with these texts.
fn read_until_logged(connection: &mut Connection, server: &Server, texts: &[&str]) {
    for stream in [0, 1] {
        connection.send(&frame(
            http2::WINDOW_UPDATE,
            0,
            stream,
            &(1_u32 << 30).to_be_bytes(),
        ));
    }
    let mut is_logged = || {
        connection.drain(Duration::from_millis(100));
        find_line(server, texts).is_some()
    };
    wait_until!(TIMEOUT, is_logged(), "{:?}", server.stderr.lines_so_far());
}

#[test]
fn a_slow_disk_is_named() {
    let test = "a_slow_disk_is_named";
    let _permit = scheduler::shared();
    let Some(volume) = only_for_reeve(test).then(|| Volume::mount(test)).flatten() else {
        return;
    };
    let mut cluster = Plan::new(3)
        .stable_leader()
        .start_with(|member, launch| match member {
            0 => launch.data_dir(volume.path().join("data")),
            _ => launch,
        });
    cluster.make_leader(0);
    // Many fast fsyncs must not hide a few slow ones.
    overwrite(&cluster.members[0], "key", 1, 500).expect("a put failed");
    // A busy host's disk is slow at times, and that is forgotten after a minute.
    wait_until!(
        2 * TIMEOUT,
        !findings(&cluster).contains("disk of m1"),
        "the disk stays slow"
    );

    // Without m3, every write needs the disk of m1.
    cluster.kill(2);
    let is_named = || {
        let frozen = volume.freeze();
        put_during_fault(&cluster.members[0], || drop(frozen));
        let slow = cluster.members[0].metric("reeve_recent_wal_fsyncs{above=\"0.256\"}");
        slow >= 3
            && find_line(
                &cluster.members[0],
                &["request stats", "this member's disk was slow"],
            )
            .is_some()
    };
    wait_until!(
        TIMEOUT,
        is_named(),
        "{:?}",
        cluster.members[0].stderr.lines_so_far()
    );
    await_line(
        &cluster.members[0],
        &["\"trace\"", "'fsync the WAL on this disk'"],
    );
    cluster.restart(2);
    await_finding(&cluster, "the disk of m1 is slow");
}

#[test]
fn paused_followers_are_named_as_the_cause_of_a_slow_put() {
    let _permit = scheduler::shared();
    if !only_for_reeve("paused_followers_are_named_as_the_cause_of_a_slow_put") {
        return;
    }
    let mut cluster = Plan::new(3).stable_leader().start();
    cluster.make_leader(0);
    let leader = &cluster.members[0];
    let is_named = || {
        (1..3).for_each(|follower| cluster.pause(follower));
        put_during_fault(leader, || {
            (1..3).for_each(|follower| cluster.resume(follower))
        });
        find_line(
            leader,
            &["request stats", "this leader waited for a follower"],
        )
        .is_some()
    };
    wait_until!(TIMEOUT, is_named(), "{:?}", leader.stderr.lines_so_far());
    await_line(leader, &["\"trace\"", "wait for a follower'"]);
    await_no_finding(&cluster);
}

#[test]
fn a_response_is_timed_until_the_client_has_read_it() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_response_is_timed_until_the_client_has_read_it") {
        return;
    }
    let server = Launch::under_test().start();
    // The first response is queued whole, and the second is produced in pieces.
    for (method, key, bytes) in [
        (kv_methods::RANGE, "queued", 100_000),
        (kv_methods::RANGE, "pieces", MEGABYTE),
        (kv_methods::RANGE_STREAM, "streamed", MEGABYTE),
    ] {
        overwrite(&server, key, bytes, 1).expect("a put failed");
        let request = pb::RangeRequest {
            key: key.into(),
            ..Default::default()
        };
        let mut connection = stuck_call(&server, method, &request.encode_to_vec());
        while connection.frame(TIMEOUT).0 != http2::DATA {}
        std::thread::sleep(2 * DELAY);

        let texts = ["request stats", method, key];
        assert_eq!(find_line(&server, &texts), None);
        read_until_logged(&mut connection, &server, &texts);
        await_line(
            &server,
            &["\"trace\"", key, "'wait for the client to read'"],
        );
    }
    await_line(&server, &["request stats", "the client was slow to read"]);
    let histogram = "etcd_server_request_duration_seconds_sum{success=\"true\",type=\"Range\"}";
    assert!(server.metric(histogram) >= 2);
}

#[test]
fn a_watcher_that_stops_reading_is_named_and_so_is_its_cancellation() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_watcher_that_stops_reading_is_named_and_so_is_its_cancellation") {
        return;
    }
    let cluster = Plan::new(3).stable_leader().start();
    let [stuck, healthy] = [0, 1].map(|member| &cluster.members[member]);
    let mut connection = stuck_watch(stuck);
    let revision = overwrite(stuck, "busy", MEGABYTE, 12).expect("a put failed");

    // The twin starts just as far behind, but it reads.
    run(async {
        let mut client = Client::connect(&healthy.endpoint()).await;
        let mut watch = WatchStream::begin(&mut client, watch_request()).await;
        let mut events = 0;
        while events < 12 {
            events += watch.next().await.response.events.len();
        }
    });
    let line = await_line(stuck, &["a watcher lags", "\"key\":\"busy\""]);
    let address = line["remote"].as_str().expect("no address");
    let found = await_finding(&cluster, &format!("a watcher of {address} on m1 lags"));
    assert!(!found.contains(" on m2 lag"), "{found}");

    reevectl(&[stuck.endpoint()], &format!("compaction {revision}"));
    read_until_logged(
        &mut connection,
        stuck,
        &["canceled a lagging watcher", address],
    );
    await_finding(&cluster, &format!("m1 canceled the watcher of {address}"));
    wait_until!(
        TIMEOUT,
        !findings(&cluster).contains(" lags"),
        "{}",
        findings(&cluster)
    );
}

#[test]
fn the_advice_for_a_lagging_watcher_works() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_advice_for_a_lagging_watcher_works") {
        return;
    }
    let cluster = Plan::new(1).start();
    let server = &cluster.members[0];
    let _connection = stuck_watch(server);
    overwrite(server, "busy", MEGABYTE, 12).expect("a put failed");

    let found = await_finding(&cluster, "a watcher of 127.0.0.1:");
    let close = format!("{} --yes", advised_command(&found));
    let output = reevectl(&cluster.endpoints(), &close);
    assert_eq!(output.code, Some(0), "{output:?}");
    await_line(server, &["a lagging watch stream was closed"]);
    assert_eq!(server.metric("reeve_lagging_watch_streams"), 0);
}

#[test]
fn a_broken_link_is_named_and_no_advice_needs_a_lost_quorum() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_broken_link_is_named_and_no_advice_needs_a_lost_quorum") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    await_no_finding(&cluster);

    cluster.network().set(0, 2, Rule::Cut);
    let found = await_finding(&cluster, "the link between m");
    let links = Vec::from_iter(found.lines().filter(|line| line.contains("the link")));
    let is_named = |member| links.concat().contains(&name(member));
    assert_eq!([0, 1, 2].map(is_named), [true, false, true], "{found}");
    cluster.network().heal();
    await_no_finding(&cluster);

    // A member that is down is no broken link.
    cluster.kill(2);
    let found = await_finding(&cluster, "run `reevectl member remove`");
    assert!(!found.contains("the link"), "{found}");
    cluster.kill(1);
    let found = await_finding(&cluster, "writes need a quorum of 2");
    assert!(!found.contains("remove"), "{found}");
}

#[test]
fn reeves_own_tools_cause_no_warnings() {
    let _permit = scheduler::shared();
    if !only_for_reeve("reeves_own_tools_cause_no_warnings") {
        return;
    }
    let folder = tempfile::tempdir().expect("no temporary directory");
    let authority = CertificateAuthority::new("authority");
    let ca = authority.write(folder.path());
    let files = authority.issue(folder.path(), "both", Subject::LOCAL);
    let (ca, certificate, key) = (
        ca.display(),
        files.certificate.display(),
        files.key.display(),
    );
    let server = Launch::under_test()
        .client_scheme("https")
        .argument(format!("--cert-file={certificate}"))
        .argument(format!("--key-file={key}"))
        .argument(format!("--trusted-ca-file={ca}"))
        .argument("--client-cert-auth")
        // Every request is slow, whatever the host's load.
        .argument("--warning-unary-request-duration=1ns")
        .spawn();
    let succeeds = |command: &str| {
        let arguments = format!("--cacert={ca} --cert={certificate} --key={key} {command}");
        reevectl(&[server.client_url()], &arguments).code == Some(0)
    };
    wait_until!(
        TIMEOUT,
        succeeds("put key value"),
        "the server does not start"
    );
    let started = server.stderr.lines_so_far().len();

    for command in [
        "doctor",
        "top --clients -n 1 --interval 100ms",
        "client list",
        "defrag",
        "endpoint hashkv",
        "compaction --physical 2",
        "del last",
    ] {
        assert!(succeeds(command), "{command}");
    }
    await_line(&server, &["request stats", "KV/DeleteRange"]);
    let lines = server.stderr.lines_so_far();
    for text in [
        "rejected connection",
        "clientspb",
        "Defragment",
        "HashKV",
        "KV/Compact",
    ] {
        let is_warning = |line: &&String| line.contains("\"warn\"") && line.contains(text);
        assert_eq!(lines[started..].iter().find(is_warning), None);
    }
}
