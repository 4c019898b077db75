#!/usr/bin/env bash
# Fuzzes what reads the network and the disk: scripts/fuzz.sh [--seconds N] [target ..]; all targets, 60 s each, if none
# is named. What is new goes to target/fuzz/corpus, what fails to target/fuzz/artifacts; `fuzz.sh target file` runs a file.
# scripts/fuzz.sh --replay: runs each input of fuzz/corpus/ and fuzz/found.tar.gz once and searches for no others; --smoke is
# its old name. scripts/fuzz.sh --keep: adds what a search has found and reaches new code to fuzz/found.tar.gz.
# scripts/fuzz.sh --lint: lints the targets and runs nothing.
# Works with stable Rust; with nightly, `cargo fuzz run <target>` does the same with the address sanitizer.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

seconds=60
replay=
keep=
lint=
targets=()
files=()
while [ $# -gt 0 ]; do
    case "$1" in
        --seconds) seconds="$2"; shift ;;
        --replay | --smoke) replay=1 ;;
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

host="$(rustc -vV | sed -n 's/^host: //p')"
flags=(--cfg fuzzing) profile=dev programs="target/fuzz/$host/debug"
# Only a search pays for optimization, and for what cargo-fuzz passes without a sanitizer: coverage that libFuzzer understands.
if [ -z "$replay$lint" ]; then
    flags+=(-Cpasses=sancov-module) profile=release programs="target/fuzz/$host/release"
    for argument in level=4 inline-8bit-counters pc-table trace-compares; do
        flags+=("-Cllvm-args=-sanitizer-coverage-$argument")
    done
fi
export RUSTFLAGS="${flags[*]}"
# --target: the flags are for the targets, not for build scripts. Lints share them, so that libFuzzer is built once.
build=(--profile "$profile" --manifest-path fuzz/Cargo.toml --target "$host" --target-dir target/fuzz)
if [ -n "$lint" ]; then
    exec cargo clippy "${build[@]}" --all-targets -- -D warnings
fi
cargo build "${build[@]}" --bins

# What earlier searches have found: thousands of small files, so they are kept in one.
found=target/fuzz/found
rm -rf "$found"
mkdir -p "$found"
tar -xzf fuzz/found.tar.gz -C "$found"

for target in "${targets[@]}"; do
    program="$programs/$target"
    mkdir -p "target/fuzz/artifacts/$target" "target/fuzz/corpus/$target" "$found/$target"
    options=("-artifact_prefix=target/fuzz/artifacts/$target/" -timeout=300 -print_final_stats=1)
    echo "== fuzz: $target"
    if [ "${#files[@]}" -gt 0 ]; then
        "$program" "${options[@]}" "${files[@]}"
    elif [ -n "$replay" ]; then
        log="$(mktemp)"
        if ! find "fuzz/corpus/$target" "$found/$target" -type f -exec "$program" "${options[@]}" {} + >"$log" 2>&1; then
            grep -B1 -v '^Running: \|^Executed ' "$log"
            rm "$log"
            exit 1
        fi
        count="$(grep -c '^Executed ' "$log")"
        echo "$count inputs"
        rm "$log"
    elif [ -n "$keep" ]; then
        "$program" "${options[@]}" -merge=1 "$found/$target" "target/fuzz/corpus/$target"
    else
        "$program" "${options[@]}" "-max_total_time=$seconds" "target/fuzz/corpus/$target" "fuzz/corpus/$target" "$found/$target"
    fi
done
if [ -n "$keep" ]; then
    tar --sort=name --owner=0 --group=0 --mtime=@0 -C "$found" -cf - . | gzip -9n >fuzz/found.tar.gz
fi
