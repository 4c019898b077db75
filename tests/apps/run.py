"""Runs applications through hand-overs and crashes of the leader. Started by scripts/checks/apps.sh.

Each cell of the table has servers of its own, with the settings of a new installation. It is `lost / doubled / stuck / errors`,
or 0 if all are. The run fails unless all are 0, but for the errors with a Sentinel URL. The stock Sentinel is not judged.
A program that fails on the plain server has a defect of its own.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from applications import APPLICATIONS, Application
from nodes import UNHURRIED
from outcomes import ALL, COLUMNS, Outcome, table

LOGS = Application.target / "logs"


def run_cell(application, column, events, settings):
    directory, began = LOGS / f"{application.name}-{column}", time.monotonic()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    command = [sys.executable, Path(__file__).with_name("cell.py"), application.name, column, str(events), directory, *settings]
    with open(directory / "cell.log", "w") as log:
        cell = subprocess.run(command, stdout=subprocess.PIPE, stderr=log, check=False)
    if cell.returncode == 0:
        outcome = Outcome(**json.loads(cell.stdout))
    else:
        outcome = Outcome(broken_off=["it was killed", *(directory / "cell.log").read_text().splitlines()][-1])
    summary = f"{outcome.jobs} jobs, longest call {outcome.longest_call_s:.1f} s, {time.monotonic() - began:.0f} s in all"
    errors = Counter(re.sub(r"job-\d+ ", "", text)[:160] for text in outcome.errors)
    remarks = [f"\n  {count} x {text}" for text, count in errors.most_common(3)]
    print(f"{application.name}, {column}: {outcome.text()} ({summary}){''.join(remarks)}", flush=True)
    return outcome


def counts(cells, failures):
    """Returns the report's last line. Servers without the module are not counted."""
    ours = [outcome for (_, column), outcome in cells.items() if COLUMNS[column].has_module]
    faults = ", ".join(f"{sum(len(getattr(outcome, name)) for outcome in ours)} {name}" for name in ALL)
    return (
        f"{len({name for name, _ in cells})} applications, {sum(outcome.events for outcome in ours)} events, "
        f"{sum(outcome.jobs for outcome in ours)} jobs: {faults}; {len(failures)} failed"
    )


def positive(text):
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive number")
    return int(text)


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/checks/apps.sh", description=__doc__)
    parser.add_argument("applications", nargs="*", help=f"some of {', '.join(APPLICATIONS)}; by default all")
    parser.add_argument("--short", action="store_true", help="one queue, no stock Sentinel, and timeouts that suit a busy machine")
    parser.add_argument("--column", action="append", choices=COLUMNS, help="may be repeated; by default all")
    parser.add_argument("--events", type=positive, help="in each cell; by default 30, and 6 with --short")
    parser.add_argument("--jobs", type=positive, default=os.environ.get("JOBS", "3"), help="cells side by side; by default JOBS, or 3")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of the module")
    parser.add_argument("--install", action="store_true", help="only install and compile the applications")
    parser.add_argument("--missing-packages", action="store_true", help="list the Debian packages to install, and exit")
    parser.add_argument("--languages", action="store_true", help="list the languages that are needed beside Python, and exit")
    options = parser.parse_args()
    for name in set(options.applications) - APPLICATIONS.keys():
        parser.error(f"there is no application {name}: choose from {', '.join(APPLICATIONS)}")
    names = options.applications or [name for name, application in APPLICATIONS.items() if application.short or not options.short]
    columns = options.column or [name for name, column in COLUMNS.items() if column.has_module or not options.short]
    options.cells = [
        (name, column)
        for name in APPLICATIONS
        for column in COLUMNS
        if name in names and column in columns and COLUMNS[column].way in APPLICATIONS[name].modes
    ]
    if not options.cells:
        parser.error(f"the table has no cell for {', '.join(names)} in {', '.join(columns)}")
    options.events = options.events or (6 if options.short else 30)
    options.set = (UNHURRIED if options.short else []) + options.set
    return options


def main():
    options = parse_options()
    applications = [APPLICATIONS[name] for name in dict(options.cells)]
    if options.missing_packages:
        return print(*{package for application in applications for package in application.missing_packages()})
    if options.languages:
        return print(*{language for application in applications for language in application.languages()})
    for application in applications:
        application.install()
    if options.install:
        return None
    chosen = {column for _, column in options.cells}
    events = {name: min(options.events, column.most_events) for name, column in COLUMNS.items() if name in chosen}
    with ThreadPoolExecutor(options.jobs) as pool:
        outcomes = pool.map(lambda cell: run_cell(APPLICATIONS[cell[0]], cell[1], events[cell[1]], options.set), options.cells)
        cells = dict(zip(options.cells, outcomes, strict=True))
    rows, failures = {}, []
    for (name, column), outcome in cells.items():
        rows.setdefault(APPLICATIONS[name].title, {})[column] = outcome
        failures += [f"{name}, {column}: {text}" for text in outcome.failures(COLUMNS[column], APPLICATIONS[name].longest_call_s)]
    print(f"\n{table(rows, events)}\n")
    if failures:
        print(*(f"FAILED: {failure}" for failure in failures), f"logs are in {LOGS}", sep="\n")
    print(counts(cells, failures))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
