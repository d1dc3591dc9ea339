//! Tests of a replay's cost and capacity.

use reeve_bench::messages::{self, requests};
use reeve_bench::method::Method;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use serde_json::Value;

use crate::calibration::run;
use crate::replay::{KEY, PUT, Store, Workspace, write_trace_until};

#[test]
fn lists_are_replayed_as_lists_and_watch_events_are_not() {
    let Some(oracle) = Oracle::find("lists_are_replayed_as_lists_and_watch_events_are_not") else {
        return;
    };
    for (end, keys, text) in [("120", 20.0, "(lists of"), ("", 1.0, "(single keys)")] {
        let Some(workspace) = Workspace::new() else {
            return;
        };
        let source = Launch::program(oracle.etcd()).start_serving();
        let endpoint = source.endpoint();
        let mut store = Store::of(&source);
        (100..160).for_each(|key| store.put(&key.to_string(), [7; 5_000], 0));
        workspace.record_during(&endpoint, "", || {
            run(&format!("watch --watch-conns=1 --streams=2 --val-size=5000 --total=10 --endpoints={endpoint}"), "", 0);
            let read = requests::Range { key: b"100", end: end.as_bytes(), ..Default::default() };
            for _ in 0..40 {
                store.call(Method::Range, |out| read.write(out));
            }
        });

        let server = workspace.empty_server();
        let line = format!(
            "replay trace --speed=max --watchers=1 --json=json --endpoints={}",
            server.endpoint()
        );
        workspace.run(&line, 0, &[text, "shows a burst"]);
        assert!(!workspace.read("log").contains("times the recorded load"));
        let json: Value = serde_json::from_str(&workspace.read("json")).unwrap();
        let sent = &json["metrics"][0]["etcd_network_client_grpc_sent_bytes_total"];
        let values = (sent["after"].as_f64().unwrap() - sent["before"].as_f64().unwrap()) / 5_000.0;
        // One watcher receives the ten puts.
        let share = (values - 10.0) / (40.0 * keys);
        assert!((0.7..1.3).contains(&share), "{text}: {share}");
    }
}

#[test]
fn capacity_repeats_the_trace_and_is_withheld_if_the_replay_is_too_cheap() {
    reeve_testing::tier::require!(Release);
    const DELETE: i64 = 3;
    let oracle =
        Oracle::find("capacity_repeats_the_trace_and_is_withheld_if_the_replay_is_too_cheap");
    let Some((oracle, workspace)) = oracle.zip(Workspace::new()) else {
        return;
    };
    std::os::unix::fs::symlink(oracle.etcd(), workspace.path("etcd")).unwrap();
    // Only the first pass finds the key to delete. The reads keep the queue of writes to one key short.
    let records = [(KEY, 0, "old"), (PUT, 0, "new"), (DELETE, 0, "old")];
    let replay = |summary: &[u8], seconds: u32| {
        write_trace_until(&workspace, &records, summary, 100_000);
        let line = format!(
            "versus --etcd=./etcd --members=1 --json=json replay trace --read-rate=500 --capacity-duration={seconds}s"
        );
        workspace.run(&line, 0, &["was limited by"]);
        workspace.read("replay.html")
    };

    let page = replay(&[], 2);
    let json: Value = serde_json::from_str(&workspace.read("json")).unwrap();
    for side in 0..2 {
        let run = &json["servers"][side]["full_speed"];
        let [passes, seconds, writes, compactions] = [
            &run["passes"],
            &run["seconds"],
            &run["operations"][0]["count"],
            &run["operations"][3]["count"],
        ]
        .map(|value| value.as_f64().unwrap());
        assert!(passes > 1.0 && seconds >= 2.0 && compactions >= 1.0);
        assert_eq!(writes, 2.0 * passes);
        let multiple = reeve_bench::report::number::number(0.1 * passes / seconds);
        let row = page
            .split("<tr>")
            .find(|row| row.contains("times the recorded load"));
        assert_eq!(row.unwrap().split("<td>").nth(2 + side), Some(&*multiple));
    }

    // Field 6, a double, says that the recorded cluster used 1,000 cores, and field 11 that it used TLS.
    let mut summary = [&[0x31][..], &1_000_f64.to_le_bytes()].concat();
    messages::boolean(&mut summary, 11, true);
    for report in [replay(&summary, 0), workspace.read("log")] {
        assert!(report.find("much lighter").unwrap() < report.find("delivered every").unwrap());
        assert!(report.contains("used TLS") && !report.contains("times the recorded load"));
    }

    // Field 10 says that it had three members.
    summary.extend([0x50, 3]);
    for report in [replay(&summary, 0), workspace.read("log")] {
        assert!(report.find("--members 3").unwrap() < report.find("delivered every").unwrap());
        assert!(!report.contains("times the recorded"), "{report}");
    }
    let json: Value = serde_json::from_str(&workspace.read("json")).unwrap();
    assert_eq!(json.get("replayed_to_recorded_cpu"), Some(&Value::Null));
}

#[test]
fn the_work_that_follows_the_loading_of_keys_is_not_counted() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    // The keys make up 2 MB that load quickly, and the only write comes after the checkpoint of an idle member.
    let mut random = fastrand::Rng::with_seed(1);
    let mut keys = Vec::from_iter(
        (0..20).map(|_| String::from_iter((0..100_000).map(|_| random.alphanumeric()))),
    );
    keys.sort();
    let mut records = Vec::from_iter(keys.iter().map(|key| (KEY, 0, key.as_str())));
    records.push((PUT, 3_000_000, "late"));
    write_trace_until(&workspace, &records, &[], 3_000_000);

    let server = workspace.empty_server();
    workspace.run(
        &format!("replay trace --json=json --endpoints={}", server.endpoint()),
        0,
        &[],
    );
    let json: Value = serde_json::from_str(&workspace.read("json")).unwrap();
    let written = json["servers"][0]["dirtied_bytes"].as_u64().unwrap();
    assert!(written < 500_000, "{written}");
}

#[test]
fn an_empty_recording_suggests_no_replay() {
    let Some(workspace) = Workspace::new() else {
        return;
    };
    let server = workspace.empty_server();
    let line = format!(
        "record trace --duration=0s --endpoints={}",
        server.endpoint()
    );
    workspace.run(&line, 0, &["The trace is empty"]);
    assert!(!workspace.read("log").contains("next:"));
}
