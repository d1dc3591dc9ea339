//! `--follower-commit` decides whether followers commit entries themselves. The simulator counts the round trips.

use std::time::Duration;

use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::{Cluster, Plan};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::{scheduler, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const METRIC: &str = "reeve_follower_commits_total";

fn start(plan: Plan, modes: [&str; 3]) -> Cluster {
    let plan = plan.stable_leader();
    plan.start_with(|member, launch| {
        launch.argument(format!("--follower-commit={}", modes[member]))
    })
}

#[test]
fn distant_followers_commit_by_themselves_unless_it_is_turned_off() {
    let _permit = scheduler::shared();
    let test = "distant_followers_commit_by_themselves_unless_it_is_turned_off";
    if !only_for_reeve(test) {
        return;
    }
    // The delay exceeds an fsync on a busy host, so that the offers are ahead of the leader's commit index.
    let mut cluster = start(Plan::new(3).latency_ms(20), ["auto", "auto", "never"]);
    cluster.make_leader(0);
    let workload = start_workload(&cluster, &mut Random::with_logged_seed(test));

    wait_until!(
        WAIT_TIMEOUT,
        cluster.members[1].metric(METRIC) > 20,
        "the follower commits nothing by itself"
    );
    cluster.kill(1);
    cluster.restart(1);
    assert_writes(&workload, &mut cluster, "after the restart");

    assert_consistent(test, &workload.finish(), &cluster);
    assert_eq!(cluster.members[2].metric(METRIC), 0);
}
