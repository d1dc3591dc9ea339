//! The Raft state machine of one member. Each submodule implements one part: `election` (timers and votes), `replication` (the
//! leader's side of the log), `following` (the follower's side), `offers` (follower commit), `membership`, `reading`, `snapshots`,
//! `receiving` (incoming messages) and `draining` (output).

mod draining;
mod election;
mod following;
mod membership;
mod offers;
mod reading;
mod receiving;
mod replication;
mod snapshots;
mod status;

use std::collections::{BTreeMap, VecDeque};

use crate::config::{Config, FollowerCommit, Recovered};
use crate::configuration::{ChangeKind, ConfigurationChange, ConfigurationState};
use crate::entry::{Entry, EntryKind, LogPoint};
use crate::error::StartError;
use crate::log::Log;
use crate::message::{Body, Message, SnapshotPoint};
use crate::output::{HardState, Leadership, LogRead, Role};
use crate::planted::PlantedBug;
use crate::progress::Progress;
use crate::random::Random;
use crate::reads::Reads;
use crate::writes::Writes;
use crate::{MemberId, ProposalId};

/// Messages are held back for at most this many election timeouts.
const MAX_HELD_TIMEOUTS: u32 = 10;

/// The Raft state machine of one member. Feed it ticks, messages, proposals and reports of finished work. After each batch of
/// inputs, call [`drain`](Raft::drain) and execute the [`Output`](crate::Output). The [crate documentation](crate) lists the
/// application's obligations.
#[derive(Debug)]
pub struct Raft {
    config: Config,
    hard: HardState,
    log: Log,
    writes: Writes,
    configuration: ConfigurationState,
    role: Role,
    leader: Option<MemberId>,
    election: Election,
    apply: Apply,
    following: FollowerState,
    leading: LeaderState,
    reads: Reads,
    follower_commit: FollowerCommit,
    /// See [`Raft::follower_commits`].
    follower_commits: u64,
    /// The end of the log at startup.
    recovered_last: LogPoint,
    /// Messages that are ready to be sent.
    outbox: Vec<Message>,
    /// Held-back messages in sending order, each with the number of the write that must be durable before it is sent.
    held_messages: VecDeque<(u64, Message)>,
    /// For how many ticks messages have been held back.
    held_ticks: u32,
    requests: Requests,
    reported_leadership: Option<Leadership>,
}

/// Timers and votes.
#[derive(Debug)]
struct Election {
    random: Random,
    /// Ticks since the last message from the leader, the last granted vote or the start of the campaign. On a leader, ticks since
    /// the last quorum check.
    elapsed: u32,
    /// Ticks since the last heartbeat.
    heartbeat_elapsed: u32,
    /// The randomized election timeout.
    timeout: u32,
    votes: BTreeMap<MemberId, bool>,
    /// The current campaign was requested by the leader, or follows an early pre-vote.
    transfer: bool,
    /// The current pre-vote began early, because the application reported the leader down.
    is_early_pre_vote: bool,
    /// See [`Raft::yield_elections`].
    yields: bool,
}

/// Tracks committed entries from hand-over to the application until they are applied.
#[derive(Debug)]
struct Apply {
    applied: u64,
    /// Last index delivered to the application.
    applying_index: u64,
    /// The last index recovered at startup.
    recovered: u64,
    /// Batches delivered and not yet applied: the last index and the bytes of each.
    window: VecDeque<(u64, u64)>,
    window_bytes: u64,
    /// A log read for entries to apply is outstanding.
    is_reading_log: bool,
    /// Entries that were read back and wait to be delivered.
    read_back: Vec<Entry>,
    /// The known configuration entries above `applied`.
    configurations: VecDeque<PendingChange>,
    /// Entries up to this index were not loaded at startup and may include configuration entries.
    unloaded_up_to: u64,
    /// How many configuration entries above `applied` the application has resolved.
    resolved_configurations: usize,
    /// The index of a snapshot that is being installed. No entries are delivered until it is applied.
    installing: Option<u64>,
}

/// A configuration entry that is not applied yet.
#[derive(Clone, Copy, Debug)]
struct PendingChange {
    index: u64,
    /// The member that it removes, if any.
    removed_member: Option<MemberId>,
}

/// A follower's state in the current term.
#[derive(Debug, Default)]
struct FollowerState {
    /// The log matches the leader's up to this index.
    matched: u64,
    /// Last index acknowledged to the leader.
    acknowledged: u64,
    /// The leader expects an acknowledgement once this index is durable.
    ack_due_at: Option<u64>,
    /// The leader's last heartbeat asked for a report, and this member accepts offers.
    expects_offers: bool,
    /// The highest index that the leader has offered.
    offer: u64,
}

/// A leader's state in the current term.
#[derive(Debug, Default)]
struct LeaderState {
    progress: BTreeMap<MemberId, Progress>,
    /// The index of the first entry of this term.
    term_start: u64,
    /// The last index of the log at each of the last two quorum checks, oldest first.
    last_at_checks: [u64; 2],
    transfer: Option<Transfer>,
    /// The commit index when this leader applied its own removal. It remains leader only until a majority of the remaining voters
    /// has reached that commit index.
    leaving: Option<u64>,
    /// A buffer for quorum calculations, with one value per voter.
    scratch: Vec<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    to: MemberId,
    elapsed: u32,
    timeout_now_sent: bool,
}

/// Pending output other than messages.
#[derive(Debug, Default)]
struct Requests {
    install: Option<SnapshotPoint>,
    log_reads: Vec<LogRead>,
    snapshots_needed: Vec<MemberId>,
    refused: Vec<ProposalId>,
}

impl Raft {
    /// Starts a member from its recovered state. If it is the only voter, it starts an election immediately.
    ///
    /// # Errors
    /// [`StartError`] if the settings or the recovered state are invalid.
    pub fn new(config: Config, recovered: Recovered) -> Result<Self, StartError> {
        config.check()?;
        recovered.check()?;
        let Recovered {
            hard_state,
            configuration,
            start,
            terms,
            entries,
            applied,
        } = recovered;
        let mut hard = hard_state;
        let apply = Apply::recovered(applied, start.index, &entries);
        let log = Log::recovered(start, terms, entries);
        hard.commit = hard.commit.max(applied).max(apply.proven_commit());
        if hard.commit > log.last_index() {
            return Err(StartError::Recovered("the commit index is beyond the log"));
        }
        let mut raft = Self {
            writes: Writes::recovered(hard, log.last_index()),
            election: Election::new(&config),
            recovered_last: log.last(),
            config,
            hard,
            log,
            configuration,
            role: Role::Follower,
            leader: None,
            apply,
            following: FollowerState::default(),
            leading: LeaderState::default(),
            reads: Reads::default(),
            follower_commit: FollowerCommit::default(),
            follower_commits: 0,
            outbox: Vec::new(),
            held_messages: VecDeque::new(),
            held_ticks: 0,
            requests: Requests::default(),
            reported_leadership: None,
        };
        raft.randomize_election_timeout();
        raft.campaign_if_alone();
        Ok(raft)
    }

    /// Sends a message, holding it back until the current term and vote are durable.
    fn send(&mut self, to: MemberId, body: Body) {
        assert!(to != self.config.id, "a member must not send to itself");
        let unsynced =
            matches!(body, Body::VoteResponse { .. }) && self.planted(PlantedBug::VoteNotSynced);
        let message = Message {
            from: self.config.id,
            to,
            term: self.hard.term,
            body,
        };
        if self.writes.is_term_durable() || unsynced {
            self.outbox.push(message);
        } else {
            self.held_messages
                .push_back((self.writes.term_sequence(), message));
        }
    }

    /// Drops the held-back messages from time to time, so that they do not pile up while the disk hangs.
    fn expire_held_messages(&mut self) {
        if self.held_messages.is_empty()
            || self.held_ticks / self.config.election_ticks >= MAX_HELD_TIMEOUTS
        {
            self.held_messages.clear();
            self.held_ticks = 0;
        } else {
            self.held_ticks = self.held_ticks.saturating_add(1);
        }
    }

    #[cfg(any(test, feature = "planted-bugs"))]
    fn planted(&self, bug: PlantedBug) -> bool {
        self.config.planted == Some(bug)
    }

    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[expect(clippy::unused_self, reason = "used with the `planted-bugs` feature")]
    const fn planted(&self, _: PlantedBug) -> bool {
        false
    }

    /// Reports that all writes up to and including number `write` are durable. Numbers may be skipped.
    ///
    /// # Panics
    /// If that write was never requested.
    pub fn persisted(&mut self, write: u64) {
        let was_syncing_vote = self.hard.vote.is_some() && !self.writes.is_term_durable();
        self.writes.persisted(write);
        if was_syncing_vote && self.leader.is_none() && self.writes.is_term_durable() {
            // The vote requests or the vote are sent only now. Otherwise two fsyncs would have to fit into one election timeout.
            self.election.elapsed = 0;
        }
        while self
            .held_messages
            .front()
            .is_some_and(|(needed, _)| *needed <= write)
        {
            self.outbox
                .extend(self.held_messages.pop_front().map(|(_, message)| message));
        }
        match self.role {
            Role::Leader => self.advance_commit(),
            Role::Candidate if self.writes.is_term_durable() => {
                self.count_vote(self.config.id, true);
            }
            _ => {}
        }
    }

    /// Reports that the state machine contains all entries up to `index`.
    ///
    /// # Panics
    /// If `index` was never delivered, or if a configuration entry up to it was not resolved by
    /// [`apply_configuration`](Self::apply_configuration).
    pub fn applied(&mut self, index: u64) {
        self.apply.applied_up_to(index);
        self.campaign_if_alone();
    }

    /// Raises the commit index.
    fn commit_to(&mut self, index: u64) {
        if index > self.hard.commit {
            assert!(
                index <= self.log.last_index(),
                "commit index is beyond the log"
            );
            let mut known = self.apply.configurations.iter().map(|change| change.index);
            // A member that restarts with an outdated configuration may need the vote of a removed member. So persist this commit
            // index now instead of with the next entry.
            if known.any(|at| at > self.hard.commit && at <= index) {
                self.writes.must_persist_commit();
            }
            self.hard.commit = index;
        }
    }
}

impl Apply {
    fn recovered(applied: u64, start: u64, entries: &[Entry]) -> Self {
        let first = entries.first().map_or(start + 1, |entry| entry.index);
        let unloaded_up_to = if first > applied + 1 { first - 1 } else { 0 };
        let mut apply = Self {
            applied,
            applying_index: applied,
            recovered: entries.last().map_or(0, |entry| entry.index),
            window: VecDeque::new(),
            window_bytes: 0,
            is_reading_log: false,
            read_back: Vec::new(),
            configurations: VecDeque::new(),
            unloaded_up_to,
            resolved_configurations: 0,
            installing: None,
        };
        for entry in entries {
            apply.appended(entry);
        }
        apply
    }

    /// Records an appended entry.
    fn appended(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Configuration && entry.index > self.applied {
            let removed_member = match ConfigurationChange::from_bytes(&entry.data) {
                Ok(change) if change.kind == ChangeKind::Remove => Some(change.member),
                _ => None,
            };
            self.configurations.push_back(PendingChange {
                index: entry.index,
                removed_member,
            });
        }
    }

    /// Records that the log was truncated from `index` on.
    fn truncated(&mut self, index: u64) {
        assert!(
            index > self.applying_index,
            "cannot truncate entries that the application has received"
        );
        while self
            .configurations
            .back()
            .is_some_and(|change| change.index >= index)
        {
            self.configurations.pop_back();
        }
        self.unloaded_up_to = self.unloaded_up_to.min(index - 1);
    }

    /// The first index above `applied` that holds, or may hold, a configuration entry.
    fn first_configuration(&self) -> Option<u64> {
        if self.unloaded_up_to > self.applied {
            return Some(self.applied + 1);
        }
        self.configurations.front().map(|change| change.index)
    }

    /// An index that is certainly committed. A leader proposes a configuration entry only after applying the previous one, so every
    /// configuration entry in a log except the last is committed.
    fn proven_commit(&self) -> u64 {
        let mut newest_first = self.configurations.iter().rev();
        newest_first.nth(1).map_or(0, |change| change.index)
    }

    /// The last index above `applied` that holds, or may hold, a configuration entry.
    fn last_configuration(&self) -> Option<u64> {
        let unknown = (self.unloaded_up_to > self.applied).then_some(self.unloaded_up_to);
        self.configurations
            .back()
            .map(|change| change.index)
            .max(unknown)
    }

    fn applied_up_to(&mut self, index: u64) {
        assert!(
            index <= self.applying_index,
            "the applied index is beyond the entries handed to the application"
        );
        if index <= self.applied {
            return;
        }
        self.applied = index;
        if self.installing.is_some_and(|at| at <= index) {
            self.installing = None;
        }
        while self
            .configurations
            .front()
            .is_some_and(|change| change.index <= index)
        {
            self.configurations.pop_front();
            let resolved_configurations = self.resolved_configurations.checked_sub(1);
            let Some(resolved_configurations) = resolved_configurations else {
                unreachable!(
                    "apply_configuration must be called before its entry is reported as applied"
                );
            };
            self.resolved_configurations = resolved_configurations;
        }
        while let Some(&(last, bytes)) = self.window.front() {
            if last > index {
                break;
            }
            self.window.pop_front();
            self.window_bytes -= bytes;
        }
    }
}
