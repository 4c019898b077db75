#!/usr/bin/env bash
# Runs the long checks of a release, and keeps their results in the table of docs/internals/release.md.
#   scripts/release.sh             runs each step that is due: it has not passed, or a file that affects it has changed since
#   scripts/release.sh STEP ..     runs these steps; a pattern such as 'matrix-*' names several
#   scripts/release.sh --status    runs nothing, and fails if a step is due
# FIRST_SEED=N repeats the first seed of a search that has failed, to show the mend.
# The output of each step is in target/release-logs/.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

table=docs/internals/release.md
logs=target/release-logs
artefacts=target/release-artefacts
# The files that are shipped. `steps_affected_by` says which steps must run again when one of these files changes.
product=(src crates raftlog-tool/src raftlog-tool/Cargo.toml build.rs Cargo.toml Cargo.lock packaging monitoring)
product+=(sandbox/src sandbox/Cargo.toml examples/compose scripts/{artefacts.sh,notices.py,package.sh} ':!*/tests.rs' ':!*/tests/*')

steps=(suite long oldest-rust upgrades)
for server in installed $(scripts/servers.sh --list); do
    [ "$server" = redis-8.8 ] || steps+=("matrix-$server") # the suite runs on that one
done
steps+=(mutants-unit mutants-server mutants-seeds seeds properties chaos-redis-8.8 chaos-valkey-9.1 fuzz)
steps+=(sanitizer-redis sanitizer-valkey)
steps+=(apps clients client-suites redis-suite monitoring artefacts packages sources arm64 kubernetes object-store benchmark large)

fresh_number() {
    od -An -N4 -tu4 /dev/urandom | tr -d ' '
}

# on SERVER COMMAND ..
on() {
    scripts/servers.sh "$1" && REDIS_SERVER="$(server_of "$1")" "${@:2}"
}

# counted COMMAND ..: runs tests, and ends with their totals.
counted() {
    local output status=0
    output="$("$@" 2>&1)" || status=$?
    echo "$output"
    count_tests <<<"$output"
    return "$status"
}

# Like `cargo test --workspace`, with the build of the suite.
suite_test() {
    TEST_PROFILE=checks bash -c '. scripts/prepare.sh && cargo_test "$@"' - "$@"
}

# What is too long for CI: the tests whose `#[ignore]` names this step, the fault loops in full, and further builds.
long_checks() {
    local names
    mapfile -t names < <(ignored_tests 'release.sh long')
    make_room_for_tests
    cargo clippy --workspace --all-targets --no-default-features -- -D warnings &&
        scripts/fuzz.sh --lint &&
        suite_test --tests -- --ignored "${names[@]}" &&
        FULL=1 suite_test --test server -- failover:: partition:: leadership:: replicas:: snapshot:: leaks::search
}

# mutants PATTERN: those whose first line matches this Perl expression.
mutants() {
    local patch names=()
    for patch in tests/mutants/*.patch; do
        if head -1 "$patch" | grep -Pq "$1"; then names+=("$(basename "$patch" .patch)"); fi
    done
    tests/mutants/run.sh "${names[@]}"
}

# with_artefacts COMMAND ..: first builds them, unless they are of this code.
with_artefacts() {
    git diff --quiet "$(cat "$artefacts/COMMIT")" -- "${product[@]}" || scripts/artefacts.sh || return
    "$@"
}

# The last line that a step prints becomes the counts of its row.
run_step() {
    local first
    first="${FIRST_SEED:-$(fresh_number)}"
    # These steps share the suite's build, whose servers need much less CPU time than unoptimised ones.
    case "$1" in upgrades | apps | clients | client-suites | monitoring | object-store) local -x TEST_PROFILE=checks ;; esac
    case "$1" in
    suite) .ci/run ;;
    long) on redis-8.8 counted long_checks ;;
    oldest-rust) on redis-8.8 counted scripts/oldest-rust.sh ;;
    upgrades) scripts/upgrade.sh ;;
    matrix-*) scripts/matrix.sh "${1#matrix-}" ;;
    mutants-unit) mutants '^Test: (?!.*--test (server|chaos))' ;;
    mutants-server) mutants '^Test: .*--test (server|chaos)' ;;
    mutants-seeds) mutants '^Seeds: ' ;;
    seeds)
        # So long a run must reach every rare event, and for the rarest it needs the kept seeds.
        cargo run --profile sim -p redisraft-sim --bin sim -- --seeds "$first..$((first + 5000))" --kept tests/sim/seeds.txt
        ;;
    properties)
        echo "PROPTEST_RNG_SEED=$first"
        PROPTEST_RNG_SEED="$first" PROPTEST_CASES=2000 counted suite_test --lib --test log --test stored --test groups
        ;;
    chaos-*) on "${1#chaos-}" scripts/chaos.sh --minutes 30 --keep-going --first "$first" ;;
    sanitizer-*) scripts/sanitize.sh "${1#sanitizer-}" ;;
    fuzz) scripts/fuzz.sh --seconds 300 ;;
    apps) on redis-8.8 scripts/apps.sh ;;
    clients) on redis-8.8 scripts/clients.sh ;;
    client-suites) on redis-8.8 scripts/client-suites.sh ;;
    redis-suite) on redis-8.0 scripts/redis-suite.sh ;;
    monitoring) on redis-8.8 counted scripts/monitoring.sh ;;
    artefacts) scripts/artefacts.sh ;;
    packages) with_artefacts scripts/try-package.sh manual notices bookworm trixie valkey upgrades tarball image compose ;;
    sources) with_artefacts scripts/try-package.sh crates git ;;
    arm64) with_artefacts scripts/try-package.sh arm64 && scripts/arm64.sh ;;
    kubernetes) ARTEFACTS="$artefacts" with_artefacts scripts/kubernetes.sh ;;
    object-store) scripts/object-store.sh ;;
    benchmark) scripts/benchmark.sh redis-8.8 && echo "the figures are in the log" ;;
    large) scripts/large.sh 8000 1800 ;;
    esac
}

row_of() {
    grep -F "| \`$1\` |" "$table" || echo "| \`$1\` | | not run | | |"
}

# steps_like PATTERN: fails if there is none.
steps_like() {
    local step status=1
    # shellcheck disable=SC2053 # it is a pattern
    for step in "${steps[@]}"; do [[ $step != $1 ]] || { echo "$step" && status=0; }; done
    return "$status"
}

# steps_affected_by FILE: prints patterns for the steps that build or read this shipped file. An unknown file affects
# all steps.
steps_affected_by() {
    case "$1" in
    packaging/chart/* | packaging/kubernetes*) echo "kubernetes object-store" ;;
    packaging/raft*.conf) echo "packages arm64 kubernetes upgrades matrix-* chaos-* sanitizer-* mutants-server" ;;
    packaging/* | examples/compose/* | scripts/*) echo "packages sources arm64 kubernetes" ;;
    monitoring/*) echo "monitoring kubernetes" ;;
    sandbox/*) echo "packages sources arm64 long oldest-rust matrix-* sanitizer-*" ;;
    *) echo "*" ;;
    esac
}

# affects FILE STEP
affects() {
    local pattern patterns
    read -ra patterns <<<"suite artefacts seeds chaos-redis-8.8 $(steps_affected_by "$1")"
    # shellcheck disable=SC2053 # it is a pattern
    for pattern in "${patterns[@]}"; do [[ $2 != $pattern ]] || return 0; done
    return 1
}

# Why a step must run, or nothing.
reason_to_run() {
    local commit result file
    IFS='|' read -r _ _ commit result _ <<<"$(row_of "$1" | tr -d ' `')"
    if [ -z "$commit" ]; then
        echo "it has not run"
    elif [ "$result" != passed ]; then
        echo "it failed on $commit"
    elif ! git merge-base --is-ancestor "$commit" HEAD 2>/dev/null; then
        echo "it has run on $commit, which is not in this history"
    elif [ -n "$(git status --porcelain -- "${product[@]}")" ]; then
        echo "the product has changes that are not committed"
    else
        for file in $(git diff --name-only --no-renames "$commit" HEAD -- "${product[@]}"); do
            if affects "$file" "$1"; then echo "it has run on $commit, and $file has changed since" && return; fi
        done
    fi
}

# record STEP ROW: the table ends its page. Two runs of this script may end at once.
record() (
    flock 9
    page="$(
        sed '/^|---/q' "$table"
        for step in "${steps[@]}"; do if [ "$step" = "$1" ]; then echo "$2"; else row_of "$step"; fi; done
    )"
    echo "$page" >"$table"
) 9>"$logs/lock"

run_and_record() {
    local log="$logs/$1.log" commit result=passed started=$SECONDS counts changed
    # A run of the mutants writes the seeds that it has found into their patches.
    changed="$(git status --porcelain -- . ":!$table" ':!tests/mutants/*.patch')"
    if [ -n "$changed" ]; then
        printf '%s\n' "a row names a commit, so commit these changes first:" "$changed" >&2
        exit 2
    fi
    commit="$(git rev-parse --short=8 HEAD)"
    echo "== $1 on $commit, output in $log"
    run_step "$1" >"$log" 2>&1 </dev/null || result=FAILED
    counts="$(grep -a . "$log" | tail -1 | sed "s,$PWD/,,g; s,|,/,g" | cut -c1-200)"
    record "$1" "| \`$1\` | $commit | $result | $(((SECONDS - started + 59) / 60)) | $counts |"
    echo "== $1: $result: $counts"
    [ "$result" = passed ]
}

chosen=()
case "${1:-}" in
-h | --help) exec sed -n '/^set /q; 2,$s/^# \?//p' scripts/release.sh ;;
"" | --status)
    for step in "${steps[@]}"; do
        reason="$(reason_to_run "$step")"
        printf '%-24s %s\n' "$step" "${reason:-passed}"
        [ -z "$reason" ] || chosen+=("$step")
    done
    [ "$#" -eq 0 ] || exit "$((${#chosen[@]} > 0))"
    ;;
*)
    for pattern in "$@"; do
        named="$(steps_like "$pattern")" || { echo "there is no step '$pattern'; the steps are: ${steps[*]}" >&2 && exit 2; }
        mapfile -tO "${#chosen[@]}" chosen <<<"$named"
    done
    ;;
esac

mkdir -p "$logs"
failed=()
for step in "${chosen[@]}"; do run_and_record "$step" || failed+=("$step"); done
[ "${#failed[@]}" -eq 0 ] || { echo "FAILED: ${failed[*]}" && exit 1; }
