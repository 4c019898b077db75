#!/usr/bin/env bash
# Prepares a container of the image rust:bookworm for the other scripts, as root. The workflows of .github/ start with it.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

# The checkout belongs to a user outside of the container.
git config --global --add safe.directory "$PWD"
if ! command -v micromamba >/dev/null; then
    scripts/from-conda.sh "$PWD/target/micromamba" micromamba
    ln -s "$PWD/target/micromamba/bin/micromamba" /usr/local/bin/
fi
