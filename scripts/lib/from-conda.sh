#!/usr/bin/env bash
# Installs packages of conda-forge into a directory, by micromamba or else by py-rattler.
#   scripts/lib/from-conda.sh DIRECTORY PACKAGE ..
set -euo pipefail
scripts="$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")"
rattler="$scripts/../target/rattler"

# Take a lock, because checks run in parallel and share the installer and its cache.
mkdir -p "$scripts/../target"
exec 9>"$scripts/../target/conda.lock"
flock 9

if command -v micromamba >/dev/null; then
    exec micromamba create --yes --quiet --prefix "$1" --override-channels --channel conda-forge "${@:2}"
fi
if [ ! -d "$rattler" ] && ! PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check \
    --target "$rattler" py-rattler==0.30.2; then
    echo "${*:2} comes from conda-forge: install micromamba, or python3-pip" >&2
    exit 1
fi
PYTHONPATH="$rattler" exec python3 -B "$scripts/lib/conda_install.py" "$@"
