#!/usr/bin/env bash
# scripts/upgrade.sh [COMMIT ..]: rolling upgrades from released versions to the working tree, under clients that take no error.
# Without a COMMIT: from all that have recordings in tests/fixtures/released/. Needs the history.
# scripts/upgrade.sh --build [COMMIT ..]: only builds their modules, into target/released/COMMIT/. Without a COMMIT: that of
# the last release, which the server tests and chaos use.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

build() {
    local home="$PWD/target/released/$1" built="${CARGO_TARGET_DIR:-target}"
    [ ! -e "$home/libredisraft.so" ] || return 0
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "commit $1 is not in this repository: fetch its history (git fetch --unshallow)" >&2
        exit 1
    fi
    echo "building the module of $1"
    rm -rf "$home"
    mkdir -p "$home/source" "$home/build"
    # The dependencies that are built already, which saves half of the time. Cargo rebuilds the workspace's own packages,
    # because their sources get a later time than any of these files.
    if [ -d "$built/debug/deps" ]; then
        (cd "$built" && find debug/{.fingerprint,build} debug/deps/{lib*,*.d} -prune ! -name '*redisraft*' -print0 |
            sort -zu | xargs -0 cp -a --parents -t "$home/build")
    fi
    git archive "$1" | tar -x --touch -C "$home/source"
    # A build for tests has the same features of the dependencies.
    (cd "$home/source" && CARGO_TARGET_DIR="$home/build" cargo test --quiet --locked --workspace --no-run --test tidy)
    mv "$home/build/debug/deps/libredisraft.so" "$home/"
    rm -rf "$home/source" "$home/build"
}

if [ "${1:-}" = --build ]; then
    shift
    for commit in "${@:-$LAST_RELEASE}"; do build "$commit"; done
    exit
fi

commits=("$@")
if [ "${#commits[@]}" -eq 0 ]; then
    for recording in tests/fixtures/released/*/; do commits+=("$(basename "$recording")"); done
fi
make_room_for_tests
cargo test --workspace --no-run --test server --test tool # the second builds raftlog-tool
for commit in "${commits[@]}"; do build "$commit"; done
log="$(mktemp)" failed=0
trap 'rm "$log"' EXIT
for commit in "${commits[@]}"; do
    echo "== from $commit"
    options=(upgrade:: copies::during_an_upgrade)
    case "$commit" in 7d78648 | 57a3e76) options+=(--include-ignored --skip since_0_3) ;; esac # they lack its features
    [ "$commit" != 7d78648 ] || options+=(--skip goes_back) # no way back is promised to it
    [ "$commit" != 57a3e76 ] || options+=(sites::duties_work_beside_nodes_of_release_0_2)
    FORMER_MODULE="$PWD/target/released/$commit/libredisraft.so" cargo test --workspace --test server -- "${options[@]}" 2>&1 |
        tee -a "$log" || failed=1
done
echo "${#commits[@]} releases: $(count_tests "$log")"
exit "$failed"
