#!/usr/bin/env bash
# Runs the test suites of redis-py and go-redis, from their published sources, against a plain server, the leader of three nodes
# and a follower that forwards. It fails if a test fails only with the module and tests/client-suites/differences.txt lacks it.
#   scripts/checks/client-suites.sh                              everything; the sources are fetched into target/client-suites/
#   scripts/checks/client-suites.sh redis-py/pubsub 'go-redis/*' some files of the suites
#   scripts/checks/client-suites.sh --help                       more options
# REDISRAFT_SO names a module that is built already, and REDIS_SERVER another server. EXTRA_MODULES names further modules that all
# servers load, separated by spaces: with Bloom, TimeSeries, JSON or Search the suites test their commands too.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh

export PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$PWD/tests/clients"
find_python
need ip:iproute2
case " $* " in *" --help "* | *" -h "*) exec python3 tests/client-suites/run.py --help ;; esac
languages="$(python3 tests/client-suites/run.py --languages "$@")"
# shellcheck disable=SC2086 # a list of words
find_languages $languages

export_module
exec python3 tests/client-suites/run.py "$@"
