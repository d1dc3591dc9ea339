//! Automatic compaction: by a retention ([`schedule`]), and by space ([`by_space`]). Each rule only names a revision, so they work
//! next to each other and next to the compactions of clients.

mod ages;
mod by_space;
mod schedule;

pub use ages::RevisionAge;
pub use schedule::AutoCompaction;

use super::Turn;
use super::internal_commands::InternalCommands;
use super::storage::Storage;
use super::time_marks::TimeMarks;
use crate::forwarding::Forwarding;
use ages::RevisionAges;
use by_space::BySpace;
use reeve_engine::command::{Body, Compact};
use reeve_raft::{EntryKind, Raft};
use schedule::Schedule;

/// Proposes compactions on any member.
pub(super) struct Proposer<'a> {
    pub(super) raft: &'a mut Raft,
    pub(super) marks: &'a mut TimeMarks,
    pub(super) forwarding: &'a mut Forwarding,
}

impl Proposer<'_> {
    /// Returns false if Raft has rejected the proposal.
    fn propose(&mut self, revision: i64, turn: &mut Turn) -> bool {
        let command = InternalCommands::default().encode(&Body::Compact(Compact {
            revision,
            physical: false,
        }));
        let is_proposed = if self.raft.is_leader() {
            self.marks.propose(self.raft, command).is_ok()
        } else {
            let id = self.forwarding.next_id();
            (self.raft.forward(id, EntryKind::Command, vec![command])).is_ok()
        };
        turn.work_left |= is_proposed;
        is_proposed
    }
}

#[derive(Debug, Default)]
pub(super) struct AutoCompactor {
    /// Every member tracks the ages, also without a retention, because it may become the leader or get one.
    pub(super) ages: RevisionAges,
    schedule: Option<Schedule>,
    pub(super) by_space: BySpace,
    /// The term of the last applied entry in the previous turn; `None` before the first turn.
    applied_term: Option<u64>,
}

impl AutoCompactor {
    pub(super) fn new(retention: Option<AutoCompaction>) -> Self {
        let mut compactor = AutoCompactor::default();
        compactor.set_retention(retention);
        compactor
    }

    pub(super) fn set_retention(&mut self, retention: Option<AutoCompaction>) {
        let old_and_new = self.schedule.as_mut().zip(retention);
        if !old_and_new.is_some_and(|(schedule, retention)| schedule.lengthen(retention)) {
            self.schedule = retention.map(Schedule::new);
        }
    }

    /// Proposes the compactions that are due. `is_sweeping` says whether compacted history is still being removed.
    pub(super) fn run(
        &mut self,
        proposer: &mut Proposer<'_>,
        storage: &mut Storage,
        is_sweeping: bool,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        let state = storage.state();
        if !storage.is_replaying() {
            let max_gap_ms = self.schedule.as_ref().map(Schedule::check_interval_ms);
            self.ages.observe(&state, max_gap_ms, now_ms);
        }

        // Entries of earlier terms may change the settings, and the host passes those on after the turn that applies them.
        let is_current =
            self.applied_term.replace(state.applied_term) == Some(proposer.raft.term());
        let mut proposer = is_current.then_some(proposer);

        if let Some(schedule) = &mut self.schedule {
            let leader = proposer.as_deref_mut();
            let leader = leader.filter(|proposer| proposer.raft.is_leader());
            schedule.run(leader, &self.ages, &state, now_ms, turn);
        }
        (self.by_space).run(proposer, storage, is_sweeping, now_ms, turn);
    }
}
