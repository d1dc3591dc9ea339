//! `reeve-bench kubernetes --nodes` against etcd.

use crate::etcd::Etcd;
use reeve_bench::client::Client;
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::{assert_success, wait_until};
use serde_json::{Value, json};
use std::process::{Command, Output};
use std::time::Duration;

fn command(etcd: &Etcd, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-bench"));
    command.args(["kubernetes", "--nodes=20", "--endpoints", &etcd.endpoint]);
    command.args(arguments.split(' '));
    command
}

fn bench(etcd: &Etcd, arguments: &str) -> Output {
    let mut command = command(etcd, arguments);
    command.arg("--min-rate=0").output().unwrap()
}

fn connect(etcd: &Etcd) -> Client {
    let timeout = Duration::from_secs(60);
    let endpoints = std::slice::from_ref(&etcd.endpoint);
    let target = Target::new(endpoints, &TlsFiles::default(), timeout).unwrap();
    Client::connect(&target, &target.endpoints[0], timeout).unwrap()
}

fn figure(output: &Output, name: &str) -> f64 {
    assert_success!(output.status.code(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).replace(',', "");
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (_, value) = lines.find(|(found, _)| *found == name).unwrap();
    value.trim().parse().unwrap()
}

#[test]
fn every_write_is_watched_and_a_wrong_value_fails_the_check() {
    let Some(etcd) = Etcd::start("control plane") else {
        return;
    };
    let output = bench(&etcd, "--duration=2s --rate=100 --list-every=500ms");
    let writes = figure(&output, "writes");
    assert!(writes > 0.0 && figure(&output, "pods_checked") > 300.0);
    assert_eq!(figure(&output, "watch_events"), 3.0 * writes);
    assert!(figure(&output, "consistent_gets") > 0.0);

    let second_run = bench(&etcd, "--duration=1s");
    assert!(
        String::from_utf8_lossy(&second_run.stderr).contains("keys under bench/registry/ exist")
    );
    assert!(figure(&bench(&etcd, "--no-load --list=stream"), "pods_checked") > 300.0);

    let mut client = connect(&etcd);
    let first = requests::Range {
        key: b"bench/registry/pods/",
        end: b"bench/registry/pods0",
        limit: 1,
        ..requests::Range::default()
    };
    let response = client.call(Method::Range, |out| first.write(out)).unwrap();
    let pod = responses::range_keys(&response).next().unwrap();
    let same_value = |out: &mut Vec<u8>| requests::put(out, pod.key, pod.value, 0);
    client.call(Method::Put, same_value).unwrap();
    let stale = bench(&etcd, "--no-load");
    assert!(
        String::from_utf8_lossy(&stale.stderr).contains("wrong value"),
        "{stale:?}"
    );
}

#[test]
fn kubernetes_1_37_sends_no_consistent_gets() {
    let Some(etcd) = Etcd::start("Kubernetes 1.37") else {
        return;
    };
    let output = bench(&etcd, "--duration=2s --rate=100 --api-server-version=1.37");
    assert_eq!(
        figure(&output, "watch_events"),
        3.0 * figure(&output, "writes")
    );
    assert!(!String::from_utf8_lossy(&output.stdout).contains("consistent_gets"));
}

#[test]
fn the_check_after_a_crash_finds_lost_stale_and_resurrected_objects() {
    let Some(etcd) = Etcd::start("acknowledged writes") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("acknowledged");
    let flag = format!("--acknowledged={}", path.display());
    let load = "--duration=2s --rate=200 --compact-every=1s --compact-physical";
    assert!(
        figure(
            &bench(&etcd, &format!("{load} {flag}")),
            "generator_cpu_us_per_write"
        ) >= 0.0
    );
    let check = format!("--no-load --min-rate=1 {flag}");
    let check = || command(&etcd, &check).output().unwrap();
    assert!(figure(&check(), "acknowledged_objects_found") > 300.0);

    // A record that differs from the store is the same as a store that differs from the record.
    let record: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let check_with = |change: &dyn Fn(&mut Value)| {
        let mut changed = record.clone();
        change(&mut changed[0]);
        std::fs::write(&path, changed.to_string()).unwrap();
        let output = check();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let missing = |writes: &mut Value| {
        writes["objects"]
            .as_array_mut()
            .unwrap()
            .push(json!([0, 5]))
    };
    let earlier = |writes: &mut Value| writes["objects"][0][1] = json!(1);
    let later = |writes: &mut Value| {
        writes["objects"][0][1] = json!(1_000_000);
        writes["unanswered_puts"] = json!([0]);
    };
    let deleted = |writes: &mut Value| writes["objects"][0] = json!([1, 0]);
    for (change, expected) in [
        (&missing as &dyn Fn(&mut Value), "but is missing"),
        (&earlier, "but 1 was acknowledged"),
        (&later, "but 1000000 was acknowledged"),
        (&deleted, "was deleted"),
    ] {
        let (code, error) = check_with(change);
        assert!(code == Some(4) && error.contains(expected), "{error}");
    }

    let (code, error) = check_with(&|writes| {
        missing(writes);
        earlier(writes);
        writes["unanswered_puts"] = json!([0]);
        writes["unanswered_deletes"] = json!([20]);
    });
    assert_eq!(code, Some(0), "{error}");
}

#[test]
fn a_killed_load_generator_leaves_no_record_that_blames_the_server() {
    let Some(etcd) = Etcd::start("a killed generator") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("acknowledged");
    std::fs::write(&path, "[]").unwrap();
    let flag = format!("--heartbeats-only --acknowledged={}", path.display());
    let mut load = command(&etcd, &format!("--duration=600s {flag}"));
    let (mut load, mut client) = (load.spawn().unwrap(), connect(&etcd));
    let mut revision = || client.count(b"x", b"").unwrap().1;
    wait_until!(Duration::from_secs(60), revision() > 600, "no heartbeats");
    load.kill().unwrap();
    load.wait().unwrap();

    let checked = bench(&etcd, &format!("--no-load {flag}"));
    assert_eq!(checked.status.code(), Some(6), "{checked:?}");
}

#[test]
fn pod_updates_delete_nothing_and_values_are_checked_without_versions() {
    let Some(etcd) = Etcd::start("pod updates") else {
        return;
    };
    let load = "--duration=2s --rate=100 --compact-every=1s --pod-updates-only";
    let output = bench(&etcd, &format!("{load} --no-key-versions"));
    assert!(figure(&output, "writes") > 0.0);
    assert_eq!(figure(&output, "pods_checked"), 400.0);

    let mut client = connect(&etcd);
    let first = requests::Range {
        key: b"bench/registry/pods/",
        end: b"bench/registry/pods0",
        limit: 1,
        ..requests::Range::default()
    };
    let response = client.call(Method::Range, |out| first.write(out)).unwrap();
    let pod = responses::range_keys(&response).next().unwrap();
    let mut put_and_check = |value: &[u8]| {
        let put = |out: &mut Vec<u8>| requests::put(out, pod.key, value, 0);
        client.call(Method::Put, put).unwrap();
        bench(&etcd, "--no-load --no-key-versions").status.success()
    };
    assert!(put_and_check(pod.value), "a new version alone must pass");
    let mut changed = pod.value.to_vec();
    changed[0] ^= 1;
    assert!(!put_and_check(&changed), "a changed value must fail");
}
