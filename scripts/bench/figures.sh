#!/usr/bin/env bash
# Measures the figures of docs/performance.md and docs/internals/log-speed.md, and writes them into those pages with the
# measured commit.
# The machine should have nothing else to do. A part that fails leaves its figures as they are.
#   scripts/bench/figures.sh            all parts, in some hours
#   scripts/bench/figures.sh PART ..    distance zones durable forwarding gateways large witness groups points
#                                       redis-cluster vanish import log
# `large` needs 19 GB of memory and 33 GB of disk, and `witness` 4 and 15 GB.
# REDISRAFT_SO names a module that is built already, such as that of the release's tarball.
# BESIDE="0.6.0=FILE" adds that module to `forwarding` and `gateways`; FILE is a release build of that module.
# LARGE_LOG=target/release-checks/large.log takes the figures for 8 GB from that run, which must be of this code.
set -euo pipefail
shopt -s inherit_errexit
# The module is a release build. The tests that measure it have the build of scripts/test.sh, which saves a long build.
FOR_TESTS=1
export TEST_PROFILE="${TEST_PROFILE:-checks}"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/bench/conditions.sh

all=(distance zones durable forwarding gateways large witness groups points redis-cluster vanish import log)
if [ "$#" -eq 0 ]; then
    status=0
    for part in "${all[@]}"; do scripts/bench/figures.sh "$part" || { echo "FAILED: $part" >&2 && status=1; }; done
    exit "$status"
fi

# output COMMAND ..: its stdout and stderr, which are also shown.
output() {
    "$@" 2>&1 | while IFS= read -r line; do printf '%s\n' "$line" && printf '%s\n' "$line" >&2; done
}

# rows TEST: the rows of the table that this measurement among the server tests prints.
rows() {
    output cargo_test --quiet --test server "$1" -- --exact --ignored --nocapture |
        sed -n 's/^[^|]*\(|.*|\)$/\1/p'
}

# Makes a table of rows, the first of which is its head.
table() {
    sed '1{p; s/[^|]\+/---/g}'
    echo
}

use_redis_8() {
    scripts/servers.sh redis-8.8 >&2
    REDIS_SERVER="$(server_of redis-8.8)"
    export REDIS_SERVER
}

zones() {
    BESIDE='' scripts/bench/distance.sh zones
}

durable() {
    BESIDE='' ROUNDS=5 scripts/bench/distance.sh durable
}

forwarding() {
    ROUNDS=9 scripts/bench/distance.sh forwarding
}

gateways() {
    scripts/bench/distance.sh gateways
}

# side_by_side OUTPUT OUTPUT: joins the tables of two runs of scripts/checks/large.sh, and prints the conditions of each run.
side_by_side() {
    local last_table='/^| |/,/^$/p'
    paste -d '' <(sed -n "$last_table" <<<"$1") <(sed -n "$last_table" <<<"$2" | sed 's/^|[^|]*|//')
    printf '%s\n' "$1" "$2" | grep -E '^\* (Before|After): '
}

large() {
    local small large
    use_redis_8
    small="$(output scripts/checks/large.sh 1000 180)"
    large="$(if [ -n "${LARGE_LOG:-}" ]; then cat "$LARGE_LOG"; else output scripts/checks/large.sh 8000 1800; fi)"
    side_by_side "$small" "$large"
    machine
}

witness() {
    use_redis_8
    machine
    state Before
    rows sites::figures::next_write_after_a_kill | table
    rows sites::figures::writes_a_second | table
    {
        MEGABYTES=3000 rows sites::figures::memory_and_disk | sed '3,10d' # of ten sizes, the first and the last
        rows sites::figures::memory_with_a_long_log
    } | table
    state After
}

groups() {
    use_redis_8
    scripts/servers.sh valkey-9.1 >&2
    machine " for the \`GET\`s, Valkey 9.1 for the moves"
    state Before
    local move=groups::figures::a_move_beside_the_atomic_migration_of_valkey variant
    local variants=("BATCH=100:with \`raft.move-batch 100\`" "HASHES=1:of hashes with one field" "KEYS=10000000:of ten million strings")
    {
        rows "$move"
        for variant in "${variants[@]}"; do
            (export "${variant%%:*}" && rows "$move") | sed -n "s/, move |/, move ${variant#*:} |/p"
        done
    } | sed '/Valkey, .*move-batch/d; s/[^|]*|$//' | table # Valkey has no batches, and the last column is the memory
    { echo "| | a pipelined \`GET\` |" && rows groups::figures::cpu_of_a_pipelined_get_by_the_number_of_groups; } | table
    state After
}

points() {
    use_redis_8
    machine
    state Before
    rows groups::points::figures::longest_wait_of_writers | table
    state After
}

redis-cluster() {
    local server keys
    use_redis_8
    scripts/servers.sh valkey-9.1 >&2
    machine ", Valkey 9.1"
    state Before
    {
        echo "| server | keys | copy | \`FORM\` | read-only | longest wait of a client |"
        for server in redis-8.8 valkey-9.1; do
            for keys in 1000000 10000000; do
                KEYS=$keys REDIS_SERVER="$(server_of "$server")" output scripts/bench/redis-cluster.sh |
                    sed -n "s/^[^|]*| $keys |/| ${server^} | $keys |/p" | sed 's/-/ /'
            done
        done
    } | table
    state After
}

vanish() {
    machine
    state Before
    echo "| | min | median | max |"
    echo "|---|---|---|---|"
    MINUTES=0 output scripts/bench/vanish.sh |
        sed -n 's/^\W*\(\w\+\) \+min \+\([0-9]\+\) \+median \+\([0-9]\+\) \+max \+\([0-9]\+\)$/| \1 | \2 | \3 | \4 |/p' |
        sed 's/PulledCable/cable pulled/; s/LostPackets/packets lost/; s/Stopped/process stopped/'
    state After
}

import() {
    machine
    state Before
    { echo "| | seconds |" && output scripts/bench/import.sh | sed -n 's/^\(\w\+\): \([0-9.]\+\) s$/| \1 | \2 |/p' | tr _ ' '; } | table
    MEGABYTES=1000 output cargo_test --quiet --test server takeover::a_master_under_load -- --nocapture |
        sed -n 's/^\W*\([0-9]\+ keys: copy .*\)/A takeover of \1./p'
    state After
}

# put PART: measures the part. The bullets in its output go to the tables of conditions, and the rest goes to the
# part's section of docs/performance.md.
put() {
    local figures
    figures="$("$1")"
    sed '/^\* /d' <<<"$figures" | scripts/bench/put-figures.sh performance.md "$1"
    put_conditions "$1" <<<"$figures"
}

for part in "$@"; do
    [[ " ${all[*]} " == *" $part "* ]] || { echo "there is no part '$part'; the parts are: ${all[*]}" >&2 && exit 2; }
done
export_release_module
build_bench
cargo_build_tests --quiet --test server --test tool # now, so that no build runs during a measurement
for part in "$@"; do
    case "$part" in
    distance) BESIDE='' scripts/bench/distance.sh ;;
    log) scripts/bench/log.sh ;;
    *) put "$part" ;;
    esac
done
