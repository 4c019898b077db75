#!/usr/bin/env bash
# Makes crates/model/src/effects/keys.txt anew: where the keys of commands stand, by the COMMAND of the installed server and of
# all others that scripts/servers.sh fetches.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

scripts/servers.sh
table=crates/model/src/effects/keys.txt
grep '^#' "$table" >"$table.new"
mv "$table.new" "$table"
for server in "$(command -v redis-server)" "$PWD"/target/servers/*/redis-server; do
    UPDATE=1 REDIS_SERVER="$server" cargo test --quiet --workspace --test server effects::the_tool_knows
done
git diff --stat -- "$table"
