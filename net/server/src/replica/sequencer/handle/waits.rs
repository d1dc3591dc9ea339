//! Waits for a change of the member's state: a shutdown, a stall, the loss of the leader, or the end of a compaction.

use super::SequencerHandle;
use crate::replica::failure::Failure;
use crate::runtime::reactor;
use std::time::Duration;

/// Streams that require a leader are closed after this many consecutive checks without one.
const LEADERLESS_CHECKS: u32 = 3;

impl SequencerHandle {
    /// Wakes the tasks in [`until_shutdown`](Self::until_shutdown).
    pub(crate) fn begin_shutdown(&self) {
        self.is_shutting_down.set(true);
        self.stall_waiters.wake_all();
    }

    /// Waits until a shutdown ends the endless streams.
    pub(crate) async fn until_shutdown(&self) {
        while !self.is_shutting_down.get() {
            self.stall_waiters.wait().await;
        }
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.get()
    }

    /// Waits until this member is left behind by the cluster, or until it is not.
    pub(crate) async fn until_left_behind(&self, wanted: bool) {
        while self.published.stall.is_left_behind() != wanted {
            self.stall_waiters.wait().await;
        }
    }

    /// Wakes the tasks in [`until_left_behind`](Self::until_left_behind).
    pub(crate) fn stall_changed(&self) {
        self.stall_waiters.wake_all();
    }

    /// Returns once three consecutive checks, an election timeout apart, have found no leader. etcd does the same.
    pub(crate) async fn leaderless(&self) {
        let mut checks = 0;
        while checks < LEADERLESS_CHECKS {
            reactor::sleep(self.settings.election).await;
            checks = match self.published.leader() {
                0 => checks + 1,
                _ => 0,
            };
        }
    }

    /// Waits until the compaction at `revision` has freed its space.
    pub(crate) async fn await_compaction(&self, revision: i64) -> Result<(), Failure> {
        while self.published.reclaimed_revision() < revision {
            self.published.check_serving()?;
            reactor::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }
}
