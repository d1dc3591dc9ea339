//! Members are paused (SIGSTOP) and resume with outdated state. A leader that was replaced in the meantime must not serve stale
//! reads.

use std::thread;
use std::time::Duration;

use crate::history::assert_consistent;
use crate::members::{Cluster, Plan, name};
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

use super::{assert_writes, start_workload, work_for_a_while};

/// A random pause of at most 3.5 s, long enough for the other members to elect a leader.
fn pause_length(random: &mut Random) -> Duration {
    Duration::from_millis(1500 + random.below(2000))
}

fn pause_repeatedly(test: &str, pick: impl Fn(&mut Cluster) -> usize) {
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    for pause in 1..=tier::size(1, 2, 4) {
        workload.next_round();
        work_for_a_while(&mut random);
        let member = pick(&mut cluster);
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

#[test]
fn leaders_are_paused() {
    let _permit = scheduler::shared();
    pause_repeatedly("leaders_are_paused", Cluster::leader);
}

#[test]
fn followers_are_paused() {
    let _permit = scheduler::shared();
    pause_repeatedly("followers_are_paused", Cluster::follower);
}

/// Writes stop without a quorum, and continue when the members resume.
#[test]
fn a_majority_is_paused() {
    let _permit = scheduler::shared();
    let test = "a_majority_is_paused";
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    for with_the_leader in [false, true] {
        workload.next_round();
        let leader = cluster.leader();
        let first = leader + usize::from(!with_the_leader);
        let paused = [first % 3, (first + 1) % 3];
        paused.iter().for_each(|member| cluster.pause(*member));
        thread::sleep(pause_length(&mut random).saturating_sub(Duration::from_secs(1)));
        // Count writes by their send time, because a stalled client can read a response from before the pause much later. The
        // window is longer than the clients' request timeout, so they send new requests in it.
        let window_start = std::time::Instant::now();
        thread::sleep(Duration::from_millis(1500));
        let without_a_majority = workload.acknowledged_sent_since(window_start);
        paused.iter().for_each(|member| cluster.resume(*member));
        assert_eq!(without_a_majority, 0, "a write succeeded without quorum");
        assert_writes(&workload, &mut cluster, "after the pause of a majority");
    }
    assert_consistent(test, &workload.finish(), &cluster);
}
