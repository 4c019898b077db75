#!/usr/bin/env bash
# scripts/upgrade.sh [COMMIT ..]: rolling upgrades from released versions to the working tree, under clients that take no error.
# Without a COMMIT: from all that have recordings in tests/fixtures/released/. Needs the history.
# scripts/upgrade.sh --build [COMMIT ..]: only builds the modules of these commits, into target/released/COMMIT/.
# Without a COMMIT, it builds the last release and 0.3.0, which the server tests and chaos use.
# A server test with #[ignore = "scripts/upgrade.sh COMMIT runs it"] runs together with the upgrades from that commit.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

build() {
    local home="$PWD/target/released/$1" cache copy package unoptimised=()
    [ ! -e "$home/libredisraft.so" ] || return 0
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        echo "commit $1 is not in this repository: fetch its history (git fetch --unshallow)" >&2
        exit 1
    fi
    echo "building the module of $1"
    rm -rf "$home"
    copy="$home/build/$(basename "$BUILT")"
    mkdir -p "$home/source" "$copy"
    # The dependencies that are built already, which saves half of the time. Cargo rebuilds the workspace's own packages,
    # because their sources get a later time than any of these files.
    if [ -d "$BUILT/deps" ]; then
        (cd "$BUILT" && find .fingerprint build deps/{lib*,*.d} -prune ! -name '*redisraft*' -print0 |
            sort -zu | xargs -0 cp -a --parents -t "$copy")
    fi
    git archive "$1" | tar -x --touch -C "$home/source"
    # In 0.3.0 and 0.4.0, one line lacks a type that Rust infers only since 1.95. The type changes no behaviour.
    cache="$home/source/src/redis/clients/slots/cache.rs"
    [ ! -e "$cache" ] || sed -i 's/&\[b"SET", KEY,/\&[b"SET".as_slice(), KEY,/' "$cache"
    # Only the tests' client uses this crate. Its later versions bring ICU, which changes the features of `syn`, and so
    # most of the copied dependencies would be built again. Today's Cargo.lock has this version too.
    cargo update --quiet --manifest-path "$home/source/Cargo.toml" idna_adapter --precise 1.0.0
    # Few tests load this module, so optimising it would take longer than it saves.
    for package in cluster linearizability redisraft{,-consensus,-resp,-storage}; do
        [ "$TEST_PROFILE" != checks ] || unoptimised+=(--config "profile.checks.package.$package.opt-level=0")
    done
    # A build for tests has the same features of the dependencies.
    (cd "$home/source" && CARGO_TARGET_DIR="$home/build" cargo_build_tests "${unoptimised[@]}" --quiet --locked --test tidy)
    mv "$copy/deps/libredisraft.so" "$home/"
    rm -rf "$home/source" "$home/build"
}

if [ "${1:-}" = --build ]; then
    shift
    [ "$#" -gt 0 ] || set -- "$LAST_RELEASE" "$RELEASE_0_3"
    for commit in "$@"; do build "$commit"; done
    exit
fi

commits=("$@")
if [ "${#commits[@]}" -eq 0 ]; then
    for recording in tests/fixtures/released/*/; do commits+=("$(basename "$recording")"); done
    commits=("${commits[@]/fc8e4cf0/a465030b}") # release 0.4.0 was recorded before its last fixes
fi
make_room_for_tests
cargo_test --no-run --test server --test tool # the second builds raftlog-tool
for commit in "${commits[@]}" "$LAST_RELEASE" "$RELEASE_0_3"; do build "$commit"; done
log="$(mktemp)" failed=0
trap 'rm "$log"' EXIT
for commit in "${commits[@]}"; do
    echo "== from $commit"
    options=(upgrade:: copies::during_an_upgrade)
    case "$commit" in 7d78648 | 57a3e76) options+=(--include-ignored --skip since_0_3) ;; esac # they lack its features
    [ "$commit" != 7d78648 ] || options+=(--skip goes_back) # no way back is promised to it
    export FORMER_MODULE="$PWD/target/released/$commit/libredisraft.so"
    cargo_test --test server -- "${options[@]}" 2>&1 | tee -a "$log" || failed=1
    mapfile -t own < <(ignored_tests "scripts/upgrade.sh $commit")
    [ "${#own[@]}" -eq 0 ] || cargo_test --test server -- --ignored "${own[@]}" 2>&1 | tee -a "$log" || failed=1
done
echo "${#commits[@]} releases: $(count_tests "$log")"
exit "$failed"
