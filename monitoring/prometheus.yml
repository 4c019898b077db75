# One job for each cluster, with a name that begins with "redis-raft", and a redis_exporter beside each node.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: redis-raft
    static_configs:
      - targets: ["host-1:9121", "host-2:9121", "host-3:9121"]
