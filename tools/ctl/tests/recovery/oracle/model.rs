//! The recorded states of a site, and their comparison with restores.

use crate::cluster::{State, Store, launch};
use crate::fake_clock::Clock;
use crate::tools::{Archive, output_of};
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Counts the clusters of a site. Every wipe, restore and move creates another.
pub type Generation = usize;

#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub equal: u64,
    pub refused: u64,
    /// Refusals of points beyond the retention.
    pub expired: u64,
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.equal += other.equal;
        self.refused += other.refused;
        self.expired += other.expired;
    }
}

struct Point {
    generation: Generation,
    /// The cluster's clock while it was in this state.
    time: String,
    /// A moment before the clock was read.
    recorded: Instant,
    state: State,
}

/// How an operator selects a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    Time,
    Revision,
}

#[derive(Default)]
pub struct Model {
    pub generation: Generation,
    pub may_refuse: bool,
    /// Set if old points expire during the test.
    pub retention: Option<Duration>,
    /// The revisions at which restored clusters began. Later ones may have been written twice.
    pub restored_revisions: Vec<i64>,
    /// The flags that decrypt the archive.
    pub identities: Vec<String>,
    /// The state at the end of the archive.
    pub latest: Option<State>,
    /// The member to restore to, instead of a new one.
    pub target: Option<Launch>,
    pub tally: Tally,
    pub is_damaged: bool,
    drills: usize,
    points: Vec<Point>,
    /// The cluster that each history was written from.
    histories: BTreeMap<String, Generation>,
    /// Restores that have succeeded since the last damage.
    restorable: Vec<(usize, By)>,
    events: Vec<String>,
}

impl Model {
    pub fn log(&mut self, event: String) {
        self.events.push(event);
    }

    pub fn record(&mut self, clock: &Clock, state: State) -> usize {
        let (recorded, time) = (Instant::now(), clock.read());
        let (number, revision) = (self.points.len(), state.revision);
        self.log(format!("point {number}: revision {revision} at {time}"));
        let generation = self.generation;
        self.points.push(Point {
            generation,
            time,
            recorded,
            state,
        });
        number
    }

    /// The generation of a history. One that is new belongs to `writer`.
    pub fn attribute(&mut self, history: &str, writer: Generation) -> Generation {
        *self.histories.entry(history.to_owned()).or_insert(writer)
    }

    /// A generation for a cluster that is not the production cluster.
    pub fn new_drill(&mut self) -> Generation {
        self.drills += 1;
        Generation::MAX - self.drills
    }

    pub fn record_damage(&mut self) {
        self.is_damaged = true;
        self.restorable.clear();
    }

    fn may_have_expired(&self, number: usize) -> bool {
        let age = self.points[number].recorded.elapsed();
        self.retention.is_some_and(|retention| age >= retention)
    }

    /// Restores a server with these flags and compares it with a state.
    fn restore(
        &mut self,
        archive: &Archive,
        flags: &[&str],
        expected: &State,
        by: By,
    ) -> Result<Server, String> {
        let launch = self.target.clone().unwrap_or_else(launch);
        let mut command = archive.restore_command(&launch, flags);
        let output = output_of(command.args(&self.identities));
        let text = output.stdout + &output.stderr;
        self.log(format!("restore {flags:?}: {text}"));
        if output.code != Some(0) {
            assert!(!text.contains("panicked") && output.code.is_some());
            assert_eq!(launch.folder().read_dir().map_or(0, Iterator::count), 0);
            return Err(text);
        }
        let server = launch.start();
        let found = Store::new(&server).state();
        let label = format!("WRONG RESTORE with {flags:?}");
        assert_eq!(found.revision, expected.revision, "{label}");
        assert!(found.keys == expected.keys, "{label}: the keys differ");
        // Leases, users and roles change without a new revision.
        if by == By::Time {
            let without_keys = |state: &State| State {
                keys: Vec::new(),
                ..state.clone()
            };
            assert_eq!(without_keys(&found), without_keys(expected), "{label}");
        }
        Ok(server)
    }

    /// Restores a point as an operator would: with `--history` only after a refusal.
    pub fn check(&mut self, archive: &Archive, number: usize, by: By) -> Option<Server> {
        let point = &self.points[number];
        // Once a cluster has expired, its revisions mean those of its successor.
        let may_be_gone = self.retention.is_some() && point.generation != self.generation;
        let by = if may_be_gone { By::Time } else { by };
        let target = match by {
            By::Time => format!("--to-time={}", point.time),
            By::Revision => format!("--to-revision={}", point.state.revision),
        };
        let own = self.histories.iter().rev();
        let own = own.filter(|(_, generation)| **generation == point.generation);
        let own: Vec<String> = own.map(|(id, _)| format!("--history={id}")).collect();
        let state = point.state.clone();
        let mut restores = self.restored_revisions.iter();
        let may_be_ambiguous = by == By::Revision && restores.any(|first| *first < state.revision);
        // After `backup adopt`, such a revision means that of the restored cluster.
        let is_reused = may_be_ambiguous && !self.may_refuse && point.generation != self.generation;
        let mut restored = (!is_reused)
            .then(|| self.restore(archive, &[&target], &state, by).ok())
            .flatten();
        let may_fail = |model: &Model| model.may_refuse || model.may_have_expired(number);
        assert!(
            restored.is_some() || may_be_ambiguous || may_fail(self),
            "REFUSED point {number} without a fault"
        );
        for history in &own {
            restored =
                restored.or_else(|| self.restore(archive, &[&target, history], &state, by).ok());
        }
        assert!(
            restored.is_some() || may_fail(self),
            "REFUSED point {number} with --history"
        );
        if restored.is_none() && self.may_have_expired(number) {
            self.tally.expired += 1;
            return None;
        }
        self.count(restored.is_some());
        if restored.is_some() {
            self.restorable.push((number, by));
        }
        restored
    }

    fn count(&mut self, is_restored: bool) {
        self.tally.equal += u64::from(is_restored);
        self.tally.refused += u64::from(!is_restored);
    }

    /// Restores a random point. Returns the restored server unless the restore was refused.
    pub fn check_any(&mut self, archive: &Archive, random: &mut Random) -> Option<Server> {
        let by = *random.pick(&[By::Time, By::Time, By::Revision]);
        let count = self.points.len() as u64;
        let oldest = self.retention.map_or(0, |_| count.saturating_sub(3));
        self.check(
            archive,
            (oldest + random.below(count - oldest)) as usize,
            by,
        )
    }

    /// Restores the latest state, which the archive must hold.
    pub fn restore_latest(&mut self, archive: &Archive, flags: &[&str]) -> Option<Server> {
        let latest = self.latest.clone().unwrap();
        let restored = self.restore(archive, flags, &latest, By::Time).ok();
        assert!(
            restored.is_some() || self.may_refuse,
            "REFUSED the latest state without a fault"
        );
        self.count(restored.is_some());
        restored
    }

    /// Returns whether a restore of the latest state succeeded.
    pub fn check_latest(&mut self, archive: &Archive) -> bool {
        self.restore_latest(archive, &[]).is_some()
    }

    pub fn check_finally(&mut self, archive: &Archive, random: &mut Random) {
        for (number, by) in std::mem::take(&mut self.restorable) {
            // A later clock step can make a time ambiguous, but the revision remains.
            let is_restorable = self.check(archive, number, by).is_some()
                || (by == By::Time && self.check(archive, number, By::Revision).is_some());
            assert!(
                is_restorable || self.may_have_expired(number),
                "LOST point {number}, which was restorable"
            );
        }
        for _ in 0..2 {
            self.check_any(archive, random);
        }
        self.check_latest(archive);
    }
}

impl Drop for Model {
    fn drop(&mut self) {
        let thread = std::thread::current();
        if std::thread::panicking() {
            let name = thread.name().unwrap_or_default();
            println!("{name}:\n{}", self.events.join("\n"));
        }
    }
}
