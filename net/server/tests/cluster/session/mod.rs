//! Compares etcdctl sessions on clusters of three and five members: with a member killed and restarted, and with the status and
//! membership commands. [`reeve_testing::session`] describes the script format. Clusters add these steps:
//!
//! ```text
//! % kill          kills this run's victim, and waits for the others to agree on a leader
//! % start         restarts it
//! % lead 2        makes the second member the leader
//! % sync          waits until every member has set its versions and applied all committed entries
//! % applied       gives the running members, including learners, time to apply what any of them has applied
//! % early         skips the comparison if the cluster is more than five seconds old
//! % join m4       starts a previously added member with this name on the spare ports
//! % gone 3        waits until the third member has exited; later members move up
//! % gone last     the same for the newest member
//! % ask 4         sends later commands only to the fourth member
//! % ask first     sends later commands to the initial members
//! ```
//!
//! `{SPARE}` is the peer port of a joining member, and `{SECOND}` that of the second member.
//!
//! Both sides run on the same ports, one after the other, so that etcd and the server under test derive the same member IDs.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::members::{Cluster, LONG_ELECTION_TIMEOUT, Plan, await_applied, new_member};
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::session::mask::Mask;
use reeve_testing::session::run::{self, Subject, Transcript};
use reeve_testing::session::script::Script;
use reeve_testing::{ports, scheduler, tier, timeouts};

/// The scripts that run with a long election timeout. The others wait for etcd to replace a killed leader, or must send their first
/// request within five seconds of the start.
const STABLE_LEADER_SCRIPTS: [&str; 4] = ["members", "changes", "learner", "refusals"];

/// A cluster that a script controls.
struct ScriptedCluster<'a> {
    cluster: Cluster,
    /// The client and peer ports of a joining member.
    spare: (u16, u16),
    /// The peer port of the second member.
    second_peer_port: u16,
    /// The member that `% kill` kills.
    victim: usize,
    /// The endpoints that commands currently use.
    selected_endpoint: String,
    /// The endpoints of the initial members.
    initial_endpoints: String,
    started_at: Instant,
    /// Set if a step that must run soon after the start came too late.
    was_stalled: &'a Cell<bool>,
}

impl Subject for ScriptedCluster<'_> {
    fn endpoints(&self) -> String {
        self.selected_endpoint.clone()
    }

    fn mask(&self, etcdctl: &Etcdctl) -> Mask {
        let members: Vec<u64> = run::headers(etcdctl)
            .iter()
            .map(|header| header.1)
            .collect();
        Mask::of_cluster(&members)
    }

    fn names(&self) -> BTreeMap<String, String> {
        let ports = [("SPARE", self.spare.1), ("SECOND", self.second_peer_port)];
        let variables = ports.map(|(name, port)| (name.to_string(), port.to_string()));
        BTreeMap::from(variables)
    }

    fn client_flags(&self, arguments: &[String]) -> &'static [&'static str] {
        // etcdctl may retry a request that a learner rejects until its timeout expires.
        if self.selected_endpoint == format!("127.0.0.1:{}", self.spare.0) {
            return &[];
        }
        timeouts::client_flags(arguments)
    }

    fn perform(&mut self, what: &str) {
        match what.split_once(' ').unwrap_or((what, "")) {
            ("kill", "") => {
                self.cluster.kill(self.victim);
                self.cluster.leader_other_than(Some(self.victim));
            }
            ("join", name) => {
                let (client, peer) = self.spare;
                let launch = new_member(&self.cluster, name, client, peer);
                self.cluster
                    .start_member(launch.argument(LONG_ELECTION_TIMEOUT));
            }
            ("gone", number) => {
                let number = match number {
                    "last" => self.cluster.members.len(),
                    number => number.parse().expect("invalid member number"),
                };
                let exit = self.cluster.members.remove(number - 1).wait_for_exit();
                assert_eq!(exit.code, Some(0), "{}", exit.stderr);
            }
            ("ask", "first") => self.selected_endpoint = self.initial_endpoints.clone(),
            ("ask", number) => {
                let number: usize = number.parse().expect("invalid member number");
                self.selected_endpoint = self.cluster.members[number - 1].endpoint();
            }
            ("sync", "") => {
                self.cluster.wait_for_etcd_versions();
                self.cluster.await_caught_up();
            }
            ("applied", "") => await_applied(&self.cluster.endpoints()),
            ("early", "") => {
                if self.started_at.elapsed() >= Duration::from_secs(5) {
                    self.was_stalled.set(true);
                }
            }
            ("start", "") => self.cluster.restart(self.victim),
            ("lead", number) => {
                let number: usize = number.parse().expect("invalid member number");
                self.cluster.make_leader(number - 1);
            }
            _ => panic!("unknown step for a cluster: {what}"),
        }
    }

    fn assert_running(&mut self) {
        self.cluster.assert_all_running();
    }
}

/// The ports of a cluster. The etcd run and the Reeve run use the same ports, one after the other.
struct Ports {
    members: Vec<(u16, u16)>,
    spare: (u16, u16),
}

impl Ports {
    fn free(members: usize) -> Ports {
        let pair = || (ports::free(), ports::free());
        Ports {
            members: (0..members).map(|_| pair()).collect(),
            spare: pair(),
        }
    }

    fn start(&self, program: PathBuf, script_name: &str) -> Cluster {
        let mut plan = Plan::new(self.members.len())
            .program(program)
            .on_ports(&self.members);
        plan.has_stable_leader = STABLE_LEADER_SCRIPTS.contains(&script_name);
        plan.start_with(|_, launch| launch.argument("--bcrypt-cost=4"))
    }
}

fn script(name: &str) -> Script {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/session");
    Script::read(&folder.join(format!("{name}.session")))
}

fn assert_same(name: &str, expected: &Transcript, actual: &Transcript) {
    let script_errors = &expected.script_errors;
    assert!(
        script_errors.is_empty(),
        "{name} is an invalid script: {}",
        script_errors.join("\n")
    );
    let differences = expected.differences(actual);
    assert!(
        differences.is_empty(),
        "{name}: {} steps differ (- etcd, + under test):\n\n{}",
        differences.len(),
        differences.join("\n")
    );
}

/// The members to kill, one per run: a random one, or all of them in the release tier.
fn victims(test: &str, members: u64) -> impl Iterator<Item = usize> {
    let first = Random::with_logged_seed(test).below(members);
    let runs = tier::size(1, 1, members);
    (first..first + runs).map(move |victim| (victim % members) as usize)
}

/// Runs a script once against etcd, and against the server under test once for each member in `victims`.
fn compare(test: &str, name: &str, members: usize, victims: impl IntoIterator<Item = usize>) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let script = script(name);
    let ports = Ports::free(members);
    let was_stalled = Cell::new(false);
    let run_script = |program: PathBuf, victim: usize| {
        let started_at = Instant::now();
        let cluster = ports.start(program, name);
        let initial_endpoints = cluster.endpoints().join(",");
        let scripted = ScriptedCluster {
            cluster,
            spare: ports.spare,
            second_peer_port: ports.members[1].1,
            victim,
            selected_endpoint: initial_endpoints.clone(),
            initial_endpoints,
            started_at,
            was_stalled: &was_stalled,
        };
        run::run(&script, scripted, oracle.etcdctl())
    };
    let expected = run_script(oracle.etcd(), 0);
    for victim in victims {
        let actual = run_script(programs::under_test(), victim);
        if was_stalled.get() {
            return reeve_testing::skip(&format!("{test}: the test was stalled"));
        }
        assert_same(
            &format!("{test}, member {} killed", victim + 1),
            &expected,
            &actual,
        );
    }
}

#[test]
fn three_members_one_killed() {
    let test = "three_members_one_killed";
    compare(test, "killed", 3, victims(test, 3));
}

#[test]
fn five_members_one_killed() {
    tier::require!(Release);
    let test = "five_members_one_killed";
    compare(test, "killed", 5, victims(test, 5));
}

#[test]
fn authentication_in_a_cluster() {
    let test = "authentication_in_a_cluster";
    compare(test, "authorization", 3, victims(test, 3));
}

#[test]
fn status_of_three_members() {
    compare("status_of_three_members", "members", 3, [0]);
}

#[test]
fn membership_changes_with_three_members() {
    compare("membership_changes_with_three_members", "changes", 3, [0]);
}

#[test]
fn status_of_five_members() {
    tier::require!(Release);
    compare("status_of_five_members", "members", 5, [0]);
}

#[test]
fn membership_changes_with_five_members() {
    tier::require!(Release);
    compare("membership_changes_with_five_members", "changes", 5, [0]);
}

#[test]
fn requests_to_a_learner() {
    compare("requests_to_a_learner", "learner", 3, [0]);
}

#[test]
fn rejected_membership_changes() {
    compare("rejected_membership_changes", "refusals", 3, [0]);
}

#[test]
fn membership_change_right_after_startup() {
    compare("membership_change_right_after_startup", "early", 3, [0]);
}
