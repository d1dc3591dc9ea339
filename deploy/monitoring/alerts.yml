# Alerts for a cluster that Prometheus scrapes as the job "reeve". Severity "page" needs immediate action; "ticket" can wait.
# Each `runbook` is the path of the remedy in Reeve's manual.
groups:
  - name: reeve
    rules:
      - alert: ReeveNoQuorum
        expr: sum by (job) (up{job="reeve"}) <= count by (job) (up{job="reeve"}) / 2
        for: 1m
        labels: { severity: page }
        annotations:
          summary: At least half of the members are down. The cluster has no quorum and cannot accept writes.
          runbook: docs/operating/alerts.md

      - alert: ReeveMemberDown
        expr: up{job="reeve"} == 0
        for: 3m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is down."
          runbook: docs/operating/alerts.md

      - alert: ReeveNoLeader
        expr: etcd_server_has_leader{job="reeve"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has no leader and cannot serve writes or linearizable reads."
          runbook: docs/operating/troubleshooting.md#peers

      - alert: ReeveMemberStalled
        expr: reeve_server_stalled{job="reeve"} == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} makes no progress. Run reevectl doctor to see what it waits for."
          runbook: docs/operating/troubleshooting.md#a-stalled-member

      - alert: ReeveLeaderChangesOften
        expr: increase(etcd_server_leader_changes_seen_total{job="reeve"}[15m]) > 3
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leader changes in 15 minutes. Check disk and network latency."
          runbook: docs/operating/hardware.md#network

      - alert: ReeveAlarm
        expr: max by (job, server_id, alarm_type) (etcd_debugging_server_alarms{job="reeve"}) > 0
        labels: { severity: page }
        annotations:
          summary: "The {{ $labels.alarm_type }} alarm is active for member {{ $labels.server_id }}."
          runbook: docs/operating/alerts.md

      # While the current keys take at most 80% of the quota, compaction is the remedy, and the alerts on history apply instead.
      - alert: ReeveSpaceRunsOut
        expr: >
          etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) > 0.8
          unless reeve_space_current_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) <= 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota. At 100%, writes that add data are rejected."
          runbook: docs/operating/maintenance.md#space-quota

      - alert: ReeveSpaceNearlyUsedUp
        expr: >
          etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) > 0.9
          unless reeve_space_current_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) <= 0.8
          unless (reeve_space_current_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) <= 0.9
            and on (job, instance) reeve_setting_info{job="reeve", name="compact-by-space", value="true"})
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota. Delete keys and compact, or raise the quota."
          runbook: docs/operating/maintenance.md#space-quota

      - alert: ReeveHistoryTakesSpace
        expr: >
          etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) > 0.8
          and reeve_space_current_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) <= 0.8
          and on (job, instance) reeve_setting_info{job="reeve", name="compact-by-space", value="false"}
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota because of its history. Run reevectl setting set compact-by-space true, which discards the oldest history, or raise the quota."
          runbook: docs/operating/maintenance.md#space-quota

      # Kubernetes compacts every five minutes, so a store that lasts longer may never fill.
      - alert: ReeveHistoryFillsQuota
        expr: >
          (etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) > 0.9
            or reeve_space_until_full_seconds{job="reeve"} < 300
            and reeve_space_history_bytes{job="reeve"} > reeve_space_current_bytes{job="reeve"} / 3)
          and reeve_space_current_bytes{job="reeve"} / (etcd_server_quota_backend_bytes{job="reeve"} > 0) <= 0.8
          and on (job, instance) reeve_setting_info{job="reeve", name="compact-by-space", value="false"}
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "History is about to fill the quota of {{ $labels.instance }}. Run reevectl setting set compact-by-space true, which discards the oldest history, or raise the quota."
          runbook: docs/operating/maintenance.md#space-quota

      # All members report the same usage.
      - alert: ReevePrefixQuotaRunsOut
        expr: max by (job, prefix) (reeve_prefix_quota_used_ratio{job="reeve"}) >= 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The prefix {{ $labels.prefix }} uses {{ $value | humanizePercentage }} of its quota. At 100%, writes that add to it are rejected."
          runbook: docs/operating/teams.md#watch-the-usage

      - alert: ReeveSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="reeve"}[5m])) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The 99th percentile of WAL fsync latency is {{ $value | humanizeDuration }} on {{ $labels.instance }}."
          runbook: docs/operating/hardware.md#slow-disks

      - alert: ReeveProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job="reeve"}[15m]) > 0.05
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanize }} proposals per second are failing on {{ $labels.instance }}."
          runbook: docs/operating/troubleshooting.md#clients

      - alert: ReeveCallsFail
        expr: >
          sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="reeve", grpc_code=~"Unknown|DeadlineExceeded|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m]))
          / sum by (job, instance, grpc_method) (rate(grpc_server_handled_total{job="reeve"}[5m])) > 0.05
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests are failing on {{ $labels.instance }}."
          runbook: docs/operating/troubleshooting.md#clients

      - alert: ReeveSlowPeer
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="reeve"}[5m])) > 0.15
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The 99th percentile round-trip time from {{ $labels.instance }} to member {{ $labels.To }} is {{ $value | humanizeDuration }}."
          runbook: docs/operating/hardware.md#network

      # A member forgets the time when it restarts, so the alert looks back a day. It stays silent if no archiver has ever run.
      - alert: ReeveBackupIsStale
        expr: time() - (max by (job) (max_over_time(reeve_backup_archived_timestamp_seconds{job="reeve"}[1d])) > 0) > 60
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The continuous backup is more than a minute behind. Check the log of reevectl backup."
          runbook: docs/operating/backup.md#monitoring

      - alert: ReeveFilesRunOut
        expr: process_open_fds{job="reeve"} / process_max_fds{job="reeve"} > 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit. At the limit, new connections are not accepted."
          runbook: docs/reference/limits.md#connections

      - alert: ReeveCertificateExpiresSoon
        expr: 3 * 86400 <= reeve_certificate_expiration_timestamp_seconds{job="reeve"} - time() < 21 * 86400
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A certificate in --{{ $labels.flag }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: docs/operating/tls.md#renewal-and-revocation

      - alert: ReeveCertificateNearlyExpired
        expr: reeve_certificate_expiration_timestamp_seconds{job="reeve"} - time() < 3 * 86400
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A certificate in --{{ $labels.flag }} of {{ $labels.instance }} expires within 3 days or has expired. New connections then fail."
          runbook: docs/operating/tls.md#renewal-and-revocation

      # The value is the time until the quota is full. Automatic compaction runs at least once an hour, which is less than `for`.
      - alert: ReeveHistoryOnlyGrows
        expr: >
          ((etcd_server_quota_backend_bytes{job="reeve"} > 0) - etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"})
          / (deriv(etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve"}[6h]) > 0) < 14 * 86400
          and deriv(reeve_space_history_bytes{job="reeve"}[6h]) > deriv(reeve_space_current_bytes{job="reeve"}[6h]) / 3
          and on (job, instance) reeve_setting_info{job="reeve", name="compact-by-space", value="false"}
          and changes(etcd_debugging_mvcc_compact_revision{job="reeve"}[6h]) == 0
        for: 2h
        labels: { severity: ticket }
        annotations:
          summary: "The history of {{ $labels.instance }} is not compacted and will fill the quota in {{ $value | humanizeDuration }}. Run reevectl setting set compact-by-space true, which discards the oldest history."
          runbook: docs/operating/maintenance.md#compaction
