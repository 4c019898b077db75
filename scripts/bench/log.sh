#!/usr/bin/env bash
# Measures the log beside raft-engine, okaywal and the floor of the disk, and writes the figures into
# docs/internals/log-speed.md and its picture. Takes some minutes; the machine should have nothing else to do.
set -euo pipefail
root="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
cd "$root"
. scripts/bench/conditions.sh
# figures.sh sets the wrapper of the profile `checks`, which would compile the benchmarks without optimisation.
unset RUSTC_WORKSPACE_WRAPPER
export BENCH_DIRECTORY="${BENCH_DIRECTORY:-$root/target}"
mkdir -p "$BENCH_DIRECTORY"

# Built before anything is measured.
own() { CARGO_TARGET_DIR="$root/target" cargo bench --no-default-features --bench log "$@"; }
peers() { (cd benches/peers && CARGO_TARGET_DIR="$root/target/peers" cargo bench --bench append "$@"); }
own --no-run
peers --no-run
(cd benches/peers && CARGO_TARGET_DIR="$root/target/peers" cargo build --release --bin report)

rm -f target/log-speed.tsv
sync
peers
sync
own

model="$(awk -F': ' '/^model name/ { print $2; exit }' /proc/cpuinfo)"
filesystem="$(df --output=fstype "$BENCH_DIRECTORY" | tail -1)"
told="$(nproc) cores of ${model:-$(uname -m)}, $filesystem, Linux $(uname -r | cut -d- -f1), $(date +%Y-%m-%d): scripts/bench/log.sh"
figures="$(target/peers/release/report target/peers/criterion target/criterion target/log-speed.tsv \
    docs/internals/log-speed.svg "$told")"
printf '%s\n\nCommit %s.\n' "$figures" "$(commit)" | scripts/bench/put-figures.sh internals/log-speed.md log
