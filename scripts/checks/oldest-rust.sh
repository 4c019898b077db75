#!/usr/bin/env bash
# Builds the workspace with the oldest Rust that Cargo.toml names, and runs the quick checks' tests with that build.
#   scripts/checks/oldest-rust.sh ARGUMENT ..    runs that version's cargo with these arguments instead
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

version="$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
home="$PWD/target/rust-$version"
# A rustup directory of its own keeps this toolchain out of the user's. The first release of the version is the oldest.
RUSTUP_HOME="$home/rustup" rustup --quiet toolchain install --no-self-update --profile minimal "$version.0" >&2
cargo="$(RUSTUP_HOME="$home/rustup" rustup which --toolchain "$version.0" cargo)"
export RUSTC="${cargo%/*}/rustc" RUSTDOC="${cargo%/*}/rustdoc" CARGO_TARGET_DIR="$home/build" CARGO_INCREMENTAL=0

"$RUSTC" --version
[ "$#" -eq 0 ] || exec "$cargo" "$@"
"$cargo" test --locked --workspace --no-fail-fast --lib --bins --test transcripts --test seeds
"$cargo" test --locked --workspace --test server failover::killing_the_leader
