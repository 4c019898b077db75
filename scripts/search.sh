#!/usr/bin/env bash
# Searches for defects with inputs that were never tried: fresh seeds of the simulator, fresh inputs of the property tests,
# and fuzzing. Run it before a larger change is called done. scripts/search.sh [--minutes N]: N minutes of simulation, and
# as long of fuzzing, shared by its targets; 10 if nothing is said.
# What it finds is to be recorded: a seed in tests/sim/seeds.txt, an input in the seeds of fuzz/src/<target>.rs.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

minutes=10
case "${1:-}" in
    "") ;;
    --minutes) minutes="${2:?--minutes needs a number}" ;;
    *) echo "usage: scripts/search.sh [--minutes N]" >&2; exit 2 ;;
esac

first="$(date +%s%6N)"
echo "== simulation: from seed $first on, $minutes minutes"
cargo run --release -p redisraft-sim --bin sim -- --seeds "$first..$((first + 1))" --minutes "$minutes" --kept tests/sim/seeds.txt

seed="$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')"
echo "== property tests: PROPTEST_RNG_SEED=$seed"
PROPTEST_RNG_SEED="$seed" PROPTEST_CASES=2000 cargo test --workspace --no-default-features --no-fail-fast

targets=(fuzz/fuzz_targets/*.rs)
scripts/fuzz.sh --seconds "$((minutes * 60 / ${#targets[@]} + 1))"
