# Alert rules for raftkv. They assume one scrape job per cluster; rules that use `up` assume that it is named raftkv.
# After a change, run: promtool test rules alerts.test.yml
groups:
  - name: raftkv
    rules:
      - alert: RaftkvNodeDown
        expr: up{job="raftkv"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
          description: "Start the node, or check the network and its admin port."

      # The other critical rules need a node that answers. The second term covers service discovery, which drops the
      # targets of stopped nodes together with their `up` series.
      - alert: RaftkvClusterDown
        expr: >-
          max by (job) (up{job="raftkv"}) == 0 or
          (max by (job) (max_over_time(raftkv_has_leader[1d])) unless on (job) raftkv_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers scrapes"
          description: "Start the nodes. If they run, check the network and whether their certificates have expired."

      - alert: RaftkvNoLeader
        expr: raftkv_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: "Start the nodes that are down, and check the network between them."

      - alert: RaftkvNoQuorum
        expr: raftkv_voters_counting <= raftkv_voters / 2 and raftkv_voters > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of the voters"
          description: "Run `raftkv status` to see which voters do not count."

      - alert: RaftkvGroupDown
        expr: min by (job) (raftkv_groups - raftkv_groups_serving) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A group of {{ $labels.job }} does not serve, or is cut off from the others"
          description: "Run `raftkv shard list` to see which."

      # RaftkvGroupDown needs every node to miss a group. Here some nodes see all groups, and those of one group do not.
      - alert: RaftkvGroupsCutOff
        expr: >-
          min by (job, group) (raftkv_groups - raftkv_groups_serving) > 0 and on (job)
          min by (job) (raftkv_groups - raftkv_groups_serving) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} does not hear from another group that serves"
          description: "Run `raftkv doctor`, and check the network between their peer ports."

      - alert: RaftkvGroupSuspended
        expr: max by (job, group) (raftkv_group_suspended) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} serves nothing, because its slot map may be wrong"
          description: "Start all groups, and run `raftkv shard resume`."

      - alert: RaftkvUsersDiffer
        expr: max by (job) (raftkv_groups_with_other_users) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The groups of {{ $labels.job }} have different users"
          description: "Compare ACL LIST at each group, and repeat the change that one has missed."

      - alert: RaftkvSettingsDiffer
        expr: max by (job) (raftkv_groups_with_other_settings) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The groups of {{ $labels.job }} differ in a setting that must agree"
          description: "raftkv doctor names the setting."

      - alert: RaftkvVoterLost
        expr: raftkv_voters_counting < raftkv_voters and raftkv_is_leader == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} cannot count on every voter"
          description: "Run `raftkv status`. Start the node, or replace it if it has lost its data."

      - alert: RaftkvPeerUnreachable
        expr: raftkv_peer_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}"
          description: "Start that node, or check the network between the two."

      - alert: RaftkvPeerLagging
        expr: >-
          raftkv_peer_lag_entries > 10000 and raftkv_peer_reachable == 1 and on (job, instance) raftkv_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} lags by more than 10,000 entries"
          description: "Check its CPU, disk and network."

      - alert: RaftkvFrequentElections
        expr: increase(raftkv_leader_changes_total[15m]) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen more than 4 new leaders in 15 minutes"
          description: "Look for slow disks, CPU starvation and packet loss."

      - alert: RaftkvNodeRecovering
        expr: raftkv_fenced == 1 or raftkv_suspect == 1 or raftkv_restored == 1 or raftkv_rotten_entries > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is still waiting for data from the other nodes"
          description: "Check that a majority is up. /readyz says what the node waits for."

      - alert: RaftkvSnapshotsFailing
        expr: increase(raftkv_snapshots_failed_total[15m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to send snapshots"
          description: "Check the disk space and the log of the lagging node."

      - alert: RaftkvRequestsFailing
        expr: >-
          sum without (code) (rate(raftkv_request_errors_total{code=~"CLUSTERDOWN|OVERLOADED|UNCERTAIN"}[5m])) / sum
          without (command) (rate(raftkv_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails more than 1% of its requests"
          description: "Check the quorum, and the load if the code is OVERLOADED."

      - alert: RaftkvSlowRequests
        expr: histogram_quantile(0.99, rate(raftkv_request_duration_seconds_bucket{kind=~"read|write"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of the {{ $labels.kind }}s at {{ $labels.instance }} take more than 0.5 s"
          description: "Read SLOWLOG GET, and compare the fsync, commit and apply latencies."

      - alert: RaftkvSlowDisk
        expr: histogram_quantile(0.99, rate(raftkv_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of the fsyncs at {{ $labels.instance }} take more than 0.1 s"
          description: "Give the node a faster disk, or one of its own."

      - alert: RaftkvDiskHangs
        expr: raftkv_log_fsync_age_seconds > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond"
          description: "Check the disk and the kernel's log."

      - alert: RaftkvDiskFull
        expr: raftkv_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is out of disk space"
          description: "Delete keys, or free some space. The node resumes by itself."

      - alert: RaftkvQuotaExceeded
        expr: raftkv_quota_used_bytes >= (raftkv_quota_bytes > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has reached its quota, and refuses writes that add data"
          description: "Delete keys, or raise quota_bytes. The node resumes by itself."

      - alert: RaftkvQuotaNearlyUsed
        expr: raftkv_quota_used_bytes > 0.8 * (raftkv_quota_bytes > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used over 80% of its quota"
          description: "Delete keys, or raise quota_bytes."

      - alert: RaftkvDiskSpaceLow
        expr: raftkv_disk_free_bytes < raftkv_store_bytes + 2 ^ 30
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less free space than its state plus 1 GiB"
          description: "Add space. Receiving a snapshot needs room for a second copy of the state."

      - alert: RaftkvTooManyClients
        expr: raftkv_clients > 0.9 * raftkv_max_clients
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is above 90% of its client limit"
          description: "Look for leaked connections with CLIENT LIST, or raise --max-connections."

      - alert: RaftkvClockSkew
        expr: abs(raftkv_clock_skew_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the majority's by more than 1 s"
          description: "Fix its time synchronization."

      - alert: RaftkvNextStartWouldFail
        expr: raftkv_next_start_problems > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} would not come back from a restart"
          description: "raftkv doctor names the setting or file to correct."

      - alert: RaftkvCertificateExpiring
        expr: >-
          raftkv_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400 or
          raftkv_tls_ca_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days"
          description: "Replace the files. The node reloads them."

      - alert: RaftkvBackupStale
        expr: >-
          time() - max by (job, group) (raftkv_backup_last_success_timestamp_seconds)
          > 2 * max by (job, group) (raftkv_backup_interval_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last scheduled backup is older than two intervals"
          description: "Look for the cause in the nodes' logs."

      # The leader's lag counts. The followers stand in for a leader that uploads nothing. An idle cluster has no lag.
      - alert: RaftkvBackupBehind
        expr: >-
          (
            max by (job, group) (raftkv_backup_log_lag_seconds and on (job, instance) raftkv_is_leader == 1)
            or max by (job, group) (raftkv_backup_log_lag_seconds)
          ) > 2 * max by (job, group) (raftkv_backup_log_interval_seconds) + 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Losing all machines of {{ $labels.job }} would lose the writes of the last {{ $value | humanizeDuration }}"
          description: "The continuous backup is behind. Run raftkv doctor for the cause."

      - alert: RaftkvBackupForked
        expr: max by (job, group) (raftkv_backup_log_forked) == 1
        labels: {severity: warning}
        annotations:
          summary: "A restore of {{ $labels.job }} would refuse to choose among the backups in its location"
          description: "Run raftkv doctor for the cause."

      - alert: RaftkvBackupProblem
        expr: max by (job, group) (raftkv_backup_log_problem) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup of {{ $labels.job }} fails, or a restore would refuse its location"
          description: "Run raftkv doctor for the cause."

      # Such a leader has no backup metrics, so RaftkvBackupStale cannot fire for its group.
      - alert: RaftkvGroupNotBackedUp
        expr: >-
          max by (job, group) (raftkv_is_leader{group!=""} == 1 unless on (job, instance) raftkv_backup_interval_seconds)
          and on (job) raftkv_backup_interval_seconds
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} makes no scheduled backups, unlike other nodes of {{ $labels.job }}"
          description: "Give all its nodes the backup settings of the other groups."

      - alert: RaftkvTasksNotClaimed
        expr: >-
          raftkv_tasks{state="queued"} > 0 and ignoring (state) raftkv_tasks{state="running"} == 0 and ignoring
          (state) raftkv_is_leader == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tasks are queued, but none is running"
          description: "Start a worker for their queue."
