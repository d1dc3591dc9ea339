//! What a node has done since its host asked, for those who count and time it.

use crate::CheckpointReason;
use reeve_raft::MemberId;
use std::time::{Duration, Instant};

/// Filled by the node, and emptied by its host after each turn.
#[derive(Debug, Default)]
pub struct Measured {
    /// The host's clock. Without one nobody measures, and nothing is noted here.
    pub clock: Option<fn() -> Instant>,
    /// Commands that were applied; equal ones that follow each other are together.
    pub applied: Vec<AppliedCommands>,
    /// How long applying them has taken in all.
    pub applying: Duration,
    /// Bytes of keys and values that they have put.
    pub put_bytes: u64,
    /// Changes that compactions have let go of.
    pub compacted_changes: u64,
    /// How long each piece of work for compactions has taken: all else has to wait for its end.
    pub compaction_slices: Vec<Duration>,
    /// What has become of snapshots on their way between members.
    pub transfers: Vec<Transfer>,
    /// The reason for each checkpoint that started. The final checkpoint of a clean shutdown is not included.
    pub checkpoints: Vec<CheckpointReason>,
}

impl Measured {
    /// When something begins; `None` if nobody measures.
    pub(crate) fn begin(&self) -> Option<Instant> {
        self.clock.map(|now| now())
    }

    fn since(&self, begun: Instant) -> Duration {
        let now = self.begin().unwrap_or(begun);
        now.saturating_duration_since(begun)
    }

    /// Notes what was applied since then.
    pub(crate) fn note_applied(
        &mut self,
        begun: Instant,
        applied: &mut Vec<AppliedCommands>,
        put_bytes: u64,
    ) {
        self.applying += self.since(begun);
        self.applied.append(applied);
        self.put_bytes += put_bytes;
    }

    /// Notes a piece of work for a compaction that began then.
    pub(crate) fn note_compacted(&mut self, begun: Instant, changes: u64) {
        self.compaction_slices.push(self.since(begun));
        self.compacted_changes += changes;
    }

    /// Notes what has become of snapshots.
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
    /// What they are called; see [`Body::name`](reeve_engine::command::Body::name).
    pub name: &'static str,
    /// Whether they were carried out, and not refused.
    pub is_success: bool,
    /// How many.
    pub count: u64,
}

/// Counts one more.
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

/// A step of a snapshot on its way between two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The other member.
    pub peer: MemberId,
    /// Whether it goes there, and does not come from there.
    pub is_sent: bool,
    /// What has happened.
    pub step: TransferStep,
}

/// See [`Transfer`]. Each one begins, and then ends in one way or the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// It has begun.
    Begun,
    /// All of it has come, and takes the place of what this member had.
    Installing,
    /// The receiver has it.
    Done,
    /// Nothing came of it.
    Failed,
}
