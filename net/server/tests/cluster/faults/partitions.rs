//! Network faults that hold, delay or cut peer traffic, in one or both directions.

use std::thread;
use std::time::Duration;

use crate::history::assert_consistent;
use crate::members::{Cluster, Plan, name};
use crate::network::Rule;
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

use super::{assert_writes, both_names, start_workload, work_for_a_while};

/// A network fault. The cluster keeps its quorum under every fault, although some members may be unable to serve.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The member's outbound traffic is held.
    DropOutbound,
    /// The member's inbound traffic is held.
    DropInbound,
    /// Both directions are held.
    Isolate,
    /// All of the member's connections are closed.
    CutAll,
    /// The connections between two members are closed.
    Pair,
    /// The traffic from one member to one other is held.
    OneWay,
    /// The member's traffic is delayed by more than a heartbeat interval.
    Slow,
}

const FAULTS: [Fault; 7] = [
    Fault::DropOutbound,
    Fault::DropInbound,
    Fault::Isolate,
    Fault::CutAll,
    Fault::Pair,
    Fault::OneWay,
    Fault::Slow,
];

/// Injects a fault and returns its description.
fn inject(cluster: &Cluster, fault: Fault, member: usize, random: &mut Random) -> String {
    let network = cluster.network();
    let members = cluster.members.len();
    let others = (0..members).filter(|other| *other != member);
    let other = (member + 1 + random.below(members as u64 - 1) as usize) % members;
    match fault {
        Fault::DropOutbound => others.for_each(|other| network.set(member, other, Rule::Held)),
        Fault::DropInbound => others.for_each(|other| network.set(other, member, Rule::Held)),
        Fault::Isolate => network.isolate(member, Rule::Held),
        Fault::CutAll => network.isolate(member, Rule::Cut),
        Fault::Pair => {
            network.set(member, other, Rule::Cut);
            network.set(other, member, Rule::Cut);
            return format!("{fault:?} of {}", both_names(member, other));
        }
        Fault::OneWay => {
            network.set(member, other, Rule::Held);
            return format!("{fault:?} from {} to {}", name(member), name(other));
        }
        Fault::Slow => network.isolate(member, Rule::Slow(Duration::from_millis(150))),
    }
    format!("{fault:?} {}", name(member))
}

/// Injects each fault in turn, alternating between the leader and a follower. With more than one round, every fault affects both.
fn inject_repeatedly(test: &str, members: usize, faults: &[Fault]) {
    inject_in_order(test, members, faults, Random::with_logged_seed(test));
}

fn inject_in_order(test: &str, members: usize, faults: &[Fault], mut random: Random) {
    let mut cluster = Plan::new(members).start();
    let workload = start_workload(&cluster, &mut random);
    let first = random.below(2);
    for round in first..first + tier::size(1, 1, 2) {
        for (fault, number) in faults.iter().zip(round..) {
            workload.next_round();
            let leader = cluster.leader();
            let member = match number % 2 {
                0 => leader,
                _ => (leader + 1) % members,
            };
            let description = inject(&cluster, *fault, member, &mut random);
            thread::sleep(Duration::from_millis(1500 + random.below(1500)));
            assert_writes(&workload, &mut cluster, &description);
            cluster.network().heal();
            work_for_a_while(&mut random);
            assert_writes(&workload, &mut cluster, &format!("after {description}"));
        }
    }
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
}

#[test]
fn one_way_partitions() {
    let _permit = scheduler::shared();
    let faults = [Fault::DropOutbound, Fault::DropInbound, Fault::OneWay];
    inject_repeatedly("one_way_partitions", 3, &faults);
}

#[test]
fn members_are_cut_off() {
    let _permit = scheduler::shared();
    let faults = [Fault::Isolate, Fault::CutAll, Fault::Pair];
    inject_repeatedly("members_are_cut_off", 3, &faults);
}

#[test]
fn high_latency_between_members() {
    let _permit = scheduler::shared();
    inject_repeatedly("high_latency_between_members", 3, &[Fault::Slow]);
}

#[test]
fn five_members_under_every_network_fault() {
    let _permit = scheduler::shared();
    let test = "five_members_under_every_network_fault";
    let mut random = Random::with_logged_seed(test);
    let faults: Vec<Fault> = (0..3).map(|_| *random.pick(&FAULTS)).collect();
    inject_in_order(test, 5, &faults, random);
}
