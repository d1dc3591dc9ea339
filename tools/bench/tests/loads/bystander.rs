//! `reeve-bench bystander` against etcd.

use crate::etcd::Etcd;
use reeve_testing::assert_success;
use std::process::Command;

#[test]
fn the_bystander_and_the_flood_are_both_measured() {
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
