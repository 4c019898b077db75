#!/usr/bin/env bash
# Runs the server tests that mix the working tree with the last release: rolling upgrades, the way back, and gateways
# and groups of both releases. scripts/test.sh runs them too. Needs the history.
#   scripts/checks/upgrade.sh --build [VERSION ..]    only builds the module of the last release, or of these releases of
#                                                     the file RELEASES, into target/released/VERSION/
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

build() {
    local home="$PWD/target/released/$1" commit copy module package unoptimised=()
    [ ! -e "$home/libredisraft.so" ] || return 0
    commit="$(commit_of "$1")"
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "commit $commit is not in this repository: fetch its history (git fetch --unshallow)" >&2
        exit 1
    fi
    echo "building the module of $1"
    rm -rf "$home"
    copy="$home/build/$(basename "$BUILT")"
    mkdir -p "$home/source" "$copy"
    # The dependencies that are built already, which saves half of the time. Cargo rebuilds the workspace's own packages,
    # because their sources get a later time than any of these files.
    if [ -d "$BUILT/build" ]; then
        (cd "$BUILT" && find build/* -prune ! -name '*redisraft*' -exec cp -a --parents -t "$copy" {} +)
    fi
    git archive "$commit" | tar -x --touch -C "$home/source"
    # The copied dependencies fit only today's versions. Cargo adds those of which the release needs another major version.
    cp Cargo.lock "$home/source/"
    # Few tests load this module, so optimising it would take longer than it saves.
    while read -r package; do
        [ "$TEST_PROFILE" != checks ] || unoptimised+=(--config "profile.checks.package.$package.opt-level=0")
    done < <(sed -n 's/^\(cluster\|linearizability\|redisraft[a-z-]*\)\.opt-level.*/\1/p' .cargo/config.toml)
    # A build for tests has the same features of the dependencies.
    module="$(cd "$home/source" && CARGO_TARGET_DIR="$home/build" module_of_tests "${unoptimised[@]}")"
    mv "$module" "$home/"
    rm -rf "$home/source" "$home/build"
}

if [ "${1:-}" = --build ]; then
    shift
    for version in "${@:-$LAST_RELEASE}"; do build "$version"; done
    exit
fi
[ "$#" -eq 0 ] || { echo "only the last release is upgraded from, so give no argument but --build" >&2 && exit 2; }

make_room_for_tests
scripts/servers.sh >/dev/null # one test needs Redis 8.8
cargo_test --no-run --test server --test tool # the second builds raftlog-tool
build "$LAST_RELEASE"
log="$(mktemp)" failed=0
trap 'rm "$log"' EXIT
export FORMER_MODULE="$PWD/target/released/$LAST_RELEASE/libredisraft.so"
cargo_test --test server -- upgrade:: both_releases former_release 2>&1 | tee "$log" || failed=1
echo "from $LAST_RELEASE: $(count_tests "$log")"
exit "$failed"
