#!/usr/bin/env bash
# Cargo calls this in place of rustc for the workspace's packages when scripts/sanitize.sh builds the module. The last option wins.
options=(-C opt-level=1 -C force-frame-pointers=yes)
case "${CARGO_CRATE_NAME:-}" in
# Only these crates are lent memory of the server.
redisraft | redisraft_commands | redisraft_common | redisraft_resp) options+=(-Z sanitizer=address) ;;
esac
RUSTC_BOOTSTRAP=1 exec "$@" "${options[@]}"
