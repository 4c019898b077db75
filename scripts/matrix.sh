#!/usr/bin/env bash
# scripts/matrix.sh [NAME ..]: runs server tests with the installed server and with those of scripts/servers.sh, and prints
# a table. A NAME is a directory of target/servers/, or "installed". TESTS="start gate .." chooses the files of tests/server/.
# The column valkey-unchecked is a Valkey that calls itself newer than any that the module knows, and so gets the careful way.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

tests="${TESTS:-start commands native pause reload discovery once digest clients determinism modules effects leaks tls forwarding failover partition import replicas slots pipelines waiting_pipelines}"
tests="${tests//server_/}" # as these files were once named
names=("$@")
if [ "${#names[@]}" -eq 0 ]; then
    scripts/servers.sh
    names=(installed)
    for wrapper in target/servers/*/redis-server; do names+=("$(basename "$(dirname "$wrapper")")"); done
fi
mkdir -p target/matrix
listed="$(cargo test --workspace --test server -- --list)"
selection=()
for test in $tests; do
    mapfile -t found < <(sed -n "s/^\($test::.*\): test$/\1/p" <<<"$listed")
    if [ "${#found[@]}" -eq 0 ]; then
        echo "tests/server/$test.rs has no tests" >&2
        exit 1
    fi
    selection+=("${found[@]}")
done

failed=0
for name in "${names[@]}"; do
    server="$(server_of "$name")"
    if [ ! -x "$server" ]; then
        echo "there is no $server: run scripts/servers.sh" >&2
        exit 1
    fi
    echo "== $name: $("$server" --version | cut -d ' ' -f 1-3)"
    REDIS_SERVER="$server" cargo test --workspace --test server -- --exact "${selection[@]}" >"target/matrix/$name.log" 2>&1 || failed=1
    grep '^test .*FAILED$' "target/matrix/$name.log" || true
done

# Passed of all, by file and server. A file has no result if the program ended before it.
printf '\n%-20s' "passed"
printf '%16s' "${names[@]}"
for test in $tests; do
    printf '\n%-20s' "$test"
    for name in "${names[@]}"; do
        printf '%16s' "$(awk -v file="$test::" '
            $1 == "test" && index($2, file) == 1 && !/ \.\.\. ignored/ { all++; passed += $NF == "ok" }
            END { if (all) printf "%d of %d", passed, all; else printf "no result" }' "target/matrix/$name.log")"
    done
done
printf '\n\n'
[ "$failed" -eq 0 ] || echo "FAILED: the logs are in target/matrix/"
exit "$failed"
