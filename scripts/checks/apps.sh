#!/usr/bin/env bash
# Runs job queues, caches and other programs through hand-overs and crashes, and prints what became of their jobs.
#   scripts/checks/apps.sh                    everything; packages are installed into target/apps/
#   scripts/checks/apps.sh --short            one queue and a few events, as in CI
#   scripts/checks/apps.sh --help             how to choose applications, columns and the number of events
# It fails for a job that is lost, doubled or stuck. The last line has the counts.
# REDISRAFT_SO names a module that is built already, REDIS_SERVER another server, JOBS how many cells run side by side.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh

export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$PWD/tests/clients"
find_python
case " $* " in *" --help "* | *" -h "*) exec python3 tests/apps/run.py --help ;; esac
need ip:iproute2
missing="$(python3 tests/apps/run.py --missing-packages "$@")"
# shellcheck disable=SC2086 # a list of words
install_packages $missing
languages="$(python3 tests/apps/run.py --languages "$@")"
# shellcheck disable=SC2086 # a list of words
find_languages $languages

export_module
exec python3 tests/apps/run.py "$@"
