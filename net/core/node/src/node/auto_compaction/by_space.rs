//! Compaction by space: the oldest history gives way before writes do.
//!
//! The *room* is the part of the quota that current keys leave. History may keep half of it, but at least the *floor* of a twentieth
//! of the quota. A compaction starts when the history has used half of the remaining room, which leaves the other half for the writes
//! that are applied during its sweep.
//!
//! Every voter judges its own store and its own quota, so the cluster follows the fullest one. A follower forwards its compaction
//! like a client's, which a leader of any release accepts. It starts a little later, so that equal stores cause one compaction.
//!
//! If the store reaches the quota all the same, this member's writes wait for as long as a compaction or a sweep can make room.

use super::Proposer;
use crate::node::Turn;
use crate::node::space_usage::{Shares, SpaceUsage, counted_bytes};
use crate::node::storage::Storage;
use reeve_engine::command::{Command, size};
use reeve_engine::mvcc::HistorySizes;

const QUOTA_PER_FLOOR: u64 = 20;

/// A compaction starts when the history has used this many eighths of the room beyond what it may keep.
const LEADER_EIGHTHS: u64 = 4;
const FOLLOWER_EIGHTHS: u64 = 5;

/// A proposal that has not been applied after this long may have been lost.
const RETRY_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(in crate::node) struct BySpace {
    pub(in crate::node) is_enabled: bool,
    /// 0 if there is no quota.
    pub(in crate::node) quota: u64,
    /// The store is full, and neither a compaction nor a sweep can change that.
    is_exhausted: bool,
    /// A write has had to wait.
    has_waiters: bool,
    /// The revision and time of a proposed compaction that is not applied yet.
    pending: Option<(i64, u64)>,
}

/// The revision to compact to, if a compaction is due.
fn target(history: &HistorySizes, shares: Shares, quota: u64, eighths: u64) -> Option<i64> {
    let (room, floor) = (
        quota.saturating_sub(shares.current),
        quota / QUOTA_PER_FLOOR,
    );
    let kept = (room / 2).max(floor);
    if room <= floor || shares.history < kept + (room - kept) / 8 * eighths {
        return None;
    }

    // Each cut is a revision, and the history that remains after it.
    let spans = history.spans().filter(|span| span.bytes > 0);
    let mut cuts = spans.scan(history.bytes(), |left, span| {
        *left -= span.bytes;
        Some((span, *left))
    });
    let (first, left) = cuts.next()?;
    if left >= kept {
        let last = cuts.take_while(|(_, left)| *left >= kept).last();
        return Some(last.map_or(first, |(span, _)| span).end);
    }

    // The oldest revision, such as a large delete, cannot be split. On a full store, no later history can take its place either.
    let is_in_the_way = first.end - first.start == 1 && shares.history >= room;
    (left >= floor || is_in_the_way).then_some(first.end)
}

impl SpaceUsage {
    /// The revision to which compaction by space would compact now, if the quota were `quota`.
    #[must_use]
    pub fn revision_to_fit(&self, quota: u64) -> Option<i64> {
        let shares = Shares {
            current: self.current_bytes,
            history: self.history_bytes,
            reclaimable: self.reclaimable_bytes,
        };
        target(&self.sizes, shares, quota, LEADER_EIGHTHS)
    }
}

impl BySpace {
    pub(in crate::node) fn is_active(&self) -> bool {
        self.is_enabled && self.quota != 0
    }

    /// Whether writes must not be rejected because of the quota.
    pub(in crate::node) fn can_make_room(&self) -> bool {
        self.is_active() && !self.is_exhausted
    }

    fn is_holding_writes(&self, storage: &Storage) -> bool {
        self.can_make_room() && counted_bytes(storage.reported_bytes()) >= self.quota
    }

    /// Whether a client's command has to wait for room. If so, a later turn asks the host to propose it again.
    pub(in crate::node) fn holds(&mut self, command: &[u8], storage: &Storage) -> bool {
        let holds = self.is_holding_writes(storage)
            && Command::parse(command).is_ok_and(|parsed| size::quota_cost(&parsed.body) > 0);
        self.has_waiters |= holds;
        holds
    }

    pub(super) fn run(
        &mut self,
        proposer: Option<&mut Proposer<'_>>,
        storage: &mut Storage,
        is_sweeping: bool,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        if self.is_active() {
            self.make_room(proposer, storage, is_sweeping, now_ms, turn);
        }

        if self.has_waiters && !self.is_holding_writes(storage) {
            self.has_waiters = false;
            turn.retry_proposals_if(true);
        }

        // Committed entries do not stop at the quota, so a full store needs the slowest pace, and 0 would mean no quota.
        let used = counted_bytes(storage.reported_bytes());
        let free = self.quota.saturating_sub(used);
        (storage.sweep_debt).set_free_quota(free.max(self.can_make_room().into()));
    }

    fn make_room(
        &mut self,
        proposer: Option<&mut Proposer<'_>>,
        storage: &Storage,
        is_sweeping: bool,
        now_ms: u64,
        turn: &mut Turn,
    ) {
        // The ledger lacks an unfinished entry, whose growth would count as current keys.
        if storage.pipeline.is_inside_long_entry() {
            return;
        }

        let eighths = match &proposer {
            Some(proposer) if proposer.raft.is_leader() => LEADER_EIGHTHS,
            _ => FOLLOWER_EIGHTHS,
        };
        let (shares, history) = (Shares::of(storage), storage.ledger().complete());
        let target = history.and_then(|history| target(history, shares, self.quota, eighths));

        let may_free = target.is_some() || storage.ledger().is_measuring() || is_sweeping;
        self.is_exhausted = shares.current + shares.history >= self.quota && !may_free;

        let compacted = storage.state().compacted;
        self.pending.take_if(|(revision, _)| *revision <= compacted);
        let is_awaited = (self.pending).is_some_and(|(_, since_ms)| now_ms < since_ms + RETRY_MS);
        if let (Some(revision), Some(proposer), false) = (target, proposer, is_awaited)
            && proposer.raft.configuration().is_voter(proposer.raft.id())
            && proposer.propose(revision, turn)
            && self.pending.replace((revision, now_ms)).is_none()
        {
            turn.info(format!(
                "starting compaction by space at revision {revision}: history takes {} bytes and current keys {} bytes of the \
                 quota of {} bytes",
                shares.history, shares.current, self.quota
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUOTA: u64 = 8000;

    /// The history that remains after the leader's compaction. Each span has a number of revisions, and its bytes.
    fn remaining(current: u64, spans: &[(i64, u64)]) -> Option<u64> {
        let (mut sizes, mut end) = (HistorySizes::after(0), 0);
        for (revisions, bytes) in spans {
            end += revisions;
            sizes.push(end, *bytes);
        }
        let shares = Shares {
            current,
            history: sizes.bytes(),
            reclaimable: 0,
        };
        let revision = target(&sizes, shares, QUOTA, LEADER_EIGHTHS)?;
        Some(sizes.bytes() - sizes.freed_by(revision))
    }

    fn even(bytes: u64) -> Vec<(i64, u64)> {
        vec![(5, 10); bytes as usize / 10]
    }

    #[test]
    fn it_starts_at_three_quarters_of_the_room_and_keeps_half() {
        assert_eq!(remaining(0, &even(5990)), None);
        assert_eq!(remaining(0, &even(6000)), Some(4000));
        assert_eq!(remaining(4000, &even(2990)), None);
        assert_eq!(remaining(4000, &even(3000)), Some(2000));
        assert_eq!(remaining(4000, &even(5000)), Some(2000));
    }

    #[test]
    fn it_keeps_a_twentieth_of_the_quota_and_discards_nothing_in_vain() {
        assert_eq!(remaining(7440, &even(470)), None);
        assert_eq!(remaining(7440, &even(480)), Some(400));
        assert_eq!(remaining(7600, &even(900)), None);
        assert_eq!(remaining(7595, &[(5, 10), (5, 395)]), None);
    }

    #[test]
    fn a_large_delete_stays_until_later_history_reaches_the_floor_or_the_store_is_full() {
        assert_eq!(remaining(4000, &[(1, 3500), (5, 390)]), None);
        assert_eq!(remaining(4000, &[(1, 3500), (5, 400)]), Some(400));
        assert_eq!(remaining(4000, &[(5, 100), (1, 3500)]), Some(3500));
        assert_eq!(remaining(4000, &[(900, 0), (1, 4000)]), Some(0));
    }
}
