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
      - alert: RaftNoLeader
        expr: >-
          sum by (job) (redis_cluster_raft_is_leader) == 0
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
      - alert: RaftNodeStalled
        expr: >-
          redis_cluster_raft_stalled == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk or the main thread makes no progress. The log of the server says which.
      - alert: RaftNodeNotReady
        expr: >-
          redis_cluster_raft_ready == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The node does not serve. RAFT.HEALTH says why.
      - alert: RaftLeaderChangesOften
        expr: >-
          max by (job) (increase(redis_cluster_raft_leader_changes[1h])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Leadership keeps moving. Check network and disks, or raise raft.election-timeout.
      - alert: RaftLogDamaged
        expr: >-
          redis_cluster_raft_corrupt_entries > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk has returned damaged entries since the node started. Replace the disk.
      - alert: RaftDatasetDiffers
        expr: >-
          redis_cluster_raft_dataset_differs == 1 or redis_cluster_raft_digest_different_nodes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The datasets of the nodes differ. RAFT.DEBUG DIGEST on the leader names them.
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
