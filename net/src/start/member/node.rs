//! From what the disk holds to a node, before anything is served.

use super::warm_up::warm_up;
use super::{Member, Shared, random};
use crate::bootstrap::command_format;
use crate::log::Shown;
use crate::metrics::TimedDisk;
use crate::sequencer::Pager;
use crate::storage::{
    CLUSTER_LOG_CACHE_BYTES, LOG_CACHE_BYTES, MappedPageFiles, StorageError, changed_page_bytes,
    describe_log, describe_node, mark_as_used, open_storage, padding_bytes, recovered_bytes,
};
use reeve_engine::wal::{Identity, Notice};
use reeve_node::{
    CheckpointOptions, Node, NodeError, NodeOptions, Planted, SnapshotOptions, Started,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Bytes of committed entries that a member may have waiting in memory to be applied.
const ENTRIES_BYTES: u64 = 64 << 20;

/// Bytes of pages written in a millisecond while clients write.
const PAGES_PACE: u64 = 64 << 10;

/// Threads that bring pages in from the disk. They mostly wait, and disks do many reads at once in the time of one.
const PAGE_HELPERS: usize = 8;

/// From so many keys on, what puts change of them is kept apart: their rows then take more than what changes in memory
/// between two checkpoints.
const LARGE_STORE_KEYS: u64 = 1 << 18;

/// How often the leader compares the states of the members, unless it is told otherwise.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(5);

/// Logs what was found when the log was opened.
fn tell(notice: &Notice) {
    match notice {
        // Any stop may leave one.
        Notice::RemovedSpare { .. } => crate::info!(notice.to_string()),
        _ => crate::warn!(notice.to_string()),
    }
}

impl Member {
    /// Reads the log and the page file, and puts a node together. Blocks; nothing is served yet.
    pub(super) fn start_node(&self) -> Result<(Started<TimedDisk>, Shared), String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let identity = Identity {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
        };
        let cache_bytes = self.log_cache_bytes();
        let storage = open_storage(
            self.config.io.access(),
            &self.pages,
            &self.write_ahead_log,
            &self.locks,
            identity,
            cache_bytes,
        );
        let mut storage = storage.map_err(|error| match error {
            StorageError::Log(error) => describe_log(&error),
            error => text(&error),
        })?;
        // From here on others may be promised something under this id: without its log it must not be taken up again.
        match self.bootstrap.note_begun(self.directory()) {
            Err(error) if storage.log.created => return Err(text(&error)),
            // A directory of an early release, which had no such note, on a full disk perhaps.
            Err(error) => crate::warn!("cannot note that there is a log", "error" => Shown(error)),
            Ok(()) => {}
        }
        storage.log.notices.iter().for_each(tell);
        if let Some(error) = &storage.store.passed_over {
            crate::warn!(
                "one meta page of the page file cannot be read, as after a crash; going on from the other",
                "path" => self.pages.display().to_string(),
                "error" => error.to_string(),
            );
        }
        self.decide_to_stand_alone(&mut storage)?;
        let store = &storage.store.store;
        let stored = self.hash_stored(&storage.store)?;
        let space = Arc::clone(store.space());
        let pager = Pager::start(&space, PAGE_HELPERS).map_err(|error| text(&error))?;
        let way = |_| Some((store.reader(), pager.clone()));
        let ways = self.to_reactors.iter().map(way).collect();
        let options = NodeOptions {
            force_new_cluster: self.stands_alone.load(Ordering::Acquire),
            ..self.node_options()
        };
        let is_new = storage.log.created;
        let started = Node::start(
            options,
            storage.disk,
            storage.log,
            storage.store,
            Box::new(MappedPageFiles {
                pages: self.pages.clone(),
            }),
        );
        let mut started = started.map_err(|error| match error {
            NodeError::Damage(damage) => text(&StorageError::Damaged {
                path: self.pages.clone(),
                damage,
            }),
            error => describe_node(&error, &self.pages),
        })?;
        let (members, format) = (started.node.member_records(), started.node.agreed_format());
        mark_as_used(self.directory(), is_new, members.members.len() != 1, format);
        warm_up(&mut started);
        if let Some(stored) = stored {
            self.check_with_peers(&started.node, &stored)?;
        }
        if self.is_worth_a_defragmentation(&started.node.status()) {
            started.node.defragment();
        }
        Ok((started, Shared { ways }))
    }

    /// Whether as much of the page file is free as `--bootstrap-defrag-threshold-megabytes` says.
    fn is_worth_a_defragmentation(&self, status: &reeve_node::Status) -> bool {
        let free = status.file_bytes.saturating_sub(status.used_bytes);
        let least = self.config.bootstrap_defrag_threshold_megabytes;
        least > 0 && free >> 20 >= least
    }

    pub(super) fn node_options(&self) -> NodeOptions {
        let config = &self.config;
        let ticks = config.election_timeout / config.heartbeat_interval.max(1);
        let checkpoints =
            CheckpointOptions::for_dirty_bytes(changed_page_bytes(config.checkpoint_bytes));
        NodeOptions {
            member_id: self.identity.member,
            founders: self.bootstrap.founders.clone(),
            force_new_cluster: false,
            format: command_format(),
            election_ticks: u32::try_from(ticks).unwrap_or(u32::MAX).max(2),
            election_ms: config.election_timeout,
            pre_vote: config.pre_vote,
            minimum_lease_ttl: self.settings.minimum_lease_ttl,
            lease_retry_ms: self.settings.patience.as_millis() as u64,
            append_bytes: 1 << 20,
            log_cache_bytes: self.log_cache_bytes(),
            apply_bytes: ENTRIES_BYTES,
            recovered_bytes: recovered_bytes(),
            request_nonce: self.identity.request_nonce,
            seed: random(),
            incarnation: random(),
            checkpoints: CheckpointOptions {
                entries: config.snapshot_count,
                keep_entries: config.snapshot_catchup_entries,
                pace: PAGES_PACE,
                padding_bytes: padding_bytes(&self.write_ahead_log, checkpoints.log_bytes),
                ..checkpoints
            },
            large_store_keys: LARGE_STORE_KEYS,
            snapshots: SnapshotOptions::for_ticks_of(config.heartbeat_interval),
            comparison_ticks: self.comparison_ticks(),
            // It was checked when it was read.
            auto_compaction: config.auto_compaction().unwrap_or_default(),
            planted: Planted::default(),
        }
    }

    /// Heartbeats between two comparisons of the members' states: as `--corrupt-check-time` says, or every five seconds; and
    /// with the feature gate CompactHashCheck at least as often as that one says.
    fn comparison_ticks(&self) -> u64 {
        let config = &self.config;
        let mut interval = match config.corrupt_check_time {
            Duration::ZERO => COMPARISON_INTERVAL,
            interval => interval,
        };
        if config.feature_gates.compact_hash_check() {
            interval = interval.min(config.compact_hash_check_time);
        }
        let ticks = interval.as_millis() / u128::from(self.config.heartbeat_interval.max(1));
        u64::try_from(ticks).unwrap_or(u64::MAX).max(1)
    }

    /// A member with peers keeps more of its log in memory, for those that lag a little.
    fn log_cache_bytes(&self) -> usize {
        match self.bootstrap.founders.len() {
            1 => LOG_CACHE_BYTES,
            _ => CLUSTER_LOG_CACHE_BYTES,
        }
    }
}
