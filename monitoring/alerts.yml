# Alerts for the jobs of prometheus.yml. docs/monitoring.md explains them.
groups:
  - name: redis-raft
    rules:
      - alert: RaftNodeDown
        expr: >-
          redis_up{job=~"redis-raft.*"} == 0 or up{job=~"redis-raft.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The node or its exporter does not answer. Start it, or replace it.
      # Dead servers have no series for RaftNoLeader, and service discovery may even drop their targets.
      - alert: RaftClusterDown
        expr: >-
          count by (job) (last_over_time(up{job=~"redis-raft.*"}[1h])) unless count by (job) (redis_up == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of the cluster answers. Start a majority of them.
      # The leader's view counts, as that of a node behind a slow link is old.
      - alert: RaftNoMargin
        expr: >-
          max by (job) (redis_cluster_raft_may_fail and redis_cluster_raft_is_leader == 1) == 0
          and max by (job) (redis_cluster_raft_num_voting_nodes and redis_cluster_raft_is_leader == 1) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: One more failure stops the cluster. RAFT.STATUS says why.
      - alert: RaftNoLeader
        expr: >-
          sum by (job) (redis_cluster_raft_is_leader unless redis_cluster_raft_is_witness == 1) == 0
          or count by (job) (redis_cluster_raft_is_witness == 1) == count by (job) (redis_cluster_raft_is_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node leads, so no command is answered. Bring a majority back.
      - alert: RaftLinkCut
        expr: >-
          redis_cluster_raft_failed_nodes
          > on (job) group_left () (count by (job) (up) - sum by (job) (redis_up))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The node does not hear a member that is up. Check the network and the peer port.
      - alert: RaftFollowerBehind
        expr: >-
          redis_cluster_raft_last_applied_index
          < on (job) group_left max by (job) (redis_cluster_raft_commit_index offset 1m)
          and redis_cluster_raft_leader_id > 0 and redis_cluster_raft_stalled == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node is more than a minute behind. Check its link, disk and processor.
      - alert: RaftDiskAlmostFull
        expr: >-
          redis_cluster_raft_disk_free_bytes >= 0 < 0.1 * redis_cluster_raft_disk_total_bytes
          or redis_cluster_raft_disk_free_bytes >= 0 < redis_cluster_raft_snapshot_size
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Less than a tenth of the disk is free, or less than a snapshot needs. Make room.
      - alert: RaftNoRoomForSnapshot
        expr: redis_cluster_raft_disk_shortage == 1 or redis_cluster_raft_memory_shortage == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Disk or memory will not suffice for the next snapshot. RAFT.STATUS has the figures, and what to do.
      # A server that evicts keys is meant to be full.
      - alert: RaftMemoryAlmostFull
        expr: >-
          redis_memory_used_bytes{job=~"redis-raft.*"} > 0.9 * (redis_memory_max_bytes > 0)
          and on (job, instance) redis_instance_info{maxmemory_policy="noeviction"}
          or redis_memory_used_rss_bytes{job=~"redis-raft.*"} > 0.8 * redis_total_system_memory_bytes
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The server is near maxmemory, or near the memory of its machine. Delete keys, or add memory.
      - alert: RaftNodeStalled
        expr: >-
          redis_cluster_raft_stalled == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk or the main thread makes no progress. The log of the server says which.
      # A single delay stays in the metric for one minute, and so raises no alert.
      - alert: RaftWritesSlow
        expr: >-
          max by (job) (redis_cluster_raft_slow_cause and redis_cluster_raft_is_leader == 1) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Clients wait for a slow disk, link, command, fork or CPU. RAFT.STATUS says which, and where.
      - alert: RaftDiskSlow
        expr: >-
          redis_cluster_raft_slow_disk == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The node syncs its log slowly. RAFT.STATUS says whether clients wait for it yet. Check the disk.
      - alert: RaftNodeNotReady
        expr: >-
          redis_cluster_raft_ready == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The node does not serve. RAFT.STATUS says why.
      - alert: RaftLeaderChangesOften
        expr: >-
          max by (job) (increase(redis_cluster_raft_leader_changes[1h])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Leadership keeps moving. Check network and disks, or raise raft.election-timeout.
      - alert: RaftWitnessLogGrows
        expr: >-
          redis_cluster_raft_snapshot_wanted_secs > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The witness gets no snapshot, so its log grows. Check its disk and link, and the log of the leader.
      - alert: RaftDumpDoesNotLoad
        expr: >-
          redis_cluster_raft_unloadable_dump == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The server cannot load a dump, so no snapshot or backup is made, and the disk fills. RAFT.STATUS names the key.
      - alert: RaftLogDamaged
        expr: >-
          redis_cluster_raft_corrupt_entries > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk has returned damaged entries since the node started. Replace the disk.
      - alert: RaftWriteLost
        expr: >-
          max by (job) (redis_cluster_raft_open_losses) > 0
        labels: {severity: critical}
        annotations:
          summary: No node could execute an answered write. RAFT.STATUS names the keys.
      - alert: RaftDatasetDiffers
        expr: >-
          redis_cluster_raft_dataset_differs == 1 or redis_cluster_raft_digest_different_nodes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The datasets of the nodes differ. The leader's log names the node and the key.
      - alert: RaftNodesDiffer
        expr: >-
          max by (job) (redis_cluster_raft_differing_nodes) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Nodes differ in their users, or in a setting that changes data. RAFT.STATUS names them.
      - alert: RaftBackupFailing
        expr: >-
          redis_cluster_raft_backup_failing == 1 or redis_cluster_raft_backup_unusable_files > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node cannot save backups, or has found a damaged one. See RAFT.STATUS and RAFT.BACKUP LIST.
      # The node judges whether the copy is late, by the deadline that the copying job has given.
      - alert: RaftBackupCopyFailing
        expr: redis_cluster_raft_backup_copy_failure == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The copy of the node's backups fails, or has fallen behind. RAFT.STATUS says why, and since when.
      # Without any backup the time is 0, so the first one has ten minutes.
      - alert: RaftBackupOld
        expr: >-
          time() - max by (job) (redis_cluster_raft_backup_last_time)
          > 2 * min by (job) (redis_cluster_raft_backup_interval > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No node has a backup of the last two intervals. RAFT.BACKUP NOW takes one, or says why not.
      # Groups take a restore point each minute. Without any point the age is -1.
      - alert: RaftRestorePointOld
        expr: >-
          max by (job) (redis_cluster_raft_groups) > 0 and max by (job) (redis_cluster_raft_backup_interval) > 0
          unless min by (job) (redis_cluster_raft_backup_point_age >= 0) <= 180
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The group has no recent restore point. RAFT.BACKUP ALL takes one, or says why not.
      # The node judges by the certificate's lifetime, so short-lived ones that are renewed in time raise nothing.
      - alert: RaftCertificateExpiring
        expr: redis_cluster_raft_certificate_expiring == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A certificate of the node ends soon. RAFT.STATUS says which and when. Renew it.
      - alert: RaftCertificateInvalid
        expr: redis_cluster_raft_certificate_invalid == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A certificate has expired or is not valid yet, so new connections fail. Renew it before any restart.
      - alert: RaftRestartAtRisk
        expr: redis_cluster_raft_hazard == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node may not come back after a restart. RAFT.STATUS says why.
      - alert: RaftNodeCannotServe
        expr: redis_cluster_raft_obstacle == 1 unless redis_cluster_raft_certificate_invalid == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node would refuse clients, as at maxclients, and is given no leadership. RAFT.STATUS says why.
      # The exporter makes no labels, so the address of a gateway is the end of a metric's name.
      - alert: RaftGatewayMissing
        expr: >-
          max by (job, gateway) (
          label_replace({__name__=~".+_cluster_raft_gateway_missing_.+"}, "gateway", "$1", "__name__", ".+_missing_(.+)")
          and on (job, instance) redis_up{job=~"redis-raft.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The gateway no longer reports to the leader. Start it, or ask it for RAFT.HEALTH.
      - alert: RaftGatewayRefused
        expr: >-
          max by (job, gateway) (
          label_replace({__name__=~".+_cluster_raft_gateway_refused_.+"}, "gateway", "$1", "__name__", ".+_refused_(.+)")
          and on (job, instance) redis_up{job=~"redis-raft.*"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The members refuse the login or the release of a gateway on this host. Ask it for RAFT.HEALTH.
      - alert: RaftGatewayOutdated
        expr: >-
          max by (job, gateway) (
          label_replace({__name__=~".+_cluster_raft_gateway_outdated_.+"}, "gateway", "$1", "__name__", ".+_outdated_(.+)")
          and on (job, instance) redis_up{job=~"redis-raft.*"})
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The gateway runs an older module or server than a member. Upgrade it, and restart it.
      - alert: RaftDuplicateId
        expr: redis_cluster_raft_duplicate_id == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Two processes have the id of one node. raft_duplicate_id of INFO raft names the copy.
      - alert: RaftSeveralClusters
        expr: >-
          max by (job) (redis_cluster_raft_dbid_crc > 0) != min by (job) (redis_cluster_raft_dbid_crc > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The nodes of this job belong to different clusters. Compare raft_dbid.
      # Only a leader's map is certain to be current. The count of fences tells one long fence from several short ones.
      # If scrapes are more than 10 s apart, the offset may find the same sample, so the last two are compared as well.
      - alert: RaftSlotsFenced
        expr: >-
          redis_cluster_raft_slots_fenced > 0 and redis_cluster_raft_is_leader == 1
          and redis_cluster_raft_fences == redis_cluster_raft_fences offset 10s
          and idelta(redis_cluster_raft_fences[5m]) == 0
        labels: {severity: critical}
        annotations:
          summary: Slots are not served, as the target of their move does not answer. RAFT.STATUS names that group.
      - alert: RaftGroupSuspended
        expr: redis_cluster_raft_group_suspended == 1 and redis_cluster_raft_is_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The group was restored or replaced, and nobody serves its slots. See RAFT.GROUP RESUME.
      - alert: RaftGroupSilent
        expr: redis_cluster_raft_groups_silent > 0 and redis_cluster_raft_is_leader == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The leader does not reach another group. RAFT.STATUS says why.
      - alert: RaftSlotsStranded
        expr: redis_cluster_raft_slots_stranded > 0 and redis_cluster_raft_is_leader == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The group has lost slots without a move, and still has their keys. See RAFT.GROUP LIST.
      - alert: RaftMoveFailed
        expr: >-
          max by (job) (redis_cluster_raft_moves_failed)
          > min_over_time(max by (job) (redis_cluster_raft_moves_failed)[1h:])
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A move of slots to this group has failed. RAFT.SLOTS MOVES says why.
