//! The metrics that a member reports to its peers.

/// The counter of requests.
pub const REQUESTS_STARTED: &str = "grpc_server_started_total";
/// The histogram of request latency.
pub const LATENCY: &str = "etcd_server_request_duration_seconds";
/// The histogram of WAL fsync latency.
pub const FSYNC: &str = "etcd_disk_wal_fsync_duration_seconds";
/// The number of keys.
pub const KEYS: &str = "etcd_debugging_mvcc_keys_total";
/// The metric whose label is Reeve's version.
pub const REEVE_VERSION: &str = "reeve_version";
/// The metric whose label is the commit.
pub const REEVE_COMMIT: &str = "reeve_commit";
/// Whether each peer is connected.
pub(crate) const ACTIVE_PEERS: &str = "etcd_network_active_peers";
/// The WAL fsyncs of the last minute, by a duration that they have exceeded.
pub const RECENT_FSYNCS: &str = "reeve_recent_wal_fsyncs";
/// The leader changes of the last minute.
pub const RECENT_LEADER_CHANGES: &str = "reeve_recent_leader_changes";
/// The median round-trip time to each peer in the last minute.
pub const RECENT_ROUND_TRIP: &str = "reeve_recent_peer_round_trip_seconds";
/// How often each peer has become unreachable in the last minute.
pub const RECENT_DISCONNECTIONS: &str = "reeve_recent_peer_disconnections";
/// The watch streams that lag because of their clients.
pub const LAGGING_STREAMS: &str = "reeve_lagging_watch_streams";
/// Those of them that belong to a continuous backup.
pub const LAGGING_BACKUPS: &str = "reeve_backup_lagging_watch_streams";
/// When a compaction last overtook a watcher.
pub const WATCHER_OVERTAKEN: &str = "reeve_watcher_overtaken_timestamp_seconds";
/// When a compaction last overtook a continuous backup.
pub const BACKUP_OVERTAKEN: &str = "reeve_backup_overtaken_timestamp_seconds";
/// The revision of the store.
pub(crate) const REVISION: &str = "etcd_debugging_mvcc_current_revision";
/// The revision of the last compaction.
pub(crate) const COMPACTED_REVISION: &str = "etcd_debugging_mvcc_compact_revision";
/// The size of the current keys.
pub const CURRENT_BYTES: &str = "reeve_space_current_bytes";
/// The size of the history.
pub const HISTORY_BYTES: &str = "reeve_space_history_bytes";
/// The size of the compacted history that is still stored.
pub const RECLAIMABLE_BYTES: &str = "reeve_space_reclaimable_bytes";
/// How far back the history reaches.
pub const HISTORY_AGE: &str = "reeve_space_history_age_seconds";
/// The rate at which writes take space.
pub const GROWTH: &str = "reeve_space_growth_bytes_per_second";
/// The history that the retention keeps at that rate.
pub const RETAINED_BYTES: &str = "reeve_space_retained_history_bytes";
/// The time until the store is full at that rate.
pub const UNTIL_FULL: &str = "reeve_space_until_full_seconds";
/// The value and the source of each setting.
pub const SETTINGS: &str = "reeve_setting_info";
/// The flags that a setting overrides.
pub const OVERRIDDEN_FLAGS: &str = "reeve_setting_overridden_flag_info";
/// Whether the member has raised a NOSPACE alarm that clears by itself.
pub const OUT_OF_SPACE: &str = "reeve_server_out_of_space";

/// Filters a Reeve member's metrics down to the lines that the console, the findings and `reeve rebuild` use.
#[must_use]
pub fn needed_metrics(text: &str) -> String {
    const NAMES: &[&str] = &[
        REQUESTS_STARTED,
        LATENCY,
        FSYNC,
        KEYS,
        REEVE_VERSION,
        REEVE_COMMIT,
        "etcd_server_leader_changes_seen_total",
        ACTIVE_PEERS,
        RECENT_FSYNCS,
        RECENT_LEADER_CHANGES,
        RECENT_ROUND_TRIP,
        RECENT_DISCONNECTIONS,
        LAGGING_STREAMS,
        OUT_OF_SPACE,
        WATCHER_OVERTAKEN,
        REVISION,
        COMPACTED_REVISION,
        "reeve_backup_",
        "reeve_setting_",
        "reeve_space_",
        "reeve_server_stalled",
        crate::ORIGIN_METRIC,
        "process_start_time_seconds",
        "reeve_v2_unprotected_keys",
    ];
    let is_needed = |line: &&str| {
        NAMES
            .iter()
            .chain(&crate::CATCH_UP_METRICS)
            .chain(&crate::paging::METRICS)
            .chain(&crate::ranks::METRICS)
            .chain(&[crate::MAX_LEARNERS_METRIC, crate::limits::COUNT_METRIC])
            .any(|name| line.starts_with(name))
            || crate::prefix_quotas::nearly_full(line).next().is_some()
    };
    text.split_inclusive('\n').filter(is_needed).collect()
}
