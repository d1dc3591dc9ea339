//! Decides how long Raft entries stay in the WAL and in memory, and lets both shrink when the load is low.
//!
//! The cache of Raft entries, the retained part of the WAL and the buffer pools have limits that suit a saturated member. If it
//! did not follow its load, any member would reach those limits sooner or later and stay there.

use super::CheckpointOptions;
use super::members::is_alone;
use super::snapshots::{Outgoing, PageFiles};
use super::storage::Storage;
use crate::NodeError;
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::wal::{Record, SnapshotPoint};
use reeve_raft::{PeerPhase, Raft};
use std::collections::VecDeque;

/// The interval between two releases of memory. Entries stay cached for at least this long, unless the cache is full.
const INTERVAL_MS: u64 = 1000;

/// If the WAL grew by less than this in an interval, the buffer pools are emptied.
const LIGHT_LOAD_BYTES: u64 = 1 << 20;

/// The WAL is small while it is at most the store's size divided by this. A small WAL retains entries that no member needs, and any
/// number that one does, because a snapshot would cost more.
const RETAINED_WAL_DIVISOR: u64 = 4;

/// A file backup copies the page file first and the WAL later. For this long, the WAL can still be replayed onto that copy.
const COPY_WINDOW_MS: u64 = 60_000;

/// How long Raft entries from before the last checkpoint are retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRetention {
    /// `keep_entries` entries are always retained.
    Fixed,
    /// Entries are retained while a member may need them: up to `keep_entries`, or more in a WAL that is small for its store.
    OnDemand,
}

/// The state of a node that follows its load.
#[derive(Debug)]
struct Load {
    retention: LogRetention,
    has_unreachable_peer: bool,
    next_release_ms: u64,
    /// The applied index and the bytes written to the WAL at the last release.
    applied_index: u64,
    wal_bytes: u64,
    /// The applied index of each checkpoint that was the newest during the last [`COPY_WINDOW_MS`], and when it was first seen.
    recent_checkpoints: VecDeque<(u64, u64)>,
}

impl Load {
    fn observe_checkpoint(&mut self, index: u64, now_ms: u64) {
        let recent = &mut self.recent_checkpoints;
        if recent.back().is_none_or(|(newest, _)| *newest != index) {
            recent.push_back((index, now_ms));
        }
        let is_old = |(_, since_ms): &(u64, u64)| now_ms >= since_ms + COPY_WINDOW_MS;
        while recent.get(1).is_some_and(is_old) {
            recent.pop_front();
        }
    }
}

#[derive(Debug)]
pub(super) struct Retention {
    options: CheckpointOptions,
    /// `None` unless the node follows its load.
    load: Option<Load>,
    /// The last checkpoint has not truncated the WAL, because that would have freed no segment.
    is_truncation_deferred: bool,
    /// The disk's free space at the last release of memory. A WAL that exceeds it retains nothing for lagging peers.
    free_bytes: u64,
}

impl Retention {
    pub(super) fn new(options: CheckpointOptions, load_retention: Option<LogRetention>) -> Self {
        let load = load_retention.map(|retention| Load {
            retention,
            has_unreachable_peer: false,
            next_release_ms: 0,
            applied_index: 0,
            wal_bytes: 0,
            recent_checkpoints: VecDeque::new(),
        });
        Retention {
            options,
            load,
            is_truncation_deferred: false,
            free_bytes: u64::MAX,
        }
    }

    pub(super) fn set_has_unreachable_peer(&mut self, has_unreachable_peer: bool) {
        if let Some(load) = &mut self.load {
            load.has_unreachable_peer = has_unreachable_peer;
        }
    }

    pub(super) fn follows_load(&self) -> bool {
        self.load.is_some()
    }

    pub(super) fn store_replaced(&mut self) {
        self.is_truncation_deferred = false;
    }

    /// Truncates the WAL behind a checkpoint that has ended. `is_timed` means that it was due only because of the time.
    pub(super) fn checkpoint_ended(
        &mut self,
        is_timed: bool,
        raft: &mut Raft,
        storage: &mut Storage,
        outgoing: &Outgoing,
    ) -> Result<(), NodeError> {
        // Frequent checkpoints alone should neither cost WAL writes nor make new members need a snapshot.
        self.is_truncation_deferred =
            is_timed && self.retains_on_demand() && !storage.has_old_segments();
        // The entries after the older checkpoint are kept in case the newer one is unreadable.
        let oldest = storage.store.oldest_checkpoint();
        if !self.is_truncation_deferred && oldest.applied_index > storage.wal.snapshot_point().index
        {
            storage.wal.append(Record::SnapshotPoint(SnapshotPoint {
                index: oldest.applied_index,
                term: oldest.applied_term,
                data: bytes::Bytes::new(),
            }))?;
            self.truncate_log(raft, storage, outgoing);
        }
        Ok(())
    }

    /// Truncates the entries that this member does not need and does not retain for its peers.
    pub(super) fn truncate_log(&self, raft: &mut Raft, storage: &mut Storage, outgoing: &Outgoing) {
        let (checkpoint, wal_bytes) =
            (storage.wal.snapshot_point().index, storage.wal.file_bytes());
        let keep_bytes = self.options.keep_bytes.min(self.free_bytes);
        let floor = if storage.is_disk_full() || wal_bytes > keep_bytes {
            checkpoint
        } else if is_alone(raft) {
            checkpoint.min(self.unneeded_by_copies(storage))
        } else {
            let for_peers = self.floor_for_peers(checkpoint, raft, storage);
            for_peers.min(self.unneeded_by_copies(storage))
        };
        let floor = floor.min(outgoing.min_needed_index().unwrap_or(u64::MAX));
        if floor >= storage.wal.first_index() {
            storage.wal.truncate_before(floor + 1);
            raft.compact(floor);
        }
    }

    /// Sizes the WAL for the load, and periodically releases what the load no longer needs.
    pub(super) fn adapt_to_load(
        &mut self,
        raft: &mut Raft,
        storage: &mut Storage,
        outgoing: &Outgoing,
        files: &dyn PageFiles,
        is_page_file_idle: bool,
        now_ms: u64,
    ) -> Result<(), NodeError> {
        storage.wal.follow_load(now_ms);
        let Some(load) = (self.load.as_mut()).filter(|load| now_ms >= load.next_release_ms) else {
            return Ok(());
        };
        let applied_index = raft.applied_index();
        let wal_bytes = storage.wal.statistics().blocks * BLOCK_BYTES as u64;
        load.next_release_ms = now_ms + INTERVAL_MS;
        load.observe_checkpoint(storage.store.newest_checkpoint().applied_index, now_ms);
        let applied_before = std::mem::replace(&mut load.applied_index, applied_index);
        let written = wal_bytes - std::mem::replace(&mut load.wal_bytes, wal_bytes);
        // A peer that is not being replicated to may be down for long. Its entries are read from the WAL.
        let peers = raft.peers();
        let replicating = peers.filter(|peer| peer.phase == PeerPhase::Replicate);
        let unneeded = replicating.fold(applied_before, |index, peer| index.min(peer.matched));
        raft.evict_through(unneeded);
        storage.wal.evict_through(unneeded);
        if written < LIGHT_LOAD_BYTES {
            storage.wal.release_buffers();
            storage.store.release_buffers();
        }
        let retains_for_peers = storage.has_old_segments() && !is_alone(raft);
        let free_bytes = retains_for_peers.then(|| files.free_bytes());
        self.free_bytes = free_bytes.flatten().unwrap_or(u64::MAX);
        // A peer may have caught up, or the WAL may have left an oversized segment.
        if storage.has_old_segments() && is_page_file_idle {
            if self.is_truncation_deferred {
                self.checkpoint_ended(false, raft, storage, outgoing)?;
            }
            self.truncate_log(raft, storage, outgoing);
        }
        Ok(())
    }

    /// Whether entries are retained only while a member may need them.
    fn retains_on_demand(&self) -> bool {
        (self.load.as_ref()).is_some_and(|load| load.retention == LogRetention::OnDemand)
    }

    /// The index up to which no recent copy of the page file needs entries. Copies are considered only while the WAL is small.
    fn unneeded_by_copies(&self, storage: &Storage) -> u64 {
        let is_small = storage.wal.file_bytes() <= self.options.log_bytes;
        let load = self.load.as_ref();
        let load = load.filter(|_| is_small && self.retains_on_demand());
        let oldest = load.and_then(|load| load.recent_checkpoints.front());
        oldest.map_or(u64::MAX, |(index, _)| *index)
    }

    /// The index up to which entries are not retained for other members.
    fn floor_for_peers(&self, checkpoint: u64, raft: &Raft, storage: &Storage) -> u64 {
        let retained_after = checkpoint.saturating_sub(self.options.keep_entries);
        let is_small =
            storage.wal.file_bytes() <= storage.store.used_bytes() / RETAINED_WAL_DIVISOR;

        if !self.retains_on_demand() || !storage.has_old_segments() {
            retained_after
        } else if is_small {
            retained_after.min(self.unneeded_by_peers(raft))
        } else {
            (self.unneeded_by_peers(raft)).clamp(retained_after, checkpoint)
        }
    }

    /// The index up to which no other member needs entries; 0 if one may need all.
    fn unneeded_by_peers(&self, raft: &Raft) -> u64 {
        if raft.is_leader() {
            let matched = raft.peers().map(|peer| peer.matched);
            return matched.min().unwrap_or(u64::MAX);
        }
        let has_unreachable_peer =
            (self.load.as_ref()).is_some_and(|load| load.has_unreachable_peer);
        if has_unreachable_peer || raft.leader().is_none() {
            0
        } else {
            u64::MAX
        }
    }
}
