#!/usr/bin/env bash
# The former name of `tests/mutants/run.sh --seeds`.
exec "$(dirname "${BASH_SOURCE[0]}")/../../mutants/run.sh" --seeds "$@"
