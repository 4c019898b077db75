#!/bin/bash
# failover.sh [ARGUMENT ..]: starts the redis-raft-sandbox of PATH with these arguments, and counts through two failovers.
set -euo pipefail

redis-raft-sandbox start "$@"
trap 'redis-raft-sandbox stop' EXIT
count=0
for action in status kill-leader resume kill-leader resume; do
    redis-raft-sandbox "$action"
    count=$((count + 50))
    [ "$("${CLI:-redis-cli}" -e -p 6400 -r 50 INCR counter | tail -1)" = "$count" ]
done
