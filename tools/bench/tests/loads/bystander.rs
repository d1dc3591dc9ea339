//! `reeve-bench bystander` against etcd.

use crate::etcd::Etcd;
use reeve_testing::assert_success;
use std::process::Command;

#[test]
fn the_bystander_and_the_flood_are_both_measured() {
    reeve_testing::tier::require!(Release);
    let Some(etcd) = Etcd::start("bystander") else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("result.json");
    let output = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(["bystander", "--floods=small", "--duration=2s"])
        .args(["--endpoints", &etcd.endpoint, "--json"])
        .arg(&path)
        .output()
        .unwrap();
    assert_success!(output.status.code(), "{output:?}");
    let json = std::fs::read(path).unwrap();
    let result = &serde_json::from_slice::<serde_json::Value>(&json).unwrap()[0];
    assert_eq!(result["flood"], "small");
    for figure in [
        &result["bystander_alone"]["p50_ms"],
        &result["bystander_during_flood"]["p50_ms"],
        &result["flood_alone_puts_per_second"],
        &result["flood_with_bystander_puts_per_second"],
    ] {
        assert!(figure.as_f64().unwrap() > 0.0, "{result}");
    }
}

#[test]
fn other_clients_keep_their_keys_and_their_history() {
    let Some(etcd) = Etcd::start("other clients") else {
        return;
    };
    let endpoint = format!("--endpoints={}", etcd.endpoint);
    let bench = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-bench"));
        command
            .args(line.split(' '))
            .arg(&endpoint)
            .output()
            .unwrap()
    };
    let is_refused = || {
        let output = bench("bystander --floods=large --duration=1ms");
        String::from_utf8_lossy(&output.stderr).contains("may hold other keys")
    };
    let output = bench("kubernetes --no-load --clients=2 --total=200");
    assert_success!(output.status.code(), "{output:?}");

    // The harmless twin. It also shows that the mix wrote nothing outside its prefix.
    assert!(!is_refused());
    for key in ["a", "c"] {
        etcd.control(&[&endpoint, "put", key, "1"]);
        assert!(is_refused(), "{key}");
        etcd.control(&[&endpoint, "del", key]);
    }
}
