//! Deliberate bugs that can be enabled to verify that the simulator detects them.

/// The deliberate bug to run with, if any. The default is no bug, and only builds with the `planted-bugs` feature can enable one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Bug>,
}

/// The bugs that a test can enable.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    Consensus(reeve_raft::PlantedBug),
    /// A bug in the storage engine, which the host enables for its thread.
    Engine(reeve_engine::PlantedBug),
    /// The leader accepts a duplicate of a forwarded command.
    DuplicateAccepted,
    /// A read is served as soon as its read index is known, even if that index is not applied yet.
    ReadBeforeApplied,
    /// A snapshot is used before its WAL record is durable.
    SnapshotSwappedEarly,
    /// A checkpoint may contain entries that the member's WAL has not fsynced.
    CheckpointAhead,
    /// Each member skips a different sixteenth of the entries.
    EntryLost,
    /// A former leader keeps expiring leases.
    LeaseExpiredByOldLeader,
    /// The leader accepts a request that was authorized against an outdated auth state.
    AuthBarrierIgnored,
    /// The leader answers a forwarded lease request although it has yet to apply a grant or revocation of that lease.
    PendingGrantIgnored,
    /// The first entry after startup is applied twice.
    EntryAppliedTwice,
    /// A leader that makes no progress stays the leader for as long as its heartbeats arrive.
    UnwellLeaderStays,
    /// A new leader uses its lease checkpoints although an unapplied entry may reset them.
    UnappliedReset,
}

#[cfg(feature = "planted-bugs")]
const BUGS_BY_NAME: &[(&str, Bug)] = &[
    (
        "vote-not-synced",
        Bug::Consensus(reeve_raft::PlantedBug::VoteNotSynced),
    ),
    (
        "commit-of-old-term",
        Bug::Consensus(reeve_raft::PlantedBug::CommitOfOldTerm),
    ),
    (
        "stale-read-index",
        Bug::Consensus(reeve_raft::PlantedBug::StaleReadIndex),
    ),
    (
        "two-configuration-changes",
        Bug::Consensus(reeve_raft::PlantedBug::TwoConfigurationChanges),
    ),
    (
        "read-confirmed-by-minority",
        Bug::Consensus(reeve_raft::PlantedBug::ReadConfirmedByMinority),
    ),
    ("repeat-taken", Bug::DuplicateAccepted),
    ("read-before-applied", Bug::ReadBeforeApplied),
    ("checkpoint-ahead", Bug::CheckpointAhead),
    ("snapshot-swapped-early", Bug::SnapshotSwappedEarly),
    ("entry-lost", Bug::EntryLost),
    (
        "torn-tail-accepted",
        Bug::Engine(reeve_engine::PlantedBug::TornTailAccepted),
    ),
    (
        "page-reused-too-early",
        Bug::Engine(reeve_engine::PlantedBug::PageReusedTooEarly),
    ),
    (
        "watch-event-lost",
        Bug::Engine(reeve_engine::PlantedBug::WatchEventLost),
    ),
    ("lease-expired-by-old-leader", Bug::LeaseExpiredByOldLeader),
    ("auth-barrier-ignored", Bug::AuthBarrierIgnored),
    ("pending-grant-ignored", Bug::PendingGrantIgnored),
    ("entry-applied-twice", Bug::EntryAppliedTwice),
    ("unwell-leader-stays", Bug::UnwellLeaderStays),
    ("unapplied-reset", Bug::UnappliedReset),
];

#[cfg(feature = "planted-bugs")]
impl Planted {
    /// The names of all bugs.
    #[must_use]
    pub fn names() -> Vec<&'static str> {
        BUGS_BY_NAME.iter().map(|(name, _)| *name).collect()
    }

    /// The bug with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let found = BUGS_BY_NAME.iter().find(|(known, _)| *known == name);
        found.map(|(_, bug)| Planted { bug: Some(*bug) })
    }

    pub(crate) fn accepts_duplicates(self) -> bool {
        self.bug == Some(Bug::DuplicateAccepted)
    }

    pub(crate) fn reads_before_applied(self) -> bool {
        self.bug == Some(Bug::ReadBeforeApplied)
    }

    pub(crate) fn checkpoints_ahead(self) -> bool {
        self.bug == Some(Bug::CheckpointAhead)
    }

    pub(crate) fn swaps_early(self) -> bool {
        self.bug == Some(Bug::SnapshotSwappedEarly)
    }

    pub(crate) fn loses_entries(self) -> bool {
        self.bug == Some(Bug::EntryLost)
    }

    pub(crate) fn lets_old_leaders_expire(self) -> bool {
        self.bug == Some(Bug::LeaseExpiredByOldLeader)
    }

    pub(crate) fn ignores_auth_barrier(self) -> bool {
        self.bug == Some(Bug::AuthBarrierIgnored)
    }

    pub(crate) fn ignores_pending_grants(self) -> bool {
        self.bug == Some(Bug::PendingGrantIgnored)
    }

    pub(crate) fn applies_twice(self) -> bool {
        self.bug == Some(Bug::EntryAppliedTwice)
    }

    pub(crate) fn keeps_unwell_leaders(self) -> bool {
        self.bug == Some(Bug::UnwellLeaderStays)
    }

    pub(crate) fn ignores_unapplied_resets(self) -> bool {
        self.bug == Some(Bug::UnappliedReset)
    }

    /// If this is a storage engine bug, enables it for the current thread. Otherwise disables all engine bugs for the thread.
    pub fn plant_in_engine(self) {
        reeve_engine::plant(match self.bug {
            Some(Bug::Engine(bug)) => Some(bug),
            _ => None,
        });
    }

    pub(crate) fn plant(self, config: &mut reeve_raft::Config) {
        if let Some(Bug::Consensus(bug)) = self.bug {
            config.planted = Some(bug);
        }
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl Planted {
    /// The names of all bugs: none in this build.
    #[must_use]
    pub fn names() -> Vec<&'static str> {
        Vec::new()
    }

    /// The bug with this name: none in this build.
    #[must_use]
    pub fn named(_name: &str) -> Option<Self> {
        None
    }

    pub(crate) fn accepts_duplicates(self) -> bool {
        false
    }

    pub(crate) fn reads_before_applied(self) -> bool {
        false
    }

    pub(crate) fn checkpoints_ahead(self) -> bool {
        false
    }

    pub(crate) fn swaps_early(self) -> bool {
        false
    }

    pub(crate) fn loses_entries(self) -> bool {
        false
    }

    pub(crate) fn lets_old_leaders_expire(self) -> bool {
        false
    }

    pub(crate) fn ignores_auth_barrier(self) -> bool {
        false
    }

    pub(crate) fn ignores_pending_grants(self) -> bool {
        false
    }

    pub(crate) fn applies_twice(self) -> bool {
        false
    }

    pub(crate) fn keeps_unwell_leaders(self) -> bool {
        false
    }

    pub(crate) fn ignores_unapplied_resets(self) -> bool {
        false
    }

    /// Does nothing in this build.
    pub fn plant_in_engine(self) {}

    #[expect(clippy::unused_self, reason = "used with the `planted-bugs` feature")]
    pub(crate) fn plant(self, _: &mut reeve_raft::Config) {}
}
