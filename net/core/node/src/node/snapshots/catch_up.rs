//! A member that catches up, as its leader sees it: first from a snapshot, then from the entries that were written meanwhile.
//!
//! Both stages grow with the data, so neither has a deadline. The leader retains the entries and the snapshot's pages until the
//! member has caught up or stops making progress, or until they take too much disk space. It never delays writes instead.

use super::SnapshotOptions;
use super::meter::{Meter, Sample, megabytes, per_second};
use super::sender::OutgoingSnapshot;
use crate::node::storage::Storage;
use crate::phrases::{CATCH_UP_STALLED, CATCH_UP_TOO_SLOW};
use reeve_engine::disk::BLOCK_BYTES;
use reeve_raft::MemberId;
use std::fmt;

/// This much is retained even on a full disk, so that a cluster with few writes can still move to larger disks.
const MIN_SPACE_BYTES: u64 = 1 << 20;

/// Under load, a member has caught up once it lags by at most this time.
const MAX_LAG_MS: u64 = 1000;

/// The progress of a member that catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUpStatus {
    /// The member's ID.
    pub member: MemberId,
    /// What it receives: `snapshot`, and then `log`. The other fields describe this stage.
    pub stage: &'static str,
    /// The bytes that it has acknowledged.
    pub sent_bytes: u64,
    /// An estimate of the bytes that it lacks.
    pub remaining_bytes: u64,
    /// `None` if the remaining bytes are not decreasing.
    pub seconds_left: Option<u64>,
}

/// Why the leader gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbortReason {
    NoSpace,
    NotStored,
    ReceiverLostState,
    AckTimeout,
    NoProgress,
    Unpinned,
    LostLeadership,
    Unneeded,
    LeaderDiskFull,
    /// The speeds are in bytes per second.
    TooSlow {
        space: u64,
        speed: u64,
        needed: u64,
    },
}

impl fmt::Display for AbortReason {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match *self {
            Self::NoSpace => "its disk is full",
            Self::NotStored => "it failed to store the snapshot; see its log",
            Self::ReceiverLostState => "it has restarted or abandoned the transfer; see its log",
            Self::AckTimeout => "it does not respond",
            Self::NoProgress => CATCH_UP_STALLED,
            Self::Unpinned => "its pinned pages were released",
            Self::LostLeadership => "this member has lost its leadership",
            Self::Unneeded => "it was removed, or no longer needs this snapshot",
            Self::LeaderDiskFull => "this member has no disk space to retain the log for it",
            Self::TooSlow { space, speed, needed } => {
                let [space, speed, needed] = [space, speed, needed].map(megabytes);
                return write!(
                    to,
                    "{CATCH_UP_TOO_SLOW}: the log and pages retained for it exceed {space}. It receives {speed}/s, and needs at least \
                     {needed}/s. Give it a faster disk or link, reduce the writes, or free disk space on this member"
                );
            }
        })
    }
}

pub(super) fn total_wal_bytes(storage: &Storage) -> u64 {
    storage.wal.statistics().blocks * BLOCK_BYTES as u64
}

/// The leader's state when the snapshot was taken.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) tick: u64,
    ms: u64,
    total_wal_bytes: u64,
    used_bytes: u64,
    occupied_bytes: u64,
}

#[derive(Debug)]
pub(super) struct CatchUp {
    pub(super) start: Start,
    /// `None` once the member has the snapshot.
    pub(super) transfer: Option<OutgoingSnapshot>,
    /// The member needs the entries after this index.
    pub(super) matched: u64,
    /// The last tick at which it acknowledged a new part or entry.
    pub(super) progress_tick: u64,
    /// A failure that is handled in the next turn.
    pub(super) failure: Option<AbortReason>,
    pub(super) meter: Meter,
    /// The disk space that the retained entries and pages may take.
    pub(super) space_bytes: u64,
    /// A recent commit index, and when it is renewed.
    target_index: u64,
    next_target_ms: u64,
}

impl CatchUp {
    pub(super) fn new(
        transfer: OutgoingSnapshot,
        storage: &Storage,
        free_bytes: Option<u64>,
        options: &SnapshotOptions,
        tick: u64,
        now_ms: u64,
    ) -> Self {
        let index = storage.state().applied_index;
        CatchUp {
            start: Start {
                term: transfer.term,
                index,
                tick,
                ms: now_ms,
                total_wal_bytes: total_wal_bytes(storage),
                used_bytes: storage.store.used_bytes(),
                occupied_bytes: storage.store.occupied_bytes(),
            },
            transfer: Some(transfer),
            matched: index,
            progress_tick: tick,
            failure: None,
            meter: Meter::default(),
            space_bytes: match free_bytes {
                Some(free) => (free / 2).max(MIN_SPACE_BYTES),
                None => options.log_bytes.saturating_add(options.pinned_bytes),
            },
            target_index: 0,
            next_target_ms: 0,
        }
    }

    pub(super) fn stage(&self) -> &'static str {
        if self.transfer.is_some() {
            "snapshot"
        } else {
            "log"
        }
    }

    /// Releases the snapshot's pages, and begins the second stage.
    pub(super) fn snapshot_delivered(&mut self, tick: u64) {
        self.transfer = None;
        self.meter = Meter::default();
        self.progress_tick = tick;
    }

    /// Whether the entries that the leader retains anyway suffice from now on.
    pub(super) fn has_caught_up(&mut self, commit: u64, storage: &Storage, now_ms: u64) -> bool {
        if now_ms >= self.next_target_ms {
            self.target_index = commit;
            self.next_target_ms = now_ms + MAX_LAG_MS;
        }
        let checkpoint = storage.store.newest_checkpoint().applied_index;
        self.matched >= self.target_index.max(checkpoint)
    }

    /// The bytes written to the WAL since the snapshot was taken.
    fn written_bytes(&self, storage: &Storage) -> u64 {
        total_wal_bytes(storage) - self.start.total_wal_bytes
    }

    /// Updates the meter. Returns whether a log line is due.
    pub(super) fn measure(&mut self, storage: &Storage, ms: u64) -> bool {
        let (received, remaining) = if let Some(transfer) = &self.transfer {
            let received = transfer.acknowledged_bytes;
            (received, self.start.used_bytes.saturating_sub(received))
        } else {
            let last = storage.wal.last_index();
            let entries = last.saturating_sub(self.start.index).max(1);
            let entry_bytes = self.written_bytes(storage) / entries;
            let received = (self.matched - self.start.index) * entry_bytes;
            (received, last.saturating_sub(self.matched) * entry_bytes)
        };
        self.meter.record(Sample {
            ms,
            received,
            remaining,
        })
    }

    pub(super) fn status(&self, member: MemberId) -> Option<CatchUpStatus> {
        let latest = self.meter.latest()?;
        Some(CatchUpStatus {
            member,
            stage: self.stage(),
            sent_bytes: latest.received,
            remaining_bytes: latest.remaining,
            seconds_left: self.meter.seconds_left(),
        })
    }

    /// Fails if the member has failed, is silent or makes no progress.
    pub(super) fn check_progress(
        &self,
        options: &SnapshotOptions,
        tick: u64,
    ) -> Result<(), AbortReason> {
        let is_silent =
            |transfer: &OutgoingSnapshot| tick - transfer.last_ack_tick > options.patience_ticks;
        if let Some(reason) = self.failure {
            Err(reason)
        } else if self.transfer.as_ref().is_some_and(is_silent) {
            Err(AbortReason::AckTimeout)
        } else if tick - self.progress_tick > options.age_ticks {
            Err(AbortReason::NoProgress)
        } else {
            Ok(())
        }
    }

    /// Fails if the retained entries and pages take too much space.
    pub(super) fn check_space(&self, storage: &Storage, now_ms: u64) -> Result<(), AbortReason> {
        let store = &storage.store;
        let written = self.written_bytes(storage);
        let log = written.min(storage.wal.file_bytes());
        // The store attributes a page only to the newest pin that holds it, so the pages of all pins count.
        let (pinned, snapshot_bytes) = match self.transfer {
            Some(_) => (store.kept_bytes(), self.start.used_bytes),
            None => (0, 0),
        };
        if storage.is_disk_full() && log + pinned > MIN_SPACE_BYTES {
            return Err(AbortReason::LeaderDiskFull);
        }
        // A compaction can free most of the snapshot's pages at once. They take no free space until the file grows.
        let growth = store
            .occupied_bytes()
            .saturating_sub(self.start.occupied_bytes);
        if log + pinned.min(growth) <= self.space_bytes {
            return Ok(());
        }
        // The snapshot had to be complete by now, and entries must arrive faster than they are written.
        Err(AbortReason::TooSlow {
            space: self.space_bytes,
            speed: self.meter.bytes_per_second(),
            needed: per_second(
                snapshot_bytes.max(written),
                now_ms.saturating_sub(self.start.ms),
            ),
        })
    }
}
