#!/usr/bin/env bash
# Builds the manual from docs/ into target/manual/, and checks each link and anchor within it. Open
# target/manual/index.html in a browser: it needs no server and no network. docs/SUMMARY.md orders the pages.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/lib/languages.sh
find_python

mdbook=0.5.2 lychee=0.23.0
tools="$PWD/target/manual-tools/$mdbook-$lychee"
if [ ! -x "$tools/bin/mdbook" ] || [ ! -x "$tools/bin/lychee" ]; then
    rm -rf target/manual-tools
    scripts/lib/from-conda.sh "$tools" "mdbook=$mdbook" "lychee=$lychee"
fi

rm -rf target/manual target/manual-source
python3 -B scripts/build/manual_source.py target/manual-source

# mdBook only warns of text that it takes for HTML and so hides, such as a <port> outside of backticks.
if ! warnings="$(MDBOOK_LOG=warn "$tools/bin/mdbook" build 2>&1)" || [ -n "$warnings" ]; then
    echo "$warnings" >&2
    exit 1
fi
"$tools/bin/lychee" --offline --include-fragments --no-progress --root-dir "$PWD/target/manual" 'target/manual/**/*.html'
echo "the manual is target/manual/index.html"
