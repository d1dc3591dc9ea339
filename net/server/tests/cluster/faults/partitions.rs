//! Network faults that hold or cut one member's peer traffic, in one or both directions.

use std::thread;
use std::time::Duration;

use crate::history::assert_consistent;
use crate::members::{Plan, name};
use crate::network::Rule;
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

use super::{assert_writes, start_workload, work_for_a_while};

/// The rules for the member's outbound and inbound traffic.
const FAULTS: [(Rule, Rule); 3] = [
    (Rule::Held, Rule::Open),
    (Rule::Open, Rule::Held),
    (Rule::Cut, Rule::Cut),
];

/// Injects each fault in turn, alternating between the leader and a follower. With more than one round, every fault affects both.
#[test]
fn members_are_cut_off() {
    let test = "members_are_cut_off";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);

    let first = random.below(2) as usize;
    for round in first..first + tier::size(1, 1, 2) {
        for ((outbound, inbound), number) in FAULTS.into_iter().zip(round..) {
            workload.next_round();
            let member = (cluster.leader() + number % 2) % 3;
            for other in (0..3).filter(|other| *other != member) {
                cluster.network().set(member, other, outbound);
                cluster.network().set(other, member, inbound);
            }

            let fault = format!("{outbound:?} from and {inbound:?} to {}", name(member));
            thread::sleep(Duration::from_millis(1500 + random.below(1500)));
            assert_writes(&workload, &mut cluster, &fault);
            cluster.network().heal();
            work_for_a_while(&mut random);
            assert_writes(&workload, &mut cluster, &format!("after {fault}"));
        }
    }
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
}
