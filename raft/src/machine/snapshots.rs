//! Snapshots and log compaction.

use super::Raft;
use crate::MemberId;
use crate::entry::Entry;
use crate::message::{Body, SnapshotPoint};
use crate::output::{PeerPhase, Role};

impl Raft {
    /// Discards the log up to `index`, but not beyond what is applied and durable here. Peers that need discarded entries get a
    /// snapshot. Returns the index of the new start point.
    pub fn compact(&mut self, index: u64) -> u64 {
        let index = index
            .min(self.apply.applied)
            .min(self.writes.durable_index());
        if self.apply.installing.is_none() && index > self.log.start().index {
            self.log.compact(index);
        }
        self.log.start().index
    }

    /// Whether this member needs the offered snapshot. Call it before fetching the data.
    #[must_use]
    pub fn wants_snapshot(&self, snapshot: &SnapshotPoint) -> bool {
        snapshot.point.index > self.hard.commit
            && self.apply.installing.is_none()
            && self.log.term(snapshot.point.index) != Some(snapshot.point.term)
    }

    /// Sends the snapshot message with `point` to a peer that needs a snapshot. The application sends the data separately. Returns
    /// `false` if the peer no longer needs one, or if the log no longer continues from this snapshot.
    pub fn send_snapshot(&mut self, peer: MemberId, point: SnapshotPoint) -> bool {
        let index = point.point.index;
        let known = self.log.term(index) == Some(point.point.term) && index <= self.hard.commit;
        let Some(progress) = self.leading.progress.get_mut(&peer) else {
            return false;
        };
        if !matches!(progress.phase(), PeerPhase::Snapshot { .. }) {
            return false;
        }
        if !known {
            self.snapshot_failed(peer);
            return false;
        }
        progress.sending_snapshot(index);
        self.send(peer, Body::Snapshot { point });
        true
    }

    /// Reports that a snapshot could not be made, sent or installed. The peer is probed again after its next response.
    pub fn snapshot_failed(&mut self, peer: MemberId) {
        if let Some(progress) = self.leading.progress.get_mut(&peer)
            && matches!(progress.phase(), PeerPhase::Snapshot { .. })
        {
            progress.probe(progress.matched + 1);
            progress.wait();
        }
    }

    /// Reports a delivered snapshot. Call this only after the peer confirms that its `Raft::step` processed the message. The
    /// peer's append response has the same effect, so this call matters only if that response is lost.
    pub fn snapshot_finished(&mut self, peer: MemberId) {
        if let Some(progress) = self.leading.progress.get_mut(&peer)
            && let PeerPhase::Snapshot { index: Some(index) } = progress.phase()
        {
            progress.probe(index + 1);
            progress.wait();
        }
    }

    /// Replaces the log and the state machine with a snapshot whose data is complete and durable.
    pub(super) fn handle_snapshot(&mut self, snapshot: SnapshotPoint) {
        let point = snapshot.point;
        if self.apply.installing.is_some() {
            return;
        }
        if point.index <= self.hard.commit {
            // Acknowledge the existing entries, so that the sender stops waiting.
            self.following.matched = self.following.matched.max(self.hard.commit);
            self.following.ack_due_at = self.following.ack_due_at.max(Some(point.index));
            return;
        }
        if self.log.term(point.index) == Some(point.term) {
            self.following.matched = self.following.matched.max(point.index);
            self.following.ack_due_at = self.following.ack_due_at.max(Some(point.index));
            self.commit_to(point.index);
            return;
        }
        if self.role != Role::Follower {
            self.become_follower(self.hard.term, None);
        }
        self.log.reset(point);
        self.writes.reset();
        self.apply.install(point.index);
        self.hard.commit = point.index;
        self.configuration = snapshot.configuration.clone();
        self.following.matched = point.index;
        self.following.acknowledged = 0;
        self.following.ack_due_at = Some(point.index);
        self.requests.install = Some(snapshot);
    }

    pub(super) fn handle_entries_to_apply(&mut self, entries: Vec<Entry>) {
        if !std::mem::take(&mut self.apply.is_reading_log) {
            return;
        }
        let next = self.apply.applying_index + 1;
        if entries.first().is_some_and(|entry| entry.index == next) {
            self.apply.read_back = entries;
            let commit = self.hard.commit;
            self.apply.read_back.retain(|entry| entry.index <= commit);
        }
    }
}

impl super::Apply {
    /// Discards all pending entries, because a snapshot at `index` supersedes them.
    fn install(&mut self, index: u64) {
        self.applying_index = index;
        self.window.clear();
        self.window_bytes = 0;
        self.is_reading_log = false;
        self.read_back.clear();
        self.configurations.clear();
        self.unloaded_up_to = 0;
        self.resolved_configurations = 0;
        self.installing = Some(index);
    }
}
