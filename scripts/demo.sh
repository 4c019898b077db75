#!/usr/bin/env bash
# Builds the module, starts three servers on loopback, kills the leader, and shows that nothing that was answered is lost.
# Works on a fresh Debian 12 with rustup, as root or with sudo. A redis-server that runs already is left alone.
#   scripts/demo.sh groups    grows one group to two instead, while clients write
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

# Without optimization, which would take longer than all the rest.
echo "building"
cargo build --quiet -p redisraft -p cluster --lib --bin demo
exec "${CARGO_TARGET_DIR:-target}/debug/demo" "$@"
