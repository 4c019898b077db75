#!/usr/bin/env bash
# The former name of `tests/mutants/run.sh --chaos`.
exec "$(dirname "${BASH_SOURCE[0]}")/../mutants/run.sh" --chaos "$@"
