//! A leader whose disk has become slow, or is full, hands leadership over.
//!
//! The cluster commits without the leader's own disk, so a slow one is not noticed by clients at once; but a leader that
//! cannot write cannot take a new term, and its checkpoints fall behind. Only a voter whose disk has proved to be
//! faster takes over: with disks that are all slow nothing would be won. A full disk counts when it has no room for what another
//! member has forwarded: then that one takes over.

use crate::NodeError;
use crate::node::{Node, Turn};
use crate::phrases::{DISK_FULL, SLOW_DISK};
use reeve_engine::disk::Disk;
use reeve_raft::MemberId;
use std::collections::BTreeSet;

/// A flush is slow that takes longer than so many milliseconds.
const SLOW_FSYNC_MS: u64 = 500;

/// So many milliseconds of slow flushes are enough.
const TRANSFER_AFTER_MS: u64 = 3000;

/// After so many milliseconds without a flush what was seen before counts no more.
const IDLE_RESET_MS: u64 = 3000;

/// So many milliseconds lie between two attempts: while one is under way, nothing can be proposed.
const TRANSFER_INTERVAL_MS: u64 = 5000;

/// What the flushes of the log were like lately.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    /// When the flush began that is under way, as far as this was seen; and how many were done then.
    begun: Option<(u64, u64)>,
    /// When the first of an unbroken row of slow flushes began.
    slow_since: Option<u64>,
    /// When the last flush ended.
    ended: u64,
    peers: FastPeers,
    /// Not before this moment leadership is handed over again.
    next_attempt: u64,
}

impl SlowDisk {
    /// Looks at the log: how many flushes it has done, and whether one is under way or waits. Answers for how many
    /// milliseconds all flushes have been slow.
    fn observe(&mut self, now_ms: u64, flushes: u64, is_flushing: bool) -> u64 {
        if let Some((since, done)) = self.begun {
            if flushes > done || !is_flushing {
                self.begun = None;
                self.ended = now_ms;
                if now_ms.saturating_sub(since) <= SLOW_FSYNC_MS {
                    self.slow_since = None;
                }
            }
            if now_ms.saturating_sub(since) > SLOW_FSYNC_MS {
                self.slow_since.get_or_insert(since);
            }
        }
        if is_flushing && self.begun.is_none() {
            self.begun = Some((now_ms, flushes));
        }
        let is_idle = self.begun.is_none() && now_ms.saturating_sub(self.ended) > IDLE_RESET_MS;
        if is_idle {
            self.slow_since = None;
        }
        self.slow_since
            .map_or(0, |since| now_ms.saturating_sub(since))
    }
}

/// Which peers make new entries durable in good time. One entry is followed at a time, from the turn in which it came.
#[derive(Debug, Default)]
struct FastPeers {
    /// The last index in the turn before.
    last: u64,
    /// The entry that is followed, and since when.
    target: u64,
    since: u64,
    /// Peers that had it in good time, and those that had the one before.
    fast: [BTreeSet<MemberId>; 2],
}

impl FastPeers {
    /// Looks at the end of the log, each turn.
    fn observe(&mut self, now_ms: u64, last: u64) {
        let is_done = self.target == 0 || now_ms.saturating_sub(self.since) > SLOW_FSYNC_MS;
        if last > self.last && is_done {
            (self.target, self.since) = (last, now_ms);
            self.fast.swap(0, 1);
            self.fast[0].clear();
        }
        self.last = last;
    }

    /// A peer has everything up to an index on its disk. It is quick if it takes half the time that makes a flush slow.
    fn has(&mut self, peer: MemberId, matched: u64, now_ms: u64) {
        let is_prompt = now_ms.saturating_sub(self.since) <= SLOW_FSYNC_MS / 2;
        if self.target > 0 && matched >= self.target && is_prompt {
            self.fast[0].insert(peer);
        }
    }

    fn is_fast(&self, peer: MemberId) -> bool {
        self.fast.iter().any(|fast| fast.contains(&peer))
    }
}

impl<D: Disk> Node<D> {
    /// A voter whose disk is not slow.
    fn fast_voter(&self) -> Option<MemberId> {
        self.raft
            .peers()
            .filter(|peer| {
                !peer.learner && peer.active && self.slow_disk.peers.is_fast(peer.member)
            })
            .max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.member)))
            .map(|peer| peer.member)
    }

    /// Hands leadership over if the disk has been slow for long enough and another voter's is not, or to who has more room.
    pub(crate) fn transfer_leadership_if_needed(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        let flushes = self.wal.statistics().flushes;
        // A log that has no room for its next group is no better than one whose flush does not end.
        let is_flushing = self.wal.is_pending();
        let last = self.raft.last_point().index;
        let slow_ms = self.slow_disk.observe(now_ms, flushes, is_flushing);
        self.slow_disk.peers.observe(now_ms, last);
        for peer in self.raft.peers() {
            let peers = &mut self.slow_disk.peers;
            peers.has(peer.member, peer.matched, now_ms);
        }
        let transfer_target = self.admission.take_transfer_target();
        let is_due = slow_ms >= TRANSFER_AFTER_MS || transfer_target.is_some();
        let is_early = now_ms < self.slow_disk.next_attempt;
        let leads = self.raft.is_leader() && self.raft.transferring_to().is_none();
        if !is_due || is_early || !leads {
            return Ok(());
        }
        let Some(next) = transfer_target.or_else(|| self.fast_voter()) else {
            return Ok(());
        };
        if self.raft.transfer_leadership(next).is_ok() {
            self.slow_disk.next_attempt = now_ms + TRANSFER_INTERVAL_MS;
            turn.notices.push(match transfer_target {
                Some(_) => format!(
                    "{DISK_FULL} and cannot take the writes that member {next:x} forwards: transferring leadership to it"
                ),
                None => format!(
                    "{SLOW_DISK}: each WAL fsync has taken over {SLOW_FSYNC_MS} ms for the last {slow_ms} ms; transferring \
                     leadership to member {next:x}"
                ),
            });
            // What it has asked the other for leaves at once.
            self.exchange(now_ms, turn)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_slow_fsyncs_count_from_the_first() {
        let mut disk = SlowDisk::default();
        assert_eq!(disk.observe(1000, 0, true), 0);
        assert_eq!(disk.observe(1400, 0, true), 0);
        assert_eq!(disk.observe(1600, 0, true), 600);
        // It ends, and the next one begins at once.
        assert_eq!(disk.observe(1700, 1, true), 700);
        assert_eq!(disk.observe(2500, 1, true), 1500);
        assert_eq!(disk.observe(4100, 1, true), 3100);
    }

    #[test]
    fn a_fast_fsync_or_an_idle_period_resets_the_count() {
        let mut disk = SlowDisk::default();
        disk.observe(1000, 0, true);
        disk.observe(1700, 1, true);
        assert_eq!(disk.observe(1710, 2, false), 0, "a fast fsync");
        disk.observe(2000, 2, true);
        assert_eq!(disk.observe(2700, 3, false), 700);
        assert_eq!(disk.observe(5600, 3, false), 3600);
        assert_eq!(disk.observe(5800, 3, false), 0, "an idle period");
    }

    #[test]
    fn a_peer_is_fast_if_it_acknowledges_within_half_the_threshold() {
        let mut peers = FastPeers::default();
        peers.observe(1000, 9);
        peers.has(1, 9, 1100);
        peers.has(2, 8, 1100);
        peers.has(2, 9, 1300);
        assert!(peers.is_fast(1) && !peers.is_fast(2));
        // The next one to be followed is one that comes in the very turn.
        peers.observe(1400, 12);
        peers.observe(1600, 12);
        peers.has(2, 12, 1600);
        assert!(!peers.is_fast(2));
        peers.observe(1700, 13);
        assert!(peers.is_fast(1), "it was fast for the previous entry");
        peers.has(2, 13, 1800);
        peers.observe(2400, 15);
        assert!(!peers.is_fast(1) && peers.is_fast(2));
    }
}
