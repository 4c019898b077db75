#!/usr/bin/env bash
# Runs the checks that tests/runner/src/parts.rs lists, and prints the CPU time of each. Logs are in target/test-logs/.
#   scripts/test.sh                       format, lints, and every test
#   scripts/test.sh --quick               after an edit: format, unit tests, stories, tidy, two seeds and one real cluster
#   scripts/test.sh --gate                all checks, and the lints that need Java, Go, helm and other tools
#   scripts/test.sh --ci                  as --gate, without the costliest tests and with fewer seeds
#   scripts/test.sh PART .. [-- TEXT ..]  only these parts; of server and chaos tests only those with a TEXT in their name
# FULL=1 runs the long fault loops. TEST_PROFILE=dev uses the unoptimised build of `cargo test`, as --quick does.
# RUST_TEST_THREADS=N runs N server tests at a time, instead of three for each core.
# Inputs and seeds are the recorded ones, so the result depends on the code alone.
# `scripts/release.sh searches` tries new ones.
# To run this script in the background, use setsid. Otherwise, when the shell exits, the kernel resumes every server
# that a test has paused.
set -euo pipefail
case "${1:-}" in
-h | --help) exec sed -n '/^set /q; 2,$s/^# \?//p' "${BASH_SOURCE[0]}" ;;
--quick) export TEST_PROFILE="${TEST_PROFILE:-dev}" ;;
*) export TEST_PROFILE="${TEST_PROFILE:-checks}" ;;
esac
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/lib/prepare.sh"

# Builds all tests, and links their programs and the module into a directory where the runner finds them by name.
# shellcheck disable=SC2317,SC2329 # the runner calls it
build_tests() {
    local name program
    cargo_build_tests --all-targets
    cargo_build_tests --quiet --all-targets --message-format=json | tee "$TEST_LOGS/build.json" |
        jq -r 'select(.executable and .target.kind == ["test"]) | "\(.target.name) \(.executable)"' |
        while read -r name program; do ln -s "$program" "$TEST_LOGS/programs/$name"; done
    ln -s "$(module_of_tests)" "$TEST_LOGS/programs/"
    sync # otherwise the first servers' log syncs wait until the build is on disk
}

# In the profile `checks`, clippy has compiled the tests already: see scripts/lib/rustc-wrapper.sh. Cargo repeats clippy's
# warnings at each build, so they are in build.json.
# shellcheck disable=SC2317,SC2329 # the runner calls it
lint_rust() {
    [ "$TEST_PROFILE" = checks ] || exec cargo clippy --profile "$TEST_PROFILE" --workspace --all-targets -- -D warnings
    local warnings
    warnings="$(jq -r 'select(.reason == "compiler-message") | .message.rendered' "$TEST_LOGS/build.json")"
    [ -z "$warnings" ] || { echo "$warnings" && return 1; }
}

make_room_for_tests
export -f build_tests lint_rust cargo_build_tests cargo_test module_of_tests server_of
export BUILT TEST_LOGS=target/test-logs
export REDISRAFT_SO="${REDISRAFT_SO:-$PWD/$TEST_LOGS/programs/libredisraft.so}"
export FORMER_MODULE="${FORMER_MODULE:-$PWD/target/released/$LAST_RELEASE/libredisraft.so}"
# PROPTEST_RNG_SEED=$RANDOM draws other inputs. A plain `cargo test` draws new inputs each time.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"

rm -rf "$TEST_LOGS"
mkdir -p "$TEST_LOGS/programs"
# Avoid `cargo run`, because its environment variables would reach the builds that the runner starts.
cargo build --quiet --profile "$TEST_PROFILE" --package runner
status=0
"$BUILT/runner" "$@" || status=$?
[ "$status" -ne 0 ] || echo "all checks passed in $SECONDS s"
[ "$status" -gt 1 ] || count_tests "$TEST_LOGS"/*.log
exit "$status"
