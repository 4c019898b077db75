#!/usr/bin/env bash
# Runs the checks of a release. docs/internals/release.md has the procedure.
#   scripts/release.sh gate           the checks with fixed inputs, which the commit of every release must pass
#   scripts/release.sh searches       the checks that draw new inputs
#   scripts/release.sh long-checks    the further checks that a minor release needs once
#   scripts/release.sh mutants        the checks of the tests themselves, which follow a minor release
#   scripts/release.sh CHECK ..       these checks; a pattern such as 'matrix-*' names several
#   scripts/release.sh --list         lists the checks with their budgets
#   scripts/release.sh --status       prints the last result of each check; fails unless this commit has passed the gate
# FIRST_SEED=N repeats a search from that seed. MINUTES=N gives seeds, chaos-* and fuzz so many minutes.
# One check runs at a time on a machine, however many runs of this script there are.
# The results and the output of each check are in target/release-checks/, beside target/release-artefacts/.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/lib/prepare.sh"

logs=target/release-checks
results="$logs/results.md"
artefacts=target/release-artefacts
# Every check builds what it tests from this commit. These variables would give it files of another build.
unset REDISRAFT_SO MIXED_SO FORMER_MODULE RAFTLOG_TOOL PROGRAMS ARTEFACTS

# Prints each check with its class, and with its budget in minutes on two fast cores.
checks() {
    local server
    cat <<'END'
artefacts gate 15
packages gate 15
setup gate 20
suite gate 20
upgrade gate 10
matrix-installed gate 25
matrix-valkey-9.1 gate 25
seeds searches 45
properties searches 10
chaos-redis-8.8 searches 35
chaos-valkey-9.1 searches 35
fuzz searches 90
commands searches 20
apps searches 25
clients searches 20
long long-checks 30
END
    for server in $(scripts/servers.sh --list); do
        # The suite runs on the first of these, and the gate has the second.
        [[ $server = redis-8.8 || $server = valkey-9.1 ]] || echo "matrix-$server long-checks 25"
    done
    cat <<'END'
setup-valkey long-checks 20
setup-upgrade long-checks 25
sanitizer-redis long-checks 70
sanitizer-valkey long-checks 70
client-suites long-checks 15
redis-suite long-checks 135
monitoring long-checks 10
sources long-checks 10
arm64 long-checks 15
kubernetes long-checks 25
object-store long-checks 5
benchmark long-checks 10
large long-checks 35
mutants-unit mutants 35
mutants-server mutants 80
mutants-seeds mutants 20
END
}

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
    TEST_PROFILE=checks bash -c '. scripts/lib/prepare.sh && cargo_test "$@"' - "$@"
}

# What is too long for CI: the tests whose `#[ignore]` names this check, the fault loops in full, and further builds.
long_tests() {
    local names
    mapfile -t names < <(ignored_tests 'release.sh long')
    make_room_for_tests
    cargo clippy --workspace --all-targets --no-default-features -- -D warnings &&
        scripts/checks/fuzz.sh --lint &&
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

# with_artefacts COMMAND ..: first builds them, unless they are of this commit.
with_artefacts() {
    grep -qsx "$(git rev-parse HEAD)" "$artefacts/COMMIT" && is_clean || scripts/build/artefacts.sh || return
    "$@"
}

# play_year redis|valkey
play_year() {
    scripts/checks/setup.sh "$artefacts"/redis-raft_*_amd64.deb "$1"
}

play_year_after_upgrade() {
    local former
    former="$(scripts/build/released-package.sh)" && FORMER_PACKAGE="$former" play_year redis
}

# search_seeds FIRST. Without MINUTES the run is so long that it must reach every rare event. For the rarest events it
# needs the kept seeds.
search_seeds() {
    local range=(--seeds "$1..$(($1 + 5000))")
    [ -z "${MINUTES:-}" ] || range=(--seeds "$1..$(($1 + 1))" --minutes "$MINUTES")
    echo "FIRST_SEED=$1"
    cargo run --profile sim -p redisraft-sim --bin sim -- "${range[@]}" --kept tests/sim/seeds.txt
}

# As many targets run at once as there are cores.
search_inputs() {
    local targets=(fuzz/fuzz_targets/*.rs) seconds=300
    [ -z "${MINUTES:-}" ] || seconds=$((MINUTES * 60 * $(nproc) / ${#targets[@]} + 1))
    scripts/checks/fuzz.sh --seconds "$seconds"
}

# search_commands FIRST: on the installed server, and on each that scripts/servers.sh fetches.
search_commands() {
    local server status=0 search=(suite_test --test server -- effects::defects::search --nocapture)
    local -x FIRST_SEED="$1" ROUNDS="${ROUNDS:-40}"
    REDIS_SERVER=redis-server "${search[@]}" || status=1
    for server in $(scripts/servers.sh --list); do
        on "$server" "${search[@]}" || status=1
    done
    echo "FIRST_SEED=$1, $ROUNDS rounds"
    return "$status"
}

# The last line that a check prints becomes the counts of its row.
run_check() {
    local first
    first="${FIRST_SEED:-$(fresh_number)}"
    # These checks share the suite's build, whose servers need much less CPU time than unoptimised ones.
    case "$1" in upgrade | apps | clients | client-suites | monitoring | object-store) local -x TEST_PROFILE=checks ;; esac
    case "$1" in
    suite) scripts/test.sh --gate ;;
    upgrade) scripts/checks/upgrade.sh ;;
    matrix-*) PROPTEST_RNG_SEED=1 scripts/checks/matrix.sh "${1#matrix-}" ;;
    artefacts) scripts/build/artefacts.sh ;;
    packages) with_artefacts scripts/checks/try-package.sh manual notices bookworm trixie valkey upgrades tarball image compose ;;
    setup) with_artefacts play_year redis ;;
    setup-valkey) with_artefacts play_year valkey ;;
    setup-upgrade) with_artefacts play_year_after_upgrade ;;
    seeds) search_seeds "$first" ;;
    properties)
        echo "FIRST_SEED=$first"
        PROPTEST_RNG_SEED="$first" PROPTEST_CASES=2000 counted suite_test --lib --test log --test stored --test groups
        ;;
    chaos-*) on "${1#chaos-}" scripts/checks/chaos.sh --minutes "${MINUTES:-30}" --keep-going --first "$first" ;;
    fuzz) search_inputs ;;
    commands) search_commands "$first" ;;
    apps) on redis-8.8 scripts/checks/apps.sh ;;
    clients) on redis-8.8 scripts/checks/clients.sh ;;
    long) on redis-8.8 counted long_tests ;;
    mutants-unit) mutants '^Test: (?!.*--test (server|chaos))' ;;
    mutants-server) mutants '^Test: .*--test (server|chaos)' ;;
    mutants-seeds) mutants '^Seeds: ' ;;
    sanitizer-*) scripts/checks/sanitize.sh "${1#sanitizer-}" ;;
    client-suites) on redis-8.8 scripts/checks/client-suites.sh ;;
    redis-suite) on redis-8.0 scripts/checks/redis-suite.sh ;;
    monitoring) on redis-8.8 counted scripts/checks/monitoring.sh ;;
    sources) with_artefacts scripts/checks/try-package.sh crates git ;;
    arm64) with_artefacts scripts/checks/try-package.sh arm64 && scripts/checks/arm64.sh ;;
    kubernetes) ARTEFACTS="$artefacts" with_artefacts scripts/checks/kubernetes.sh ;;
    object-store) scripts/checks/object-store.sh ;;
    benchmark) scripts/bench/benchmark.sh redis-8.8 && echo "the figures are in the log" ;;
    large) scripts/checks/large.sh 8000 1800 ;;
    *) echo "the check $1 has no command" && return 2 ;;
    esac
}

# A run of the mutants writes the seeds that it has found into their patches.
is_clean() {
    [ -z "$(git status --porcelain -- . ':!tests/mutants/*.patch')" ]
}

# Names the code in the working tree.
present_code() {
    echo "$(git rev-parse --short=8 HEAD)$(is_clean || echo ' with changes')"
}

# run_and_record CHECK BUDGET
run_and_record() {
    local log="$logs/$1.log" code result=passed started minutes counts
    # Each check uses all cores. Beside another one, its tests time out and its leaders are deposed without a fault.
    flock --nonblock 8 || { echo "== $1 waits for another check on this machine" && flock 8; }
    started=$SECONDS
    code="$(present_code)"
    echo "== $1 on $code, with a budget of $2 minutes; output in $log"
    run_check "$1" >"$log" 2>&1 </dev/null 8>&- || result=FAILED
    flock --unlock 8
    [ "$(present_code)" = "$code" ] || code="${code%% *} with changes"
    minutes=$(((SECONDS - started + 59) / 60))
    counts="$(grep -a . "$log" | tail -1 | sed "s,$PWD/,,g; s,|,/,g" | cut -c1-200)"
    echo "| \`$1\` | $code | $result | $minutes | $counts |" >>"$results"
    echo "== $1: $result after $minutes minutes: $counts"
    [ "$result" = passed ]
}

# Prints the table for the summary of a release. Fails unless the last result of each check of the gate is a pass of
# this commit.
status() {
    local check class row missing=()
    printf '%s\n' '| check | commit | result | minutes | counts |' '|---|---|---|---|---|'
    while read -r check class _; do
        row="$(grep -sF "| \`$check\` |" "$results" | tail -1)" || true
        [ -z "$row" ] || echo "$row"
        [[ $class != gate || $row = *"| $(git rev-parse --short=8 HEAD) | passed |"* ]] || missing+=("$check")
    done < <(checks)
    [ "${#missing[@]}" -eq 0 ] || { echo "this commit has not passed the gate: ${missing[*]}" >&2 && return 1; }
}

# checks_like WORD: prints the checks whose class is the word, or whose name matches it as a pattern. Fails if there is none.
checks_like() {
    local check class budget status=1
    while read -r check class budget; do
        # shellcheck disable=SC2053 # it is a pattern
        [[ $class != "$1" && $check != $1 ]] || { echo "$check $budget" && status=0; }
    done < <(checks)
    return "$status"
}

case "${1:-}" in
"" | -h | --help) exec sed -n '/^set /q; 2,$s/^# \?//p' scripts/release.sh ;;
--list) checks | awk '{ printf "%-24s %-12s %3d minutes\n", $1, $2, $3 }' && exit ;;
--status) status && exit || exit ;;
esac
[[ ${MINUTES:-1} =~ ^[1-9][0-9]*$ ]] || { echo "MINUTES is '$MINUTES': give a whole number of minutes" >&2 && exit 2; }
chosen=()
for word in "$@"; do
    named="$(checks_like "$word")" || { echo "there is no check '$word': see scripts/release.sh --list" >&2 && exit 2; }
    mapfile -tO "${#chosen[@]}" chosen <<<"$named"
    [ "$word" != gate ] || is_clean || { echo "the gate is for a commit, so commit your changes first" >&2 && exit 2; }
done

mkdir -p "$logs"
exec 8>>/tmp/redis-raft-release-checks.lock
failed=()
for line in "${chosen[@]}"; do run_and_record "${line% *}" "${line#* }" || failed+=("${line% *}"); done
[ "${#failed[@]}" -eq 0 ] || { echo "FAILED: ${failed[*]}" && exit 1; }
