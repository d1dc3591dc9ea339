//! Transfers leadership away from a leader whose storage is stalled, slow or full.
//!
//! A transferee with the same trouble declines, so leadership stays where it is if all members share a fault.

use super::{SLOW_WAL_LAG_MS, Stall};
use crate::node::Turn;
use crate::phrases::{DISK_FULL, NO_PROGRESS, SLOW_DISK};
use reeve_raft::{MemberId, PeerStatus, Raft};
use std::cmp::Reverse;

/// The pause after every suitable voter has declined. Proposals are rejected during an attempt.
const PAUSE_MS: u64 = 2000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    Stalled(Stall),
    SlowWal,
    /// A command that this member forwarded did not fit. A member with a full disk forwards no command that grows the store, so it
    /// has more space.
    FullDisk(MemberId),
}

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The term of the attempts.
    term: u64,
    /// The voters that were tried since the last pause.
    tried: Vec<MemberId>,
    paused_until_ms: u64,
}

impl Handover {
    /// Starts a transfer to the voter with the lowest `order`, and among equals to the most up-to-date one. A voter without an
    /// order is not suitable. Returns whether the transfer has started.
    pub(super) fn attempt(
        &mut self,
        reason: Reason,
        order: impl Fn(&PeerStatus) -> Option<u64>,
        raft: &mut Raft,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        if self.term != raft.term() {
            *self = Handover::default();
            self.term = raft.term();
        }
        if now_ms < self.paused_until_ms || raft.transferring_to().is_some() {
            return false;
        }
        let best = (raft.peers())
            .filter(|peer| !peer.learner && !self.tried.contains(&peer.member))
            .filter_map(|peer| Some((order(&peer)?, Reverse(peer.matched), peer.member)))
            .min();
        let Some((.., to)) = best else {
            if !std::mem::take(&mut self.tried).is_empty() {
                self.paused_until_ms = now_ms + PAUSE_MS;
            }
            return false;
        };
        self.tried.push(to);
        let cause = match reason {
            Reason::Stalled(stall) => format!("{NO_PROGRESS}: it waits for {stall}"),
            Reason::SlowWal => format!(
                "{SLOW_DISK}: its WAL stays more than {SLOW_WAL_LAG_MS} ms behind another voter's"
            ),
            Reason::FullDisk(_) => format!("{DISK_FULL} and cannot take forwarded writes"),
        };
        turn.warn(format!("{cause}; transferring leadership to member {to:x}"));
        raft.transfer_leadership(to).is_ok()
    }
}
