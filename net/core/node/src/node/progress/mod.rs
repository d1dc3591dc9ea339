//! A leader leads only while it makes progress, and a member that cannot serve says so.
//!
//! Work that waits is not enough to call a member *stalled*, because work also waits on an overloaded member, and moving the
//! leadership would not help then. The member's storage must also be overdue: a disk operation or page load does not complete, or
//! the disk is full. A stalled leader transfers leadership to a voter that is ahead of it (`handover`). A leader whose entries do not
//! reach a quorum steps down (`delivery`). Such a member yields in elections until its fault has ended.
//!
//! A stalled member may still serve current reads and events, so clients are sent elsewhere only if it is also *left behind*: another
//! member leads, and a linearizable read makes no progress. A follower with a sign of trouble sends such reads itself.
//!
//! A healthy leader hands over only if the cluster has leader ranks (`ranks`).
//!
//! Time is counted in ticks, so a pause of the process is not mistaken for a stall.

mod delivery;
mod handover;
mod ranks;
mod watched_disk;

pub(super) use delivery::{KIND_DELIVERY_QUERY, KIND_DELIVERY_REPORT};
pub use ranks::{HandoverWait, Obstacle};
pub(super) use ranks::{KIND_RANK_QUERY, KIND_RANK_REPORT, KIND_TRANSFER_NOTICE};
pub(super) use watched_disk::WatchedDisk;

use super::Turn;
use super::reading::PROBE;
use super::storage::Storage;
use crate::{NodeOptions, Planted};
use delivery::Delivery;
use handover::{Handover, Reason};
use ranks::Ranks;
use reeve_engine::wal::Space;
use reeve_raft::{MemberId, PeerStatus, Raft};
use std::collections::VecDeque;

/// The timeouts are multiples of the election timeout, but not of less than this: disks are no faster in a cluster with a short one.
const MIN_ELECTION_MS: u64 = 1000;

/// A WAL is slow if it lacks entries that were durable on another voter this long ago.
const SLOW_WAL_LAG_MS: u64 = 500;

/// Leadership is transferred after the WAL has been slow for this long without interruption. With equally slow disks, every fsync
/// interrupts it.
const SLOW_WAL_TIMEOUT_MS: u64 = 2500;

/// What a stalled member waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// An operation on the WAL.
    Wal,
    /// An operation on the page file.
    PageFile,
    /// Free disk space.
    Space,
    /// Entries or a read index from the leader.
    Leader,
}

impl std::fmt::Display for Stall {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(match self {
            Stall::Wal => "disk I/O on the WAL",
            Stall::PageFile => "disk I/O on the page file",
            Stall::Space => "free disk space",
            Stall::Leader => "messages from the leader",
        })
    }
}

/// The node's work at a tick. Each `Option<u64>` is `None` if no such work waits, and otherwise a counter that changes whenever the
/// work makes progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub(super) admission: Option<u64>,
    pub(super) applying: Option<u64>,
    pub(super) read_index: Option<u64>,
    /// The page loads of all threads, including those for clients.
    pub(super) page_loads: Option<u64>,
    /// The highest read index that this member has received.
    pub(super) highest_read_index: u64,
    pub(super) waits_for_pages: bool,
    pub(super) lacks_space: bool,
    /// This member has data from the leader that it has not passed to Raft yet.
    pub(super) holds_entries: bool,
    /// The leader has not responded to a lease request in time.
    pub(super) awaits_lease_responses: bool,
    /// The token of the disk operation that has waited longest, and for how many ticks.
    pub(super) oldest_operation: Option<(u64, u64)>,
}

/// A tick, and the last index of the log at that tick.
#[derive(Clone, Copy, Debug, Default)]
struct Moment {
    ms: u64,
    last_index: u64,
}

/// The progress counter of waiting work, and since when it has had that value.
#[derive(Debug, Default)]
struct Wait(Option<(u64, Moment)>);

impl Wait {
    /// Returns the start of the wait, if the work has made no progress for `timeout_ms`.
    fn observe(&mut self, progress: Option<u64>, now: Moment, timeout_ms: u64) -> Option<Moment> {
        if progress != self.0.map(|(progress, _)| progress) {
            self.0 = progress.map(|progress| (progress, now));
        }
        let (_, since) = self.0?;
        (now.ms - since.ms >= timeout_ms).then_some(since)
    }
}

#[derive(Debug, Default)]
struct Waits {
    admission: Wait,
    applying: Wait,
    wal: Wait,
    page_loads: Wait,
    slow_wal: Wait,
    read_index: Wait,
    entries: Wait,
    reading: Wait,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    now: Moment,
    tick_ms: u64,
    /// After this long without progress, a leader gives up its leadership. After twice as long, a member reports a stall.
    timeout_ms: u64,
    waits: Waits,
    /// The highest index that was known to be durable on another voter, at each tick of the last [`SLOW_WAL_LAG_MS`].
    durable_elsewhere: VecDeque<u64>,
    /// The stall of this member's storage, and its start.
    storage_stall: Option<(Stall, Moment)>,
    /// After storage was overdue, the number of ticks without a waiting operation that are still needed to trust it again.
    probation_ticks: u8,
    /// The stall that is reported, and whether this member is left behind.
    reported: Option<(Stall, bool)>,
    /// Why the last tick asked for a transfer, and the index that the transferee must have.
    transfer_request: Option<(Reason, u64)>,
    handover: Handover,
    planted: Planted,
    pub(super) delivery: Delivery,
    pub(super) ranks: Ranks,
    /// The host's last report for [`Work::page_loads`].
    pub(super) page_loads: Option<u64>,
}

impl Progress {
    pub(super) fn new(options: &NodeOptions) -> Self {
        let timeout_ms = options.election_ms.max(MIN_ELECTION_MS) * 3 / 2;
        Progress {
            tick_ms: (options.election_ms / u64::from(options.election_ticks.max(1))).max(1),
            timeout_ms,
            delivery: Delivery::new(options.election_ms, timeout_ms),
            ranks: Ranks::new(options.leader_rank, timeout_ms),
            planted: options.planted,
            ..Progress::default()
        }
    }

    /// What this member has been waiting for, if it is stalled.
    pub(super) fn stall(&self) -> Option<Stall> {
        self.reported.map(|(stall, _)| stall)
    }

    /// Whether this member cannot serve current reads while another one leads.
    pub(super) fn is_left_behind(&self) -> bool {
        matches!(self.reported, Some((_, true)))
    }

    /// Judges the member's progress. `awaits_snapshot` says whether a peer's snapshot is queued.
    pub(super) fn tick(
        &mut self,
        work: &Work,
        raft: &mut Raft,
        storage: &Storage,
        awaits_snapshot: impl Fn(MemberId) -> bool,
    ) {
        self.now = Moment {
            ms: self.now.ms + self.tick_ms,
            last_index: raft.last_point().index,
        };
        (self.delivery).tick(self.now.ms, raft, work.holds_entries, awaits_snapshot);
        let is_overdue = self.observe_storage(work, storage);
        let elsewhere = self.sample_other_voters(raft);
        let lags = (raft.durable_index() < elsewhere).then_some(0);
        let slow_since = (self.waits.slow_wal).observe(lags, self.now, SLOW_WAL_TIMEOUT_MS);
        let is_faulty = is_overdue || slow_since.is_some() || self.delivery.is_suspect();
        raft.yield_elections(is_faulty || self.ranks.declines_transfers());

        let stalled = (self.storage_stall).map(|(stall, since)| (Reason::Stalled(stall), since));
        let request = slow_since.map(|since| (Reason::SlowWal, since)).or(stalled);
        // A transfer is futile unless another voter has done what this member could not begin or finish.
        self.transfer_request = request
            .map(|(reason, since)| (reason, since.last_index))
            .filter(|(_, index)| elsewhere >= *index);
        self.report(work, raft, storage);

        let fault = (storage.is_disk_full().then_some(Obstacle::DiskFull))
            .or((is_faulty || self.reported.is_some()).then_some(Obstacle::Faulty));
        self.ranks.tick(self.now.ms, raft, fault, elsewhere);

        // Heartbeats carry no commit index, so only a read shows whether the cluster goes on without this member.
        let has_doubt = is_overdue || self.delivery.lacks_entries() || work.awaits_lease_responses;
        if has_doubt && !raft.is_leader() && raft.waiting_reads() == 0 {
            // An empty queue of reads cannot overflow.
            let _ = raft.read_index(PROBE);
        }
    }

    /// Updates the stall of the storage. Returns whether the storage is overdue, even if no work waits for it yet, or was and has
    /// not been quick since.
    fn observe_storage(&mut self, work: &Work, storage: &Storage) -> bool {
        let (now, timeout_ms, waits, wal) =
            (self.now, self.timeout_ms, &mut self.waits, &storage.wal);
        let admission = waits.admission.observe(work.admission, now, timeout_ms);
        let applying = waits.applying.observe(work.applying, now, timeout_ms);
        // A quorum can commit without this member's WAL, so there is no hurry until admission or applying waits too.
        let flushes = wal.is_pending().then(|| wal.statistics().flushes);
        let flushing = waits.wal.observe(flushes, now, 2 * timeout_ms);
        // One load can cover hundreds of pages.
        let loading = (waits.page_loads).observe(work.page_loads, now, 2 * timeout_ms);
        let is_late = |(_, ticks): &(u64, u64)| ticks * self.tick_ms >= timeout_ms;
        let cause = match work.oldest_operation.filter(is_late) {
            Some((token, _)) if wal.owns(token) => Some(Stall::Wal),
            Some(_) => Some(Stall::PageFile),
            None if loading.is_some() || (applying.is_some() && work.waits_for_pages) => {
                Some(Stall::PageFile)
            }
            None if applying.is_some() && work.lacks_space && storage.is_disk_full() => {
                Some(Stall::Space)
            }
            None if flushing.is_some() && wal.space() == Space::Full => Some(Stall::Space),
            None => None,
        };
        // A stall lasts as long as its cause, although its work may have moved to another leader.
        let earlier = self.storage_stall.map(|(_, since)| since);
        let since = earlier.or(flushing).or(loading).or(applying).or(admission);
        self.storage_stall = cause.zip(since);
        // On a disk that is always slow, one operation follows another, so the first tick of each proves nothing.
        self.probation_ticks = match work.oldest_operation {
            _ if cause.is_some() => 2,
            None => 0,
            Some((_, 1)) => self.probation_ticks.saturating_sub(1),
            Some(_) if self.probation_ticks > 0 => 2,
            Some(_) => 0,
        };
        self.probation_ticks > 0
    }

    /// Returns the highest index that was durable on another voter [`SLOW_WAL_LAG_MS`] ago.
    fn sample_other_voters(&mut self, raft: &Raft) -> u64 {
        let voters = raft.peers().filter(|peer| !peer.learner);
        let index = voters.fold(raft.commit_index(), |index, peer| index.max(peer.matched));
        let samples = &mut self.durable_elsewhere;
        samples.push_back(index);
        if samples.len() as u64 <= SLOW_WAL_LAG_MS.div_ceil(self.tick_ms) {
            return 0;
        }
        samples.pop_front().unwrap_or(0)
    }

    fn report(&mut self, work: &Work, raft: &Raft, storage: &Storage) {
        let (now, timeout_ms, commit) = (self.now, 2 * self.timeout_ms, raft.commit_index());
        let follows = raft.leader().is_some() && !raft.is_leader();
        // A member that receives a snapshot makes progress. One with a full disk drops what it receives.
        let (arrived_ms, lacking) = if storage.is_disk_full() {
            (0, Stall::Space)
        } else {
            (self.delivery.arrived_ms().unwrap_or(0), Stall::Leader)
        };
        let lacks_entries = work.highest_read_index > commit;
        let entries = (follows && lacks_entries).then_some(commit + arrived_ms);
        let entries = self.waits.entries.observe(entries, now, timeout_ms);
        let read_index = (work.read_index.filter(|_| follows)).map(|count| count + raft.term());
        // With stalled storage, a read that waits for an election timeout is not merely slow.
        let reading = if work.highest_read_index > raft.applied_index() {
            work.applying.or(Some(commit))
        } else {
            read_index
        };
        let reading = self.waits.reading.observe(reading, now, timeout_ms / 3);
        let read_index = self.waits.read_index.observe(read_index, now, timeout_ms);
        let cut_off = (entries.map(|_| lacking)).or(read_index.map(|_| Stall::Leader));
        self.reported = match self.storage_stall {
            Some((stall, since)) if now.ms - since.ms >= timeout_ms => {
                Some((stall, cut_off.is_some() || (follows && reading.is_some())))
            }
            _ => cut_off.map(|stall| (stall, true)),
        };
    }

    /// Gives up the leadership if the last tick asked for that, or transfers it to `has_space`, a peer whose write did not fit.
    /// Otherwise follows the ranks. Returns whether Raft has new output.
    pub(super) fn act(
        &mut self,
        raft: &mut Raft,
        has_space: Option<MemberId>,
        turn: &mut Turn,
    ) -> bool {
        if self.planted.keeps_unwell_leaders() {
            return false;
        }
        if self.delivery.act(raft, turn) {
            return true;
        }
        let request = has_space.map(|to| (Reason::FullDisk(to), 0));
        let responds = |member| self.delivery.responds(member);
        if let Some((reason, index)) = request.or(self.transfer_request.take()) {
            let order = |peer: &PeerStatus| {
                let is_suitable = match reason {
                    Reason::FullDisk(to) => peer.member == to,
                    Reason::Stalled(_) | Reason::SlowWal => responds(peer.member),
                };
                (is_suitable && peer.matched >= index).then(|| self.ranks.successor_order(peer))
            };
            if (self.handover).attempt(reason, order, raft, self.now.ms, turn) {
                return true;
            }
        }
        self.ranks.act(raft, responds, turn)
    }
}
