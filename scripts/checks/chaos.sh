#!/usr/bin/env bash
# Runs real clusters under faults for an hour and judges what their clients saw; see docs/internals/testing.md.
# scripts/checks/chaos.sh [--minutes N | --seed N] [--keep-going] ..    all options: scripts/checks/chaos.sh --help
# On failure it names the directory that holds the plan, the history and the servers' logs, and the seed that draws the plan.
# Nodes also restart with the module of the last release, or with the one that FORMER_MODULE names.
# With --former-release always, every seed runs beside that release.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

need ss:iproute2 /usr/sbin/nft:nftables
if [ -z "${FORMER_MODULE:-}" ]; then
    scripts/checks/upgrade.sh --build
    export FORMER_MODULE="$PWD/target/released/$LAST_RELEASE/libredisraft.so"
fi
# Together, so that the module is built whole.
cargo build --profile chaos --quiet -p redisraft-chaos -p raftlog-tool
if [ "$#" -eq 0 ]; then set -- --minutes 60; fi
exec target/chaos/chaos "$@"
