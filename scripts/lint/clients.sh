#!/usr/bin/env bash
# Lints the programs of tests/clients/ and tests/apps/, and tests their judges. scripts/lint/scripts.sh lints those in
# Python. CI runs this beside scripts/test.sh, which needs neither Java nor Go.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh
find_languages python node go

for tests in tests/{apps,clients}; do python3 -B -m unittest discover --quiet --start-directory "$tests"; done

need rubocop:rubocop phpcs:php-codesniffer
rubocop --lint --cache false --disable-pending-cops --format quiet tests/apps
# A script declares its functions and calls them.
phpcs -q --standard=PSR12 --exclude=PSR1.Files.SideEffects --extensions=php tests/apps
oxlint=oxlint@1.101.0
tools="$PWD/target/lint/$oxlint"
[ -d "$tools" ] || npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$tools" "$oxlint"
"$tools/node_modules/.bin/oxlint" --deny-warnings tests/apps

# javac runs with all its lints, as errors.
REDISRAFT_SO=/dev/null scripts/checks/clients.sh --install jedis lettuce-7 redisson
REDISRAFT_SO=/dev/null scripts/checks/apps.sh --install spring redisson

if gofmt -d tests/{apps,clients}/programs/go | grep .; then exit 1; fi
# The libraries must be compiled for their types, but need not be optimized.
for programs in tests/{apps,clients}/programs/go; do
    CGO_ENABLED=0 GOGC=400 go vet -C "$programs" -gcflags='all=-N -l -dwarf=false' .
done
echo "the client programs pass their lints"
