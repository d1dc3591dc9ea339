//! What doctor says about `--leader-rank`, with two members 1 ms apart and one far away.

use std::time::Duration;

use crate::members::{Cluster, Plan};
use crate::network::Rule;
use reeve_testing::tier::{self, Tier};
use reeve_testing::{programs, scheduler, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const FAR: usize = 2;

fn should_run(test: &str) -> bool {
    tier::includes(Tier::Ci) && programs::only_for_reeve(test)
}

fn doctor(cluster: &Cluster) -> String {
    let program = programs::built_program("reevectl").expect("reevectl is missing");
    let output = std::process::Command::new(program)
        .args(["doctor", "--endpoints", &cluster.endpoints().join(",")])
        .output()
        .expect("failed to run reevectl");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn await_finding(cluster: &Cluster, text: &str) {
    let has_finding = || doctor(cluster).contains(text);
    wait_until!(WAIT_TIMEOUT, has_finding(), "{}", doctor(cluster));
}

#[test]
fn doctor_suggests_a_rank_and_explains_a_wait() {
    if !should_run("doctor_suggests_a_rank_and_explains_a_wait")
        || programs::built_program("reevectl").is_none()
    {
        return;
    }
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(3).stable_leader().start();
    cluster.network().set_latency(Duration::from_micros(500));
    // Doctor compares the round trips, and a busy host adds tens of milliseconds to those of the near members.
    (cluster.network()).isolate(FAR, Rule::Slow(Duration::from_millis(150)));
    cluster.make_leader(FAR);
    await_finding(&cluster, "restart it with --leader-rank=1.");

    cluster.members[FAR].terminate();
    let launch = cluster.members[FAR].launch();
    cluster.members[FAR] = launch.argument("--leader-rank=1").start();
    await_finding(&cluster, "leader ranks: ");

    // The move holds only once the leader has heard of the new rank, which can take a second.
    let mut is_held = || {
        cluster.make_leader(FAR);
        doctor(&cluster).contains("rank: an operator has moved the leader; the wait ends in ")
    };
    wait_until!(WAIT_TIMEOUT, is_held(), "the move does not hold");
}
