#!/usr/bin/env bash
# All checks: format, lints, and every test. FULL=1 runs the long fault loops.
#   scripts/test.sh --quick    after an edit: format, unit tests, stories, tidy, a few seeds and one real cluster
# SERIAL=1 runs nothing beside the tests. SKIP_SLOW=1 leaves out those of tests/slow.txt.
# Inputs and seeds are the recorded ones, so the result depends on the code alone. scripts/search.sh looks for new ones.
# In the background begin it with setsid: when the shell ends that began it, the system wakes every server that a test has paused.
set -euo pipefail
case "$*" in
"" | --quick) ;;
*) echo "usage: scripts/test.sh [--quick]" >&2 && exit 2 ;;
esac
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

{ cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1 || rustup component add rustfmt clippy

output="$(mktemp -d)"
trap 'rm -rf "$output"' EXIT

# check NAME COMMAND ..
check() {
    local name="$1" started=$SECONDS
    shift
    echo "== $name: $*"
    if "$@" 2>&1 | tee -a "$output/all"; then
        echo "== $name: passed in $((SECONDS - started)) s"
    else
        echo "== $name: FAILED after $((SECONDS - started)) s"
        echo "FAILED: $name" >>"$output/failed"
    fi
}

make_room_for_tests
# The same inputs in each run: a failure here comes from what was changed. PROPTEST_RNG_SEED=$RANDOM draws others, and so
# does each plain `cargo test`.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"

# These spend much of their time waiting for servers and disks. They all use the one debug build of the workspace.
# Those that leave most of the processors to the idle checks come first.
timed_checks() {
    local module="${CARGO_TARGET_DIR:-target}/debug/deps/libredisraft.so" main skips=()
    [ -z "${SKIP_SLOW:-}" ] || mapfile -t skips < <(sed -n 's/^[a-z]/--skip=&/p' tests/slow.txt)
    main="$(server_of redis-8.8)"
    export FORMER_MODULE="$PWD/target/released/$LAST_RELEASE/libredisraft.so"
    check "the last release" scripts/upgrade.sh --build
    check "tests with sockets" env REDIS_SERVER="$main" cargo test --workspace --no-fail-fast --test link --test tool --test smoke
    check "monitoring" env REDIS_SERVER="$main" scripts/monitoring.sh --short
    check "client libraries" env REDIS_SERVER="$main" REDISRAFT_SO="$module" scripts/clients.sh --short
    check "tests of a client library" env REDIS_SERVER="$main" REDISRAFT_SO="$module" scripts/client-suites.sh redis-py/scripting
    check "a job queue" env REDIS_SERVER="$main" REDISRAFT_SO="$module" scripts/apps.sh --short
    # Debian has the source of Redis 8.0.
    check "tests of Redis itself" env REDIS_SERVER="$(server_of redis-8.0)" REDISRAFT_SO="$module" QUICK=1 NODES=3 TRIES=3 \
        scripts/redis-suite.sh unit/{bitfield,functions,introspection-2,keyspace,multi,pause,pubsub,tracking,type/incr}
    check "chaos" env REDIS_SERVER="$main" cargo test --workspace --test chaos
    check "server tests on Redis 8.8" env REDIS_SERVER="$main" cargo test --workspace --test server -- "${skips[@]}"
    # Debian 12 has Redis 7.0, on which the module executes each command itself.
    check "server tests on the installed server" env REDIS_SERVER="$(server_of installed)" cargo test --workspace --test server -- \
        "${on_each_server[@]}" effects::a_leader forwarding:: meets_the_seal pipelines::on_the_chosen replicas::stock tutorial:: "${skips[@]}"
    check "server tests on Valkey 9.1" env REDIS_SERVER="$(server_of valkey-9.1)" cargo test --workspace --test server -- \
        "${on_each_server[@]}" io_threads:: pause:: pipelines::with_io waiting_pipelines:: --skip survives_an_earlier_write "${skips[@]}"
}

# The tests of what the module does differently on each kind of server. scripts/matrix.sh runs all tests on all servers.
on_each_server=(commands:: failover::killing_the_leader gate:: leaks:: modules:: native:: once:: receipts:: slots::fences start:: tracking::)

# These only compute and depend on no clock, so they use the processor time that the timed checks leave.
idle_checks() {
    renice -n 19 -p "$BASHPID" >/dev/null || true
    check "other tests" cargo test --workspace --no-fail-fast --lib --bins --test groups --test log --test tidy --test transcripts --test usage --example consensus --example corpus
    check "examples in comments" cargo test --workspace --doc
    check "simulation, each seed twice" cargo run --profile sim -p redisraft-sim --bin sim -- --seeds 0..15 --twice
    # It locks the build directory. In this place that meets the longest of the timed checks, which needs it only to begin.
    check "lints" cargo clippy --workspace --all-targets -- -D warnings
    check "simulation" cargo run --profile sim -p redisraft-sim --bin sim -- --seeds 0..330 --kept tests/sim/seeds.txt
    check "the manual and its links" scripts/manual.sh
}

# Everything here uses the debug build of the full run, so an edit is compiled once.
quick_checks() {
    check "unit tests, stories and tidy" cargo test --workspace --no-fail-fast --lib --test tidy --test transcripts
    check "simulation" cargo test --workspace --test seeds
    check "a real cluster" cargo test --workspace --test server failover::killing_the_leader
}

all_checks() {
    check "format of the fuzz targets" cargo fmt --manifest-path fuzz/Cargo.toml --check
    check "mutants fit the code" tests/mutants/run.sh --check
    check "servers" scripts/servers.sh
    # The build of the workspace cannot keep all cores busy.
    (renice -n 19 -p "$BASHPID" >/dev/null && cargo build --quiet --profile sim -p redisraft-sim --bin sim) >/dev/null 2>&1 &
    check "build" cargo test --workspace --no-run
    sync # or the logs of the first servers wait until the build is on the disk
    if [ -n "${SERIAL:-}" ]; then
        wait
        timed_checks
        idle_checks
    else
        # A pipeline runs both at once, and unlike a background job it ends with Ctrl-C.
        idle_checks >"$output/idle" 2>&1 | timed_checks </dev/null
        cat "$output/idle"
    fi
}

check "format" cargo fmt --all --check
if [ "$#" -eq 0 ]; then all_checks; else quick_checks; fi

if [ -e "$output/failed" ]; then
    # The logs of servers bury the reasons, so they are repeated at the end.
    grep -a -A3 "^thread '.*panicked at" "$output/all" | cut -c1-300 || true
    cat "$output/failed"
else
    echo "all checks passed in $SECONDS s"
fi
count_tests "$output/all"
[ ! -e "$output/failed" ]
