//! The tables of counters, gauges and histograms, one line per metric.

use std::time::Duration;

/// Exponential bucket bounds of a histogram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) first: f64,
    pub(crate) factor: f64,
    pub(crate) count: usize,
}

impl Bounds {
    /// All upper bounds, in ascending order.
    pub(super) fn all(&self) -> Vec<f64> {
        let next = |bound: &f64| Some(bound * self.factor);
        std::iter::successors(Some(self.first), next)
            .take(self.count)
            .collect()
    }

    /// The index of the bucket for a duration; `count` for the `+Inf` bucket.
    pub(super) fn bucket(&self, took: Duration) -> usize {
        let (mut index, mut bound, seconds) = (0, self.first, took.as_secs_f64());
        while index < self.count && seconds > bound {
            index += 1;
            bound *= self.factor;
        }
        index
    }
}

const fn bounds(first: f64, count: usize) -> Bounds {
    let factor = 2.0;
    Bounds {
        first,
        factor,
        count,
    }
}

/// Scales a duration for a histogram whose unit is milliseconds, because histograms record seconds.
pub(crate) fn milliseconds(took: Duration) -> Duration {
    took.saturating_mul(1000)
}

/// Defines an enum of metrics, and the table that its variants index.
macro_rules! table {
    ($(#[$doc:meta])* $name:ident, $table:ident: $row:ty { $($entry:ident => $value:expr,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $(#[doc = stringify!($entry)] $entry,)*
        }

        pub(super) const $table: &[$row] = &[$($value,)*];
    };
}

table! {
    /// Counters: name and help text.
    Count, COUNTS: (&'static str, &'static str) {
        LearnerPromotions => ("etcd_server_learner_promote_successes", "Learner promotions that succeeded on this member."),
        LeaderChanges => ("etcd_server_leader_changes_seen_total", "Leader changes seen by this member."),
        ProposalsFailed => ("etcd_server_proposals_failed_total", "Proposals that failed."),
        SlowApplies => ("etcd_server_slow_apply_total", "Reads and applies that took longer than --warning-apply-duration."),
        HeartbeatsFailed => ("etcd_server_heartbeat_send_failures_total", "Leader heartbeats that could not be sent."),
        SlowReadIndexes => ("etcd_server_slow_read_indexes_total", "ReadIndex requests that took longer than 500 ms."),
        ReadIndexesFailed => ("etcd_server_read_indexes_failed_total", "ReadIndex requests that failed."),
        HealthSuccesses => ("etcd_server_health_success", "Successful /health checks."),
        HealthFailures => ("etcd_server_health_failures", "Failed /health checks."),
        Puts => ("etcd_mvcc_put_total", "Puts received by this member, including those in transactions."),
        Deletes => ("etcd_mvcc_delete_total", "Deletes received by this member, including those in transactions."),
        Ranges => ("etcd_mvcc_range_total", "Ranges and compares received by this member, including those in transactions."),
        Txns => ("etcd_mvcc_txn_total", "Transactions received by this member."),
        ClientSentBytes => ("etcd_network_client_grpc_sent_bytes_total", "Message bytes sent to gRPC clients."),
        ClientReceivedBytes => ("etcd_network_client_grpc_received_bytes_total", "Message bytes received from gRPC clients."),
        LeasesGranted => ("etcd_debugging_lease_granted_total", "Leases that were granted."),
        LeasesRevoked => ("etcd_debugging_lease_revoked_total", "Leases that were revoked or expired."),
        LeasesExpired => ("etcd_debugging_server_lease_expired_total", "Leases that expired while this member was the leader."),
        V2Expiries => ("etcd_debugging_store_expires_total", "Expired v2 keys and directories that this member has deleted."),
        LeasesRenewed => ("etcd_debugging_lease_renewed_total", "Lease renewals served by this member."),
        LimitDelays => ("reeve_client_limit_delayed_requests_total", "Requests that have waited for a limit on their client."),
        LimitRefusals => ("reeve_client_limit_refused_requests_total", "Requests that a limit on their client has refused."),
        QuotaRefusals => ("reeve_prefix_quota_refused_writes_total", "Writes to this member that the quota of a prefix has refused."),
        WatchEvents => ("etcd_debugging_mvcc_events_total", "Events sent to watchers."),
        FollowerCommits => ("reeve_follower_commits_total", "Entries that this member committed as a follower, without waiting for the leader's commit index."),
        PageMisses => ("reeve_page_misses_total", "Pages of 8 KiB that were needed and had to be read from disk."),
        CompactedChanges => ("etcd_debugging_mvcc_db_compaction_keys_total", "Key revisions removed by compaction."),
    }
}

table! {
    /// Gauges: name and help text.
    Gauge, GAUGES: (&'static str, &'static str) {
        ProposalsPending => ("etcd_server_proposals_pending", "Proposals from this member's clients that are not yet applied."),
        WatchStreams => ("etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
        Watchers => ("etcd_debugging_mvcc_watcher_total", "Active watchers."),
        SlowWatchers => ("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind the current revision."),
        LaggingWatchStreams => (reeve_doctor::reported::LAGGING_STREAMS, "Watch streams that have fallen behind because their clients read too slowly, or not at all."),
        LaggingBackupStreams => (reeve_doctor::reported::LAGGING_BACKUPS, "Those of the lagging watch streams that belong to a continuous backup."),
        PendingEvents => ("etcd_debugging_mvcc_pending_events_total", "Watch responses that wait to be read from the store, or are queued behind one that does."),
        WalBytes => ("etcd_disk_wal_write_bytes_total", "Bytes written to the WAL."),
        Defragmentations => ("etcd_disk_defrag_inflight", "Defragmentation requests in progress."),
        PutBytes => ("etcd_debugging_mvcc_total_put_size_in_bytes", "Total size of keys and values written by puts, cluster-wide."),
        LastCompaction => ("etcd_debugging_mvcc_db_compaction_last", "Unix time of the last compaction; 0 if there has been none since startup."),
        SnapshotInstalls => ("etcd_server_snapshot_apply_in_progress_total", "Whether this member is installing a snapshot from the leader."),
    }
}

table! {
    /// Histograms: name, help text and bucket bounds. The unit is seconds, unless values are scaled with [`milliseconds`].
    DurationHistogram, TIMES: (&'static str, &'static str, Bounds) {
        WalFsync => ("etcd_disk_wal_fsync_duration_seconds", "WAL fsync latency per group commit.", bounds(0.001, 14)),
        WalWrite => ("etcd_disk_wal_write_duration_seconds", "WAL write latency per group commit, including the fsync.", bounds(0.001, 14)),
        Commit => ("etcd_disk_backend_commit_duration_seconds", "Latency of checkpoint writes.", bounds(0.001, 14)),
        Defragmentation => ("etcd_disk_backend_defrag_duration_seconds", "Duration of defragmentations.", bounds(0.1, 13)),
        Snapshot => ("etcd_disk_backend_snapshot_duration_seconds", "Time to create a snapshot and send it to a client.", bounds(0.01, 17)),
        WriteQueue => ("reeve_write_queue_duration_seconds", "Time that a write waited for the scheduler before it entered the Raft log.", bounds(0.0005, 14)),
        PageReadWait => ("reeve_page_read_wait_duration_seconds", "Time that a read waited for one batch of pages from disk.", bounds(0.00025, 16)),
        PageApplyWait => ("reeve_page_apply_wait_duration_seconds", "Time that applying, and so every write, waited for one batch of pages from disk.", bounds(0.00025, 16)),
        Hash => ("etcd_mvcc_hash_duration_seconds", "Duration of Hash requests.", bounds(0.01, 15)),
        HashKv => ("etcd_mvcc_hash_rev_duration_seconds", "Duration of HashKV requests.", bounds(0.01, 15)),
        LeaseTtl => ("etcd_debugging_lease_ttl_total", "TTLs of granted leases, in seconds.", bounds(1.0, 24)),
        SnapshotSave => ("etcd_snap_db_save_total_duration_seconds", "Time to receive and store a snapshot from the leader.", bounds(0.1, 10)),
        Compaction => ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "Time taken by a compaction to free its space.", bounds(100.0, 14)),
        CompactionPause => ("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "Time that writes waited for one compaction slice.", bounds(1.0, 13)),
        WatchSend => ("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", "Average time to deliver one transaction's events to a watcher.", bounds(0.001, 14)),
        WatchSendPerEvent => ("etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds", "Average time to deliver one event to a watcher.", bounds(0.001, 14)),
        WatchControl => ("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", "Time to create or cancel a watch.", bounds(0.001, 14)),
        WatchProgress => ("etcd_debugging_server_watch_send_loop_progress_duration_seconds", "Time to send watch progress notifications.", bounds(0.001, 14)),
    }
}
