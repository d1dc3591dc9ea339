# Unit tests for the alerts. Run with `promtool test rules alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: one member of three is down
    interval: 1m
    input_series:
      - { series: 'up{job="reeve", instance="a"}', values: "1x10" }
      - { series: 'up{job="reeve", instance="b"}', values: "1x10" }
      - { series: 'up{job="reeve", instance="c"}', values: "0x10" }
    alert_rule_test:
      - { alertname: ReeveNoQuorum, eval_time: 5m, exp_alerts: [] }
      - alertname: ReeveMemberDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: c }
            exp_annotations: { summary: "c is down.", runbook: "docs/operating/alerts.md" }

  - name: two members of three are down
    interval: 1m
    input_series:
      - { series: 'up{job="reeve", instance="a"}', values: "1x10" }
      - { series: 'up{job="reeve", instance="b"}', values: "0x10" }
      - { series: 'up{job="reeve", instance="c"}', values: "0x10" }
    alert_rule_test: &no_quorum
      - alertname: ReeveNoQuorum
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: page, job: reeve }
            exp_annotations: { summary: "At least half of the members are down. The cluster has no quorum and cannot accept writes.", runbook: "docs/operating/alerts.md" }

  - name: all members are down
    interval: 1m
    input_series:
      - { series: 'up{job="reeve", instance="a"}', values: "0x10" }
      - { series: 'up{job="reeve", instance="b"}', values: "0x10" }
      - { series: 'up{job="reeve", instance="c"}', values: "0x10" }
    alert_rule_test: *no_quorum

  - name: one prefix nears its quota on all members, and another does so briefly
    interval: 1m
    input_series:
      - { series: 'reeve_prefix_quota_used_ratio{job="reeve", instance="a", prefix="/blue/"}', values: "0.9x10" }
      - { series: 'reeve_prefix_quota_used_ratio{job="reeve", instance="b", prefix="/blue/"}', values: "0.9x10" }
      - { series: 'reeve_prefix_quota_used_ratio{job="reeve", instance="a", prefix="/red/"}', values: "0.79x7 1x2" }
    alert_rule_test:
      - alertname: ReevePrefixQuotaRunsOut
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, prefix: /blue/ }
            exp_annotations: { summary: "The prefix /blue/ uses 90% of its quota. At 100%, writes that add to it are rejected.", runbook: "docs/operating/teams.md#watch-the-usage" }

  - name: one member stalls briefly and another stays stalled
    interval: 1m
    input_series:
      - { series: 'reeve_server_stalled{job="reeve", instance="a"}', values: "0x4 1 0x5" }
      - { series: 'reeve_server_stalled{job="reeve", instance="b"}', values: "1x10" }
    alert_rule_test:
      - alertname: ReeveMemberStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: page, job: reeve, instance: b }
            exp_annotations: { summary: "b makes no progress. Run reevectl doctor to see what it waits for.", runbook: "docs/operating/troubleshooting.md#a-stalled-member" }

  - name: one quota is 90% used and another is disabled
    interval: 1m
    input_series:
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="a"}', values: "90x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="a"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="b"}', values: "90x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="b"}', values: "-1x20" }
    alert_rule_test:
      - alertname: ReeveSpaceRunsOut
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: a }
            exp_annotations: { summary: "a uses 90% of its quota. At 100%, writes that add data are rejected.", runbook: "docs/operating/maintenance.md#space-quota" }
      - { alertname: ReeveSpaceNearlyUsedUp, eval_time: 15m, exp_alerts: [] }

  - name: the archiver stops after ten minutes, and the member restarts
    interval: 1m
    input_series:
      - { series: 'reeve_backup_archived_timestamp_seconds{job="reeve", instance="a"}', values: "0+60x10 0x20" }
      - { series: 'reeve_backup_archived_timestamp_seconds{job="reeve", instance="b"}', values: "0x30" }
    alert_rule_test:
      - { alertname: ReeveBackupIsStale, eval_time: 10m, exp_alerts: [] }
      - alertname: ReeveBackupIsStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve }
            exp_annotations: { summary: "The continuous backup is more than a minute behind. Check the log of reevectl backup.", runbook: "docs/operating/backup.md#monitoring" }

  - name: no continuous backup is set up
    interval: 1m
    input_series:
      - { series: 'reeve_backup_archived_timestamp_seconds{job="reeve", instance="a"}', values: "0x30" }
    alert_rule_test:
      - { alertname: ReeveBackupIsStale, eval_time: 20m, exp_alerts: [] }

  - name: the quota is 95% used
    interval: 1m
    input_series:
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="a"}', values: "95x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="a"}', values: "100x20" }
    alert_rule_test:
      - alertname: ReeveSpaceNearlyUsedUp
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: page, job: reeve, instance: a }
            exp_annotations: { summary: "a uses 95% of its quota. Delete keys and compact, or raise the quota.", runbook: "docs/operating/maintenance.md#space-quota" }

  - name: certificates expire in 60 days, in 10 days, in 2 days and in the past
    interval: 1m
    input_series:
      - { series: 'reeve_certificate_expiration_timestamp_seconds{job="reeve", instance="a", flag="trusted-ca-file"}', values: "5184000x60" }
      - { series: 'reeve_certificate_expiration_timestamp_seconds{job="reeve", instance="a", flag="cert-file"}', values: "867600x60" }
      - { series: 'reeve_certificate_expiration_timestamp_seconds{job="reeve", instance="b", flag="peer-cert-file"}', values: "172800x60" }
      - { series: 'reeve_certificate_expiration_timestamp_seconds{job="reeve", instance="c", flag="cert-file"}', values: "0x60" }
    alert_rule_test:
      - alertname: ReeveCertificateExpiresSoon
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: a, flag: cert-file }
            exp_annotations: { summary: "A certificate in --cert-file of a expires in 10d 0h 0m 0s.", runbook: "docs/operating/tls.md#renewal-and-revocation" }
      - alertname: ReeveCertificateNearlyExpired
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: page, job: reeve, instance: b, flag: peer-cert-file }
            exp_annotations: { summary: "A certificate in --peer-cert-file of b expires within 3 days or has expired. New connections then fail.", runbook: "docs/operating/tls.md#renewal-and-revocation" }
          - exp_labels: { severity: page, job: reeve, instance: c, flag: cert-file }
            exp_annotations: { summary: "A certificate in --cert-file of c expires within 3 days or has expired. New connections then fail.", runbook: "docs/operating/tls.md#renewal-and-revocation" }

  - name: every store grows by one byte per second, but only one has an unbounded history and a small quota
    interval: 1m
    input_series:
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="growing"}', values: "97200x180" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="growing"}', values: "0+60x180" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="growing"}', values: "100+60x180" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="growing"}', values: "10x180" }
      - { series: 'etcd_debugging_mvcc_compact_revision{job="reeve", instance="growing"}', values: "0x180" }
      - { series: 'reeve_setting_info{job="reeve", instance="growing", name="compact-by-space", value="false", source="flag"}', values: "1x180" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="compacted"}', values: "97200x180" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="compacted"}', values: "0+60x180" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="compacted"}', values: "100+60x180" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="compacted"}', values: "10x180" }
      - { series: 'etcd_debugging_mvcc_compact_revision{job="reeve", instance="compacted"}', values: "0x59 5x59 9x60" }
      - { series: 'reeve_setting_info{job="reeve", instance="compacted", name="compact-by-space", value="false", source="flag"}', values: "1x180" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="new-keys"}', values: "97200x180" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="new-keys"}', values: "0+60x180" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="new-keys"}', values: "0x180" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="new-keys"}', values: "100+60x180" }
      - { series: 'etcd_debugging_mvcc_compact_revision{job="reeve", instance="new-keys"}', values: "0x180" }
      - { series: 'reeve_setting_info{job="reeve", instance="new-keys", name="compact-by-space", value="false", source="flag"}', values: "1x180" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="large-quota"}', values: "9000000x180" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="large-quota"}', values: "0+60x180" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="large-quota"}', values: "100+60x180" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="large-quota"}', values: "10x180" }
      - { series: 'etcd_debugging_mvcc_compact_revision{job="reeve", instance="large-quota"}', values: "0x180" }
      - { series: 'reeve_setting_info{job="reeve", instance="large-quota", name="compact-by-space", value="false", source="flag"}', values: "1x180" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="no-quota"}', values: "-1x180" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="no-quota"}', values: "0+60x180" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="no-quota"}', values: "100+60x180" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="no-quota"}', values: "10x180" }
      - { series: 'etcd_debugging_mvcc_compact_revision{job="reeve", instance="no-quota"}', values: "0x180" }
      - { series: 'reeve_setting_info{job="reeve", instance="no-quota", name="compact-by-space", value="false", source="flag"}', values: "1x180" }
    alert_rule_test:
      - { alertname: ReeveHistoryOnlyGrows, eval_time: 90m, exp_alerts: [] }
      - alertname: ReeveHistoryOnlyGrows
        eval_time: 3h
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: growing }
            exp_annotations: { summary: "The history of growing is not compacted and will fill the quota in 1d 0h 0m 0s. Run reevectl setting set compact-by-space true, which discards the oldest history.", runbook: "docs/operating/maintenance.md#compaction" }

  - name: what takes the space, and compaction by space, decide between the alerts
    interval: 1m
    input_series:
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="history"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="history"}', values: "95x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="history"}', values: "10x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="history"}', values: "85x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="history", name="compact-by-space", value="false", source="flag"}', values: "1x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="fast"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="fast"}', values: "50x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="fast"}', values: "10x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="fast"}', values: "40x20" }
      - { series: 'reeve_space_until_full_seconds{job="reeve", instance="fast"}', values: "200x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="fast", name="compact-by-space", value="false", source="flag"}', values: "1x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="keys"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="keys"}', values: "95x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="keys"}', values: "93x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="keys"}', values: "2x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="keys", name="compact-by-space", value="false", source="flag"}', values: "1x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="by-space"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="by-space"}', values: "92x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="by-space"}', values: "70x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="by-space"}', values: "22x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="by-space", name="compact-by-space", value="true", source="flag"}', values: "1x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="by-space-keys"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="by-space-keys"}', values: "95x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="by-space-keys"}', values: "85x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="by-space-keys"}', values: "10x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="by-space-keys", name="compact-by-space", value="true", source="flag"}', values: "1x20" }
      - { series: 'etcd_server_quota_backend_bytes{job="reeve", instance="bulk-load"}', values: "100x20" }
      - { series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="reeve", instance="bulk-load"}', values: "51x20" }
      - { series: 'reeve_space_current_bytes{job="reeve", instance="bulk-load"}', values: "50x20" }
      - { series: 'reeve_space_history_bytes{job="reeve", instance="bulk-load"}', values: "1x20" }
      - { series: 'reeve_space_until_full_seconds{job="reeve", instance="bulk-load"}', values: "200x20" }
      - { series: 'reeve_setting_info{job="reeve", instance="bulk-load", name="compact-by-space", value="false", source="flag"}', values: "1x20" }
    alert_rule_test:
      - alertname: ReeveSpaceRunsOut
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: keys }
            exp_annotations: { summary: "keys uses 95% of its quota. At 100%, writes that add data are rejected.", runbook: "docs/operating/maintenance.md#space-quota" }
          - exp_labels: { severity: ticket, job: reeve, instance: by-space-keys }
            exp_annotations: { summary: "by-space-keys uses 95% of its quota. At 100%, writes that add data are rejected.", runbook: "docs/operating/maintenance.md#space-quota" }
      - alertname: ReeveSpaceNearlyUsedUp
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: page, job: reeve, instance: keys }
            exp_annotations: { summary: "keys uses 95% of its quota. Delete keys and compact, or raise the quota.", runbook: "docs/operating/maintenance.md#space-quota" }
      - alertname: ReeveHistoryTakesSpace
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: ticket, job: reeve, instance: history }
            exp_annotations: { summary: "history uses 95% of its quota because of its history. Run reevectl setting set compact-by-space true, which discards the oldest history, or raise the quota.", runbook: "docs/operating/maintenance.md#space-quota" }
      - alertname: ReeveHistoryFillsQuota
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: page, job: reeve, instance: history }
            exp_annotations: { summary: "History is about to fill the quota of history. Run reevectl setting set compact-by-space true, which discards the oldest history, or raise the quota.", runbook: "docs/operating/maintenance.md#space-quota" }
          - exp_labels: { severity: page, job: reeve, instance: fast }
            exp_annotations: { summary: "History is about to fill the quota of fast. Run reevectl setting set compact-by-space true, which discards the oldest history, or raise the quota.", runbook: "docs/operating/maintenance.md#space-quota" }
