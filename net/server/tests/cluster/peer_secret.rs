//! `--peer-secret-file` keeps callers without the secret off the peer port.

use crate::bad_input::assert_logs;
use crate::members::{Cluster, Plan};
use reeve_testing::http1::Http;
use reeve_testing::programs::{built_program, only_for_reeve};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{command, scheduler, wait_until};
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Restarts a member with one more flag.
fn restart_with(cluster: &mut Cluster, member: usize, flag: &str) {
    cluster.kill(member);
    cluster.members[member] = cluster.members[member].launch().argument(flag).spawn();
}

fn await_put(cluster: &mut Cluster, member: usize) {
    assert!(
        cluster.members[member].wait_until_ready(),
        "{}",
        cluster.printed()
    );
    let endpoint = cluster.members[member].endpoint();
    let put = || Http::connect(&endpoint).request("POST", "/v3/kv/put", &[], r#"{"key":"YQ=="}"#);
    wait_until!(TIMEOUT, put().status == 200, "{}", cluster.printed());
}

#[test]
fn a_cluster_adopts_and_changes_a_secret_and_refuses_a_member_with_another() {
    let _permit = scheduler::shared();
    if !only_for_reeve("peer_secret") {
        return;
    }
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let flag = |name: &str, secret: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, secret).expect("failed to write the file");
        format!("--peer-secret-file={}", path.display())
    };
    let mut cluster = Plan::new(3).without_proxies().start();

    for member in 0..3 {
        restart_with(&mut cluster, member, &flag("shared", "first\n"));
        await_put(&mut cluster, member);
    }
    let peer_port = format!("127.0.0.1:{}", cluster.members[0].peer_port());
    let listing = Http::connect(&peer_port).request("GET", "/members", &[], "");
    assert_eq!(listing.status, 401, "{listing:?}");

    restart_with(&mut cluster, 2, &flag("own", "second"));
    assert_logs(&cluster.members[2], &["lacks the secret"]);
    await_put(&mut cluster, 0);
    let endpoint = cluster.members[0].endpoint();
    let metrics = Http::connect(&endpoint)
        .request("GET", "/metrics", &[], "")
        .body;
    let is_active =
        |line: &&str| line.starts_with("etcd_network_active_peers") && line.ends_with(" 1");
    assert_eq!(metrics.lines().filter(is_active).count(), 1, "{metrics}");

    // The other two need no restart.
    flag("shared", "second\n");
    await_put(&mut cluster, 2);
}

/// Runs `reevectl`, and returns what it has printed.
fn ctl(reevectl: &Path, server: &Server, arguments: &str) -> String {
    let mut ctl = command::isolated(reevectl);
    ctl.args(["--endpoints", &server.endpoint()]);
    let output = command::run(ctl.args(arguments.split(' ')), b"", TIMEOUT);
    output.stdout + &output.stderr
}

fn has_logged(server: &Server, text: &str) -> bool {
    server.stderr.lines_so_far().concat().contains(text)
}

fn secret_flag(folder: &Path) -> String {
    let path = folder.join("secret");
    std::fs::write(&path, "secret").expect("failed to write the file");
    format!("--peer-secret-file={}", path.display())
}

#[test]
fn a_member_without_the_secret_is_named() {
    const LOGGED: &str = "a member that has no peer secret";
    let _permit = scheduler::shared();
    let reevectl = only_for_reeve("peer_secret::missing").then(|| built_program("reevectl"));
    let Some(Some(reevectl)) = reevectl else {
        return;
    };
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let secret = secret_flag(folder.path());
    let report = |cluster: &Cluster| ctl(&reevectl, &cluster.members[0], "doctor");

    let mut cluster = Plan::new(2).without_proxies().start();
    assert!(!report(&cluster).contains("peer secret"));

    restart_with(&mut cluster, 0, &secret);
    await_put(&mut cluster, 0);
    assert_logs(&cluster.members[0], &[LOGGED]);
    let named = report(&cluster);
    assert!(named.contains("replicates with m2 without it"), "{named}");

    restart_with(&mut cluster, 1, &secret);
    await_put(&mut cluster, 1);
    assert!(!has_logged(&cluster.members[1], LOGGED));
    assert!(!report(&cluster).contains("peer secret"));
}

#[test]
fn a_peer_port_that_bypasses_authentication_is_named() {
    const BYPASS: &str = "bypasses authentication";
    let _permit = scheduler::shared();
    let reevectl = only_for_reeve("peer_secret::bypass").then(|| built_program("reevectl"));
    let Some(Some(reevectl)) = reevectl else {
        return;
    };
    let is_reported = |server: &Server, user: &str| {
        let report = ctl(&reevectl, server, &format!("doctor{user}"));
        assert_eq!(
            has_logged(server, BYPASS),
            report.contains(BYPASS),
            "{report}"
        );
        report.contains(BYPASS)
    };
    let root = " --user=root:password";

    let local = Launch::under_test().argument("--bcrypt-cost=4");
    local.clone().start().terminate();
    let port = local.peer_listen_port();
    let open = (local.clone()).argument(format!("--listen-peer-urls=http://0.0.0.0:{port}"));
    let mut server = open.clone().start();
    assert!(!is_reported(&server, ""));

    for command in [
        "user add root:password",
        "user grant-role root root",
        "auth enable",
    ] {
        ctl(&reevectl, &server, command);
    }
    assert_logs(&server, &[BYPASS, "0.0.0.0"]);
    assert!(is_reported(&server, root));

    server.terminate();
    server.restart();
    assert_logs(&server, &[BYPASS]);
    server.terminate();

    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    for protected in [local, open.argument(secret_flag(folder.path()))] {
        assert!(!is_reported(&protected.start(), root));
    }
}
