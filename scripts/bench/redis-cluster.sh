#!/usr/bin/env bash
# Migrates a Redis Cluster of three masters and three replicas to redis-raft, while the cluster clients of redis-rs and
# redis-py keep writing. A second, small cluster moves in under ioredis 6.
# Prints the times and each client's longest wait, and fails if a write is lost or doubled.
# KEYS=1000000 sets the number of keys. REDISRAFT_SO names a module that is built already, REDIS_SERVER another server.
set -euo pipefail
FOR_TESTS=1
export TEST_PROFILE="${TEST_PROFILE:-checks}"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh
find_languages python node

export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$PWD/target/clients/redis-cluster"
if [ ! -d "$PYTHONPATH/redis" ]; then
    python3 -m pip install --quiet --root-user-action=ignore --disable-pip-version-check --target "$PYTHONPATH" redis==8.2.1
fi
export NODE_PATH="$PYTHONPATH/node_modules"
if [ ! -d "$NODE_PATH/ioredis" ]; then
    npm install --silent --no-audit --no-fund --prefix "$PYTHONPATH" ioredis@6.2.0
fi
export_release_module
cargo_test --quiet --test server redis_cluster:: -- --ignored --test-threads=1 --nocapture
