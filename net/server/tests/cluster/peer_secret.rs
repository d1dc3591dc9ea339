//! `--peer-secret-file` keeps callers without the secret off the peer port.

use crate::members::{Cluster, Plan};
use reeve_testing::http1::Http;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::{scheduler, wait_until};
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
    crate::bad_input::assert_logs(&cluster.members[2], &["lacks the secret"]);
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
