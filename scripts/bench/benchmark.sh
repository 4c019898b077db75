#!/usr/bin/env bash
# Measures three nodes on loopback beside plain servers: throughput, CPU per operation, memory, and failover time.
#   scripts/bench/benchmark.sh [NAME ..]    servers of scripts/servers.sh, such as redis-8.8, or "installed"
# Without a NAME it takes REDIS_SERVER, or else the installed server and redis-8.0: on Debian 12 the first runs commands
# inside the module, and the second natively.
# Each server takes about two minutes; QUICK=1 measures one round instead of three. TMPDIR chooses the disk, and
# BESIDE="before=FILE .." names other module files for the same run. The output is Markdown.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

names=("$@")
if [ "$#" -eq 0 ] && [ -z "${REDIS_SERVER:-}" ]; then names=(installed redis-8.0); fi
servers=()
for name in ${names[@]+"${names[@]}"}; do
    [ "$name" = installed ] || scripts/servers.sh "$name" >/dev/null
    servers+=("$(server_of "$name")")
done
[ "${#servers[@]}" -gt 0 ] || servers=("$REDIS_SERVER")

if [ "${QUICK:-0}" = 1 ]; then export ROUNDS=1; fi
for server in "${servers[@]}"; do
    REDIS_SERVER="$server" scripts/bench/distance.sh loopback failover
done
