#!/usr/bin/env bash
# All checks: format, lints, and every test, without and with the Redis module. FULL=1 runs the long fault loops.
# Inputs and seeds are the recorded ones, so the result depends on the code alone. scripts/search.sh looks for new ones.
# In the background begin it with setsid: when the shell ends that began it, the system wakes every server that a test has paused.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

{ cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1 || rustup component add rustfmt clippy

output="$(mktemp)"
trap 'rm -f "$output"' EXIT
failed=()

check() {
    local name="$1" started=$SECONDS
    shift
    echo "== $name: $*"
    if "$@" 2>&1 | tee -a "$output"; then
        echo "== $name: passed in $((SECONDS - started)) s"
    else
        echo "== $name: FAILED after $((SECONDS - started)) s"
        failed+=("$name")
    fi
}

# What was built is on the disk before the tests begin: the logs of the first servers would wait for it.
run_tests() {
    cargo test "$@" --no-run && sync && cargo test "$@" --no-fail-fast
}

# A thousand clients of a test need as many descriptors; some systems give 1024.
ulimit -Sn 16384 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
# The same inputs in each run: a failure here comes from what was changed. PROPTEST_RNG_SEED=$RANDOM draws others, and so
# does each plain `cargo test`.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"

check "format" cargo fmt --all --check
check "format of the fuzz targets" cargo fmt --manifest-path fuzz/Cargo.toml --check
check "mutants fit the code" tests/mutants/run.sh --check
check "lints without Redis" cargo clippy --workspace --all-targets --no-default-features -- -D warnings
check "lints" cargo clippy --workspace --all-targets -- -D warnings
check "lints of the fuzz targets" scripts/fuzz.sh --lint
check "tests without Redis" run_tests --workspace --no-default-features
check "tests with real servers" run_tests --workspace
# With the whole workspace, as above, so that nothing is built anew.
check "chaos" cargo test --workspace --test chaos -- --ignored --nocapture
check "simulation" cargo run --release -p redisraft-sim --bin sim -- --seeds 0..200 --kept tests/sim/seeds.txt
check "simulation, each seed twice" cargo run --release -p redisraft-sim --bin sim -- --seeds 0..10 --twice
check "fuzz corpus" scripts/fuzz.sh --replay

awk '/^test result:/ { passed += $4; failed += $6; ignored += $8 }
    END { printf "\n%d tests passed, %d failed, %d ignored\n", passed, failed, ignored }' "$output"
if [ "${#failed[@]}" -gt 0 ]; then
    printf 'FAILED: %s\n' "${failed[@]}"
    exit 1
fi
echo "all checks passed in $SECONDS s"
