#!/usr/bin/env bash
# Runs real clusters under faults for an hour and judges what their clients saw; see docs/internals/testing.md.
# scripts/chaos.sh [--minutes N | --seed N] [--keep-going] ..    all options: scripts/chaos.sh --help
# On failure it names the directory that holds the plan, the history and the servers' logs, and the seed that draws the plan.
# FORMER_MODULE names the module of the last release; a run of 20 minutes or more fails without it.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

# Together, so that the module is built whole.
cargo build --release --quiet -p redisraft-chaos -p raftlog-tool
if [ "$#" -eq 0 ]; then set -- --minutes 60; fi
exec target/release/chaos "$@"
