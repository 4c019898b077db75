#!/usr/bin/env bash
# scripts/checks/matrix.sh [NAME ..]: runs the server tests on the installed server and on those of scripts/servers.sh, and prints
# a table. A NAME is one of `scripts/servers.sh --list`, "installed", or that of a build which you have linked to
# target/servers/NAME/redis-server. TESTS="start gate .." chooses files of tests/server/.
# The column valkey-unchecked is a Valkey that calls itself newer than any that the module knows, and so is unchecked.
# The build is that of scripts/test.sh. TEST_PROFILE=dev uses the unoptimised build of `cargo test` instead.
set -euo pipefail
FOR_TESTS=1
export TEST_PROFILE="${TEST_PROFILE:-checks}"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
make_room_for_tests

names=("$@")
[ "${#names[@]}" -gt 0 ] || mapfile -t names < <(
    echo installed
    { scripts/servers.sh --list && { compgen -G 'target/servers/*/redis-server' || true; } | cut -d / -f 3; } | sort -Vu
)
scripts/servers.sh >/dev/null # some tests need two versions
[[ " ${names[*]} " != *" valkey-testing "* ]] || scripts/servers.sh valkey-testing >/dev/null
mkdir -p target/matrix
cargo_build_tests --test server --test tool # the second builds raftlog-tool
scripts/checks/upgrade.sh --build
listed="$(cargo_test --test server -- --list)"

tests="${TESTS:-$(sed -n 's/::.*: test$//p' <<<"$listed" | sort -u)}"
selection=()
for test in $tests; do
    mapfile -t found < <(sed -n "s/^\($test::.*\): test$/\1/p" <<<"$listed")
    if [ "${#found[@]}" -eq 0 ]; then
        echo "tests/server/$test.rs has no tests" >&2
        exit 1
    fi
    selection+=("${found[@]}")
done

failed=0 logs=()
for name in "${names[@]}"; do
    server="$(server_of "$name")"
    if [ ! -x "$server" ]; then
        echo "there is no $server: see scripts/servers.sh --list" >&2
        exit 1
    fi
    echo "== $name: $("$server" --version | cut -d ' ' -f 1-3)"
    logs+=("target/matrix/$name.log")
    REDIS_SERVER="$server" cargo_test --test server -- --exact "${selection[@]}" >"${logs[-1]}" 2>&1 || failed=1
    grep -a '^test .*FAILED$' "${logs[-1]}" || true
done

# Passed of those that were not skipped, by file and server.
printf '\n%-20s' "passed"
printf '%17s' "${names[@]}"
for test in $tests; do
    printf '\n%-20s' "$test"
    for log in "${logs[@]}"; do
        printf '%17s' "$(awk -v file="$test::" '
            index($0, "SKIPPED " file) { all--; passed-- }
            $1 == "test" && index($2, file) == 1 && / \.\.\. / && !/ \.\.\. ignored/ { all++; passed += !/FAILED$/ }
            END { if (all) printf "%d of %d", passed, all; else printf "none run" }' "$log")"
    done
done
printf '\n\n'
[ "$failed" -eq 0 ] || echo "FAILED: the logs are in target/matrix/"
count_tests "${logs[@]}"
exit "$failed"
