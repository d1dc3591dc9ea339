//! A member's settings, and the state that it recovers at startup.

use crate::MemberId;
use crate::configuration::ConfigurationState;
use crate::entry::{Entry, LogPoint};
use crate::error::StartError;
use crate::message::MAX_PLAUSIBLE;
use crate::output::HardState;

/// Settings of one member. Start from [`Config::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This member's ID; not 0.
    pub id: MemberId,
    /// Ticks without a leader before an election; the actual value is drawn from `election_ticks..2 * election_ticks`. Must be
    /// greater than `heartbeat_ticks`.
    pub election_ticks: u32,
    /// Ticks between heartbeats; at least 1.
    pub heartbeat_ticks: u32,
    /// Whether to run a pre-vote before each election.
    pub pre_vote: bool,
    /// Maximum bytes of entries per append message. A larger entry is sent alone.
    pub max_append_bytes: u64,
    /// Unacknowledged bytes per peer at which sending pauses.
    pub inflight_bytes: u64,
    /// The limit on the proposal backlog: bytes of entries that wait for the quorum, for the leader's own disk or for the
    /// application to apply them. Proposals beyond it are rejected, unless the backlog is empty.
    pub max_uncommitted_bytes: u64,
    /// The limit on bytes of committed entries that the application has received and not yet applied. A single entry may exceed it,
    /// and so may the entries recovered at startup.
    pub apply_bytes: u64,
    /// Bytes of entries that stay in memory for peers after they are durable and committed. A leader also keeps the entries that it
    /// has not yet delivered to the application. Older entries are read back through [`LogRead`](crate::LogRead).
    pub memory_bytes: u64,
    /// Maximum number of reads that wait for a leader or a heartbeat round.
    pub max_waiting_reads: usize,
    /// Seed for the randomized election timeouts. Each member should have a different seed.
    pub seed: u64,
    /// Identifies this process. It must differ from every earlier start of this member: use a random number or a durable counter.
    pub incarnation: u64,
    /// A deliberate bug, used to verify that the tests detect it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub planted: Option<crate::PlantedBug>,
}

impl Config {
    /// Defaults for `id`: elections after 10 to 20 ticks, a heartbeat each tick, pre-vote.
    #[must_use]
    pub fn new(id: MemberId) -> Self {
        Self {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            pre_vote: true,
            max_append_bytes: 1 << 20,
            inflight_bytes: 16 << 20,
            max_uncommitted_bytes: 256 << 20,
            apply_bytes: 64 << 20,
            memory_bytes: 64 << 20,
            max_waiting_reads: 1 << 16,
            seed: id,
            incarnation: 0,
            #[cfg(any(test, feature = "planted-bugs"))]
            planted: None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        let rules = [
            (self.id != 0, "id is 0"),
            (self.heartbeat_ticks > 0, "heartbeat_ticks is 0"),
            (
                self.election_ticks > self.heartbeat_ticks,
                "election_ticks is not above heartbeat_ticks",
            ),
            (
                self.election_ticks <= u32::MAX / 4,
                "election_ticks is out of range",
            ),
            (self.max_append_bytes > 0, "max_append_bytes is 0"),
            (self.inflight_bytes > 0, "inflight_bytes is 0"),
            (self.apply_bytes > 0, "apply_bytes is 0"),
            (self.max_waiting_reads > 0, "max_waiting_reads is 0"),
        ];
        match rules.iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(StartError::Config(rule)),
            None => Ok(()),
        }
    }
}

/// A member's part in follower commit, by which a follower of a cluster with two or three voters commits an entry once it and the
/// leader have it on disk. See [`Raft::set_follower_commit`](crate::Raft::set_follower_commit).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FollowerCommit {
    /// The member neither makes nor accepts offers.
    #[default]
    Off,
    /// As a follower, the member commits what its leader offers. As the leader, it makes no offers.
    Accept,
    /// As the leader, the member also makes offers. That saves followers a round trip, for one more message per fsync and follower.
    Offer,
}

/// The state on a member's disk at startup. For a new member, use [`Recovered::fresh`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The last durable hard state.
    pub hard_state: HardState,
    /// The configuration as of `applied`.
    pub configuration: ConfigurationState,
    /// The log begins right after this point (the snapshot or compaction point).
    pub start: LogPoint,
    /// The entries between `start` and `entries` are not loaded. For each term among them, this holds the index and term of the
    /// first such entry, in ascending order. Empty if `entries` begin right after `start`.
    pub terms: Vec<LogPoint>,
    /// The tail of the log, in order and without gaps. It may begin after `start.index + 1` if `terms` covers the gap; those
    /// entries are read back when needed.
    pub entries: Vec<Entry>,
    /// Last index whose effect is in the recovered state machine; at least `start.index`.
    pub applied: u64,
}

impl Recovered {
    /// The state of a new member in a cluster with this configuration.
    #[must_use]
    pub fn fresh(configuration: ConfigurationState) -> Self {
        Self {
            hard_state: HardState::default(),
            configuration,
            start: LogPoint::default(),
            terms: Vec::new(),
            entries: Vec::new(),
            applied: 0,
        }
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        let invalid = |rule| Err(StartError::Recovered(rule));
        let last = self
            .entries
            .last()
            .map_or(self.start.index, |entry| entry.index);
        if self.terms.is_empty() {
            let expected = self.start.index.checked_add(1);
            if self
                .entries
                .first()
                .is_some_and(|first| Some(first.index) != expected)
            {
                return invalid("entries do not begin after the start of the log");
            }
        } else if self.entries.is_empty() {
            return invalid("`terms` is not empty, but `entries` is empty");
        }
        if (self.start.index == 0) != (self.start.term == 0) {
            return invalid(
                "the start of the log has an index without a term, or a term without an index",
            );
        }
        let mut previous = self.start;
        for run in &self.terms {
            if run.index <= previous.index || run.term < previous.term {
                return invalid("term runs are not increasing");
            }
            previous = *run;
        }
        if self
            .terms
            .first()
            .is_some_and(|run| run.index != self.start.index + 1)
        {
            return invalid("term runs do not begin after the start of the log");
        }
        for pair in self.entries.windows(2) {
            if pair[1].index != pair[0].index + 1 || pair[1].term < pair[0].term {
                return invalid("entries have a gap or decreasing terms");
            }
        }
        if self.entries.first().is_some_and(|first| {
            first.index <= previous.index && !self.terms.is_empty() || first.term < previous.term
        }) {
            return invalid("entries begin before the term runs end");
        }
        let last_term = self
            .entries
            .last()
            .map_or(self.start.term, |entry| entry.term);
        if last_term > self.hard_state.term {
            return invalid("the log ends in a later term than the hard state");
        }
        if last > MAX_PLAUSIBLE || self.hard_state.term > MAX_PLAUSIBLE {
            return invalid("term or index out of range");
        }
        if self.applied < self.start.index || self.applied > last {
            return invalid("the applied index is outside the log");
        }
        Ok(())
    }
}
