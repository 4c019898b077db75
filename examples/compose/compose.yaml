# Three nodes on one machine, at its ports 6379, 6380 and 6381. Each serves plain clients. See docs/containers.md.
#     REDIS_PASSWORD=secret docker compose up --wait
name: redis-raft

x-node: &node
  image: ${REDIS_RAFT_IMAGE:-redis-raft:0.6.0}
  restart: unless-stopped
  environment:
    REDISCLI_AUTH: ${REDIS_PASSWORD:?choose a password for the cluster}
  # The nodes differ only in their names. With raft.bootstrap, three empty volumes become a new cluster.
  entrypoint:
    - sh
    - -c
    - >-
      exec redis-server --loadmodule /usr/lib/redis/modules/libredisraft.so
      --requirepass "$$REDISCLI_AUTH" --raft.cluster-password "$$REDISCLI_AUTH"
      --raft.addr "$$0:6379" --raft.seeds redis-1:6379,redis-2:6379,redis-3:6379 --raft.bootstrap 3
      --raft.replace-lost-nodes yes --raft.share-config yes --raft.follower-proxy yes
  healthcheck:
    test: [CMD, redis-cli, -e, RAFT.HEALTH]
    interval: 2s
    start_period: 1m

services:
  redis-1:
    <<: *node
    command: [redis-1]
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["data-1:/data"]
  redis-2:
    <<: *node
    command: [redis-2]
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["data-2:/data"]
  redis-3:
    <<: *node
    command: [redis-3]
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:
