//! Election timing with `--initial-election-tick-advance`, `--election-timeout` and `--pre-vote`.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::members::{Cluster, Plan, statuses};
use reeve_testing::{run, scheduler, wait, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// A member without a leader starts an election after a random delay between this timeout and twice this timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);

/// The member's current Raft term.
fn term(cluster: &Cluster, member: usize) -> u64 {
    let endpoint = [cluster.members[member].endpoint()];
    let status = || {
        run(statuses(&endpoint))
            .remove(0)
            .ok_or("the member does not respond")
    };
    wait::until_ok(WAIT_TIMEOUT, status).raft_term
}

#[test]
fn elections_follow_the_election_flags() {
    let _permit = scheduler::shared();
    let started_at = Instant::now();
    let mut cluster = Plan::new(2).without_proxies().start_with(|member, launch| {
        launch
            .argument(format!(
                "--election-timeout={}",
                ELECTION_TIMEOUT.as_millis()
            ))
            .argument("--initial-election-tick-advance=false")
            .argument(format!("--pre-vote={}", member == 1))
    });
    cluster.leader();
    let waited = started_at.elapsed();
    assert!(
        waited >= ELECTION_TIMEOUT - HEARTBEAT_INTERVAL,
        "elected early: {waited:?}"
    );

    // An isolated member without pre-vote increments its term at every election. With pre-vote, its term stays the same.
    cluster.kill(1);
    let before = term(&cluster, 0);
    wait_until!(
        WAIT_TIMEOUT,
        term(&cluster, 0) != before,
        "the term did not increase"
    );
    cluster.restart(1);
    cluster.leader();
    cluster.kill(0);
    let before = term(&cluster, 1);
    sleep(2 * ELECTION_TIMEOUT + HEARTBEAT_INTERVAL);
    assert_eq!(term(&cluster, 1), before);
}
