//! What the host has observed: its clock, loaded pages, the connections to peers, and its own state.

use crate::node::Node;
use reeve_engine::disk::Disk;
use reeve_raft::MemberId;

impl<D: Disk> Node<D> {
    /// Sets the wall clock, in milliseconds since the Unix epoch. Read it after receiving the requests that are proposed next.
    /// `stepped_from_ms` is what the clock would show if it had not stepped since the last call. A node without a wall clock
    /// proposes neither time marks nor a cluster identity.
    pub fn set_wall_clock(&mut self, time_ms: i64, stepped_from_ms: Option<i64>) {
        self.time_marks
            .set_clock(&self.raft, time_ms, stepped_from_ms);
    }

    /// Reports that the pages in [`Turn::faults`](crate::Turn::faults) were loaded.
    pub fn pages_arrived(&mut self) {
        self.applying.resume();
    }

    /// Reports that the pages in [`Turn::background_faults`](crate::Turn::background_faults) were loaded.
    pub fn background_pages_arrived(&mut self) {
        self.outgoing.pages_arrived();
        self.background.waits_for_pages = false;
    }

    /// Reports the number of page loads that the host has completed, if any further one is outstanding. Call it before each tick.
    pub fn report_page_loads(&mut self, completed: Option<u64>) {
        self.progress.page_loads = completed;
    }

    /// Reports that part of a large message has arrived from a member, so that a slow link is not mistaken for a broken one.
    pub fn message_is_arriving(&mut self, from: MemberId) {
        self.progress.delivery.note_arrival(&self.raft, from);
    }

    /// Reports which peers the host is connected to. Call it before each tick.
    pub fn report_connections(&mut self, is_connected: impl Fn(MemberId) -> bool) {
        let raft = &self.raft;
        let voters = raft.configuration().voters().iter().copied();
        let others = voters.filter(|id| *id != raft.id() && Some(*id) != raft.leader());
        let unreachable: Vec<MemberId> = others.filter(|id| !is_connected(*id)).collect();
        self.progress.delivery.unreachable_voters = unreachable.len();
        self.progress.ranks.host.unreachable_voters = unreachable;
    }

    /// Reports that the connection to a member is down, so messages in flight may be lost.
    pub fn peer_unreachable(&mut self, peer: MemberId) {
        self.raft.peer_unreachable(peer);
        self.outgoing.link_lost(peer);
    }

    /// Reports that a member's connections have closed and a new connection was refused. If that member is the leader, an election
    /// starts at once: see [`Raft::peer_down`](reeve_raft::Raft::peer_down).
    pub fn peer_down(&mut self, peer: MemberId) {
        self.raft.peer_down(peer);
    }

    /// Reports whether a peer is unreachable. A follower then retains entries too, in case it becomes the leader.
    pub fn set_has_unreachable_peer(&mut self, has_unreachable_peer: bool) {
        self.retention
            .set_has_unreachable_peer(has_unreachable_peer);
    }

    /// Reports whether the host is still reading the store into the page cache. Call it before each tick.
    pub fn report_warm_up(&mut self, is_warming_up: bool) {
        self.progress.ranks.host.is_warming_up = is_warming_up;
    }

    /// Reports that the host has begun to shut down. In a cluster with leader ranks, this member then declines the leadership.
    pub fn report_shutdown(&mut self) {
        self.progress.ranks.begin_shutdown(&mut self.raft);
    }
}
