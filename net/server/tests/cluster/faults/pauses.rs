//! Members are paused (SIGSTOP) and resume with outdated state. A leader that was replaced in the meantime must not serve stale
//! reads.

use std::thread;
use std::time::Duration;

use crate::history::assert_consistent;
use crate::members::{Plan, name};
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

use super::{assert_writes, start_workload, work_for_a_while};

/// A random pause of at most 3.5 s, long enough for the other members to elect a leader.
fn pause_length(random: &mut Random) -> Duration {
    Duration::from_millis(1500 + random.below(2000))
}

#[test]
fn leaders_are_paused() {
    let test = "leaders_are_paused";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    for pause in 1..=tier::size(1, 2, 4) {
        workload.next_round();
        work_for_a_while(&mut random);
        let member = cluster.leader();
        cluster.pause(member);
        let length = pause_length(&mut random);
        let resume_at = std::time::Instant::now() + length;
        assert_writes(
            &workload,
            &mut cluster,
            &format!("pause {pause}, of {}", name(member)),
        );
        thread::sleep(resume_at.saturating_duration_since(std::time::Instant::now()));
        cluster.resume(member);
        assert_writes(&workload, &mut cluster, &format!("after pause {pause}"));
    }
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
}
