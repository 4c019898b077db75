#!/usr/bin/env bash
# All checks: format, lints, and every test. FULL=1 runs the long fault loops.
#   scripts/test.sh --quick    after an edit: format, unit tests, stories, tidy, a few seeds and one real cluster
# SERIAL=1 runs nothing beside the tests.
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

# A thousand clients of a test need as many descriptors; some systems give 1024.
ulimit -Sn 16384 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
# The same inputs in each run: a failure here comes from what was changed. PROPTEST_RNG_SEED=$RANDOM draws others, and so
# does each plain `cargo test`.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"

# These spend much of their time waiting for servers and disks. They all use the one debug build of the workspace.
timed_checks() {
    local module="${CARGO_TARGET_DIR:-target}/debug/deps/libredisraft.so" newer="$PWD/target/servers/redis-8.0/redis-server"
    # Debian 12 has Redis 7.0, on which no command runs natively.
    # Valkey 8.1 has I/O threads, and 9.1, which comes from conda-forge, drives them differently.
    check "newer servers" scripts/servers.sh redis-8.0 valkey-8.1 $(command -v micromamba >/dev/null && echo valkey-9.1 valkey-unchecked)
    check "tests with servers and sockets" cargo test --workspace --no-fail-fast --test server --test link --test tool --test smoke
    check "monitoring" scripts/monitoring.sh --short
    check "client libraries" env REDISRAFT_SO="$module" scripts/clients.sh --short
    check "tests of a client library" env REDIS_SERVER="$newer" REDISRAFT_SO="$module" scripts/client-suites.sh redis-py/scripting
    check "chaos" cargo test --workspace --test chaos -- --ignored --nocapture
    check "native commands" env REDIS_SERVER="$newer" cargo test --workspace --test server -- native:: gate:: pause:: slots::fences
    check "tests of Redis itself" env REDIS_SERVER="$newer" REDISRAFT_SO="$module" QUICK=1 NODES=3 TRIES=3 scripts/redis-suite.sh \
        unit/{bitfield,functions,introspection-2,keyspace,multi,pause,pubsub,tracking,type/incr}
}

# These only compute and depend on no clock, so they use the processor time that the timed checks leave.
idle_checks() {
    renice -n 19 -p "$BASHPID" >/dev/null || true
    check "other tests" cargo test --workspace --no-fail-fast --lib --bins --test chaos --test groups --test log --test tidy --test transcripts --example consensus
    check "examples in comments" cargo test --workspace --doc
    check "simulation" cargo run --profile sim -p redisraft-sim --bin sim -- --seeds 0..330 --kept tests/sim/seeds.txt
    check "simulation, each seed twice" cargo run --profile sim -p redisraft-sim --bin sim -- --seeds 0..15 --twice
    # The feature `redis` only adds code, so the tests need no second run without it.
    check "lints without Redis" cargo clippy --workspace --all-targets --no-default-features -- -D warnings
    check "lints" cargo clippy --workspace --all-targets -- -D warnings
    check "lints of the fuzz targets" scripts/fuzz.sh --lint
    check "fuzz corpus" scripts/fuzz.sh --replay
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
    check "build" cargo test --workspace --no-run
    sync # or the logs of the first servers wait until the build is on the disk
    if [ -n "${SERIAL:-}" ]; then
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

totals="$(awk '/^test result:/ { passed += $4; failed += $6; ignored += $8 } END { print passed + 0, failed + 0, ignored + 0 }' "$output/all")"
read -r passed failed ignored <<<"$totals"
printf '\n%d tests passed, %d failed, %d ignored\n' "$passed" "$failed" "$ignored"
if [ -e "$output/failed" ]; then
    # The logs of servers bury the reasons, so they are repeated at the end.
    grep -a -A3 "^thread '.*panicked at" "$output/all" | cut -c1-300 || true
    cat "$output/failed"
    exit 1
fi
echo "all checks passed in $SECONDS s"
echo "$passed passed, $failed failed"
