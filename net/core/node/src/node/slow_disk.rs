//! Transfers leadership away from a leader whose disk is slow or full.
//!
//! The cluster can commit without the leader's disk, so clients do not notice a slow one immediately. But a leader that cannot
//! write cannot persist a new term, and its checkpoints fall behind. Leadership goes only to a voter whose disk has proved faster,
//! because nothing is gained if all disks are slow. A full disk triggers a transfer when a forwarded command does not fit; the
//! member that forwarded the command then takes over.

use super::Turn;
use crate::phrases::{DISK_FULL, SLOW_DISK};
use reeve_engine::wal::Wal;
use reeve_raft::{MemberId, Raft};
use std::collections::BTreeSet;

/// An fsync that takes longer than this is slow.
const SLOW_FSYNC_MS: u64 = 500;

/// Leadership is transferred after fsyncs have been slow for this long.
const TRANSFER_AFTER_MS: u64 = 3000;

/// Earlier observations are discarded after this long without an fsync.
const IDLE_RESET_MS: u64 = 3000;

/// Minimum interval between transfer attempts. Proposals are rejected during a transfer.
const TRANSFER_INTERVAL_MS: u64 = 5000;

/// Tracks the recent latency of WAL fsyncs.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    /// When the running fsync was first observed, and the number of completed fsyncs at that time.
    running_fsync: Option<(u64, u64)>,
    /// When the current series of slow fsyncs began.
    slow_since: Option<u64>,
    /// When the last fsync ended.
    last_fsync_end_ms: u64,
    peers: FastPeers,
    /// The earliest time of the next transfer attempt.
    next_attempt: u64,
}

impl SlowDisk {
    /// Takes the WAL's fsync count and whether an fsync is running or pending. Returns for how many milliseconds all fsyncs have
    /// been slow.
    fn observe(&mut self, now_ms: u64, flushes: u64, is_flushing: bool) -> u64 {
        if let Some((since, flushes_at_start)) = self.running_fsync {
            if flushes > flushes_at_start || !is_flushing {
                self.running_fsync = None;
                self.last_fsync_end_ms = now_ms;
                if now_ms.saturating_sub(since) <= SLOW_FSYNC_MS {
                    self.slow_since = None;
                }
            }
            if now_ms.saturating_sub(since) > SLOW_FSYNC_MS {
                self.slow_since.get_or_insert(since);
            }
        }
        if is_flushing && self.running_fsync.is_none() {
            self.running_fsync = Some((now_ms, flushes));
        }
        let is_idle = self.running_fsync.is_none()
            && now_ms.saturating_sub(self.last_fsync_end_ms) > IDLE_RESET_MS;
        if is_idle {
            self.slow_since = None;
        }
        self.slow_since
            .map_or(0, |since| now_ms.saturating_sub(since))
    }
}

/// Tracks which peers persist new entries promptly. It times one entry at a time, from the turn in which it was appended.
#[derive(Debug, Default)]
struct FastPeers {
    /// The last index in the previous turn.
    last: u64,
    /// The index of the timed entry, which was appended at `since`.
    target: u64,
    since: u64,
    /// The peers that promptly acknowledged the currently timed entry, and those that promptly acknowledged the previously timed
    /// entry.
    fast: [BTreeSet<MemberId>; 2],
}

impl FastPeers {
    /// Starts timing a new entry if the previous measurement has ended. Call once per turn.
    fn observe(&mut self, now_ms: u64, last: u64) {
        let is_done = self.target == 0 || now_ms.saturating_sub(self.since) > SLOW_FSYNC_MS;
        if last > self.last && is_done {
            (self.target, self.since) = (last, now_ms);
            self.fast.swap(0, 1);
            self.fast[0].clear();
        }
        self.last = last;
    }

    /// Records a peer's match index. The peer is fast if it acknowledged within half of the slow-fsync threshold.
    fn record_match_index(&mut self, peer: MemberId, matched: u64, now_ms: u64) {
        let is_prompt = now_ms.saturating_sub(self.since) <= SLOW_FSYNC_MS / 2;
        if self.target > 0 && matched >= self.target && is_prompt {
            self.fast[0].insert(peer);
        }
    }

    fn is_fast(&self, peer: MemberId) -> bool {
        self.fast.iter().any(|fast| fast.contains(&peer))
    }
}

impl SlowDisk {
    /// The most up-to-date active voter with a fast disk.
    fn fast_voter(&self, raft: &Raft) -> Option<MemberId> {
        raft.peers()
            .filter(|peer| !peer.learner && peer.active && self.peers.is_fast(peer.member))
            .max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.member)))
            .map(|peer| peer.member)
    }

    /// Transfers leadership if this member's disk has been slow for long enough and another voter's is fast, or to
    /// `transfer_target`, a peer with more space. Returns whether a transfer has started.
    pub(super) fn transfer_leadership_if_needed(
        &mut self,
        raft: &mut Raft,
        wal: &Wal,
        transfer_target: Option<MemberId>,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        let flushes = wal.statistics().flushes;
        // A WAL that has no space for its next group commit counts as being in an fsync that does not end.
        let is_flushing = wal.is_pending();
        let last = raft.last_point().index;
        let slow_ms = self.observe(now_ms, flushes, is_flushing);
        self.peers.observe(now_ms, last);
        for peer in raft.peers() {
            self.peers
                .record_match_index(peer.member, peer.matched, now_ms);
        }
        let is_due = slow_ms >= TRANSFER_AFTER_MS || transfer_target.is_some();
        let in_cooldown = now_ms < self.next_attempt;
        let leads = raft.is_leader() && raft.transferring_to().is_none();
        if !is_due || in_cooldown || !leads {
            return false;
        }
        let Some(next) = transfer_target.or_else(|| self.fast_voter(raft)) else {
            return false;
        };
        let has_started = raft.transfer_leadership(next).is_ok();
        if has_started {
            self.next_attempt = now_ms + TRANSFER_INTERVAL_MS;
            turn.warn(match transfer_target {
                Some(_) => format!(
                    "{DISK_FULL} and cannot take the writes that member {next:x} forwards: transferring leadership to it"
                ),
                None => format!(
                    "{SLOW_DISK}: each WAL fsync has taken over {SLOW_FSYNC_MS} ms for the last {slow_ms} ms; transferring \
                     leadership to member {next:x}"
                ),
            });
        }
        has_started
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
        // The fsync ends, and the next one starts immediately.
        assert_eq!(disk.observe(1700, 1, true), 700);
        assert_eq!(disk.observe(2500, 1, true), 1500);
        assert_eq!(disk.observe(4100, 1, true), 3100);
    }

    #[test]
    fn a_fast_fsync_or_an_idle_period_resets_the_count() {
        let mut disk = SlowDisk::default();
        disk.observe(1000, 0, true);
        disk.observe(1700, 1, true);
        assert_eq!(
            disk.observe(1710, 2, false),
            0,
            "a fast fsync must reset the count"
        );
        disk.observe(2000, 2, true);
        assert_eq!(disk.observe(2700, 3, false), 700);
        assert_eq!(disk.observe(5600, 3, false), 3600);
        assert_eq!(
            disk.observe(5800, 3, false),
            0,
            "an idle period must reset the count"
        );
    }

    #[test]
    fn a_peer_is_fast_if_it_acknowledges_within_half_the_threshold() {
        let mut peers = FastPeers::default();
        peers.observe(1000, 9);
        peers.record_match_index(1, 9, 1100);
        peers.record_match_index(2, 8, 1100);
        peers.record_match_index(2, 9, 1300);
        assert!(peers.is_fast(1) && !peers.is_fast(2));
        // Only an entry appended in the current turn starts a new measurement.
        peers.observe(1400, 12);
        peers.observe(1600, 12);
        peers.record_match_index(2, 12, 1600);
        assert!(!peers.is_fast(2));
        peers.observe(1700, 13);
        assert!(peers.is_fast(1), "peer 1 must still count as fast");
        peers.record_match_index(2, 13, 1800);
        peers.observe(2400, 15);
        assert!(!peers.is_fast(1) && peers.is_fast(2));
    }
}
