#!/usr/bin/env bash
# Lints all Python, and the scripts and workflows that run the checks. It also checks the types of the Python in
# scripts/. CI runs this.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/languages.sh
need shellcheck:shellcheck
find_python

# install_with_pip DIRECTORY PACKAGE ..
install_with_pip() {
    local wanted
    wanted="$(python3 --version) ${*:2}"
    [ "$(cat "$1/installed" 2>/dev/null)" != "$wanted" ] || return 0
    rm -rf "$1"
    python3 -m pip install --quiet --root-user-action=ignore --disable-pip-version-check --target "$1" "${@:2}"
    echo "$wanted" >"$1/installed"
}

# mypy and tclint need different versions of one library.
tools="$PWD/target/lint/scripts" tcl="$PWD/target/lint/tcl"
install_with_pip "$tools" mypy==2.5.0 py-rattler==0.30.2 ruff==0.17.9
install_with_pip "$tcl" tclint==0.9.0
export PATH="$tools/bin:$PATH" PYTHONPATH="$tools"

workflows="$PWD/target/lint/workflows"
[ -x "$workflows/bin/actionlint" ] || scripts/lib/from-conda.sh "$workflows" actionlint=1.7
"$workflows/bin/actionlint" .github/workflows/*.yml

shellcheck --exclude SC1091,SC2034 .ci/run scripts/{demo,manual,release,test}.sh scripts/build/set-version.sh \
    scripts/checks/{apps,large,matrix,mutate,redis-suite,sanitize,setup,upgrade}.sh scripts/checks/setup/*.sh \
    scripts/bench/{conditions,figures,put-figures}.sh scripts/lib/{bootstrap,from-conda,languages,machines,rustc-wrapper}.sh \
    scripts/lint/{dependencies,scripts}.sh tests/sanitizer/rustc.sh packaging/entrypoint.sh
ruff check --quiet --no-cache examples scripts tests
mypy --strict --follow-imports=silent --cache-dir=/dev/null --no-error-summary scripts/*/*.py
PYTHONPATH="$tcl" "$tcl/bin/tclint" --style-line-length 130 tests/suite
echo "the scripts pass their lints"
