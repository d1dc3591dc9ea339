//! Completes the [revision jump](reeve_engine::jump) of a restored cluster.
//!
//! The first leader proposes the jump with the first cluster version. Releases up to 0.7.0 cannot apply that entry, so it must reach
//! neither such a peer, nor such a release that is started on this member's files. A member that has applied the entry therefore
//! writes both checkpoints and discards it. Members that lack it then get a snapshot. Until then the jump is *pending*, and the host
//! keeps away the clients, and the peers that do not expect a jump.

use super::{Node, Turn};
use crate::NodeError;
use crate::apply::Pipeline;
use bytes::Bytes;
use reeve_engine::command::{Body as CommandBody, Command};
use reeve_engine::disk::Disk;
use reeve_engine::jump::JumpState;
use reeve_engine::wal::SnapshotPoint;
use reeve_raft::{Body, Entry, EntryKind, Message};

/// Whether the store was restored, and its cluster has yet to agree on a version. A majority that expects no jump does so without.
pub(super) fn is_due(pipeline: &Pipeline) -> bool {
    pipeline.applier().jump_state() == Some(JumpState::Due) && pipeline.agreed_format() == 0
}

fn is_jump(entry: &Entry) -> bool {
    let body = Command::parse(&entry.data).map(|command| command.body);
    entry.kind == EntryKind::Command
        && matches!(body, Ok(CommandBody::ClusterVersion(version)) if version.jump_floor != 0)
}

impl<D: Disk> Node<D> {
    /// Whether the revision has yet to jump after a restore, or the entry of the jump is still in the Raft log.
    #[must_use]
    pub fn is_jump_pending(&self) -> bool {
        is_due(&self.storage.pipeline) || self.retained_jump().is_some()
    }

    /// The index of the applied jump, if its entry is in the Raft log.
    fn retained_jump(&self) -> Option<u64> {
        match self.storage.pipeline.applier().jump_state()? {
            JumpState::AppliedAt(index) if index >= self.storage.wal.first_index() => Some(index),
            JumpState::AppliedAt(_) | JumpState::Due => None,
        }
    }

    /// Drops the entries that follow a committed jump until it is complete, because the WAL can be emptied durably only as a whole.
    /// The leader sends them again.
    pub(super) fn defer_entries_after_jump(&mut self, message: &mut Message) {
        let Body::Append {
            entries, commit, ..
        } = &mut message.body
        else {
            return;
        };
        if !self.is_jump_pending() {
            return;
        }

        let received = entries.iter().find(|entry| is_jump(entry));
        self.received_jump = received.map(|entry| entry.index).or(self.received_jump);
        // Another leader's entry may have replaced the received one.
        let unapplied = (self.received_jump).filter(|index| *index > self.state().applied_index);
        let index = self.retained_jump().or(unapplied);
        if let Some(index) = index.filter(|index| *index <= *commit) {
            let kept = entries.iter().filter(|entry| entry.index <= index);
            *entries = kept.cloned().collect();
        }
    }

    /// Discards the entry of an applied jump. Blocks, so that no further entry arrives meanwhile; nothing is served yet.
    pub(super) fn complete_jump(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let Some(index) = self.retained_jump() else {
            return Ok(());
        };
        if self.incoming.is_installing() || self.applying.waits_for_pages() {
            return Ok(());
        }

        // Both checkpoints need the jump, because recovery may fall back to the older one.
        self.finish_write_out(now_ms, turn)?;
        while self.storage.store.oldest_checkpoint().applied_index < index {
            if !self.checkpoints.start_now(&mut self.storage, now_ms) {
                // The WAL lags, or the disk is full. A later turn tries again.
                return Ok(());
            }
            self.background.checkpoint_begun();
            self.finish_write_out(now_ms, turn)?;
        }

        let (raft, storage) = (&mut self.raft, &mut self.storage);
        (self.retention).checkpoint_ended(false, raft, storage, &self.outgoing)?;
        let oldest = storage.store.oldest_checkpoint();
        let point = SnapshotPoint {
            index: oldest.applied_index,
            term: oldest.applied_term,
            data: Bytes::new(),
        };
        if raft.compact(point.index) < point.index {
            return Ok(());
        }
        if storage.wal.last_index() == point.index {
            storage.wal.reset_to(point)?;
        } else {
            // Later entries must stay. A restart then finds the entry again until its segment is retired, and repeats this.
            storage.wal.truncate_before(point.index + 1);
        }

        // The WAL's new records and Raft's output are handled in the next turn.
        turn.work_left = true;
        turn.info(format!(
            "the revision has jumped after the restore: it is {}, and revisions before {} are compacted",
            storage.state().revision,
            storage.state().compacted,
        ));
        Ok(())
    }
}
