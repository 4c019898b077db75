#!/usr/bin/env bash
# Runs published client libraries and frameworks against a cluster while its leader changes, and prints what they saw.
#   scripts/checks/clients.sh                 everything; packages are installed into target/clients/
#   scripts/checks/clients.sh --short         redis-py, ioredis and node-redis, as in CI
#   scripts/checks/clients.sh --help          how to choose programs, setups and scenarios
# It fails if a client exceeds its bounds in docs/client-faults.md. The last line has the counts.
# REDISRAFT_SO names a module that is built already, REDIS_SERVER another server.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh

export PYTHONDONTWRITEBYTECODE=1
find_python
case " $* " in *" --help "* | *" -h "*) exec python3 tests/clients/run.py --help ;; esac
missing="$(python3 tests/clients/run.py --missing-packages "$@")"
# shellcheck disable=SC2086 # a list of words
install_packages $missing
languages="$(python3 tests/clients/run.py --languages "$@")"
# shellcheck disable=SC2086 # a list of words
find_languages $languages

export_module
exec python3 tests/clients/run.py "$@"
