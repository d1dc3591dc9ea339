//! Recognizes the peers that return from a silence, whose renewals may be as old as that silence.
//!
//! A renewal can wait in the socket of a broken link, or of a paused follower, long after its client has given up on it. The leader
//! therefore ignores a returning peer's renewals while that backlog drains. The peer resends those that a client still waits for.

use reeve_raft::MemberId;
use std::collections::BTreeMap;

/// The ticks for which a returning peer's renewals are ignored.
const DRAIN_TICKS: u64 = 3;

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    heard_at_tick: u64,
    drained_at_tick: u64,
}

#[derive(Debug)]
pub(super) struct Silences {
    election_ticks: u64,
    /// The ticks since the last change of the leadership.
    ticks: u64,
    peers: BTreeMap<MemberId, Peer>,
}

impl Silences {
    pub(super) fn new(election_ticks: u32) -> Self {
        Silences {
            election_ticks: election_ticks.into(),
            ticks: 0,
            peers: BTreeMap::new(),
        }
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
    }

    /// Starts again after a change of the leadership, because only a leader hears from all peers.
    pub(super) fn restart(&mut self) {
        self.ticks = 0;
        self.peers.clear();
    }

    pub(super) fn note_message(&mut self, from: MemberId) {
        let peer = self.peers.entry(from).or_default();
        if self.ticks - peer.heard_at_tick >= self.election_ticks {
            peer.drained_at_tick = self.ticks + DRAIN_TICKS;
        }
        peer.heard_at_tick = self.ticks;
    }

    pub(super) fn is_draining(&self, peer: MemberId) -> bool {
        (self.peers.get(&peer)).is_some_and(|peer| self.ticks < peer.drained_at_tick)
    }
}
