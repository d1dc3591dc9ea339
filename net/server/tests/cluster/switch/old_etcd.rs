//! Migration from a running etcd 3.4, and rollback to it.

use std::path::{Path, PathBuf};

use super::rolling::{FORWARDING, await_serving, replace};
use super::{
    NO_COMMIT_FLAGS, as_reeve, assert_exits, await_log, await_true, ctl, data_flag, oracle, tool,
    try_ctl,
};
use crate::members::Plan;
use reeve_testing::http1::Http;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{programs, scheduler};

/// The path of etcd 3.4, or `None` if the test is skipped.
pub(super) fn old_etcd() -> Option<PathBuf> {
    programs::fetched("etcd-3.4/etcd")
}

#[test]
fn members_are_replaced_one_at_a_time() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(program)) = (oracle("switch::old_rolling"), old_etcd()) else {
        return;
    };
    let reeve = programs::under_test();
    let mut cluster = Plan::new(3).program(program).without_proxies().start();
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], FORWARDING);
    await_true("a put", || {
        try_ctl(&oracle, &cluster.members[0], "put a 1").code == Some(0)
    });
    cluster.kill(1);
    let etcd = cluster.members[1].launch();
    let [data, copy] =
        ["data", "copy"].map(|name| etcd.folder().with_file_name(name).display().to_string());
    assert!(tool(Path::new("cp"), &["-a", &data, &copy]).0);
    for member in 1..3 {
        replace(&mut cluster, member, &reeve);
        await_serving(&mut cluster, &[0, member]);
        assert_eq!(ctl(&oracle, &cluster.members[member], "get a"), "a\n1\n");
    }
    cluster.kill(1);
    assert_exits(etcd.data_dir(copy), "permanently removed");
}

/// Sends a transaction with one operation as the user `app`. Returns whether it was permitted.
fn txn_as_app(server: &Server, operation: &str) -> bool {
    let mut http = Http::connect(&server.endpoint());
    let login = http.request(
        "POST",
        "/v3/auth/authenticate",
        &[],
        r#"{"name":"app","password":"app"}"#,
    );
    let login: serde_json::Value = serde_json::from_slice(login.body.as_ref()).expect("JSON");
    let token = format!(
        "Authorization: {}",
        login["token"].as_str().expect("a token")
    );
    let txn = format!(r#"{{"success":[{operation}]}}"#);
    http.request("POST", "/v3/kv/txn", &[&token], &txn).status == 200
}

#[test]
fn a_write_that_only_old_etcd_permits_is_not_lost() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(program), Some(reeveutl)) = (
        oracle("switch::old_auth"),
        old_etcd(),
        programs::built_program("reeveutl"),
    ) else {
        return;
    };
    let launch = Launch::program(program).argument("--bcrypt-cost=4");
    let mut etcd = launch
        .argument(NO_COMMIT_FLAGS[0])
        .argument(NO_COMMIT_FLAGS[1])
        .start();
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:app",
        "role add app",
        "role grant-permission app write a",
        "user grant-role app app",
        "auth enable",
    ] {
        ctl(&oracle, &etcd, command);
    }
    let as_root = |server: &Server, command: &str| {
        ctl(&oracle, server, &format!("--user=root:secret {command}"))
    };
    // Every etcd denies this put of `b`, so it does not prevent the import.
    assert!(!txn_as_app(
        &etcd,
        r#"{"request_put":{"key":"Yg==","prev_kv":true}}"#
    ));
    etcd.kill();
    let mut reeve = as_reeve(&etcd).start();
    await_log(&reeve, "fail the permission checks");
    as_root(&reeve, "put c 3");
    reeve.terminate();
    let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(etcd.data_dir())]);
    assert!(succeeded && printed.contains("for etcd 3.4"), "{printed}");
    etcd.restart();
    assert_eq!(as_root(&etcd, "get a z"), "c\n3\n");

    // For this put of `a`, etcd 3.7 also requires read permission.
    assert!(txn_as_app(
        &etcd,
        r#"{"request_put":{"key":"YQ==","value":"MQ==","prev_kv":true}}"#
    ));
    etcd.kill();
    assert_exits(as_reeve(&etcd), "this older etcd may have applied");
    etcd.restart();
    as_root(&etcd, "put c 4");
    etcd.terminate();
    assert_eq!(as_root(&as_reeve(&etcd).start(), "get a z"), "a\n1\nc\n4\n");
}
