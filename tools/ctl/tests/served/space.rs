//! Tests of `du`, `space` and `doctor` on stores with history.

use crate::servers::{Server, TIMEOUT, command, oracle, run_command};
use bytes::Bytes;
use reeve_api::etcdserverpb as pb;
use reeve_api::spacepb::{Grouping, ScanRequest, ScanResponse, space_methods};
use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::wait::until_ok;
use reeve_testing::watch::WatchStream;
use reeve_testing::{run, wait_until};
use serde_json::Value;

const VALUE_BYTES: u64 = 50_000;

fn start(flags: &[&str]) -> Server {
    let launch = Launch::under_test().argument("--bcrypt-cost=4");
    Server::from(launch.arguments(flags).start())
}

fn json(server: &Server, args: &str) -> Value {
    serde_json::from_str(&server.ctl(&format!("{args} -w json"))).unwrap()
}

/// A value that does not compress.
fn noise() -> Vec<u8> {
    let mut state = 1_u64;
    let next = |_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    (0..VALUE_BYTES).map(next).collect()
}

/// Writes a key up to `count` times. Returns whether all writes succeeded.
fn rewrite(server: &Server, key: &str, value: &[u8], count: usize) -> bool {
    run(async {
        let mut client = Client::connect(&server.process.endpoint()).await;
        for _ in 0..count {
            if client.put(key.as_bytes(), value).await.is_err() {
                return false;
            }
        }
        true
    })
}

#[track_caller]
fn assert_near(bytes: &Value, values: u64) {
    let (bytes, expected) = (bytes.as_u64().unwrap(), values * VALUE_BYTES);
    assert!(
        bytes.abs_diff(expected) <= expected / 10 + 1000,
        "{bytes} instead of {expected}"
    );
}

/// Waits until `doctor` prints all of `texts`, and returns its report.
fn await_doctor(server: &Server, texts: &[&str]) -> String {
    until_ok(TIMEOUT, || {
        let report = server.run(&["doctor"]).stdout;
        let has_all = texts.iter().all(|text| report.contains(text));
        has_all.then(|| report.clone()).ok_or(report)
    })
}

#[test]
fn du_ranks_prefixes_by_what_they_store() {
    let server = start(&[]);
    for index in 0..10 {
        rewrite(&server, &format!("large/{index}"), &noise(), 1);
    }
    rewrite(&server, "busy/key", &noise(), 31);
    rewrite(&server, "gone/key", &noise(), 20);
    server.ctl("del gone/key");
    rewrite(&server, "zeros/key", &[0; 100_000], 40);

    let prefixes = |report: &Value| {
        let rows = report["prefixes"].as_array().unwrap().iter();
        Vec::from_iter(rows.map(|row| row["prefix"].as_str().unwrap().to_owned()))
    };
    let report = json(&server, "du");
    assert_eq!(prefixes(&report), ["busy/", "gone/", "large/", "zeros/"]);
    for (index, (keys, history, stored)) in [(1, 30, 31), (0, 20, 20), (10, 0, 10)]
        .into_iter()
        .enumerate()
    {
        let row = &report["prefixes"][index];
        assert_eq!(row["keys"], keys);
        assert_near(&row["history_bytes"], history);
        assert_near(&row["stored_bytes"], stored);
    }
    assert_near(
        &json(&server, "du --limit=1")["others"]["history_bytes"],
        20,
    );
    assert_near(&json(&server, "du busy/")["total"]["stored_bytes"], 31);
    assert!(server.ctl("du").contains("HISTORY  STORED  PREFIX"));
    assert_eq!(
        prefixes(&json(&server, "du --no-history")),
        ["large/", "zeros/", "busy/"]
    );

    let revision = server
        .process
        .metric("etcd_debugging_mvcc_current_revision");
    server.ctl(&format!("compaction --physical {revision}"));
    let report = json(&server, "du");
    assert_eq!(prefixes(&report), ["large/", "busy/", "zeros/"]);
    assert_eq!(report["total"]["history_bytes"], 0);
}

#[test]
fn du_counts_each_change_once_if_the_scan_has_several_parts() {
    let server = start(&[]);
    // The long prefixes exceed the size of one response.
    let key = |index| Bytes::from(format!("{index:01500}/key"));
    run(async {
        let mut client = Client::connect(&server.process.endpoint()).await;
        for _ in 0..2 {
            client
                .put_all((0..400).map(|index| (key(index), "v".into())), 50)
                .await;
        }

        let mut request = ScanRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            grouping: Some(Grouping {
                shared_bytes: 0,
                separator: "/".into(),
                depth: 1,
            }),
            start: None,
        };
        let part: ScanResponse = client.call(space_methods::SCAN, &request).await.unwrap();
        assert!(part.next.is_some());

        request.grouping.as_mut().unwrap().separator.clear();
        let refused = client
            .call::<ScanResponse>(space_methods::SCAN, &request)
            .await;
        assert_eq!(refused.unwrap_err().code(), tonic::Code::InvalidArgument);
    });

    let report = json(&server, "du --limit=1000");
    let rows = report["prefixes"].as_array().unwrap();
    assert_eq!(rows.len(), 400);
    for row in rows {
        assert!(
            (1500..1600).contains(&row["history_bytes"].as_u64().unwrap()),
            "{row}"
        );
    }
}

#[test]
fn history_is_shown_only_for_keys_that_the_user_may_read() {
    let server = start(&[]);
    rewrite(&server, "own/key", &noise(), 3);
    rewrite(&server, "secret/key", &noise(), 3);
    for args in [
        "user add root:pw",
        "user grant-role root root",
        "user add app:pw",
        "role add app",
        "role grant-permission app read own/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        server.ctl(args);
    }
    assert_near(
        &json(&server, "--user=app:pw du own/")["total"]["history_bytes"],
        2,
    );
    assert!(json(&server, "--user=app:pw space")["members"][0]["quota_bytes"].is_u64());

    run(async {
        let mut client = Client::connect(&server.process.endpoint()).await;
        let (name, password) = ("app".to_owned(), "pw".to_owned());
        let request = pb::AuthenticateRequest { name, password };
        let login =
            client.call::<pb::AuthenticateResponse>(pb::auth_methods::AUTHENTICATE, &request);
        let token = login.await.unwrap().token;
        let request = ScanRequest {
            key: "own/".into(),
            range_end: "t".into(),
            grouping: Some(Grouping {
                shared_bytes: 0,
                separator: "/".into(),
                depth: 1,
            }),
            start: None,
        };
        let mut client = client.with("token", token);
        let refused = client
            .call::<ScanResponse>(space_methods::SCAN, &request)
            .await;
        assert_eq!(refused.unwrap_err().code(), tonic::Code::PermissionDenied);
    });
}

#[test]
fn doctors_advice_recovers_a_store_that_history_has_filled() {
    let server = start(&[
        "--quota-backend-bytes=20MB",
        "--auto-compaction-retention=1h",
    ]);
    // The rate of the last minute includes these writes, however slow the host is.
    let member = until_ok(TIMEOUT, || {
        rewrite(&server, "key", &noise(), 2);
        let member = json(&server, "space")["members"][0].clone();
        let is_known =
            member["seconds_until_full"].as_f64() > Some(0.0) && member["history_seconds"].is_f64();
        is_known.then(|| member.clone()).ok_or(member)
    });
    assert!(
        member["growth_bytes_per_second"].as_f64() > Some(0.0),
        "{member}"
    );

    assert!(!rewrite(&server, "key", &noise(), 1000));
    let advice = "setting set compact-by-space true";
    let report = await_doctor(
        &server,
        &["NOSPACE", advice, "the retention of 1h0m0s needs"],
    );
    assert_eq!(
        report.matches("NOSPACE").count() + report.matches("of its quota").count(),
        2,
        "{report}"
    );
    let member = &json(&server, "space")["members"][0];
    assert_near(&member["history_bytes"], 390);
    assert!(
        member["current_bytes"].as_u64() < Some(1_000_000),
        "{member}"
    );
    assert_eq!(member["seconds_until_full"], 0.0);
    assert_eq!(server.run(&["endpoint", "health"]).code, Some(1));

    server.ctl(&format!("{advice} --yes"));
    wait_until!(
        TIMEOUT,
        server.process.metric("reeve_server_out_of_space") == 0,
        "the store stayed full"
    );
    server.ctl("endpoint health");
    assert!(rewrite(&server, "key", &noise(), 400));
    wait_until!(
        TIMEOUT,
        !server.ctl("space").contains("of its quota"),
        "a finding remained"
    );

    server.ctl("setting set quota-backend-bytes 40MB");
    await_doctor(&server, &["--quota-backend-bytes=20MB has no effect"]);
}

#[test]
fn a_cleared_alarm_is_listed_for_scripts_but_fails_no_health_check() {
    let server = start(&["--quota-backend-bytes=2000000"]);
    assert!(!rewrite(&server, "key", &noise(), 1000));
    assert_eq!(server.run(&["endpoint", "health"]).code, Some(1));

    let revision = server
        .process
        .metric("etcd_debugging_mvcc_current_revision");
    server.ctl(&format!("compaction --physical {revision}"));
    wait_until!(
        TIMEOUT,
        server.process.metric("reeve_server_out_of_space") == 0,
        "the store stayed full"
    );
    server.ctl("endpoint health");
    if let Some(etcdctl) = oracle("etcdctl") {
        let mut etcdctl = command(etcdctl);
        etcdctl.args([
            "--endpoints",
            &server.client,
            "--command-timeout=60s",
            "endpoint",
            "health",
        ]);
        assert_eq!(run_command(etcdctl, b"").code, Some(0));
    }
    assert!(server.ctl("alarm disarm").contains("NOSPACE"));
}

#[test]
fn doctor_names_a_watcher_that_a_compaction_has_overtaken() {
    let server = start(&[]);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // The runtime stands still between its calls, so the client reads nothing.
    let mut watch = runtime.block_on(async {
        let mut client = Client::connect(&server.process.endpoint()).await;
        let request = pb::WatchCreateRequest {
            key: "events".into(),
            ..Default::default()
        };
        WatchStream::begin(&mut client, request).await
    });
    wait_until!(
        TIMEOUT,
        rewrite(&server, "events", &vec![0; 1_000_000], 5)
            && server.process.metric("reeve_lagging_watch_streams") == 1,
        "the watcher did not lag"
    );
    rewrite(&server, "events", b"last", 1);
    let revision = server
        .process
        .metric("etcd_debugging_mvcc_current_revision");
    server.ctl(&format!("compaction {revision}"));
    await_doctor(&server, &["A compaction has overtaken the watcher"]);

    while runtime.block_on(watch.next()).response.compact_revision == 0 {}
    await_doctor(
        &server,
        &["canceled the watcher of 127.0.0.1:", "on `events`"],
    );
}

#[test]
fn a_member_with_a_separate_http_port_reports_its_space() {
    let port = reeve_testing::ports::free();
    let server = start(&[&format!(
        "--listen-client-http-urls=http://127.0.0.1:{port}"
    )]);
    assert!(!server.ctl("space").contains("Warning"));
    await_doctor(&server, &["No problems found"]);
    let report = json(&server, "space");
    assert!(report["members"][0]["current_bytes"].is_u64(), "{report}");
}
