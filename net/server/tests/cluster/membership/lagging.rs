//! A member receives a snapshot if it needs entries that the leader has already truncated from its Raft log.

use reeve_testing::random::incompressible;
use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use super::RETRY_DELAY;
use crate::members::{Cluster, Plan, name};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

const VALUE_BYTES: usize = 16 << 10;
/// The number of large values. Their total size is far more than the Raft log retains: see [`with_short_log`].
const LARGE_VALUES: u64 = 400;
/// How long a snapshot may take on a busy machine.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Configures a member to checkpoint after each MiB of dirty pages, and to retain very few Raft entries before the checkpoint.
fn with_short_log(launch: Launch) -> Launch {
    launch
        .small_checkpoints()
        .argument("--snapshot-catchup-entries=10")
}

/// Writes large values through a member.
async fn write_large_values(endpoint: &str) {
    let mut client = Client::connect(endpoint).await;
    let value = incompressible(VALUE_BYTES);
    for number in 0..LARGE_VALUES {
        let key = format!("large {number}");
        client
            .put(key.as_bytes(), &value)
            .await
            .expect("put failed");
    }
}

fn assert_installed(cluster: &mut Cluster, member: usize) {
    let installed = |line: &String| line.contains("installed a snapshot of entry");
    let has_install_line = |lines: &[String]| lines.iter().any(installed);
    let log = cluster.members[member].stderr.clone();
    assert!(
        log.wait(SNAPSHOT_TIMEOUT, has_install_line),
        "timed out: {} got no snapshot:\n{}",
        name(member),
        cluster.printed()
    );
}

/// Even idle reactors must release the old store after a snapshot has replaced it. Until they do, the unlinked page file occupies
/// disk space.
#[test]
fn the_page_file_replaced_by_a_snapshot_is_released() {
    let test = "the_page_file_replaced_by_a_snapshot_is_released";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3)
        .without_proxies()
        .start_with(|_, launch| with_short_log(launch).argument("--reactors=4"));
    let lagging = cluster.follower();
    cluster.kill(lagging);
    let leader = cluster.leader();
    run(write_large_values(&cluster.endpoints()[leader]));
    cluster.restart(lagging);
    assert_installed(&mut cluster, lagging);
    let maps = format!("/proc/{}/maps", cluster.members[lagging].pid());
    let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
    loop {
        let maps = fs::read_to_string(&maps).expect("the member must be running");
        let mut pages = maps.lines().filter(|line| line.contains("/snap/db"));
        assert!(pages.clone().count() > 0, "no page file in:\n{maps}");
        let Some(held) = pages.find(|line| line.ends_with("(deleted)")) else {
            break;
        };
        assert!(
            Instant::now() < deadline,
            "timed out: the old page file is still mapped: {held}"
        );
        std::thread::sleep(RETRY_DELAY);
    }
    let counts = |member: usize| {
        let mut http = Http::connect(&cluster.members[member].endpoint());
        let text = http.request("GET", "/metrics", &[], "").body;
        let snapshots = text.lines().filter(|line| line.contains("_snapshot_"));
        let counts = snapshots.filter_map(|line| {
            let (name, value) = line.rsplit_once(' ')?;
            let name = name.split('{').next().unwrap_or(name);
            Some((name.to_owned(), value.to_owned()))
        });
        counts.collect::<BTreeMap<_, _>>()
    };
    // The log line does not imply that the metrics are updated, so wait until the member has applied a later entry.
    run(async {
        let mut client = Client::connect(&cluster.members[lagging].endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
    let received = counts(lagging);
    assert_eq!(received["etcd_network_snapshot_receive_success"], "1");
    let in_progress_metric = "etcd_server_snapshot_apply_in_progress_total";
    assert_eq!(received[in_progress_metric], "0");
    let sent = |counts: BTreeMap<String, String>| {
        let count = counts.get("etcd_network_snapshot_send_success");
        count.is_some_and(|count| count == "1")
    };
    while !sent(counts(leader)) {
        assert!(Instant::now() < deadline, "timed out: {:?}", counts(leader));
        std::thread::sleep(RETRY_DELAY);
    }
}
