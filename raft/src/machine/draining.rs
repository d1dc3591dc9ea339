//! Collects the output for the application.

use super::{Apply, Raft};
use crate::entry::Entry;
use crate::output::{Leadership, LogRead, LogReadPurpose, Output, Role};

impl Raft {
    /// Replaces the contents of `output` with all pending work. Call it after each batch of inputs. Messages, reads and writes are
    /// batched per call, so more inputs between two calls give larger batches.
    pub fn drain(&mut self, output: &mut Output) {
        output.clear();

        match self.role {
            Role::Leader => {
                self.replicate();
                self.make_offers();
                self.serve_reads();
            }
            Role::Follower => {
                self.acknowledge();
                self.commit_offered();
                self.release_provisional_reads();
                self.forward_reads();
            }
            Role::PreCandidate | Role::Candidate => {}
        }

        self.collect_write(output);
        self.collect_committed(output);
        std::mem::swap(&mut output.messages, &mut self.outbox);
        std::mem::swap(&mut output.reads, &mut self.reads.ready);
        std::mem::swap(&mut output.refused, &mut self.requests.refused);
        std::mem::swap(&mut output.log_reads, &mut self.requests.log_reads);
        std::mem::swap(
            &mut output.snapshots_needed,
            &mut self.requests.snapshots_needed,
        );

        let leadership = self.leadership();
        if self.reported_leadership != Some(leadership) {
            self.reported_leadership = Some(leadership);
            output.leadership = Some(leadership);
        }

        self.evict();
    }

    /// Evicts entries from memory. A leader keeps the entries that it has not delivered to the application, because they count
    /// towards its proposal backlog (`waiting_bytes`). A follower has no such back-pressure, so it evicts committed entries and
    /// reads them back to apply them.
    fn evict(&mut self) {
        let evictable_index = match self.role {
            Role::Leader => self.apply.applying_index,
            Role::Follower | Role::PreCandidate | Role::Candidate => self.hard.commit,
        };
        let durable = self.writes.durable_index();
        self.log
            .evict(durable.min(evictable_index), self.config.memory_bytes);
    }

    /// Evicts the applied and durable entries up to `index` from memory, although `memory_bytes` is not reached.
    pub fn evict_through(&mut self, index: u64) {
        let evictable = self.applied_index().min(self.writes.durable_index());
        self.log.evict(index.min(evictable), 0);
        self.log.shrink_memory();
    }

    /// The current term, leader and role.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        Leadership {
            term: self.hard.term,
            leader: self.leader,
            role: self.role,
        }
    }

    fn collect_write(&mut self, output: &mut Output) {
        output.install = self.requests.install.take();
        self.log.take_unwritten(&mut output.entries);
        let has_log_changes = output.install.is_some() || !output.entries.is_empty();
        let commit = match (&output.install, output.entries.first()) {
            (Some(_), _) => self.writes.written_commit(),
            (None, Some(first)) => self.hard.commit.min(first.index - 1),
            (None, None) => self.hard.commit,
        };
        output.hard_state = self.writes.hard_state(self.hard, commit, has_log_changes);
        if has_log_changes || output.hard_state.is_some() {
            let last = self.log.last_index();
            output.write = Some(self.writes.begin(output.hard_state, self.hard.commit, last));
        }
    }

    fn collect_committed(&mut self, output: &mut Output) {
        if self.apply.installing.is_some() {
            return;
        }
        let read_back = std::mem::take(&mut self.apply.read_back);
        if let Some(last) = read_back.last() {
            let bytes = read_back.iter().map(Entry::size).sum();
            self.apply.mark_applying(last.index, bytes);
            output.committed.extend(read_back);
        }
        let Some(capacity) = self.apply.capacity(self.config.apply_bytes) else {
            return;
        };
        let (first, commit) = (self.apply.applying_index + 1, self.hard.commit);
        if first > commit || self.apply.is_reading_log {
            return;
        }
        if first < self.log.first_in_memory() {
            // Avoid small disk reads: wait until at least half of the apply window (`apply_bytes`) is free.
            if capacity < self.config.apply_bytes.div_ceil(2) {
                return;
            }
            self.apply.is_reading_log = true;
            self.requests.log_reads.push(LogRead {
                purpose: LogReadPurpose::Apply,
                first,
                last: commit.min(self.log.first_in_memory() - 1),
                max_bytes: capacity,
            });
            return;
        }
        // The entries recovered at startup, and the few after them, are already in memory and are fastest to apply as one batch.
        let capacity = if first <= self.apply.recovered {
            u64::MAX
        } else {
            capacity
        };
        let last = self.log.batch_end(first, commit, capacity);
        self.log.copy(first, last, &mut output.committed);
        self.apply.mark_applying(last, self.log.bytes(first, last));
    }
}

impl Apply {
    /// Bytes that may be delivered to the application now; `None` if its unapplied entries have reached `limit`.
    fn capacity(&self, limit: u64) -> Option<u64> {
        limit
            .checked_sub(self.window_bytes)
            .filter(|capacity| *capacity > 0)
    }

    fn mark_applying(&mut self, last: u64, bytes: u64) {
        assert!(
            last > self.applying_index,
            "entries must be handed over once and in order"
        );
        self.applying_index = last;
        self.window.push_back((last, bytes));
        self.window_bytes += bytes;
    }
}
