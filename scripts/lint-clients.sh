#!/usr/bin/env bash
# Lints the Python, Java and Go of tests/clients/ and the client suites, and tests the judge of the clients. CI runs this
# beside scripts/test.sh, which needs neither Java nor Go.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

tools="$PWD/target/lint"
python3 -m pip --version >/dev/null 2>&1 || install_packages python3 python3-pip
[ -x "$tools/ruff/bin/ruff" ] ||
    python3 -m pip install --quiet --root-user-action=ignore --disable-pip-version-check --target "$tools/ruff" ruff==0.17.8
"$tools/ruff/bin/ruff" check --quiet --no-cache tests/client-suites tests/clients
python3 -B -m unittest discover --quiet --start-directory tests/clients

# javac runs with all its lints, as errors.
REDISRAFT_SO=/dev/null scripts/clients.sh --install jedis lettuce-7 redisson

# Debian 12 has Go 1.19, which the libraries refuse.
if ! command -v go >/dev/null; then
    [ -d "$tools/go" ] || micromamba create --yes --quiet --prefix "$tools/go" --channel conda-forge 'go-nocgo>=1.26'
    PATH="$tools/go/bin:$PATH"
fi
cd tests/clients/programs/go
if gofmt -d . | grep .; then exit 1; fi
# The libraries must be compiled for their types, but need not be optimized.
CGO_ENABLED=0 GOGC=400 go vet -gcflags='all=-N -l -dwarf=false' .
echo "the client programs pass their lints"
