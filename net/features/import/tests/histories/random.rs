//! Random histories. The seed determines the requests, but etcd's timing and member IDs still vary.

use std::collections::BTreeMap;
use std::fs;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use reeve_api::etcdserverpb::AlarmType;
use reeve_testing::random::Random;
use reeve_testing::{notice, scheduler, tier};

use crate::cluster::{Cluster, EtcdFailed, Node, Progress, Stop};
use crate::comparison::{Equal, compare};
use crate::release::{self, Release};
use crate::requests::{LEASES, MIN_TTL, Requests};
use crate::wal::WalEnd;

/// Histories mostly wait for elections and disks.
const THREADS: usize = 4;
const MAX_RUNNING_MEMBERS: usize = 3;
/// Histories in a row in which etcd may fail before the test does.
const MAX_ATTEMPTS: usize = 8;

struct History {
    random: Random,
    cluster: Cluster,
    /// Only a cluster that has never run an older release gets a limit other than one learner.
    max_learners: Option<i64>,
    /// Nodes that etcd has rejected, to be added again.
    rejected: Vec<Node>,
    removed_ids: Vec<u64>,
}

impl History {
    /// Runs a history that ends with the release `last`.
    fn run(seed: u64, last: Release) -> Progress<Equal> {
        let mut random = Random::new(seed);
        let first = match random.below(10) {
            0..3 if last > Release(4) => Release(last.0 - 1),
            3..5 if last < Release(6) => Release(7),
            _ => last,
        };
        let max_learners = (first.min(last) >= Release(6)).then(|| random.between(1, 3));
        let flags = flags(&mut random, first, max_learners);
        let mut history = History {
            cluster: Cluster::start(first, flags)?,
            random,
            max_learners,
            rejected: Vec::new(),
            removed_ids: vec![12345],
        };
        history.work()?;
        if first != last || history.random.chance(60, 100) {
            history.restart_with(last)?;
            history.work()?;
        }
        history.finish()
    }

    /// Sends client requests and membership changes.
    fn work(&mut self) -> Progress {
        for _ in 0..self.random.between(1, 4) {
            let count = self.random.below(25);
            let mut requests = Requests {
                session: self.cluster.session(0),
                random: &mut self.random,
                steps: &mut self.cluster.steps,
            };
            (0..count).for_each(|_| requests.send_any());
            drop(requests);
            self.cluster.check_running()?;
            for _ in 0..self.random.below(5) {
                self.change_membership()?;
            }
        }
        // A request can have failed during an election.
        (self.cluster.session(0)).set_alarm(AlarmType::Corrupt, false)?;
        Ok(())
    }

    /// Whether the cluster keeps its quorum with this change in the numbers of running and of stopped voters.
    fn keeps_quorum(&self, running: i64, stopped: i64) -> bool {
        let voters = self.cluster.members.iter().filter(|node| !node.is_learner);
        let margin: i64 = voters
            .map(|node| if node.has_joined { 1 } else { -1 })
            .sum();
        margin + running - stopped > 0
    }

    fn change_membership(&mut self) -> Progress {
        let members = &self.cluster.members;
        let may_join = members.iter().filter(|node| node.has_joined).count() < MAX_RUNNING_MEMBERS;
        let has_learner = members.iter().any(|node| node.is_learner);
        let position = self.random.below(members.len() as u64) as usize;
        let node = &members[position];
        let (id, has_joined, is_learner) = (node.id, node.has_joined, node.is_learner);
        let (taken, other_id) = (node.launch.clone(), *self.random.pick(&self.removed_ids));
        let new = self.rejected.pop().unwrap_or_else(Node::new);
        match self.random.below(16) {
            // Keep refusals rare, because the comparison then covers only the files after the remedy.
            0..5 if has_learner
                && self.cluster.release >= Release(6)
                && self.random.chance(60, 100) => {}
            0..5 => self.rejected.extend(self.cluster.add(new, true)?),
            5..7 if self.keeps_quorum(0, 1) => self.rejected.extend(self.cluster.add(new, false)?),
            5..8 if may_join => {
                if self.cluster.add(new, false)?.is_none() {
                    self.cluster.join(self.cluster.members.len() - 1)?;
                }
            }
            8 => {
                let duplicate = Node {
                    launch: taken,
                    ..new
                };
                self.cluster.add(duplicate, self.random.chance(50, 100))?;
            }
            9..11 if !has_joined && may_join => {
                self.cluster.join(position)?;
                if self.random.chance(60, 100) {
                    self.cluster.promote(id)?;
                }
            }
            9..11 if has_joined => self.cluster.promote(id)?,
            11 if !has_joined => self.cluster.update(id, new.launch)?,
            // After a restart, etcd 3.7 applies this rejected update to the members that it lists.
            11 if position > 0 && self.cluster.release < Release(6) => {
                (self.cluster).update(id, self.cluster.members[0].launch.clone())?
            }
            12..14 if position > 0 && (is_learner || !has_joined || self.keeps_quorum(-1, 0)) => {
                let removed = self.cluster.remove(id)?;
                self.removed_ids.push(id);
                // Reuse the URL, unless there is a data directory.
                self.rejected.extend(removed.filter(|_| !has_joined));
            }
            14 => drop(self.cluster.remove(other_id)?),
            _ if self.random.chance(50, 100) => self.cluster.update(other_id, new.launch)?,
            _ => self.cluster.promote(other_id)?,
        }
        Ok(())
    }

    /// Restarts, upgrades or restores the cluster.
    fn restart_with(&mut self, release: Release) -> Progress {
        let previous = self.cluster.release;
        self.cluster.flags = flags(&mut self.random, release, self.max_learners);
        if release < previous || (release == previous && self.random.chance(35, 100)) {
            let token = *self.random.pick(&["etcd-cluster", "restored"]);
            // With the same token, IDs can recur.
            self.removed_ids.truncate(1);
            return self.cluster.restore(release, token);
        }
        let is_killed = release == previous && self.random.chance(60, 100);
        (self.cluster).stop_all(if is_killed {
            Stop::Kill
        } else {
            Stop::Terminate
        });
        self.cluster.release = release;
        let mut others = self.cluster.members[1..].iter();
        if others.all(|node| !node.has_joined) {
            let id = self.random.between(1, LEASES);
            self.cluster.steps.push(format!("checkpoint of lease {id}"));
            WalEnd::find(self.cluster.members[0].launch.folder())
                .append_checkpoint(id, MIN_TTL / 2);
        }
        self.cluster.start_all()
    }

    /// Stops the cluster, and compares one of its voters.
    fn finish(mut self) -> Progress<Equal> {
        let members = self.cluster.members.iter().enumerate();
        let voters = members.filter(|(_, node)| node.has_joined && !node.is_learner);
        let voters: Vec<usize> = voters.map(|(position, _)| position).collect();
        let member = *self.random.pick(&voters);
        let data_dir = self.cluster.members[member].launch.folder().to_owned();
        let database = data_dir.join("member/snap/db");
        // Many requests make etcd commit its database at once, so a kill leaves only a short tail in the WAL. Putting an earlier
        // database back leaves a long one.
        let mut earlier_database = None;
        if self.random.chance(50, 100) {
            self.cluster.session(member).keys(0)?;
            self.cluster.stop_all(Stop::Terminate);
            earlier_database = Some(fs::read(&database).unwrap());
            self.cluster
                .flags
                .retain(|flag| flag.contains("max-learners"));
            self.cluster.start_all()?;
            let id = self.cluster.members[member].id;
            self.work()?;
            if self
                .cluster
                .members
                .get(member)
                .is_none_or(|node| node.id != id)
            {
                return self.finish();
            }
        }
        self.cluster.session(member).keys(0)?;
        let is_killed = self.random.chance(70, 100);
        (self.cluster).stop_all(if is_killed {
            Stop::Kill
        } else {
            Stop::Terminate
        });
        if let Some(bytes) = earlier_database {
            self.cluster.steps.push("put back the database".to_owned());
            fs::write(&database, bytes).unwrap();
        }
        if is_killed && self.random.chance(20, 100) {
            self.cluster.steps.push("partial record".to_owned());
            WalEnd::find(&data_dir).append_partial_record(self.random.between(1, 30) as u64);
        }
        self.cluster.steps.push(format!("import member {member}"));
        compare(&mut self.cluster, member)
    }
}

fn flags(random: &mut Random, release: Release, max_learners: Option<i64>) -> Vec<String> {
    let mut flags = Vec::from_iter(max_learners.map(|limit| format!("--max-learners={limit}")));
    if random.chance(40, 100) {
        flags.push(format!("--snapshot-count={}", random.between(5, 50)));
    }
    if random.chance(50, 100) {
        flags.push("--backend-batch-interval=1h".to_owned());
    }
    if release == Release(5) {
        flags.push("--experimental-enable-lease-checkpoint".to_owned());
        flags.push("--experimental-enable-lease-checkpoint-persist".to_owned());
    }
    flags
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Equal(Equal),
    Different,
    EtcdAlwaysFailed,
}

/// A history in which etcd itself fails checks nothing, so the next of `seeds` takes its place.
fn first_outcome(seeds: impl Iterator<Item = u64>, release: Release) -> Outcome {
    for seed in seeds.take(MAX_ATTEMPTS) {
        match catch_unwind(|| History::run(seed, release)) {
            Ok(Ok(equal)) => return Outcome::Equal(equal),
            Ok(Err(EtcdFailed(reason))) => {
                notice(&format!("etcd failed in history {seed}: {reason}"));
            }
            Err(_) => {
                notice(&format!("repeat with REEVE_TIER=quick REEVE_SEED={seed}"));
                return Outcome::Different;
            }
        }
    }
    Outcome::EtcdAlwaysFailed
}

#[test]
fn random_histories_are_imported_without_a_difference() {
    let _permit = scheduler::shared();
    if !release::are_built("random_histories") {
        return;
    }
    let count = tier::size(1, 4, 8);
    let first_seed = tier::real_time_seed(1);
    let (next, outcomes) = (AtomicU64::new(first_seed), Mutex::new(BTreeMap::new()));
    // The seed selects the release, so replacements end with the same one.
    let stride = (count as usize).next_multiple_of(release::ALL.len());
    let run_histories = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < first_seed + count
        {
            let release = release::ALL[seed as usize % release::ALL.len()];
            let outcome = first_outcome((seed..).step_by(stride), release);
            let mut outcomes = outcomes.lock().unwrap();
            *outcomes.entry((outcome, release)).or_insert(0) += 1;
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(run_histories))));
    let outcomes = outcomes.into_inner().unwrap();
    notice(&format!("{outcomes:?}"));
    let equal = (outcomes.iter()).filter(|((outcome, _), _)| matches!(outcome, Outcome::Equal(_)));
    assert_eq!(equal.map(|(_, n)| n).sum::<u64>(), count, "{outcomes:?}");
}
