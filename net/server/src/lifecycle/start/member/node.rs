//! Recovers the node from disk at startup.

use super::replay_prefetch::prefetch_for_replay;
use super::{Member, random};
use crate::lifecycle::bootstrap::{command_format, is_copy, is_first_start_here, record_origin};
use crate::metrics::TimedDisk;
use crate::replica::pager::Pager;
use crate::replica::storage::{
    CLUSTER_LOG_CACHE_BYTES, ClusterHistory, FatalError, LOG_CACHE_BYTES, Storage, StorageError,
    allow_downgrade, dirty_page_bytes, fit_checkpoints, memory_limit, open_storage, padding_bytes,
    recovered_bytes,
};
use crate::runtime::log::DisplayValue;
use crate::runtime::simulation;
use reeve_engine::origin::LogOrigin;
use reeve_engine::wal::{Identity, Notice};
use reeve_node::{
    CheckpointOptions, LeaseCheckpointOptions, Node, NodeError, NodeOptions, Planted,
    SnapshotOptions, Started,
};
use std::sync::Arc;
use std::time::Duration;

/// The maximum size of committed entries that wait in memory to be applied.
const ENTRIES_BYTES: u64 = 64 << 20;

/// The rate at which checkpoints write pages while clients are writing, in bytes per millisecond.
const CHECKPOINT_BYTES_PER_MS: u64 = 64 << 10;

/// The number of threads with which each lane of the page loader starts.
const PAGE_LOADER_THREADS: usize = 1;

/// A store with at least this many keys keeps key metadata in a separate tree. At that size, the `keys` tree no longer fits
/// within the dirty-page limit.
const LARGE_STORE_KEYS: u64 = 1 << 18;

/// The default interval of the leader's corruption check.
const CORRUPTION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A node that has started, and that no sequencer drives yet.
pub(super) struct Recovered {
    pub(super) started: Started<TimedDisk>,
    pub(super) pager: Pager,
    pub(super) kind: StartKind,
}

/// What the recovery has found out about this start. The member records it once it has a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StartKind {
    /// `--force-new-cluster` takes effect.
    pub(super) forces_new_cluster: bool,
    /// This single member starts on a copy of its files. They count as a copy until the new cluster identity is committed.
    pub(super) is_copy: bool,
    /// This founder must wait for former peers before it serves.
    pub(super) is_unconfirmed: bool,
    /// The revision of restored data whose jump is pending.
    pub(super) revision_before_jump: Option<i64>,
}

/// Logs a notice from WAL recovery.
fn log_notice(notice: &Notice) {
    match notice {
        // Any shutdown can leave a spare segment behind.
        Notice::RemovedSpare { .. } => crate::info!(notice.to_string()),
        _ => crate::warn!(notice.to_string()),
    }
}

fn warn_if_unverified(origin: Option<LogOrigin>) {
    if origin.is_some_and(LogOrigin::is_unverified) {
        crate::warn!(
            "an earlier release has restored this data, so it cannot be compared with the other members' before they \
             replicate. Restore with the reeveutl of this release"
        );
    }
}

/// Logs etcd's line, from which log analyzers count restarts.
fn log_start(identity: Identity, log: &reeve_engine::wal::Recovered) {
    let cluster = format!("{:x}", identity.cluster_id);
    let member = format!("{:x}", identity.member_id);
    if log.created {
        crate::info!("starting local member", "local-member-id" => member, "cluster-id" => cluster);
    } else {
        crate::info!(
            "restarting local member",
            "cluster-id" => cluster,
            "local-member-id" => member,
            "commit-index" => log.wal.hard_state().commit,
        );
    }
}

impl Member {
    /// Opens the WAL and the page file, and starts the node. Blocks, which is fine because nothing is served yet.
    pub(super) fn start_node(&self) -> Result<Recovered, FatalError> {
        let identity = Identity {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
        };
        let mut options = self.node_options();
        let mut storage = self.open_storage(identity, &mut options)?;

        self.record_wal(storage.log.created)?;
        storage.log.notices.iter().for_each(log_notice);
        self.warn_of_unreadable_meta_page(&storage.store);

        // These steps read the WAL and the store as they were found, before the node takes them over.
        let forces_new_cluster = self.decide_force_new_cluster(&mut storage)?;
        if is_first_start_here(self.directory()) {
            let (wal, store) = (&mut storage.log.wal, &storage.store.store);
            reeve_node::reset_copied_checkpoints(wal, store, &mut storage.disk)
                .map_err(|error| self.node_failure(error))?;
        }
        let store = &storage.store.store;
        let stored = self.hash_stored(&storage.store)?;
        let pager = Pager::start(store.space(), PAGE_LOADER_THREADS).map_err(FatalError::other)?;

        options.force_new_cluster = forces_new_cluster;
        log_start(identity, &storage.log);
        let started = Node::start(
            options,
            storage.disk,
            storage.log,
            storage.store,
            storage.page_files,
        );
        let mut started = started.map_err(|error| self.node_failure(error))?;

        self.allow_downgrade(&started)?;
        let is_copy = self.detect_copy(&mut started.node);
        warn_if_unverified(started.node.origin());
        let response_limit = crate::runtime::budget::budget().write_response_limit();
        started.node.limit_responses(response_limit);

        if let Some(host) = simulation::host() {
            // A simulated process has no threads.
            host.store_opened(started.node.reader());
        } else {
            (self.published.journal).open_file(self.directory(), &mut started.node);
            prefetch_for_replay(&mut started);
        }
        if let Some(stored) = stored {
            self.check_with_peers(&started.node, &stored)?;
        }
        if self.needs_defragmentation(&started.node.status()) {
            started.node.defragment();
        }

        let node = &started.node;
        let kind = StartKind {
            forces_new_cluster,
            is_copy,
            is_unconfirmed: self.is_unconfirmed(),
            revision_before_jump: node.is_jump_pending().then(|| node.state().revision),
        };
        Ok(Recovered {
            started,
            pager,
            kind,
        })
    }

    /// The simulator opens the files of its own disk, and scales `options` down.
    fn open_storage(
        &self,
        identity: Identity,
        options: &mut NodeOptions,
    ) -> Result<Storage, FatalError> {
        #[cfg(feature = "simulation")]
        if let Some(host) = simulation::host() {
            let opened = host.open_storage(identity, options)?;
            return Ok(Storage {
                disk: TimedDisk::new(simulation::AnyDisk::Simulated(opened.disk)),
                log: opened.log,
                store: opened.store,
                page_files: opened.page_files,
            });
        }
        let cache_bytes = options.log_cache_bytes;
        let opened = open_storage(&self.config, &self.files, identity, cache_bytes);
        Ok(opened?)
    }

    fn node_failure(&self, error: NodeError) -> FatalError {
        match error {
            NodeError::Damage(damage) => FatalError::from(StorageError::Damaged {
                path: self.files.pages(),
                damage,
            }),
            error => FatalError::of_node(&error, &self.files.pages()),
        }
    }

    /// From here on the member may vote and acknowledge entries, so its ID must never be reused without this WAL.
    fn record_wal(&self, is_new: bool) -> Result<(), FatalError> {
        match self.bootstrap.mark_wal_created(self.directory()) {
            Err(error) if is_new => return Err(FatalError::other(error)),
            // This is probably a data directory from an early release, which had no bootstrap record, and the disk is too full to
            // add one.
            Err(error) => {
                crate::warn!("failed to update the bootstrap record", "error" => DisplayValue(error))
            }
            Ok(()) => {}
        }
        Ok(())
    }

    fn has_peers(&self, node: &Node<TimedDisk>) -> bool {
        match node.member_records().members.len() {
            // There has been no checkpoint yet.
            0 => self.bootstrap.founders.len() != 1,
            members => members > 1,
        }
    }

    /// A copy of a single member is a whole cluster, whose backups must not pass for those of the original. Returns whether
    /// this is such a copy.
    fn detect_copy(&self, node: &mut Node<TimedDisk>) -> bool {
        let member = self.directory();
        if !is_first_start_here(member) {
            return false;
        }

        let is_single = !self.has_peers(node);
        if is_single {
            node.renew_cluster_identity();
        }
        let is_copy = is_single && is_copy(member);
        if !is_copy {
            record_origin(member);
        }
        is_copy
    }

    fn allow_downgrade(&self, started: &Started<TimedDisk>) -> Result<(), FatalError> {
        let node = &started.node;
        let cluster = ClusterHistory {
            has_peers: self.has_peers(node),
            agreed_format: node.agreed_format(),
            later_commands: &started.commands_to_apply,
        };
        let published = Arc::downgrade(&self.published);
        let current_format = move || Some(published.upgrade()?.agreed_format());
        allow_downgrade(&self.files, cluster, current_format)
    }

    fn warn_of_unreadable_meta_page(&self, store: &reeve_engine::btree::OpenedStore) {
        if let Some(error) = &store.passed_over {
            crate::warn!(
                "one meta page of the page file is unreadable, which is expected after a crash; using the other one",
                "path" => self.files.pages().display().to_string(),
                "error" => error.to_string(),
            );
        }
    }

    /// Whether the free space in the page file reaches `--bootstrap-defrag-threshold-megabytes`. Logs if the flag is set but the
    /// threshold is not reached.
    fn needs_defragmentation(&self, status: &reeve_node::Status) -> bool {
        let free = status.file_bytes.saturating_sub(status.used_bytes);
        let threshold = self.config.storage.bootstrap_defrag_threshold_megabytes;
        if free >> 20 < threshold {
            crate::info!(
                "Skipping defragmentation",
                "free-bytes" => free,
                "bootstrap-defrag-threshold-megabytes" => threshold,
            );
            return false;
        }
        threshold > 0
    }

    pub(super) fn node_options(&self) -> NodeOptions {
        let config = &self.config;
        let ticks = config.raft.election_timeout / config.raft.heartbeat_interval.max(1);
        let checkpoints =
            CheckpointOptions::for_dirty_bytes(dirty_page_bytes(config.storage.checkpoint_bytes));
        let checkpoints = fit_checkpoints(checkpoints, self.files.write_ahead_log());
        NodeOptions {
            member_id: self.identity.member,
            founders: self.bootstrap.founders.clone(),
            force_new_cluster: false,
            format: command_format(),
            election_ticks: u32::try_from(ticks).unwrap_or(u32::MAX).max(2),
            election_ms: config.raft.election_timeout,
            pre_vote: config.raft.pre_vote,
            minimum_lease_ttl: self.settings.minimum_lease_ttl,
            lease_retry_ms: self.settings.timeout.as_millis() as u64,
            append_bytes: 1 << 20,
            log_cache_bytes: self.log_cache_bytes(),
            apply_bytes: ENTRIES_BYTES,
            recovered_bytes: recovered_bytes(),
            request_nonce: self.identity.request_nonce,
            seed: random(),
            incarnation: random(),
            checkpoints: CheckpointOptions {
                entries: config.raft.snapshot_count,
                entries_limit: config.strict_snapshot_count(),
                keep_entries: config.raft.snapshot_catchup_entries,
                pace: CHECKPOINT_BYTES_PER_MS,
                padding_bytes: padding_bytes(self.files.write_ahead_log(), checkpoints.log_bytes),
                ..checkpoints
            },
            large_store_keys: LARGE_STORE_KEYS,
            snapshots: SnapshotOptions::for_tick_ms(config.raft.heartbeat_interval)
                .with_memory(memory_limit()),
            comparison_ticks: self.corruption_check_ticks(),
            // The auto-compaction flags were validated when the configuration was loaded.
            auto_compaction: config.auto_compaction().unwrap_or_default(),
            lease_checkpoints: LeaseCheckpointOptions {
                is_enabled: config.member.feature_gates.lease_checkpoint(),
                ..LeaseCheckpointOptions::default()
            },
            load_retention: Some(config.log_retention()),
            leader_rank: config.raft.leader_rank,
            detects_iops_limit: config.storage.detect_iops_limit,
            planted: Planted::default(),
        }
    }

    /// The interval of the corruption check, in heartbeats: `--corrupt-check-time`, or five seconds by default. With the
    /// CompactHashCheck feature gate, it is at most `--compact-hash-check-time`.
    fn corruption_check_ticks(&self) -> u64 {
        let config = &self.config;
        let mut interval = match config.recovery.corrupt_check_time {
            Duration::ZERO => CORRUPTION_CHECK_INTERVAL,
            interval => interval,
        };
        if config.member.feature_gates.compact_hash_check() {
            interval = interval.min(config.recovery.compact_hash_check_time);
        }
        let ticks = interval.as_millis() / u128::from(self.config.raft.heartbeat_interval.max(1));
        u64::try_from(ticks).unwrap_or(u64::MAX).max(1)
    }

    /// The size of the in-memory cache of Raft entries. It is larger on a member with peers, to serve followers that lag slightly.
    fn log_cache_bytes(&self) -> usize {
        match self.bootstrap.founders.len() {
            1 => LOG_CACHE_BYTES,
            _ => CLUSTER_LOG_CACHE_BYTES,
        }
    }
}
