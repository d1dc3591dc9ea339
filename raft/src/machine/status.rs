//! Read-only accessors for a member's state.

use super::Raft;
use crate::MemberId;
use crate::config::Config;
use crate::configuration::ConfigurationState;
use crate::entry::LogPoint;
use crate::output::{HardState, PeerStatus, Role};

impl Raft {
    /// The settings.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// This member's ID.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.config.id
    }

    /// The current term, vote and commit index, which may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard
    }

    /// Current term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.hard.term
    }

    /// The current role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// The leader of the current term, once known.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    /// Whether this member is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// The configuration as of the applied index.
    #[must_use]
    pub fn configuration(&self) -> &ConfigurationState {
        &self.configuration
    }

    /// Highest index known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> u64 {
        self.hard.commit
    }

    /// Last index that the application reported as applied.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.apply.applied
    }

    /// Last index of the log that is durable on this member's own disk. The state machine's own
    /// durable state must never be ahead of it.
    #[must_use]
    pub fn durable_index(&self) -> u64 {
        self.writes.durable_index()
    }

    /// The index and term of the last entry.
    #[must_use]
    pub fn last_point(&self) -> LogPoint {
        self.log.last()
    }

    /// The log begins right after this point.
    #[must_use]
    pub fn start_point(&self) -> LogPoint {
        self.log.start()
    }

    /// The term of the entry at `index`; `None` if the index is before the start point or after the end of the log.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.log.term(index)
    }

    /// The first index whose entry is in memory; one past the end of the log if there is none.
    #[must_use]
    pub fn first_in_memory(&self) -> u64 {
        self.log.first_in_memory()
    }

    /// Bytes of the entries in memory, as counted by [`Entry::size`](crate::Entry::size). On a follower or candidate, this exceeds
    /// [`Config::memory_bytes`] only while the oldest entry in memory is not yet both durable and committed.
    #[must_use]
    pub fn bytes_in_memory(&self) -> u64 {
        self.log
            .bytes(self.log.first_in_memory(), self.log.last_index())
    }

    /// The number of reads that have no read index yet. On a leader, this includes the requests of peers.
    #[must_use]
    pub fn waiting_reads(&self) -> usize {
        self.reads.len()
    }

    /// The target of the leadership transfer in progress, if any.
    #[must_use]
    pub fn transferring_to(&self) -> Option<MemberId> {
        self.leading.transfer.map(|transfer| transfer.to)
    }

    /// A leader's peers in ID order; empty on other members.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.leading.progress.iter().map(|(&member, progress)| {
            progress.status(member, self.configuration.is_learner(member))
        })
    }

    /// On a leader, the best target for a transfer: the active voter with the highest match index.
    pub(super) fn best_successor(&self) -> Option<MemberId> {
        self.peers()
            .filter(|peer| !peer.learner && peer.active)
            .max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.member)))
            .map(|peer| peer.member)
    }
}
