//! Waits for a read index, which makes a local read linearizable or confirms the auth state.

use super::SequencerHandle;
use super::read_rounds::ReadRounds;
use crate::metrics::{Count, count};
use crate::replica::failure::Failure;
use crate::replica::sequencer::{AUTH_READ, ReadKind, Submission, read_id, split_read_id};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Priority;
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// A ReadIndex request that takes longer than this counts as slow. etcd retries after the same time.
const SLOW_READ: Duration = Duration::from_millis(500);

impl SequencerHandle {
    /// Waits until this member's readers can see every write that was acknowledged before this call.
    pub(crate) async fn linearizable(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        // In a cluster with a single voter, local reads are linearizable without ReadIndex.
        if self.published.reads_are_linearizable() || is_planted(Bug::ReadIndexSkipped) {
            return Ok(());
        }

        // The read joins the next request: one that is already in flight may miss a write that was acknowledged since.
        let requested = Instant::now();
        let receiver = self.reads.borrow_mut().join(requested);
        self.send_read_index(ReadKind::Linearizable);
        let outcome = receiver.await.unwrap_or(Err(Failure::Stopped));

        let is_slow = requested.elapsed() > SLOW_READ;
        count(Count::SlowReadIndexes, u64::from(is_slow));
        count(Count::ReadIndexesFailed, u64::from(outcome.is_err()));
        outcome
    }

    /// Waits until this member's readers can see every auth change (users, roles, enabling or disabling auth) that was committed
    /// before this call. Unlike [`linearizable`](Self::linearizable), it does not wait for unrelated entries to be applied. A
    /// timeout produces the same errors as for a proposal.
    pub(crate) async fn confirm_auth_state(&self) -> Result<(), Failure> {
        self.published.check_serving()?;
        if self.published.reads_are_linearizable() {
            return Ok(());
        }

        let requested = Instant::now();
        let receiver = self.auth_reads.borrow_mut().join(requested);
        self.send_read_index(ReadKind::AuthState);
        match receiver.await.unwrap_or(Err(Failure::Stopped)) {
            Err(Failure::TimedOut) => Err(self.timeout_cause(requested)),
            outcome => outcome,
        }
    }

    fn rounds(&self, kind: ReadKind) -> &RefCell<ReadRounds> {
        match kind {
            ReadKind::Linearizable => &self.reads,
            ReadKind::AuthState => &self.auth_reads,
        }
    }

    /// Sends the next ReadIndex request of this kind, if one may be sent.
    fn send_read_index(&self, kind: ReadKind) {
        self.used.raise();
        let rounds = self.rounds(kind);
        let Some(number) = rounds.borrow_mut().begin() else {
            return;
        };

        let (flag, priority) = match kind {
            ReadKind::Linearizable => (0, Priority::Client),
            // Lease keepalives wait for auth confirmations, so a flood of writes must not delay the confirmations.
            ReadKind::AuthState => (AUTH_READ, Priority::System),
        };
        let id = read_id(self.reactor, flag | number);
        if self.send(priority, Submission::Read { id }).is_err() {
            rounds.borrow_mut().fail(number, &Failure::Overloaded);
        }
    }

    /// Wakes the reads that wait for these completed ReadIndex requests, and sends the next requests.
    pub(crate) fn readable(&self, ids: &[u64]) {
        for &id in ids {
            let (_, number) = split_read_id(id);
            let rounds = self.rounds(ReadKind::of(id));
            rounds.borrow_mut().complete(number & !AUTH_READ);
        }

        // Reads that arrived while the limit of requests was in flight have not been sent yet.
        self.send_read_index(ReadKind::Linearizable);
        self.send_read_index(ReadKind::AuthState);
    }

    /// Logs etcd's warning, unless the read has mostly waited for an election.
    pub(super) fn log_slow_read(&self, now: Instant) {
        let is_old = |elected| now.saturating_duration_since(elected) >= SLOW_READ;
        if self.published.leader() != 0
            && self.published.elected_at().is_some_and(is_old)
            && let Some(number) = self.reads.borrow_mut().take_slow(now, SLOW_READ)
        {
            crate::warn!(
                "waiting for ReadIndex response took too long, retrying",
                "sent-request-id" => read_id(self.reactor, number),
                "retry-timeout" => self.settings.election,
            );
        }
    }
}
