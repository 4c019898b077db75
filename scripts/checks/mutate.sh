#!/usr/bin/env bash
# scripts/checks/mutate.sh COMMIT [PATH ..] [-- OPTION ..]: lets cargo-mutants put defects into the lines that have changed since
# COMMIT, one at a time, and lists those that the tests of their crate miss. The PATHs narrow the change down, and
# the OPTIONs go to cargo-mutants. The list is in target/mutate/mutants.out/missed.txt, beside the diff of each defect.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

base="${1:?name the commit before the change, as in: scripts/checks/mutate.sh origin/main}" paths=()
shift
while [ "$#" -gt 0 ] && [ "$1" != -- ]; do paths+=("$1") && shift; done
[ "$#" -eq 0 ] || shift
[ "${#paths[@]}" -gt 0 ] || paths=(src crates)

[ -x target/tools/bin/cargo-mutants ] || cargo install --quiet --debug --locked --root target/tools cargo-mutants@27.1.0
mkdir -p target/mutate
# Only real servers run src/redis/, so no such test would find a defect there.
git diff "$base" -- "${paths[@]}" ':!src/redis' >target/mutate/change.diff

mutate() {
    PROPTEST_RNG_SEED=1 target/tools/bin/cargo-mutants mutants --workspace --in-diff target/mutate/change.diff \
        --output target/mutate --gitignore true --jobs "$((($(nproc) + 1) / 2))" "$@"
}

# The unit tests are quick, and find the most. What they miss in crates/ then meets the other tests of its crate.
# cargo-mutants exits with 2 if a defect was missed, and with 3 if one has made a test hang.
mutate --cargo-test-arg --lib "$@" && exit || [[ $? = [23] ]] || exit 1
grep -q '^crates/' target/mutate/mutants.out/missed.txt || exit 2
grep '^src/' target/mutate/mutants.out/missed.txt >target/mutate/missed.txt || true
status=0
mutate --iterate --exclude 'src/**' --all-features --cargo-test-arg --tests "$@" || status=$?
cat target/mutate/missed.txt >>target/mutate/mutants.out/missed.txt
[ ! -s target/mutate/missed.txt ] || exit 2
exit "$status"
