//! A low `--snapshot-count` truncates the Raft log under load, which is how test suites force a snapshot transfer.

use std::time::{Duration, Instant};

use reeve_node::phrases::SNAPSHOT_INSTALLED;

use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::Plan;
use reeve_testing::random::Random;
use reeve_testing::{programs, scheduler};

#[test]
fn a_low_snapshot_count_forces_a_snapshot_transfer_under_load() {
    let test = "a_low_snapshot_count_forces_a_snapshot_transfer_under_load";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start_with(|_, launch| {
        launch
            .argument("--snapshot-count=20")
            .argument("--snapshot-catchup-entries=10")
    });
    let workload = start_workload(&cluster, &mut Random::with_logged_seed(test));
    let follower = cluster.follower();
    // Checkpoints run in the background, so a slow disk may need more than one attempt.
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        cluster.kill(follower);
        for _ in 0..10 {
            assert_writes(&workload, &mut cluster, "without a follower");
        }
        cluster.restart(follower);
        let installed =
            |lines: &[String]| lines.iter().any(|line| line.contains(SNAPSHOT_INSTALLED));
        if cluster.members[follower]
            .stderr
            .wait(Duration::from_millis(200), installed)
        {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "timed out: the follower always caught up from the log"
        );
    }
    assert_consistent(test, &workload.finish(), &cluster);
}
