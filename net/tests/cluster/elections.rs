//! When members stand for election, as `--initial-election-tick-advance`, `--election-timeout` and `--pre-vote` say.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::members::{Cluster, Plan, forms_clusters, statuses};
use reeve_testing::{run, scheduler};

const PATIENCE: Duration = Duration::from_secs(60);
const HEARTBEAT: Duration = Duration::from_millis(100);
/// A member that hears from no leader stands after this time, or up to twice as much.
const ELECTION: Duration = Duration::from_millis(1500);

/// The term that a member is in.
fn term(cluster: &Cluster, member: usize) -> u64 {
    let end = Instant::now() + PATIENCE;
    loop {
        let endpoint = cluster.members[member].endpoint();
        if let [Some(status)] = &run(statuses(&[endpoint]))[..] {
            return status.raft_term;
        }
        assert!(Instant::now() < end, "it does not answer");
    }
}

#[test]
fn members_stand_for_election_as_they_are_told() {
    let _permit = scheduler::shared();
    if !forms_clusters("members_stand_for_election_as_they_are_told") {
        return;
    }
    let begin = Instant::now();
    let mut cluster = Plan::new(2).directly().start_with(|member, launch| {
        launch
            .argument(format!("--election-timeout={}", ELECTION.as_millis()))
            .argument("--initial-election-tick-advance=false")
            .argument(format!("--pre-vote={}", member == 1))
    });
    cluster.leader();
    let waited = begin.elapsed();
    assert!(waited >= ELECTION - HEARTBEAT, "a leader after {waited:?}");

    // Alone, the one takes a new term whenever it stands; the other asks first, in vain.
    cluster.kill(1);
    let before = term(&cluster, 0);
    let end = Instant::now() + PATIENCE;
    while term(&cluster, 0) == before {
        assert!(Instant::now() < end, "it does not stand for election");
        sleep(HEARTBEAT);
    }
    cluster.start_again(1);
    cluster.leader();
    cluster.kill(0);
    let before = term(&cluster, 1);
    sleep(2 * ELECTION + HEARTBEAT);
    assert_eq!(term(&cluster, 1), before);
}
