#!/usr/bin/env bash
# Prints the path of a .deb of the last release, and first builds it into target/released/ if need be. It has the files
# that the release has described, with development builds of its module and of redis-raft. The other programs are empty.
# Run scripts/package.sh first, which installs cargo-deb.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

home="$PWD/target/released/$LAST_RELEASE"
if [ ! -e "$home/redis-raft.deb" ]; then
    scripts/checks/upgrade.sh --build >&2
    tree="$(mktemp -d "$home/tree.XXXXXX")"
    trap 'rm -rf "$tree"' EXIT
    built="$tree/target/release"
    mkdir -p "$built"
    git archive "$(commit_of "$LAST_RELEASE")" | tar -x -C "$tree"
    unset CARGO_TARGET_DIR
    CARGO_PROFILE_DEV_DEBUG=0 cargo build --quiet --locked --manifest-path "$tree/Cargo.toml" --package redis-raft-setup
    install -s "$home/libredisraft.so" "$tree/target/debug/redis-raft" "$built/"
    for file in raftlog-tool redis-raft-sandbox; do cp /bin/true "$built/$file"; done
    grep -o 'generated/[^"]*' "$tree/Cargo.toml" | while read -r file; do
        install -D -m 644 /dev/null "$built/${file/\*/raftlog-tool}"
    done
    target/tools/bin/cargo-deb --quiet --manifest-path "$tree/Cargo.toml" --package redisraft --no-build --no-strip \
        --fast --output "$home/redis-raft.deb" >&2
fi
echo "$home/redis-raft.deb"
