#!/usr/bin/env bash
# Lints the scripts that run the checks, and checks the types of their Python. CI runs this beside scripts/test.sh.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"
need shellcheck:shellcheck
python3 -m pip --version >/dev/null 2>&1 || install_packages python3 python3-pip

tools="$PWD/target/lint/scripts"
[ -x "$tools/bin/mypy" ] || PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check \
    --target "$tools" mypy==2.5.0 py-rattler==0.30.0 ruff==0.17.8
export PATH="$tools/bin:$PATH" PYTHONPATH="$tools"

shellcheck --exclude SC1091,SC2034 scripts/{apps,demo,figures,from-conda,large,lint-scripts,manual,matrix,put-figures,release,upgrade}.sh
ruff check --quiet --no-cache scripts examples/pytest
mypy --strict --follow-imports=silent --cache-dir=/dev/null --no-error-summary scripts/conda_install.py scripts/manual_source.py
echo "the scripts pass their lints"
