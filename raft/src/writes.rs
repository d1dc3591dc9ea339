//! Tracks which of this member's writes are outstanding and which are durable.

use std::collections::VecDeque;

use crate::output::HardState;

#[derive(Debug)]
struct OutstandingWrite {
    sequence: u64,
    /// Last index of the log as of this write, lowered if entries in it are superseded later.
    last_index: u64,
}

/// Writes have ascending sequence numbers, and the application reports the highest number up to which all writes are durable. A log
/// index would be ambiguous, because an entry and the entry that overwrote it have the same index.
#[derive(Debug)]
pub(crate) struct Writes {
    next: u64,
    durable: u64,
    durable_index: u64,
    outstanding: VecDeque<OutstandingWrite>,
    /// Hard state of the latest write.
    written_hard_state: HardState,
    /// The write that holds the current term and vote. It may not have been issued yet.
    term_sequence: u64,
    /// The commit index must be written even if nothing else is.
    must_persist_commit: bool,
}

impl Writes {
    pub(crate) fn recovered(hard: HardState, last_index: u64) -> Self {
        Self {
            next: 1,
            durable: 0,
            durable_index: last_index,
            outstanding: VecDeque::new(),
            written_hard_state: hard,
            term_sequence: 0,
            must_persist_commit: false,
        }
    }

    /// Records a change of term or vote. Nothing may be sent until the next write is durable.
    pub(crate) fn term_changed(&mut self) {
        self.term_sequence = self.next;
    }

    /// Forces the commit index into the next write, because it has passed a configuration entry.
    pub(crate) fn must_persist_commit(&mut self) {
        self.must_persist_commit = true;
    }

    /// The write that must be durable before anything is sent in the current term.
    pub(crate) fn term_sequence(&self) -> u64 {
        self.term_sequence
    }

    /// Whether the current term and vote are durable.
    pub(crate) fn is_term_durable(&self) -> bool {
        self.term_sequence <= self.durable
    }

    /// The last index of the current log that is durable here.
    pub(crate) fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// Everything from `index` on was superseded or dropped.
    pub(crate) fn truncated(&mut self, index: u64) {
        let last = index - 1;
        self.durable_index = self.durable_index.min(last);
        for write in &mut self.outstanding {
            write.last_index = write.last_index.min(last);
        }
    }

    /// The log was replaced by a snapshot that is not durable yet, so no earlier write makes any index durable.
    pub(crate) fn reset(&mut self) {
        self.truncated(1);
    }

    /// The hard state to write now, if any. A changed term or vote is always written. A changed commit index is written only along
    /// with entries or a snapshot, or when forced.
    ///
    /// A crash may keep a write's hard state and lose its entries. So `commit` must be valid without this write's entries, because
    /// the log may still hold the old entries that they were meant to overwrite.
    pub(crate) fn hard_state(
        &self,
        hard: HardState,
        commit: u64,
        has_log_changes: bool,
    ) -> Option<HardState> {
        assert!(
            commit >= self.written_hard_state.commit,
            "the written commit index must not decrease"
        );
        let changed =
            (hard.term, hard.vote) != (self.written_hard_state.term, self.written_hard_state.vote);
        let may_write_commit = has_log_changes || self.must_persist_commit;
        let is_new = changed || may_write_commit && commit != self.written_hard_state.commit;
        is_new.then_some(HardState { commit, ..hard })
    }

    /// The commit index of the latest write.
    pub(crate) fn written_commit(&self) -> u64 {
        self.written_hard_state.commit
    }

    /// Registers a write and returns its number.
    pub(crate) fn begin(&mut self, hard: Option<HardState>, commit: u64, last_index: u64) -> u64 {
        let sequence = self.next;
        self.next += 1;
        if let Some(hard) = hard {
            self.written_hard_state = hard;
        }
        self.must_persist_commit &= self.written_hard_state.commit < commit;
        self.outstanding.push_back(OutstandingWrite {
            sequence,
            last_index,
        });
        sequence
    }

    /// The application reports durable writes.
    pub(crate) fn persisted(&mut self, sequence: u64) {
        assert!(
            sequence < self.next,
            "the write reported as durable was never requested"
        );
        self.durable = self.durable.max(sequence);
        while self
            .outstanding
            .front()
            .is_some_and(|write| write.sequence <= sequence)
        {
            if let Some(write) = self.outstanding.pop_front() {
                self.durable_index = write.last_index;
            }
        }
    }
}
