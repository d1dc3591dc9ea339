//! `reeve-bench kubernetes --nodes` against etcd.

use crate::etcd::Etcd;
use reeve_bench::client::Client;
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::assert_success;
use std::process::{Command, Output};
use std::time::Duration;

fn bench(etcd: &Etcd, arguments: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["kubernetes", "--nodes=20", "--endpoints", &etcd.endpoint])
        .arg("--min-rate=0")
        .args(arguments.split(' '))
        .output()
        .unwrap()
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

    let second_run = bench(&etcd, "--duration=1s");
    assert!(
        String::from_utf8_lossy(&second_run.stderr).contains("keys under bench/registry/ exist")
    );
    assert!(figure(&bench(&etcd, "--no-load --list=stream"), "pods_checked") > 300.0);

    let timeout = Duration::from_secs(60);
    let endpoints = std::slice::from_ref(&etcd.endpoint);
    let target = Target::new(endpoints, &TlsFiles::default(), timeout).unwrap();
    let mut client = Client::connect(&target, &target.endpoints[0], timeout).unwrap();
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
fn the_requests_of_kubernetes_1_38_include_consistent_gets() {
    let Some(etcd) = Etcd::start("Kubernetes 1.38") else {
        return;
    };
    let output = bench(&etcd, "--duration=2s --rate=100 --api-server-version=1.38");
    assert_eq!(
        figure(&output, "watch_events"),
        3.0 * figure(&output, "writes")
    );
    assert!(figure(&output, "consistent_gets") > 0.0);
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

    let timeout = Duration::from_secs(60);
    let endpoints = std::slice::from_ref(&etcd.endpoint);
    let target = Target::new(endpoints, &TlsFiles::default(), timeout).unwrap();
    let mut client = Client::connect(&target, &target.endpoints[0], timeout).unwrap();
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
