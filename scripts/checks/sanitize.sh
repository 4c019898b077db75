#!/usr/bin/env bash
# Runs the server tests and the short chaos runs with AddressSanitizer in the server and in the module. Any report of
# the sanitizer fails the run, even if its test has passed. No test is retried.
#   scripts/checks/sanitize.sh [SERVER ..] [-- TEXT ..]    redis, valkey or both; only the tests with a TEXT in their name
#   scripts/checks/sanitize.sh --build [SERVER ..]         only builds the servers and the module
# The output and the reports of each test are in target/sanitize/*/logs/. tests/sanitizer/skipped.txt lists what is not run.
# RUST_TEST_THREADS=N runs N tests at a time. ASAN_OPTIONS=malloc_context_size=30 shows more of where memory was freed.
# PROGRAMS names a directory with prebuilt test programs `server` and `chaos`.
set -euo pipefail
FOR_TESTS=1
export TEST_PROFILE=checks RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(nproc)}"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

declare -A versions=([redis]=8.0.2 [valkey]=9.1.2)
home="$PWD/target/sanitize"
programs="${PROGRAMS:-$home/programs}"
export REDISRAFT_SO="$home/build/checks/libredisraft.so"
# Leak detection is off, because a server frees little when it exits. The signal handlers are off, because a server
# handles its own crashes. The quarantine is small, because it counts as resident memory, which some tests limit.
options=detect_leaks=0:handle_segv=0:handle_sigbus=0:handle_sigfpe=0:allocator_may_return_null=1
options+=:quarantine_size_mb=16:malloc_context_size=4:detect_stack_use_after_return=0:allow_addr2line=1
export ASAN_OPTIONS="$options:${ASAN_OPTIONS:-}"

fail() {
    echo "$1" >&2
    exit 1
}

# build_server KIND DIRECTORY: links the server with rustc's sanitizer runtime, because the module uses the runtime that
# the server has loaded.
build_server() {
    local runtime link
    runtime="$(compgen -G "$(rustc --print target-libdir)/librustc*_rt.asan.a")" ||
        fail "this Rust has no runtime of AddressSanitizer: install one by rustup"
    [ ! "$2/source/src/$1-server" -nt "$runtime" ] || return 0
    link="cc -rdynamic -Wl,--whole-archive $runtime -Wl,--no-whole-archive"
    fetch_source "$1" "${versions[$1]}" "$2/source"
    make -C "$2/source/src" -j "$(nproc)" "$1-server" SANITIZER=address OPTIMIZATION=-O1 DEBUG=-g1 BUILD_TLS=yes \
        USE_SYSTEMD=no REDIS_LD="$link" SERVER_LD="$link" >"$2/build.log" 2>&1 || fail "cannot build $1: see $2/build.log"
}

# Builds the module from a copy of the sources, with the fault of tests/sanitizer/control.patch added. A checksum of the
# copy decides whether to build. Modification times would hide a file that has changed during the last build.
build_module() {
    local copy="$home/module" checksum
    rm -rf "$copy"
    mkdir -p "$copy"
    git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x --touch -C "$copy"
    patch --quiet --batch -p1 -d "$copy" <tests/sanitizer/control.patch
    checksum="$({ rustc --version && find "$copy" -type f -print0 | sort -z | xargs -0 sha256sum; } | sha256sum)"
    [ ! -e "$REDISRAFT_SO" ] || ! grep -qsxF "$checksum" "$home/build/sources" || return 0
    rm -f "$home/build/sources"
    RUSTC_WORKSPACE_WRAPPER="$PWD/tests/sanitizer/rustc.sh" \
        cargo build --profile checks --lib --manifest-path "$copy/Cargo.toml" --target-dir "$home/build"
    echo "$checksum" >"$home/build/sources"
}

# Builds the test programs, without instrumentation. Building the tests `tool` and `usage` also builds the programs that
# tests start.
build_programs() {
    local name program
    mkdir -p "$programs"
    scripts/servers.sh >/dev/null
    cargo_test --no-run --test server --test chaos --test tool --test usage --message-format=json-render-diagnostics |
        jq -r 'select(.executable and .target.kind == ["test"]) | "\(.target.name) \(.executable)"' |
        while read -r name program; do ln -sf "$program" "$programs/$name"; done
}

# list_tests [ARGUMENT ..]: prints `PROGRAM NAME` for each test.
list_tests() {
    local program
    for program in chaos server; do
        "$programs/$program" --list "$@" | sed -n "s/\(.*\): test$/$program \1/p"
    done
}

# listed HEADING: prints the tests under that heading in tests/sanitizer/skipped.txt.
listed() {
    awk -v heading="[$1]" '/^\[/ { applies = $1 == heading } applies && /^[a-z]/' tests/sanitizer/skipped.txt
}

# run_test PROGRAMS LOGS PROGRAM NAME
# shellcheck disable=SC2317,SC2329 # xargs calls it
run_test() {
    local log="$2/${4//::/.}"
    ASAN_OPTIONS+=":log_path='$log.report'" "$1/$3" --exact "$4" >"$log.log" 2>&1 && return
    # Some tests choose a stock server of another version, which lacks the sanitizer's runtime. The control has shown
    # that the instrumented server has it.
    if grep -q 'libredisraft.so: undefined symbol: __asan_' "$log.log"; then
        mv "$log.log" "$log.stock"
        return
    fi
    grep -qxF "$4" <(listed unjudged) || { echo "FAILED $4" && return 1; }
    mv "$log.log" "$log.unjudged"
}
export -f listed run_test

# run_tests LOGS: runs the tests that stdin lists.
run_tests() {
    rm -rf "$1"
    install -d -m 1777 "$1" # some servers run under another account
    xargs -L 1 -P "$RUST_TEST_THREADS" bash -c 'run_test "$@"' - "$programs" "$1"
}

# reports LOGS ..: prints the paths of the sanitizer's reports.
reports() {
    find "$@" -name '*.report.*'
}

# control LOGS: checks the setup. The instrumented module must detect the planted fault, and `reports` must find the
# report.
control() {
    list_tests forwarding_bounds:: | sed -n 1p | PLANTED_FAULT=1 run_tests "$1" >/dev/null || true
    reports "$1" | xargs -d '\n' grep -q '^SUMMARY.*heap-use-after-free.*redisraft' /dev/null ||
        fail "the planted use after free was not reported: see $1/"
}

kinds=() only_builds=
while [ "$#" -gt 0 ]; do
    case "$1" in
    redis | valkey) kinds+=("$1") ;;
    --build) only_builds=1 ;;
    --) shift && break ;;
    -h | --help) exec sed -n '/^set /q; 2,$s/^# \?//p' scripts/checks/sanitize.sh ;;
    *) fail "there is no server '$1': see scripts/checks/sanitize.sh --help" ;;
    esac
    shift
done
[ "${#kinds[@]}" -gt 0 ] || kinds=(redis valkey)

need make:make addr2line:binutils
[ -e /usr/include/openssl/ssl.h ] || install_packages libssl-dev
build_module
for kind in "${kinds[@]}"; do build_server "$kind" "$home/$kind-${versions[$kind]}"; done
[ -z "$only_builds" ] || exit 0
[ -n "${PROGRAMS:-}" ] || build_programs
if [ -z "${FORMER_MODULE:-}" ]; then
    scripts/checks/upgrade.sh --build
    export FORMER_MODULE="$PWD/target/released/$LAST_RELEASE/libredisraft.so"
fi
make_room_for_tests

unknown="$(grep '^[a-z]' tests/sanitizer/skipped.txt | grep -vxFf <(list_tests | cut -d ' ' -f 2) || true)"
[ -z "$unknown" ] || fail "tests/sanitizer/skipped.txt names tests that do not exist: $unknown"
status=0 logs=()
for kind in "${kinds[@]}"; do
    directory="$home/$kind-${versions[$kind]}"
    export REDIS_SERVER="$directory/source/src/$kind-server"
    chosen="$(list_tests "$@" | grep -vwFf <(listed skipped && list_tests --ignored))" ||
        fail "no test is left to run"
    control "$directory/control"
    echo "== $kind ${versions[$kind]} reports the planted fault, and runs $(wc -l <<<"$chosen") tests"
    logs+=("$directory/logs")
    run_tests "${logs[-1]}" <<<"$chosen" || status=1
done

mapfile -t found < <(reports "${logs[@]}")
for report in "${found[@]}"; do
    echo "REPORT $report: $(grep -m 1 ^SUMMARY "$report" || head -1 "$report")"
    status=1
done
unjudged="$(find "${logs[@]}" -name '*.unjudged' | wc -l)"
stock="$(find "${logs[@]}" -name '*.stock' | wc -l)"
echo "$(find "${logs[@]}" -name '*.log' -exec cat {} + | count_tests), $unjudged unjudged, $stock need a stock server," \
    "${#found[@]} reports"
exit "$status"
