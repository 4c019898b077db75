#!/usr/bin/env bash
# scripts/upgrade.sh [COMMIT ..]: rolling upgrades from released versions to the working tree, under clients that take no error:
# tests/server/upgrade.rs. Without a COMMIT: from all that have recordings in tests/fixtures/released/. Needs the history.
# Each module is built once, into target/released/COMMIT/.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

commits=("$@")
if [ "${#commits[@]}" -eq 0 ]; then
    for recording in tests/fixtures/released/*/; do commits+=("$(basename "$recording")"); done
fi

build() {
    local home="$PWD/target/released/$1"
    [ ! -e "$home/libredisraft.so" ] || return 0
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "commit $1 is not in this repository: fetch its history (git fetch --unshallow)" >&2
        exit 1
    fi
    echo "building the module of $1"
    mkdir -p "$home/source"
    git archive "$1" | tar -x -C "$home/source"
    (cd "$home/source" && CARGO_TARGET_DIR="$home/build" cargo build --quiet --lib -p redisraft)
    mv "$home/build/debug/libredisraft.so" "$home/"
    rm -rf "$home/source" "$home/build"
}

for commit in "${commits[@]}"; do build "$commit"; done
for commit in "${commits[@]}"; do
    echo "== from $commit"
    options=(--nocapture)
    [ "$commit" != 1903a46 ] || options+=(--skip forward) # it has no follower-proxy
    case "$commit" in 1903a46 | 7d78648) options+=(--skip goes_back) ;; esac # no way back is promised to them
    [ "$commit" != bbd4133a ] || options+=(--skip never_a_member) # it has groups
    FORMER_MODULE="$PWD/target/released/$commit/libredisraft.so" cargo test --quiet --workspace --test server -- upgrade:: copies::during_an_upgrade "${options[@]}"
done
