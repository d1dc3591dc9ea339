//! The member's data, which the components of the node get as an argument.

use super::Turn;
use super::space_usage::counted_bytes;
use super::sweep_debt::SweepDebt;
use crate::apply::Pipeline;
use crate::phrases::DISK_FULL;
use crate::prefetch::Prefetcher;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::{HistoryLedger, State};
use reeve_engine::wal::{Space, Wal};

/// The WAL, the store, and the pipeline that applies the entries of the one to the other.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(super) wal: Wal,
    pub(super) store: Store,
    pub(super) pipeline: Pipeline,
    pub(super) prefetcher: Prefetcher,
    pub(super) sweep_debt: SweepDebt,
    /// The last index of the WAL at startup.
    recovered_index: u64,
    is_disk_full: bool,
}

impl Storage {
    pub(super) fn new(wal: Wal, store: Store, pipeline: Pipeline) -> Self {
        Storage {
            recovered_index: wal.last_index(),
            wal,
            store,
            pipeline,
            prefetcher: Prefetcher::default(),
            sweep_debt: SweepDebt::default(),
            is_disk_full: false,
        }
    }

    /// The replicated state, including entries that are applied but not yet published.
    pub(super) fn state(&self) -> State {
        self.pipeline.applier().state()
    }

    pub(super) fn ledger(&self) -> &HistoryLedger {
        self.pipeline.applier().ledger()
    }

    /// The bytes in use as the quota and the reports count them: without those that no compaction can free before the next write.
    pub(super) fn reported_bytes(&self) -> u64 {
        let used = self.store.used_bytes();
        // The tombstones' size is an estimate.
        used - (self.ledger().tombstone_bytes()).min(counted_bytes(used))
    }

    /// Whether the applied index is below the last index that the WAL had at startup.
    pub(super) fn is_replaying(&self) -> bool {
        self.state().applied_index < self.recovered_index
    }

    /// Whether readers see all changes, and no entry is partly applied.
    pub(super) fn is_published(&self) -> bool {
        !self.pipeline.is_dirty() && !self.pipeline.is_inside_entry()
    }

    /// The number of entries applied since the newest checkpoint.
    pub(super) fn entries_since_checkpoint(&self) -> u64 {
        self.state().applied_index - self.store.newest_checkpoint().applied_index
    }

    /// Whether anything has changed since the last checkpoint started.
    pub(super) fn has_changed_since_checkpoint(&self) -> bool {
        self.store.dirty_bytes() > 0 || self.entries_since_checkpoint() > 0
    }

    /// Whether truncating the WAL could free a file.
    pub(super) fn has_old_segments(&self) -> bool {
        self.wal.statistics().segments > 1
    }

    /// Whether the current segment belongs to an elastic WAL and does not have the full length.
    pub(super) fn is_segment_short(&self) -> bool {
        self.wal.is_elastic() && self.wal.segment_space().segment < self.wal.longest_segment_bytes()
    }

    /// Whether an allocation for the WAL or the page file has failed, and none has succeeded since. Changes at most once per turn.
    pub(super) fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// Tracks and logs whether the disk is full.
    pub(super) fn update_disk_full(&mut self, is_page_file_full: bool, turn: &mut Turn) {
        // The disk counts as full until a retried allocation succeeds.
        let is_full = is_page_file_full
            || match self.wal.space() {
                Space::Full => true,
                Space::Preparing => self.is_disk_full,
                Space::Ready => false,
            };
        if is_full && !self.is_disk_full {
            turn.warn(format!(
                "{DISK_FULL}: writes that grow the store are rejected; free space on its \
                 file system, or delete keys and compact"
            ));
        } else if !is_full && self.is_disk_full {
            turn.info("the disk has free space again".to_owned());
        }
        self.is_disk_full = is_full;
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;
    use crate::{CheckpointOptions, LeaseCheckpointOptions, NodeOptions, Planted, SnapshotOptions};
    use reeve_engine::apply::Applier;
    use reeve_engine::btree::StoreOptions;
    use reeve_engine::disk::{Disk, FileHandle};
    use reeve_engine::members::MemberTable;
    use reeve_engine::pages::create_page_file;
    use reeve_engine::wal::{Identity, WalOptions};
    use reeve_simulated_disk::{SimulatedDevice, SimulatedSource};
    use std::path::Path;

    pub(crate) fn options() -> NodeOptions {
        NodeOptions {
            member_id: 1,
            founders: Vec::new(),
            force_new_cluster: false,
            format: 1,
            election_ticks: 10,
            election_ms: 1000,
            pre_vote: true,
            minimum_lease_ttl: 1,
            lease_retry_ms: 3000,
            append_bytes: 1 << 20,
            log_cache_bytes: 1 << 20,
            apply_bytes: 1 << 20,
            recovered_bytes: 1 << 20,
            request_nonce: 1,
            seed: 1,
            incarnation: 1,
            checkpoints: CheckpointOptions::default(),
            large_store_keys: u64::MAX,
            snapshots: SnapshotOptions::default(),
            comparison_ticks: 0,
            auto_compaction: None,
            lease_checkpoints: LeaseCheckpointOptions::default(),
            load_retention: None,
            leader_rank: 0,
            detects_iops_limit: true,
            planted: Planted::default(),
        }
    }

    /// An empty WAL and store on a simulated disk, and the store's file.
    pub(crate) fn empty() -> (Storage, FileHandle, impl Disk) {
        let (device, pages) = (SimulatedDevice::new(), Path::new("/pages"));
        let mut disk = device.attach();
        let identity = Identity {
            cluster_id: 1,
            member_id: 1,
        };
        let sizes = WalOptions {
            segment_bytes: 64 << 10,
            ..WalOptions::new(identity)
        };
        let wal = Wal::open(&mut disk, Path::new("/wal"), sizes).unwrap().wal;
        create_page_file(&mut disk, pages, [1, 1]).unwrap();
        let source = Box::new(SimulatedSource::new(&device, pages.into(), 64 << 20).unwrap());
        let opened =
            Store::open(&mut disk, pages, source, &StoreOptions::default(), |_| true).unwrap();
        let applier = Applier::open(&opened.store).unwrap();
        let pipeline = Pipeline::new(applier, MemberTable::default(), &options()).unwrap();
        (Storage::new(wal, opened.store, pipeline), opened.file, disk)
    }
}
