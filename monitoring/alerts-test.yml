# promtool test rules alerts-test.yml. In each case nothing fires in the first 40 minutes, and the named alerts fire later.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a dead node is no cut link, and a restart is nothing
    interval: 1m
    input_series:
      - {series: 'up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'up{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="b"}', values: 1 0 1x40 0x50}
      - {series: 'redis_cluster_raft_failed_nodes{job="redis-raft", instance="a"}', values: 0 1 0x40 1x50}
    promql_expr_test:
      - &quiet {expr: 'count_over_time(ALERTS{alertstate="firing"}[40m])', eval_time: 40m}
      - <<: &firing {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 80m}
        exp_samples:
          - {labels: '{alertname="RaftNodeDown"}', value: 1}
  - name: a witness whose first snapshot comes in time, and whose second does not
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_snapshot_wanted_secs{job="redis-raft", instance="c"}', values: 0+60x9 0+60x80}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftWitnessLogGrows"}', value: 1}
  - name: a witness that leads for a moment and then for long, and one that is left alone
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1 0 1x38 0x50}
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="c"}', values: 0 1 0x38 1x50}
      - {series: 'redis_cluster_raft_is_witness{job="redis-raft", instance="c"}', values: 1x90}
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft-2", instance="d"}', values: 1x40}
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft-2", instance="f"}', values: 0x90}
      - {series: 'redis_cluster_raft_is_witness{job="redis-raft-2", instance="f"}', values: 1x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoLeader"}', value: 2}
  - name: a dead exporter
    interval: 1m
    input_series:
      - {series: 'up{job="redis-raft", instance="a"}', values: 1x40 0x50}
      - {series: 'redis_up{job="redis-raft", instance="b"}', values: 1x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNodeDown"}', value: 1}
  - name: a cut link
    interval: 1m
    input_series:
      - {series: 'up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'up{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_cluster_raft_failed_nodes{job="redis-raft", instance="a"}', values: 0 1 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftLinkCut"}', value: 1}
  - name: an election is no lack of a leader
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1 0x90}
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="b"}', values: 0 0 1x40 0x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoLeader"}', value: 1}
  - name: a follower that is a little behind, and then far
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_commit_index{job="redis-raft", instance="a"}', values: 100+100x90}
      - {series: 'redis_cluster_raft_last_applied_index{job="redis-raft", instance="b"}', values: 50+100x40 4060+10x50}
      - {series: 'redis_cluster_raft_leader_id{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_cluster_raft_stalled{job="redis-raft", instance="b"}', values: 0x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftFollowerBehind"}', value: 1}
  - name: a stalled follower is reported once
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_commit_index{job="redis-raft", instance="a"}', values: 100+100x90}
      - {series: 'redis_cluster_raft_last_applied_index{job="redis-raft", instance="b"}', values: 50+100x40 4050x50}
      - {series: 'redis_cluster_raft_leader_id{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_cluster_raft_stalled{job="redis-raft", instance="b"}', values: 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNodeStalled"}', value: 1}
  - name: a disk of unknown size, with room, and without
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_disk_free_bytes{job="redis-raft", instance="a"}', values: -1x9 11x30 9x50}
      - {series: 'redis_cluster_raft_disk_total_bytes{job="redis-raft", instance="a"}', values: -1x9 100x80}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftDiskAlmostFull"}', value: 1}
  - name: no room for a snapshot
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_disk_free_bytes{job="redis-raft", instance="a"}', values: 50x90}
      - {series: 'redis_cluster_raft_snapshot_size{job="redis-raft", instance="a"}', values: 49x40 51x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftDiskAlmostFull"}', value: 1}
  - name: a short lack of room for the next snapshot, and then a lasting one of disk at one node and of memory at another
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_disk_shortage{job="redis-raft", instance="a"}', values: 0 1x3 0x40 1x50}
      - {series: 'redis_cluster_raft_memory_shortage{job="redis-raft", instance="a"}', values: 0x90}
      - {series: 'redis_cluster_raft_disk_shortage{job="redis-raft", instance="b"}', values: 0x90}
      - {series: 'redis_cluster_raft_memory_shortage{job="redis-raft", instance="b"}', values: 0 1x3 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoRoomForSnapshot"}', value: 2}
  - name: a long load, and an endless one
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_ready{job="redis-raft", instance="a"}', values: 0x20 1x20 0x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNodeNotReady"}', value: 1}
  - name: a rolling restart, and then endless elections
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_leader_changes{job="redis-raft", instance="a"}', values: 5 6 7 1 2x36 3+1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftLeaderChangesOften"}', value: 1}
  - name: damage
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_corrupt_entries{job="redis-raft", instance="a"}', values: 0x40 1x50}
      - {series: 'redis_cluster_raft_unloadable_dump{job="redis-raft", instance="a"}', values: 0x40 1x50}
      - {series: 'redis_cluster_raft_open_losses{job="redis-raft", instance="a"}', values: 0x40 1x50}
      - {series: 'redis_cluster_raft_dataset_differs{job="redis-raft", instance="a"}', values: 0x40 1x50}
      - {series: 'redis_cluster_raft_duplicate_id{job="redis-raft", instance="a"}', values: 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftDumpDoesNotLoad"}', value: 1}
          - {labels: '{alertname="RaftLogDamaged"}', value: 1}
          - {labels: '{alertname="RaftDatasetDiffers"}', value: 1}
          - {labels: '{alertname="RaftWriteLost"}', value: 1}
          - {labels: '{alertname="RaftDuplicateId"}', value: 1}
  - name: a fresh node is no second cluster
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_dbid_crc{job="redis-raft", instance="a"}', values: 7x90}
      - {series: 'redis_cluster_raft_dbid_crc{job="redis-raft", instance="b"}', values: 0x20 7x20 8x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftSeveralClusters"}', value: 1}
  - name: all servers restart, and then all are dead
    interval: 1m
    input_series:
      - {series: 'up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'up{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="a"}', values: 1 0 1x40 0x50}
      - {series: 'redis_up{job="redis-raft", instance="b"}', values: 1 0 1x40 0x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftClusterDown"}', value: 1}
          - {labels: '{alertname="RaftNodeDown"}', value: 2}
  - name: all targets vanish
    interval: 1m
    input_series:
      - {series: 'up{job="redis-raft", instance="a"}', values: 1x40 stale}
      - {series: 'redis_up{job="redis-raft", instance="a"}', values: 1x40 stale}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftClusterDown"}', value: 1}
  - name: a restart and a node that is cut off, and then a margin that stays used up
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_cluster_raft_num_voting_nodes{job="redis-raft", instance="a"}', values: 3x90}
      - {series: 'redis_cluster_raft_may_fail{job="redis-raft", instance="a"}', values: 1 0 0 1x38 0x50}
      - {series: 'redis_cluster_raft_may_fail{job="redis-raft", instance="b"}', values: 0x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoMargin"}', value: 1}
  - name: one long fork, then a slow disk that clients do not feel, then slow writes of changing causes
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_cluster_raft_slow_cause{job="redis-raft", instance="a"}', values: 0 4 4 0x65 1x9 3x11}
      - {series: 'redis_cluster_raft_slow_disk{job="redis-raft", instance="b"}', values: 0 1 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="RaftDiskSlow"}', value: 1}
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftDiskSlow"}', value: 1}
          - {labels: '{alertname="RaftWritesSlow"}', value: 1}
  - name: a follower behind a slow link does not know yet that it is behind
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_cluster_raft_num_voting_nodes{job="redis-raft", instance="a"}', values: 3x90}
      - {series: 'redis_cluster_raft_may_fail{job="redis-raft", instance="a"}', values: 1x40 0x50}
      - {series: 'redis_cluster_raft_may_fail{job="redis-raft", instance="b"}', values: 1x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoMargin"}', value: 1}
  - name: a node alone is meant so, and two voters are not
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_cluster_raft_num_voting_nodes{job="redis-raft", instance="a"}', values: 1x40 2x50}
      - {series: 'redis_cluster_raft_may_fail{job="redis-raft", instance="a"}', values: 0x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNoMargin"}', value: 1}
  - name: a server without a limit, one that evicts, and one that fills up
    interval: 1m
    input_series:
      - {series: 'redis_memory_used_bytes{job="redis-raft", instance="a"}', values: 99x90}
      - {series: 'redis_memory_used_bytes{job="redis-raft", instance="b"}', values: 99x90}
      - {series: 'redis_memory_used_bytes{job="redis-raft", instance="c"}', values: 89x40 91x50}
      - {series: 'redis_memory_max_bytes{job="redis-raft", instance="a"}', values: 0x90}
      - {series: 'redis_memory_max_bytes{job="redis-raft", instance="b"}', values: 100x90}
      - {series: 'redis_memory_max_bytes{job="redis-raft", instance="c"}', values: 100x90}
      - {series: 'redis_instance_info{job="redis-raft", instance="a", maxmemory_policy="noeviction"}', values: 1x90}
      - {series: 'redis_instance_info{job="redis-raft", instance="b", maxmemory_policy="allkeys-lru"}', values: 1x90}
      - {series: 'redis_instance_info{job="redis-raft", instance="c", maxmemory_policy="noeviction"}', values: 1x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftMemoryAlmostFull"}', value: 1}
  - name: the memory of the machine
    interval: 1m
    input_series:
      - {series: 'redis_memory_used_rss_bytes{job="redis-raft", instance="a"}', values: 79x40 81x50}
      - {series: 'redis_total_system_memory_bytes{job="redis-raft", instance="a"}', values: 100x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftMemoryAlmostFull"}', value: 1}
  - name: a setting is changed node by node, and then one node is forgotten
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_differing_nodes{job="redis-raft", instance="a"}', values: 0 1 1 0x38 1x50}
      - {series: 'redis_cluster_raft_differing_nodes{job="redis-raft", instance="b"}', values: 0 1 1 0x38 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNodesDiffer"}', value: 1}
  - name: a backup that succeeds at the second attempt, and then one node that fails and one that finds damage
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_backup_failing{job="redis-raft", instance="a"}', values: 0 1 0x38 1x50}
      - {series: 'redis_cluster_raft_backup_unusable_files{job="redis-raft", instance="b"}', values: 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftBackupFailing"}', value: 2}
  - name: the object store is down for five minutes, and later for good
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_backup_copy_failure{job="redis-raft", instance="a"}', values: 0 1x4 0x34 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftBackupCopyFailing"}', value: 1}
  - name: a node without backups beside one whose backups stop
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_backup_interval{job="redis-raft", instance="a"}', values: 0x90}
      - {series: 'redis_cluster_raft_backup_last_time{job="redis-raft", instance="a"}', values: 0x90}
      - {series: 'redis_cluster_raft_backup_interval{job="redis-raft", instance="b"}', values: 600x90}
      - {series: 'redis_cluster_raft_backup_last_time{job="redis-raft", instance="b"}', values: 0x9 600x9 1200x9 1800x60}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftBackupOld"}', value: 1}
  - name: backups are off, and then on without a first one
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_backup_interval{job="redis-raft", instance="a"}', values: 0x40 600x50}
      - {series: 'redis_cluster_raft_backup_last_time{job="redis-raft", instance="a"}', values: 0x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftBackupOld"}', value: 1}
  - name: a group whose restore points stop, one that turns backups on and gets none, and a cluster that is no group
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_groups{job="a", instance="a"}', values: 2x90}
      - {series: 'redis_cluster_raft_backup_interval{job="a", instance="a"}', values: 86400x90}
      - {series: 'redis_cluster_raft_backup_point_age{job="a", instance="a"}', values: -1 -1 30x38 60+60x50}
      - {series: 'redis_cluster_raft_groups{job="b", instance="b"}', values: 2x90}
      - {series: 'redis_cluster_raft_backup_interval{job="b", instance="b"}', values: 0x40 86400x50}
      - {series: 'redis_cluster_raft_backup_point_age{job="b", instance="b"}', values: -1x90}
      - {series: 'redis_cluster_raft_backup_interval{job="c", instance="c"}', values: 86400x90}
      - {series: 'redis_cluster_raft_backup_point_age{job="c", instance="c"}', values: -1x90}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftRestorePointOld"}', value: 2}
  - name: a fence of 5 s, and a minute later one of 10 s
    interval: 5s
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x500}
      - {series: 'redis_cluster_raft_slots_fenced{job="redis-raft", instance="a"}', values: 100x500}
      - {series: 'redis_cluster_raft_fences{job="redis-raft", instance="a"}', values: 0+1x479 479+1x10 489 489}
    promql_expr_test:
      - *quiet
      - <<: *firing
        eval_time: 41m
        exp_samples:
          - {labels: '{alertname="RaftSlotsFenced"}', value: 1}
  - name: rare scrapes that each see another fence, and then two that see the same
    interval: 25s
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x500}
      - {series: 'redis_cluster_raft_slots_fenced{job="redis-raft", instance="a"}', values: 100x500}
      - {series: 'redis_cluster_raft_fences{job="redis-raft", instance="a"}', values: 0+1x97 97}
    promql_expr_test:
      - *quiet
      - <<: *firing
        eval_time: 41m
        exp_samples:
          - {labels: '{alertname="RaftSlotsFenced"}', value: 1}
  - name: a group with many short fences and short troubles, and then with lasting ones
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_is_leader{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_cluster_raft_slots_fenced{job="redis-raft", instance="a"}', values: 100x90}
      - {series: 'redis_cluster_raft_fences{job="redis-raft", instance="a"}', values: 1+1x45 47x45}
      - {series: 'redis_cluster_raft_group_suspended{job="redis-raft", instance="a"}', values: 0 1 0x40 1x50}
      - {series: 'redis_cluster_raft_groups_silent{job="redis-raft", instance="a"}', values: 0 1 0x40 1x50}
      - {series: 'redis_cluster_raft_slots_stranded{job="redis-raft", instance="a"}', values: 0 1 0x40 1x50}
      - {series: 'redis_cluster_raft_moves_failed{job="redis-raft", instance="a"}', values: 2x45 3x45}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftSlotsFenced"}', value: 1}
          - {labels: '{alertname="RaftGroupSuspended"}', value: 1}
          - {labels: '{alertname="RaftGroupSilent"}', value: 1}
          - {labels: '{alertname="RaftSlotsStranded"}', value: 1}
          - {labels: '{alertname="RaftMoveFailed"}', value: 1}
  - name: a certificate that is renewed at the last moment, and then one that is not
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_certificate_expiring{job="redis-raft", instance="a"}', values: 0 1 0x40 1x20 0x30}
      - {series: 'redis_cluster_raft_certificate_invalid{job="redis-raft", instance="a"}', values: 0x63 1x30}
      - {series: 'redis_cluster_raft_obstacle{job="redis-raft", instance="a"}', values: 0x63 1x30}
    promql_expr_test:
      - *quiet
      - <<: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="RaftCertificateExpiring"}', value: 1}
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftCertificateInvalid"}', value: 1}
  - name: a short peak of clients and files that are replaced slowly, and then lasting troubles
    interval: 1m
    input_series:
      - {series: 'redis_cluster_raft_obstacle{job="redis-raft", instance="a"}', values: 0 1x3 0x40 1x50}
      - {series: 'redis_cluster_raft_hazard{job="redis-raft", instance="a"}', values: 0 1 1 0x40 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        exp_samples:
          - {labels: '{alertname="RaftNodeCannotServe"}', value: 1}
          - {labels: '{alertname="RaftRestartAtRisk"}', value: 1}
  - name: gateways that are restarted and upgraded, and then three that are left in trouble
    interval: 1m
    input_series:
      - {series: 'redis_up{job="redis-raft", instance="a"}', values: 1x90}
      - {series: 'redis_up{job="redis-raft", instance="b"}', values: 1x90}
      - {series: 'redis_cluster_raft_gateway_missing_10_0_0_1_6390{job="redis-raft", instance="a"}', values: 1x2 stale _x37 1x50}
      - {series: 'redis_cluster_raft_gateway_missing_10_0_0_1_6390{job="redis-raft", instance="b"}', values: _x41 1x50}
      - {series: 'redis_cluster_raft_gateway_missing_10_0_0_2_6390{job="redis-raft", instance="b"}', values: _x41 1x50}
      - {series: 'redis_cluster_raft_gateway_refused_10_0_0_2{job="redis-raft", instance="b"}', values: 1 stale _x39 1x50}
      - {series: 'redis_cluster_raft_gateway_outdated_10_0_0_3_6390{job="redis-raft", instance="a"}', values: 1x20 stale _x19 1x50}
    promql_expr_test:
      - *quiet
      - <<: *firing
        expr: 'count by (alertname, gateway) (ALERTS{alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="RaftGatewayMissing", gateway="10_0_0_1_6390"}', value: 1}
          - {labels: '{alertname="RaftGatewayMissing", gateway="10_0_0_2_6390"}', value: 1}
          - {labels: '{alertname="RaftGatewayRefused", gateway="10_0_0_2"}', value: 1}
          - {labels: '{alertname="RaftGatewayOutdated", gateway="10_0_0_3_6390"}', value: 1}
