//! Counters and timings that the node collects for the host's metrics.

use crate::CheckpointReason;
use reeve_raft::MemberId;
use std::time::{Duration, Instant};

/// Measurements that the node adds and the host drains after each turn.
#[derive(Debug, Default)]
pub struct Measurements {
    /// The host's clock. If it is `None`, nothing is recorded.
    pub clock: Option<fn() -> Instant>,
    /// Applied commands. Consecutive commands of the same kind and outcome share one item.
    pub applied: Vec<AppliedCommands>,
    /// Total time spent applying them.
    pub applying: Duration,
    /// Bytes of keys and values that they put.
    pub put_bytes: u64,
    /// Key revisions removed by compaction.
    pub compacted_changes: u64,
    /// The duration of each slice (bounded step) of compaction work. The node does nothing else during a slice.
    pub compaction_slices: Vec<Duration>,
    /// State changes of snapshot transfers.
    pub transfers: Vec<Transfer>,
    /// The reason for each checkpoint that started. The final checkpoint of a clean shutdown is not included.
    pub checkpoints: Vec<CheckpointReason>,
}

impl Measurements {
    /// The current time, or `None` if the host does not measure.
    pub(crate) fn begin(&self) -> Option<Instant> {
        self.clock.map(|now| now())
    }

    fn since(&self, started_at: Instant) -> Duration {
        let now = self.begin().unwrap_or(started_at);
        now.saturating_duration_since(started_at)
    }

    /// Records the commands applied since `started_at`.
    pub(crate) fn note_applied(
        &mut self,
        started_at: Instant,
        applied: &mut Vec<AppliedCommands>,
        put_bytes: u64,
    ) {
        self.applying += self.since(started_at);
        self.applied.append(applied);
        self.put_bytes += put_bytes;
    }

    /// Records a compaction slice that started at `started_at`.
    pub(crate) fn note_compacted(&mut self, started_at: Instant, changes: u64) {
        self.compaction_slices.push(self.since(started_at));
        self.compacted_changes += changes;
    }

    /// Records state changes of snapshot transfers.
    pub(crate) fn note_transfers(&mut self, transfers: &mut Vec<Transfer>) {
        match self.clock {
            Some(_) => self.transfers.append(transfers),
            None => transfers.clear(),
        }
    }

    /// Records the start of a checkpoint.
    pub(crate) fn note_checkpoint(&mut self, reason: CheckpointReason) {
        if self.clock.is_some() {
            self.checkpoints.push(reason);
        }
    }
}

/// Commands of one kind with one outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedCommands {
    /// The command kind; see [`Body::name`](reeve_engine::command::Body::name).
    pub name: &'static str,
    /// Whether the commands succeeded.
    pub is_success: bool,
    /// The number of commands.
    pub count: u64,
}

/// Counts one applied command.
pub(crate) fn count_applied(all: &mut Vec<AppliedCommands>, name: &'static str, is_success: bool) {
    match all.last_mut() {
        Some(last) if last.name == name && last.is_success == is_success => last.count += 1,
        _ => all.push(AppliedCommands {
            name,
            is_success,
            count: 1,
        }),
    }
}

/// A state change of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The other member.
    pub peer: MemberId,
    /// Whether this member is the sender.
    pub is_sent: bool,
    /// The new state.
    pub step: TransferStep,
}

/// The states of a [`Transfer`]. Each transfer starts with `Begun` and ends with `Done` or `Failed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// The transfer has started.
    Begun,
    /// The snapshot is complete and is replacing the receiver's store.
    Installing,
    /// The receiver has the snapshot's state.
    Done,
    /// The transfer was aborted.
    Failed,
}
