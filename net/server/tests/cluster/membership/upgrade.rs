//! A rolling upgrade to the next release without downtime. This build simulates the next release by reporting a higher command
//! format, the version of the encoding of Raft entries (`net/server/src/lifecycle/bootstrap/command_format.rs`).

use std::thread;
use std::time::Duration;

use reeve_engine::command::COMMAND_FORMAT;

use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::{Cluster, Plan};
use reeve_testing::programs;
use reeve_testing::random::Random;
use reeve_testing::scheduler;

const FORMAT: &str = "REEVE_COMMAND_FORMAT";

/// Long enough for the leader to learn every member's command format, and for a checkpoint to record the result.
const UPGRADE_DELAY: Duration = Duration::from_secs(3);

/// The command format of this release.
fn current_format() -> String {
    COMMAND_FORMAT.to_string()
}

fn upgrade(cluster: &mut Cluster, member: usize) {
    cluster.members[member].terminate();
    let next = (COMMAND_FORMAT + 1).to_string();
    let launch = cluster.members[member].launch().environment(FORMAT, &next);
    cluster.members[member] = launch.start();
}

#[test]
fn a_cluster_is_upgraded_member_by_member() {
    let test = "a_cluster_is_upgraded_member_by_member";
    let _permit = scheduler::shared();
    if cfg!(not(debug_assertions)) || !programs::under_test_is_reeve() {
        reeve_testing::skip(&format!(
            "{test}: only a debug build can simulate the next release"
        ));
        return;
    }
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    let leader = cluster.leader();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    upgrade(&mut cluster, first);
    assert_writes(
        &workload,
        &mut cluster,
        "with one member of the next release",
    );
    // Any member can be rolled back as long as one member still runs the old release.
    upgrade(&mut cluster, second);
    cluster.members[first].terminate();
    cluster.members[first] = cluster.members[first]
        .launch()
        .environment(FORMAT, &current_format())
        .start();
    assert_writes(&workload, &mut cluster, "after one rollback");
    upgrade(&mut cluster, first);
    cluster.make_leader(first);
    assert_writes(&workload, &mut cluster, "led by the next release");
    upgrade(&mut cluster, leader);
    assert_writes(&workload, &mut cluster, "with all members upgraded");
    thread::sleep(UPGRADE_DELAY);
    cluster.assert_all_running();
    // A stall can use up the delay, so also wait until every member has applied later entries.
    assert_writes(&workload, &mut cluster, "after the upgrade");
    cluster.await_caught_up();
    // From now on the old release must refuse to start, because it could not decode new commands.
    cluster.members[second].terminate();
    let older = cluster.members[second]
        .launch()
        .environment(FORMAT, &current_format());
    let exit = older.run_until_exit();
    assert_ne!(exit.code, Some(0));
    let has_advice = exit.stderr.contains("start this member with the release");
    assert!(has_advice, "{}", exit.stderr);
    cluster.restart(second);
    assert_consistent(test, &workload.finish(), &cluster);
}
