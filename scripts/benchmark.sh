#!/usr/bin/env bash
# Measures three nodes with the module beside plain servers: throughput, CPU per operation, memory, and failover time.
#   scripts/benchmark.sh [NAME ..]    servers of scripts/servers.sh, such as redis-8.8, or "installed"
# Without a NAME it takes REDIS_SERVER, or else the installed server and redis-8.0: on Debian 12 the first runs commands
# inside the module, and the second natively.
# Each server takes about six minutes; QUICK=1 takes one. TMPDIR chooses the disk. The output is Markdown.
# PICTURE=docs/throughput.svg also draws the ratios of the last server.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

names=("$@")
if [ "$#" -eq 0 ] && [ -z "${REDIS_SERVER:-}" ]; then names=(installed redis-8.0); fi
servers=()
for name in ${names[@]+"${names[@]}"}; do
    [ "$name" = installed ] || scripts/servers.sh "$name" >/dev/null
    servers+=("$(server_of "$name")")
done
[ "${#servers[@]}" -gt 0 ] || servers=("$REDIS_SERVER")

cargo build --release --quiet --workspace --lib --example benchmark --example failover --example sync_floor
examples="${CARGO_TARGET_DIR:-target}/release/examples"
if [ "${QUICK:-0}" = 1 ]; then export ROUNDS=3; fi

echo "date: $(date -u +%F), commit: $(git rev-parse --short HEAD 2>/dev/null || echo unknown)"
echo "machine: $(nproc) cores, $(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -1), Linux $(uname -r)"
echo "disk: $(df --output=source,fstype "${TMPDIR:-/tmp}" | tail -1)"
echo "uptime before:$(uptime)"
"$examples/sync_floor"
for server in "${servers[@]}"; do
    printf '\nserver: %s\n\n' "$("$server" --version)"
    REDIS_SERVER="$server" "$examples/benchmark"
    echo
    REDIS_SERVER="$server" "$examples/failover"
    "$examples/sync_floor"
    echo "uptime after:$(uptime)"
done
