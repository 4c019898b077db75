#!/usr/bin/env bash
# scripts/matrix.sh [NAME ..]: runs server tests with the installed server and with those of scripts/servers.sh, and prints
# a table. A NAME is a directory of target/servers/, or "installed". TESTS="server_start .." chooses the test files.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

tests="${TESTS:-server_start server_commands server_native server_pause server_reload server_discovery server_once server_digest server_clients server_determinism server_effects server_tls server_forwarding server_failover server_partition server_import server_replicas}"
names=("$@")
if [ "${#names[@]}" -eq 0 ]; then
    scripts/servers.sh
    names=(installed)
    for wrapper in target/servers/*/redis-server; do names+=("$(basename "$(dirname "$wrapper")")"); done
fi
selection=()
for test in $tests; do selection+=(--test "$test"); done
mkdir -p target/matrix
cargo test --workspace --no-run "${selection[@]}"

failed=0
for name in "${names[@]}"; do
    server="$(server_of "$name")"
    if [ ! -x "$server" ]; then
        echo "there is no $server: run scripts/servers.sh" >&2
        exit 1
    fi
    echo "== $name: $("$server" --version | cut -d ' ' -f 1-3)"
    REDIS_SERVER="$server" cargo test --workspace --no-fail-fast "${selection[@]}" >"target/matrix/$name.log" 2>&1 || failed=1
    grep '^test .*FAILED$' "target/matrix/$name.log" || true
done

# Passed of all, by file and server. A file without a result ended before its end.
printf '\n%-20s' "passed"
printf '%16s' "${names[@]}"
for test in $tests; do
    printf '\n%-20s' "$test"
    for name in "${names[@]}"; do
        printf '%16s' "$(awk -v file="tests/$test.rs" '
            $1 == "Running" { here = $2 == file }
            here && /^test result:/ { found = 1; printf "%d of %d", $4, $4 + $6 }
            END { if (!found) printf "no result" }' "target/matrix/$name.log")"
    done
done
printf '\n\n'
[ "$failed" -eq 0 ] || echo "FAILED: the logs are in target/matrix/"
exit "$failed"
