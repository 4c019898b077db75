#!/usr/bin/env bash
# Fuzzes the parsers: scripts/checks/fuzz.sh [--seconds N] [target ..]; all targets, 60 s each, if none
# is named. What is new goes to target/fuzz/corpus, what fails to target/fuzz/artifacts; `fuzz.sh target file` runs a file.
# A search runs as many targets at once as there are cores, or JOBS, and keeps their output in target/fuzz/logs.
# scripts/checks/fuzz.sh --replay: runs each input of fuzz/corpus/ and fuzz/found.tar.gz once and searches for no others.
# scripts/checks/fuzz.sh --keep: adds what a search has found and reaches new code to fuzz/found.tar.gz.
# scripts/checks/fuzz.sh --lint: lints the package fuzz/ and runs nothing. The lints of the workspace cover all but its entry points.
# Works with stable Rust; with nightly, `cargo fuzz run <target>` does the same with the address sanitizer.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

seconds=60
replay=
keep=
lint=
targets=()
files=()
while [ $# -gt 0 ]; do
    case "$1" in
        --seconds) seconds="$2"; shift ;;
        --replay) replay=1 ;;
        --keep) keep=1 ;;
        --lint) lint=1 ;;
        *) if [ -f "fuzz/fuzz_targets/$1.rs" ]; then targets+=("$1")
           elif [ -f "$1" ]; then files+=("$1")
           else echo "$1 is neither a target ($(ls fuzz/fuzz_targets | sed 's/\.rs$//' | xargs)) nor a file" >&2; exit 2; fi ;;
    esac
    shift
done
if [ "${#targets[@]}" -eq 0 ]; then
    for file in fuzz/fuzz_targets/*.rs; do targets+=("$(basename "$file" .rs)"); done
fi

if [ -n "$lint" ]; then
    exec cargo clippy --manifest-path fuzz/Cargo.toml --target-dir target/fuzz --all-targets -- -D warnings
elif [ -n "$replay" ] && [ "${#files[@]}" -eq 0 ]; then
    exec cargo test --workspace --example corpus -- --exact "${targets[@]/#/replay::}"
fi

# What cargo-fuzz passes without a sanitizer: coverage that libFuzzer understands.
flags=(--cfg fuzzing -Cpasses=sancov-module)
for argument in level=4 inline-8bit-counters pc-table trace-compares; do
    flags+=("-Cllvm-args=-sanitizer-coverage-$argument")
done
host="$(rustc -vV | sed -n 's/^host: //p')"
programs="target/fuzz/$host/release"
# --target: the flags are for the targets, not for build scripts.
RUSTFLAGS="${flags[*]}" cargo build --release --manifest-path fuzz/Cargo.toml --target "$host" --target-dir target/fuzz --bins

# What earlier searches have found: thousands of small files, so they are kept in one.
found=target/fuzz/found
rm -rf "$found"
mkdir -p "$found"
tar -xzf fuzz/found.tar.gz -C "$found"

logs=target/fuzz/logs
mkdir -p "$logs"

# fuzz TARGET ARGUMENT ..
fuzz() {
    "$programs/$1" "-artifact_prefix=target/fuzz/artifacts/$1/" -timeout=300 -print_final_stats=1 "${@:2}"
}

# search TARGET: prints one line. A target that fails does not stop the others.
search() {
    local log="$logs/$1.log" verdict=passed executions
    fuzz "$1" "-max_total_time=$seconds" "target/fuzz/corpus/$1" "fuzz/corpus/$1" "$found/$1" >"$log" 2>&1 || verdict=FAILED
    executions="$(sed -n 's/^stat::number_of_executed_units: *//p' "$log" | tail -1)"
    if [ "$verdict" = passed ] && [ "${executions:-0}" -gt 0 ]; then
        echo "$1: $executions executions, passed"
    else
        echo "$1: ${executions:-0} executions, FAILED: see $log $(sed -n 's/.*Test unit written to /and /p' "$log" | tail -1)"
    fi
}

for target in "${targets[@]}"; do
    mkdir -p "target/fuzz/artifacts/$target" "target/fuzz/corpus/$target" "$found/$target"
done

if [ "${#files[@]}" -gt 0 ]; then
    for target in "${targets[@]}"; do fuzz "$target" "${files[@]}"; done
elif [ -n "$keep" ]; then
    for target in "${targets[@]}"; do fuzz "$target" -merge=1 "$found/$target" "target/fuzz/corpus/$target"; done
    tar --sort=name --owner=0 --group=0 --mtime=@0 -C "$found" -cf - . | gzip -9n >fuzz/found.tar.gz
else
    export -f fuzz search
    export programs logs seconds found
    # shellcheck disable=SC2016 # $1 is for the inner shell
    printf '%s\n' "${targets[@]}" | xargs -P "${JOBS:-$(nproc)}" -n 1 bash -c 'search "$1"' search | tee "$logs/summary"
    awk -v targets="${#targets[@]}" -v seconds="$seconds" '{ executions += $2 } / passed$/ { passed++ } END {
        printf "%d targets, %d s each, %.0f executions, %d failures\n", targets, seconds, executions, targets - passed
        exit passed != targets
    }' "$logs/summary"
fi
