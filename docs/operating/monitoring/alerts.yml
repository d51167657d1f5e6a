# Prometheus alerts for clusters of corum and of Go etcd. How to load them: README.md beside this file.
# Every expression works on the label `job`: give all members of one cluster the same job.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job=~".*etcd.*"} == 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          action: "Look at its log. Replace it with `corum member replace` if it is lost."

      - alert: EtcdQuorumAtRisk
        expr: sum by (job) (up{job=~".*etcd.*"}) <= floor(count by (job) (up{job=~".*etcd.*"}) / 2) + 1 and count by (job) (up{job=~".*etcd.*"}) > 2
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} stops accepting writes if one more member fails, or has stopped."
          action: "Run `corum doctor`, and start the members that are down."

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so it refuses writes."
          action: "Run `corum doctor`. Check the network between the members."

      - alert: EtcdManyLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[1h]) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes within an hour."
          action: "Look for slow disks, slow networks and busy CPUs."

      - alert: EtcdFailedProposals
        expr: increase(etcd_server_proposals_failed_total[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not commit {{ $value | humanize }} writes within 15 minutes."
          action: "Run `corum doctor`."

      - alert: EtcdDiskStalled
        expr: corum_disk_write_pending_seconds > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A write to {{ $labels.path }} on {{ $labels.instance }} has been hanging for {{ $value | humanizeDuration }}."
          action: "Check that disk (dmesg, smartctl). Replace the member if the disk does not return."

      - alert: EtcdSlowLogSync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "1 % of the log's syncs on {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}."
          action: "Give the data directory a faster disk, or one of its own."

      - alert: EtcdSlowBackendCommit
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "1 % of the database's commits on {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}."
          action: "Give the data directory a faster disk, or one of its own."

      - alert: EtcdSlowPeer
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Round trips from {{ $labels.instance }} to member {{ $labels.To }} take up to {{ $value | humanizeDuration }}."
          action: "Check the network, or raise --heartbeat-interval on all members."

      - alert: EtcdDatabaseFillsUp
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The data of {{ $labels.instance }} take {{ $value | humanizePercentage }} of its quota."
          action: "Compact the history, delete keys, or raise --quota-backend-bytes."

      - alert: EtcdDatabaseAlmostFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.9
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The data of {{ $labels.instance }} take {{ $value | humanizePercentage }} of its quota. At 100 % writes are refused."
          action: "Compact the history, delete keys, or raise --quota-backend-bytes."

      - alert: EtcdAlarm
        expr: max by (job, alarm_type) (etcd_debugging_server_alarms) == 1
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} has the alarm {{ $labels.alarm_type }} and refuses writes."
          action: "Run `corum doctor`, which prints the commands."

      - alert: EtcdFewFileDescriptors
        expr: process_open_fds{job=~".*etcd.*"} / process_max_fds > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the files open that it may have."
          action: "Raise LimitNOFILE in its systemd unit, and look for clients that leak connections."

      - alert: EtcdBackupBehind
        expr: min by (job) (corum_backup_age_seconds) > 60 or max by (job) (up{job=~"corum-backup.*"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Backup {{ $labels.job }} is more than a minute behind its cluster, or no agent runs."
          action: "Read the log of `corum backup run`: it names the member or the store that fails."

      - alert: EtcdBackupGap
        expr: corum_backup_gaps_total > 0 unless corum_backup_gaps_total == corum_backup_gaps_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: "Backup {{ $labels.job }} began a new timeline. Some revisions before it may not be saved."
          action: "`corum backup list` shows the reason. After a compaction, raise --auto-compaction-retention."
