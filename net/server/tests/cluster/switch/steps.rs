//! Kills a member at each step of a rolling replacement, and tries to roll it back to etcd there. Clients run throughout, and their
//! history is checked for lost writes and for linearizability.
//!
//! Some steps last only milliseconds. The test therefore performs them on the files of a stopped member, which leaves the same
//! files as a kill after that step.

use std::path::PathBuf;

use reeve_datadir::layout::Layout;
use reeve_import::election::{Imported, Stage};
use reeve_import::switch::Switch;

use super::rolling::{
    FORWARDING, WAITING, await_serving, etcd_cluster, finish, replace, start_load,
};
use super::{as_reeve, assert_etcd_refuses, await_log, ctl, data_flag, oracle, status_of, tool};
use crate::faults::assert_writes;
use crate::history::Workload;
use crate::members::Cluster;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::{ports, scheduler};

/// A cluster of three etcd members under load.
struct Scenario<'a> {
    oracle: &'a Oracle,
    reeveutl: PathBuf,
    cluster: &'a mut Cluster,
    workload: &'a Workload,
}

impl Scenario<'_> {
    fn open(&self, member: usize) -> Switch {
        let layout = Layout::new(self.cluster.members[member].data_dir(), None);
        Switch::open(layout).expect("the member's files")
    }

    fn advance(&self, member: usize, stage: Stage) {
        self.open(member).advance(stage).expect("the next stage");
    }

    /// Stops member 0 and imports its data. Later stops member 1, which then has more entries, and fences both.
    fn fence_majority(&mut self) {
        self.cluster.kill(0);
        let mut first = self.open(0);
        first.import(&mut |_| {}).expect("an import");
        self.assert_writes("without member 0");
        self.cluster.kill(1);
        self.advance(1, Stage::Fenced);
        first.advance(Stage::Fenced).expect("a fence");
    }

    fn start_reeve(&mut self, member: usize) {
        replace(self.cluster, member, &programs::under_test());
    }

    fn assert_writes(&mut self, situation: &str) {
        assert_writes(self.workload, self.cluster, situation);
    }

    /// Kills a member, checks that etcd cannot start on its files, and runs the rollback command.
    fn try_rollback(&mut self, member: usize) -> (bool, String) {
        self.cluster.kill(member);
        let server = &self.cluster.members[member];
        assert_etcd_refuses(self.oracle, server.launch());
        tool(&self.reeveutl, &["rollback", &data_flag(server.data_dir())])
    }

    fn roll_back(&mut self, member: usize) {
        let (succeeded, printed) = self.try_rollback(member);
        assert!(succeeded, "{printed}");
        replace(self.cluster, member, &self.oracle.etcd());
        await_serving(self.cluster, &[member]);
        self.assert_writes("after a rollback");
    }

    fn assert_no_rollback(&mut self, member: usize, reason: &str) {
        let (succeeded, printed) = self.try_rollback(member);
        assert!(!succeeded && printed.contains(reason), "{printed}");
    }

    /// Starts Reeve on a member that cannot proceed alone, and checks that it waits.
    fn assert_waits(&mut self, member: usize) {
        self.start_reeve(member);
        let server = &self.cluster.members[member];
        await_log(server, WAITING);
        let statuses = ["/livez", "/readyz"].map(|path| status_of(&server.endpoint(), path));
        assert_eq!(statuses, [200, 503]);
    }

    /// The steps after which a member can go back to etcd.
    fn reversible_steps(&mut self) {
        // In standby, Reeve forwards clients to the etcd members, and etcd can be started again without the rollback command.
        self.start_reeve(0);
        await_log(&self.cluster.members[0], FORWARDING);
        self.assert_writes("with one member in standby");
        ctl(self.oracle, &self.cluster.members[0], "member list");
        replace(self.cluster, 0, &self.oracle.etcd());
        await_serving(self.cluster, &[0]);

        // A majority is fenced, and member 0 has been killed while it applied the log of member 1.
        self.fence_majority();
        self.open(0).discard_import().expect("no import");
        self.assert_waits(1);
        self.roll_back(0);
        // etcd has a quorum again, so member 1 prepares for the next attempt.
        await_log(&self.cluster.members[1], "imported etcd's data");
        self.roll_back(1);
    }

    /// The steps that choose member 0 as the seed, the member whose data the new cluster starts from.
    fn election(&mut self) {
        self.fence_majority();
        self.assert_waits(0);
        self.cluster.kill(0);
        let (mut first, second) = (self.open(0), self.open(1));
        let Imported::Committed(index) = first.report().imported else {
            panic!("the import did not survive a restart");
        };
        let suffix = second.log().read_after(index).expect("the later entries");
        let replayed = first.complete(Some((second.status(), suffix)));
        assert_ne!(replayed.expect("a complete import").requests, 0);
        self.assert_waits(0);
        self.assert_no_rollback(0, "second cluster");

        self.advance(1, Stage::Follows(first.report().member));
        self.assert_waits(1);
        self.assert_no_rollback(1, "second cluster");

        self.advance(0, Stage::Seed);
        self.assert_no_rollback(0, "second cluster");
    }

    /// The steps in which member 0 is the only voter.
    fn joining(&mut self) {
        for situation in ["with one voter", "after the only voter was killed"] {
            self.start_reeve(0);
            await_serving(self.cluster, &[0]);
            self.assert_writes(situation);
            self.assert_no_rollback(0, "`reeveutl rollback --from`");
        }
        self.start_reeve(0);
        await_serving(self.cluster, &[0]);
        self.advance(1, Stage::Joins);
        self.assert_no_rollback(1, "second cluster");

        // On another peer port, member 1 receives no snapshot. It stays a learner, and forwards its clients.
        let reachable = as_reeve(&self.cluster.members[1]);
        self.cluster.members[1] = reachable.clone().peer_port(ports::free()).spawn();
        await_log(&self.cluster.members[1], "forwarding clients to the voters");
        let members = ctl(self.oracle, &self.cluster.members[1], "member list");
        assert_eq!(members.matches("true").count(), 2, "learners in {members}");
        self.assert_writes("with one learner");
        self.cluster.kill(1);
        self.cluster.members[1] = reachable.spawn();
        await_serving(self.cluster, &[1]);
        // The reason for this refusal depends on whether the promotion is in a checkpoint yet.
        assert!(!self.try_rollback(1).0);
        self.start_reeve(1);
        self.assert_writes("with two voters");

        // The last etcd member is restarted once more, and then replaced.
        replace(self.cluster, 2, &self.oracle.etcd());
        self.assert_writes("with one etcd member left");
        self.start_reeve(2);
    }
}

#[test]
fn members_are_killed_and_rolled_back_at_each_step() {
    let test = "switch::steps";
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle(test), programs::built_program("reeveutl")) else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    let members = ctl(&oracle, &cluster.members[2], "member list");
    let workload = start_load(&cluster, &mut Random::with_logged_seed(test));
    let mut scenario = Scenario {
        oracle: &oracle,
        reeveutl,
        cluster: &mut cluster,
        workload: &workload,
    };
    scenario.reversible_steps();
    scenario.election();
    scenario.joining();
    finish(test, workload, &mut cluster);
    assert_eq!(ctl(&oracle, &cluster.members[2], "member list"), members);
}
