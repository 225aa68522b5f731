# Each scenario lists all the alerts that fire in it. Run: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a busy, healthy leader raises no alert
    interval: 1m
    input_series:
      - series: 'up{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_has_leader{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_voters{job="raftkv", instance="n1"}'
        values: 3x30
      - series: 'raftkv_voters_counting{job="raftkv", instance="n1"}'
        values: 3x30
      - series: 'raftkv_peer_reachable{job="raftkv", instance="n1", peer="n2"}'
        values: 1x30
      - series: 'raftkv_peer_lag_entries{job="raftkv", instance="n1", peer="n2"}'
        values: 200x30
      - series: 'raftkv_leader_changes_total{job="raftkv", instance="n1"}'
        values: 1x10 2 3 4x17
      - series: 'raftkv_fenced{job="raftkv", instance="n1"}'
        values: 0x30
      - series: 'raftkv_snapshots_failed_total{job="raftkv", instance="n1"}'
        values: 0x10 1x19
      - series: 'raftkv_requests_total{job="raftkv", instance="n1", command="set"}'
        values: 0+600x30
      - series: 'raftkv_request_errors_total{job="raftkv", instance="n1", code="WRONGTYPE"}'
        values: 0+100x30
      - series: 'raftkv_request_errors_total{job="raftkv", instance="n1", code="UNCERTAIN"}'
        values: 0+1x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.005", kind="write"}'
        values: 0+599x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.5", kind="write"}'
        values: 0+599x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="1.0", kind="write"}'
        values: 0+600x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="+Inf", kind="write"}'
        values: 0+600x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.005", kind="blocking"}'
        values: 0+0x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.5", kind="blocking"}'
        values: 0+0x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="1.0", kind="blocking"}'
        values: 0+600x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="+Inf", kind="blocking"}'
        values: 0+600x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="0.005"}'
        values: 0+599x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="0.5"}'
        values: 0+599x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="1.0"}'
        values: 0+600x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="+Inf"}'
        values: 0+600x30
      - series: 'raftkv_log_fsync_age_seconds{job="raftkv", instance="n1"}'
        values: 0.002x30
      - series: 'raftkv_disk_full{job="raftkv", instance="n1"}'
        values: 0x30
      - series: 'raftkv_disk_free_bytes{job="raftkv", instance="n1"}'
        values: 9000000000x30
      - series: 'raftkv_store_bytes{job="raftkv", instance="n1"}'
        values: 1000000000x30
      - series: 'raftkv_clients{job="raftkv", instance="n1"}'
        values: 500x30
      - series: 'raftkv_max_clients{job="raftkv", instance="n1"}'
        values: 10000x30
      - series: 'raftkv_clock_skew_seconds{job="raftkv", instance="n1"}'
        values: -0.2x30
      - series: 'raftkv_tls_certificate_expiry_timestamp_seconds{job="raftkv", instance="n1"}'
        values: 9000000x30
      - series: 'raftkv_backup_last_success_timestamp_seconds{job="raftkv", instance="n1"}'
        values: 0x30
      - series: 'raftkv_backup_interval_seconds{job="raftkv", instance="n1"}'
        values: 3600x30
      - series: 'raftkv_backup_last_success_timestamp_seconds{job="raftkv", instance="n2"}'
        values: -900000x30
      - series: 'raftkv_tasks{job="raftkv", instance="n1", state="queued"}'
        values: 50x30
      - series: 'raftkv_tasks{job="raftkv", instance="n1", state="running"}'
        values: 4x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: a failover raises no alert
    interval: 1m
    input_series:
      - series: 'raftkv_has_leader{job="raftkv", instance="n1"}'
        values: 1x4 0 1x5
      - series: 'up{job="raftkv", instance="n2"}'
        values: 1x4 0 1x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: a follower stops
    interval: 1m
    input_series:
      - series: 'up{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'up{job="raftkv", instance="n2"}'
        values: 0x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_voters{job="raftkv", instance="n1"}'
        values: 3x30
      - series: 'raftkv_voters_counting{job="raftkv", instance="n1"}'
        values: 2x30
      - series: 'raftkv_peer_reachable{job="raftkv", instance="n1", peer="n2"}'
        values: 0x30
      - series: 'raftkv_peer_lag_entries{job="raftkv", instance="n1", peer="n2"}'
        values: 50000x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvNodeDown"}', value: 1}
          - {labels: '{alertname="RaftkvVoterLost"}', value: 1}
          - {labels: '{alertname="RaftkvPeerUnreachable"}', value: 1}

  - name: half of the voters stop
    interval: 1m
    input_series:
      - series: 'raftkv_has_leader{job="raftkv", instance="n1"}'
        values: 0x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n1"}'
        values: 0x30
      - series: 'raftkv_voters{job="raftkv", instance="n1"}'
        values: 4x30
      - series: 'raftkv_voters_counting{job="raftkv", instance="n1"}'
        values: 2x30
      - series: 'raftkv_requests_total{job="raftkv", instance="n1", command="set"}'
        values: 0+600x30
      - series: 'raftkv_request_errors_total{job="raftkv", instance="n1", code="CLUSTERDOWN"}'
        values: 0+600x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvNoLeader"}', value: 1}
          - {labels: '{alertname="RaftkvNoQuorum"}', value: 1}
          - {labels: '{alertname="RaftkvRequestsFailing"}', value: 1}

  - name: all nodes stop
    interval: 1m
    input_series:
      - series: 'up{job="raftkv", instance="n1"}'
        values: 1 0x10
      - series: 'up{job="raftkv", instance="n2"}'
        values: 0x11
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RaftkvClusterDown", severity="critical"}', value: 1}
          - {labels: '{alertname="RaftkvNodeDown", severity="warning"}', value: 2}

  - name: service discovery drops all nodes of one cluster
    interval: 1m
    input_series:
      - series: 'raftkv_has_leader{job="orders", instance="n1"}'
        values: 1 1 stale
      - series: 'raftkv_has_leader{job="users", instance="n1"}'
        values: 1 1 stale
      - series: 'raftkv_has_leader{job="users", instance="n2"}'
        values: 1x10
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RaftkvClusterDown", job="orders"}', value: 1}

  - name: nodes cannot catch up
    interval: 1m
    input_series:
      - series: 'raftkv_is_leader{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_peer_reachable{job="raftkv", instance="n1", peer="n2"}'
        values: 1x30
      - series: 'raftkv_peer_lag_entries{job="raftkv", instance="n1", peer="n2"}'
        values: 50000x30
      - series: 'raftkv_snapshots_failed_total{job="raftkv", instance="n1"}'
        values: 0+1x30
      - series: 'raftkv_fenced{job="raftkv", instance="n2"}'
        values: 1x30
      - series: 'raftkv_fenced{job="raftkv", instance="n3"}'
        values: 0x30
      - series: 'raftkv_suspect{job="raftkv", instance="n3"}'
        values: 1x30
      - series: 'raftkv_restored{job="raftkv", instance="n4"}'
        values: 1x30
      - series: 'raftkv_rotten_entries{job="raftkv", instance="n5"}'
        values: 7x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvPeerLagging"}', value: 1}
          - {labels: '{alertname="RaftkvSnapshotsFailing"}', value: 1}
          - {labels: '{alertname="RaftkvNodeRecovering"}', value: 4}

  - name: a disk is slow
    interval: 1m
    input_series:
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="0.005"}'
        values: 0+540x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="0.5"}'
        values: 0+540x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="1.0"}'
        values: 0+600x30
      - series: 'raftkv_fsync_duration_seconds_bucket{job="raftkv", instance="n1", le="+Inf"}'
        values: 0+600x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.005", kind="write"}'
        values: 0+540x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="0.5", kind="write"}'
        values: 0+540x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="1.0", kind="write"}'
        values: 0+600x30
      - series: 'raftkv_request_duration_seconds_bucket{job="raftkv", instance="n1", le="+Inf", kind="write"}'
        values: 0+600x30
      - series: 'raftkv_log_fsync_age_seconds{job="raftkv", instance="n1"}'
        values: 30x30
      - series: 'raftkv_leader_changes_total{job="raftkv", instance="n1"}'
        values: 0+1x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvSlowDisk"}', value: 1}
          - {labels: '{alertname="RaftkvSlowRequests"}', value: 1}
          - {labels: '{alertname="RaftkvDiskHangs"}', value: 1}
          - {labels: '{alertname="RaftkvFrequentElections"}', value: 1}

  - name: resources run out
    interval: 1m
    input_series:
      - series: 'raftkv_disk_full{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_disk_free_bytes{job="raftkv", instance="n1"}'
        values: 2000000000x30
      - series: 'raftkv_store_bytes{job="raftkv", instance="n1"}'
        values: 5000000000x30
      - series: 'raftkv_clients{job="raftkv", instance="n1"}'
        values: 9500x30
      - series: 'raftkv_max_clients{job="raftkv", instance="n1"}'
        values: 10000x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvDiskFull"}', value: 1}
          - {labels: '{alertname="RaftkvDiskSpaceLow"}', value: 1}
          - {labels: '{alertname="RaftkvTooManyClients"}', value: 1}

  - name: the quota runs out on n1, is nearly used on n2, and n3 has none
    interval: 1m
    input_series:
      - series: 'raftkv_quota_bytes{job="raftkv", instance="n1"}'
        values: 1000x30
      - series: 'raftkv_quota_used_bytes{job="raftkv", instance="n1"}'
        values: 1000x30
      - series: 'raftkv_quota_bytes{job="raftkv", instance="n2"}'
        values: 1000x30
      - series: 'raftkv_quota_used_bytes{job="raftkv", instance="n2"}'
        values: 900x30
      - series: 'raftkv_quota_bytes{job="raftkv", instance="n3"}'
        values: 0x30
      - series: 'raftkv_quota_used_bytes{job="raftkv", instance="n3"}'
        values: 5000x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvQuotaExceeded"}', value: 1}
          - {labels: '{alertname="RaftkvQuotaNearlyUsed"}', value: 2}

  - name: maintenance is overdue
    interval: 1m
    input_series:
      - series: 'raftkv_clock_skew_seconds{job="raftkv", instance="n1"}'
        values: -3x30
      - series: 'raftkv_tls_certificate_expiry_timestamp_seconds{job="raftkv", instance="n1"}'
        values: 86400x30
      - series: 'raftkv_tls_ca_expiry_timestamp_seconds{job="raftkv", instance="n2"}'
        values: 86400x30
      - series: 'raftkv_backup_last_success_timestamp_seconds{job="raftkv", instance="n1"}'
        values: -100000x30
      - series: 'raftkv_backup_interval_seconds{job="raftkv", instance="n1"}'
        values: 3600x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n1"}'
        values: 1x30
      - series: 'raftkv_tasks{job="raftkv", instance="n1", state="queued"}'
        values: 50x30
      - series: 'raftkv_tasks{job="raftkv", instance="n1", state="running"}'
        values: 0x30
      - series: 'raftkv_next_start_problems{job="raftkv", instance="n1"}'
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvClockSkew"}', value: 1}
          - {labels: '{alertname="RaftkvCertificateExpiring"}', value: 2}
          - {labels: '{alertname="RaftkvNextStartWouldFail"}', value: 1}
          - {labels: '{alertname="RaftkvBackupStale"}', value: 1}
          - {labels: '{alertname="RaftkvTasksNotClaimed"}', value: 1}

  - name: continuous backups
    interval: 1m
    input_series:
      - series: 'raftkv_is_leader{job="hung", instance="n1"}'
        values: 1x30
      - series: 'raftkv_backup_log_lag_seconds{job="hung", instance="n1"}'
        values: 0+60x30
      - series: 'raftkv_backup_log_lag_seconds{job="hung", instance="n2"}'
        values: 0x30
      - series: 'raftkv_backup_log_interval_seconds{job="hung", instance="n1"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="old leader", instance="n1"}'
        values: 1x30
      - series: 'raftkv_backup_log_lag_seconds{job="old leader", instance="n2"}'
        values: 0+60x30
      - series: 'raftkv_backup_log_interval_seconds{job="old leader", instance="n2"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="idle with a partitioned follower", instance="n1"}'
        values: 1x30
      - series: 'raftkv_backup_log_lag_seconds{job="idle with a partitioned follower", instance="n1"}'
        values: 0x30
      - series: 'raftkv_backup_log_lag_seconds{job="idle with a partitioned follower", instance="n2"}'
        values: 0+60x30
      - series: 'raftkv_backup_log_interval_seconds{job="idle with a partitioned follower", instance="n1"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="long interval", instance="n1"}'
        values: 1x30
      - series: 'raftkv_backup_log_lag_seconds{job="long interval", instance="n1"}'
        values: 500x30
      - series: 'raftkv_backup_log_interval_seconds{job="long interval", instance="n1"}'
        values: 600x30
      - series: 'raftkv_backup_log_forked{job="just forked", instance="n1"}'
        values: 0x18 1x10
      - series: 'raftkv_backup_log_problem{job="forked", instance="n1"}'
        values: 1x30
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvBackupBehind", job="hung"}', value: 1}
          - {labels: '{alertname="RaftkvBackupBehind", job="old leader"}', value: 1}
          - {labels: '{alertname="RaftkvBackupForked", job="just forked"}', value: 1}
          - {labels: '{alertname="RaftkvBackupProblem", job="forked"}', value: 1}

  - name: a group is suspended, with other users and an old backup
    interval: 1m
    input_series:
      - series: 'raftkv_groups{job="raftkv", instance="n4", group="g1"}'
        values: 2x30
      - series: 'raftkv_groups_serving{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_group_suspended{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_group_suspended{job="raftkv", instance="n1", group="home"}'
        values: 0x30
      - series: 'raftkv_groups_with_other_users{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_backup_interval_seconds{job="raftkv", instance="n4", group="g1"}'
        values: 60x30
      - series: 'raftkv_backup_last_success_timestamp_seconds{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_backup_interval_seconds{job="raftkv", instance="n1", group="home"}'
        values: 60x30
      - series: 'raftkv_backup_last_success_timestamp_seconds{job="raftkv", instance="n1", group="home"}'
        values: 0+60x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvGroupDown"}', value: 1}
          - {labels: '{alertname="RaftkvGroupSuspended"}', value: 1}
          - {labels: '{alertname="RaftkvUsersDiffer"}', value: 1}
          - {labels: '{alertname="RaftkvBackupStale"}', value: 1}

  - name: one group is cut off from another, has other settings and makes no backups
    interval: 1m
    input_series:
      - series: 'raftkv_groups{job="raftkv", instance="n1", group="home"}'
        values: 3x30
      - series: 'raftkv_groups_serving{job="raftkv", instance="n1", group="home"}'
        values: 3x30
      - series: 'raftkv_groups{job="raftkv", instance="n4", group="g1"}'
        values: 3x30
      - series: 'raftkv_groups_serving{job="raftkv", instance="n4", group="g1"}'
        values: 2x30
      - series: 'raftkv_groups_with_other_settings{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n1", group="home"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="raftkv", instance="n4", group="g1"}'
        values: 1x30
      - series: 'raftkv_is_leader{job="without backups", instance="m1", group="home"}'
        values: 1x30
      - series: 'raftkv_backup_interval_seconds{job="raftkv", instance="n1", group="home"}'
        values: 60x30
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftkvGroupsCutOff", group="g1"}', value: 1}
          - {labels: '{alertname="RaftkvSettingsDiffer"}', value: 1}
          - {labels: '{alertname="RaftkvGroupNotBackedUp", group="g1"}', value: 1}
