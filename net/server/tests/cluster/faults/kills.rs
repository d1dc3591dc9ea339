//! Members are killed (SIGKILL) and restarted.

use std::time::Duration;

use crate::history::{assert_consistent, longest_outage};
use crate::members::{Plan, name};
use reeve_testing::random::Random;
use reeve_testing::{notice, scheduler, tier};

use super::{assert_writes, start_workload, work_for_a_while};

/// Allows for a busy host. The simulator checks failover times exactly.
const MAX_OUTAGE: Duration = Duration::from_secs(30);

#[test]
fn leaders_are_killed_one_after_the_other() {
    let _permit = scheduler::shared();
    let test = "leaders_are_killed_one_after_the_other";
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    let kills = tier::size(1, 3, 10);
    for kill in 1..=kills {
        workload.next_round();
        work_for_a_while(&mut random);
        let leader = cluster.leader();
        cluster.kill(leader);
        assert_writes(
            &workload,
            &mut cluster,
            &format!("kill {kill}, of {}", name(leader)),
        );
        let next = cluster.leader_other_than(Some(leader));
        assert_ne!(next, leader);
        cluster.restart(leader);
    }
    let history = workload.finish();
    assert_consistent(test, &history, &cluster);
    let outage = longest_outage(&history);
    notice(&format!(
        "{test}: {kills} leaders killed, longest write outage {} ms",
        outage.as_millis()
    ));
    assert!(
        outage < MAX_OUTAGE,
        "clients could not write for {outage:?}"
    );
}

/// Simulates a power loss of the whole rack. No acknowledged write may be lost.
#[test]
fn all_members_are_killed_at_once() {
    let _permit = scheduler::shared();
    let test = "all_members_are_killed_at_once";
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    for kill in 1..=tier::size(1, 2, 3) {
        workload.next_round();
        work_for_a_while(&mut random);
        (0..3).for_each(|member| cluster.kill(member));
        (0..3).for_each(|member| cluster.respawn(member));
        assert_writes(
            &workload,
            &mut cluster,
            &format!("full-cluster kill {kill}"),
        );
    }
    assert_consistent(test, &workload.finish(), &cluster);
}
