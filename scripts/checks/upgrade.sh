#!/usr/bin/env bash
# scripts/checks/upgrade.sh [VERSION ..]: rolling upgrades from releases to the working tree and back, under clients that take no
# error. Without a VERSION: from all in the file RELEASES. Needs the history.
# scripts/checks/upgrade.sh --build [VERSION ..]: only builds the modules of these releases, into target/released/VERSION/.
# Without a VERSION, it builds the last release and 0.3.0, which the server tests and chaos use.
# A server test with #[ignore = "scripts/checks/upgrade.sh VERSION runs it"] runs together with the upgrades from that release.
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
    for package in cluster linearizability redisraft{,-consensus,-resp,-storage}; do
        [ "$TEST_PROFILE" != checks ] || unoptimised+=(--config "profile.checks.package.$package.opt-level=0")
    done
    # A build for tests has the same features of the dependencies.
    module="$(cd "$home/source" && CARGO_TARGET_DIR="$home/build" module_of_tests "${unoptimised[@]}")"
    mv "$module" "$home/"
    rm -rf "$home/source" "$home/build"
}

if [ "${1:-}" = --build ]; then
    shift
    [ "$#" -gt 0 ] || set -- "$LAST_RELEASE" 0.3.0
    for version in "$@"; do build "$version"; done
    exit
fi

versions=("$@")
[ "${#versions[@]}" -gt 0 ] || mapfile -t versions < <(releases)
make_room_for_tests
cargo_test --no-run --test server --test tool # the second builds raftlog-tool
for version in "${versions[@]}" 0.3.0; do build "$version"; done
log="$(mktemp)" failed=0
trap 'rm "$log"' EXIT
for version in "${versions[@]}"; do
    echo "== from $version"
    options=(upgrade:: clones::during_an_upgrade)
    case "$version" in 0.1.0 | 0.2.0) options+=(--include-ignored --skip since_0_3) ;; esac # they lack its features
    [ "$version" != 0.1.0 ] || options+=(--skip goes_back) # no way back is promised to it
    export FORMER_MODULE="$PWD/target/released/$version/libredisraft.so"
    cargo_test --test server -- "${options[@]}" 2>&1 | tee -a "$log" || failed=1
    mapfile -t own < <(
        ignored_tests "scripts/checks/upgrade.sh $version" || true
        case "$version" in 0.[123].0) ;; *) ignored_tests "the releases that have gateways" ;; esac
    )
    [ "${#own[@]}" -eq 0 ] || cargo_test --test server -- --ignored "${own[@]}" 2>&1 | tee -a "$log" || failed=1
done
echo "from ${versions[*]}: $(count_tests "$log")"
exit "$failed"
