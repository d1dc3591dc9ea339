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
            exp_annotations: { summary: "c is down." }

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
            exp_annotations: { summary: "At least half of the members are down. The cluster has no quorum and cannot accept writes." }

  - name: all members are down
    interval: 1m
    input_series:
      - { series: 'up{job="reeve", instance="a"}', values: "0x10" }
      - { series: 'up{job="reeve", instance="b"}', values: "0x10" }
      - { series: 'up{job="reeve", instance="c"}', values: "0x10" }
    alert_rule_test: *no_quorum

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
            exp_annotations: { summary: "a uses 90% of its quota. At 100%, writes that add data are rejected." }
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
            exp_annotations: { summary: "The continuous backup is more than a minute behind. Check the log of reevectl backup." }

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
            exp_annotations: { summary: "a uses 95% of its quota. Delete keys and compact, or raise the quota." }
