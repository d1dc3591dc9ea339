//! Follows `docs/operating/zones.md` for each layout, and the steps for a lost root password.

use crate::hosts::{Hosts, blocks};
use crate::tools::{Archive, Archiver, assert_contains, has_programs, wait_until};

const GUIDE: &str = include_str!("../../../../docs/operating/zones.md");
const AUTHENTICATION: &str = include_str!("../../../../docs/operating/authentication.md");

impl Hosts {
    /// Runs `reevectl` against the member on a host.
    #[track_caller]
    fn ctl(&mut self, host: usize, arguments: &str) -> String {
        let command = format!("reevectl --endpoints=10.0.0.{host}:2379 {arguments}");
        self.run(host, &command)
    }

    /// Returns the revision. A put can fail during an election.
    fn put(&mut self, host: usize, key: &str) -> i64 {
        let put = format!("reevectl --endpoints=10.0.0.{host}:2379 put {key} 1 -w json");
        let output = self.run(host, &format!("until {put}; do sleep 1; done"));
        let response: serde_json::Value = serde_json::from_str(&output).unwrap();
        response["header"]["revision"].as_i64().unwrap()
    }

    fn keys(&mut self, host: usize) -> String {
        let keys = self.ctl(host, "get '' --prefix --keys-only --consistency=s");
        keys.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn await_keys(&mut self, host: usize, expected: &str) {
        wait_until(expected, || self.keys(host) == expected);
    }

    /// The members' names, with a `*` after those of learners.
    fn members(&mut self, host: usize) -> String {
        let describe = |line: &str| {
            let name = line.split(", ").nth(2).unwrap().to_owned();
            name + if line.ends_with("true") { "*" } else { "" }
        };
        let list = self.ctl(host, "member list");
        let mut members: Vec<String> = list.lines().map(describe).collect();
        members.sort();
        members.join(" ")
    }

    fn add_learner(&mut self, host: usize, voter: usize) {
        let [add, _] = blocks(GUIDE, "Add a member");
        self.run(host, &format!("VOTER=10.0.0.{voter}:2379\n{add}"));
    }

    fn add_voter(&mut self, host: usize, voter: usize) {
        self.add_learner(host, voter);
        let [_, promote] = blocks(GUIDE, "Add a member");
        self.run(host, &format!("VOTER=10.0.0.{voter}:2379\n{promote}"));
    }

    fn remove(&mut self, host: usize, voter: usize) {
        let [remove] = blocks(GUIDE, "Remove a member");
        let variables = format!("VOTER=10.0.0.{voter}:2379 NAME=m{host}");
        self.run(voter, &format!("{variables}\n{remove}"));
    }

    /// Loses the members on `lost` after a write that `survivor` has not received, and fails over.
    fn fail_over(&mut self, lost: &[usize], survivor: usize) {
        self.put(1, "kept");
        self.await_keys(survivor, "kept");
        self.run(survivor, "systemctl stop reeve");
        let seen = self.put(1, "lost");
        self.lose(lost);

        let [force] = blocks(GUIDE, "Fail over");
        self.run(survivor, force);
        self.assert_no_revision_is_reused(survivor, seen);
    }

    /// A watcher that has `seen` a lost write must be told to read the keys again.
    fn assert_no_revision_is_reused(&mut self, survivor: usize, seen: i64) {
        assert_eq!(self.members(survivor), format!("m{survivor}"));
        let revision = self.put(survivor, "new");
        assert!(revision > seen + 1_000_000_000, "{revision}");

        let watch = format!("watch '' --prefix --rev={} 2>&1 || true", seen + 1);
        assert_contains(&self.ctl(survivor, &watch), &["has been compacted"]);
        assert_eq!(self.keys(survivor), "kept new");
    }

    /// All these members have the same keys and hash.
    fn assert_agree(&mut self, hosts: &[usize], keys: &str) {
        let mut hashes = Vec::new();
        for &host in hosts {
            self.await_keys(host, keys);
        }
        // A learner does not serve hashes.
        for host in 1..=3 {
            let line = self.ctl(host, "endpoint hashkv");
            hashes.push(line.split_once(", ").unwrap().1.to_owned());
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    }
}

#[test]
fn every_block_of_the_guide_has_a_test() {
    assert_eq!(GUIDE.matches("```sh").count(), 9);
}

#[test]
fn three_zones_survive_a_lost_zone_and_get_it_back() {
    if !has_programs() {
        return;
    }
    let mut hosts = Hosts::with_cluster();
    hosts.put(1, "before");
    hosts.lose(&[1]);
    hosts.put(2, "during");

    hosts.remove(1, 2);
    hosts.add_voter(1, 2);
    assert_eq!(hosts.members(2), "m1 m2 m3");
    hosts.assert_agree(&[1, 2, 3], "before during");
}

#[test]
fn a_cluster_fails_over_to_its_tie_breaker_and_back() {
    if !has_programs() {
        return;
    }
    let mut hosts = Hosts::with_cluster();
    let [rank] = blocks(GUIDE, "Two sites and a tie-breaker");
    hosts.run(3, rank);
    hosts.fail_over(&[1, 2], 3);

    (1..=2).for_each(|host| hosts.add_voter(host, 3));
    assert_eq!(hosts.members(3), "m1 m2 m3");
    wait_until("the tie-breaker to hand over the leadership", || {
        let status = hosts.ctl(3, "endpoint status -w json");
        let status = &serde_json::from_str::<serde_json::Value>(&status).unwrap()[0]["Status"];
        status["leader"].is_u64() && status["leader"] != status["header"]["member_id"]
    });
    hosts.assert_agree(&[1, 2, 3], "kept new");
}

#[test]
fn a_cluster_fails_over_to_its_standby_learner_and_back() {
    if !has_programs() {
        return;
    }
    let mut hosts = Hosts::with_cluster();
    let [voter_flags, standby_flags] = blocks(GUIDE, "A standby learner");
    (1..=3).for_each(|host| _ = hosts.run(host, voter_flags));
    hosts.run(4, standby_flags);
    hosts.add_learner(4, 1);
    let report = hosts.ctl(1, "doctor || true");
    assert_contains(&report, &["m4 is a learner", "suits a standby"]);
    assert!(!report.contains("--max-learners"), "{report}");
    hosts.fail_over(&[1, 2, 3], 4);

    (1..=3).for_each(|host| hosts.add_voter(host, 4));
    hosts.remove(4, 1);
    hosts.add_learner(4, 1);
    assert_eq!(hosts.members(1), "m1 m2 m3 m4*");
    hosts.assert_agree(&[1, 2, 3, 4], "kept new");
}

#[test]
fn a_cluster_fails_over_to_its_standby_backup_and_back() {
    if !has_programs() {
        return;
    }
    let mut hosts = Hosts::with_cluster();
    let [archive, restore] = blocks(GUIDE, "A standby backup");
    let archive = archive.replace("\nreevectl", "\nexec reevectl");
    let archiver = Archiver::spawn(hosts.shell(4, &archive));
    archiver.wait_for_output("Snapshot stored");
    let revision = hosts.put(1, "kept");
    Archive::at(&hosts.root(4).join("var/backups/reeve")).wait_for(revision);
    archiver.stop();
    let seen = hosts.put(1, "lost");
    hosts.lose(&[1, 2, 3]);

    hosts.run(4, restore);
    hosts.assert_no_revision_is_reused(4, seen);

    (1..=3).for_each(|host| hosts.add_voter(host, 4));
    hosts.remove(4, 1);
    hosts.assert_agree(&[1, 2, 3], "kept new");
    assert_eq!(hosts.members(1), "m1 m2 m3");
}

#[test]
fn a_lost_root_password_is_replaced_on_three_members() {
    if !has_programs() {
        return;
    }
    let mut hosts = Hosts::with_cluster();
    hosts.put(1, "kept");
    hosts.ctl(1, "user add root:lost");
    hosts.ctl(1, "user grant-role root root");
    hosts.ctl(1, "auth enable");
    let settings = hosts.run(2, "cat /etc/reeve/reeve.env");

    let [steps] = blocks(AUTHENTICATION, "A lost root password");
    hosts.run(2, &format!("NEW_PASSWORD=found\n{steps}"));

    assert_eq!(hosts.run(2, "cat /etc/reeve/reeve.env"), settings);
    assert_eq!(hosts.run(2, "ls /etc/reeve"), "reeve.env\n");
    for host in 1..=3 {
        assert_eq!(hosts.ctl(host, "--user=root:found get kept"), "kept\n1\n");
        let refused = hosts.ctl(host, "--user=root:lost get kept 2>&1 || true");
        assert_contains(&refused, &["authentication failed"]);
    }
}
