"""Runs the test suites of client libraries against a plain server, a leader and a follower that forwards, and prints the tests
that only the plain server passes. Started by scripts/checks/client-suites.sh.
"""

import argparse
import json
import shutil
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from suites import SUITES, TARGET

HERE = Path(__file__).resolve().parent
KINDS = ["leader", "follower"]
# Everything in the namespace of processes ends with this program.
UNSHARE = ["setpriv", "--pdeathsig=KILL", "unshare", "--map-root-user", "--net", "--pid", "--kill-child"]


@dataclass(frozen=True)
class Difference:
    """A line of differences.txt."""

    kinds: tuple
    reason: str
    test: str

    def covers(self, kind, name):
        return kind in self.kinds and (name == self.test or self.test.endswith("*") and name.startswith(self.test[:-1]))


def known_differences():
    manual = (HERE.parents[1] / "docs" / "compatibility.md").read_text()
    known = []
    for line in (HERE / "differences.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            where, reason, test = line.split(" | ", 2)
            known.append(Difference({"both": tuple(KINDS), "follower": ("follower",)}[where], reason, test))
            if f"\n| {reason} |" not in manual:
                sys.exit(f"differences.txt: docs/compatibility.md has no row for {reason!r}")
    return known


def trial(unit, kind):
    """Returns whether each test has passed, by its whole name."""
    directory = TARGET / "logs" / unit / kind
    directory.mkdir(parents=True)
    command = [*UNSHARE, sys.executable, HERE / "trial.py", *unit.split("/"), kind, directory]
    outcome = json.loads(subprocess.check_output(command))
    if outcome["ended"]:
        sys.exit(f"FAILED: the servers at {outcome['ended']} have ended: see {directory}")
    for log in directory.glob("*/raft*"):
        shutil.rmtree(log, ignore_errors=True)
    return {f"{unit}: {test}": has_passed for test, has_passed in outcome["results"].items()}


def passed(results):
    return {name for name, has_passed in results.items() if has_passed}


def compare(unit, options, known, counts, used):
    """Returns the differences that are not known."""
    shutil.rmtree(TARGET / "logs" / unit, ignore_errors=True)
    with ThreadPoolExecutor() as pool:
        plain, *others = map(passed, pool.map(lambda kind: trial(unit, kind), ["plain", *options.server]))
    suite, name = unit.split("/")
    if not plain and name in SUITES[suite].units and not list((TARGET / "logs" / unit).glob("plain/report.*")):
        sys.exit(f"FAILED: {unit} did not run: see {TARGET / 'logs' / unit}")
    counts[suite, "plain"] += len(plain)
    failures = []
    for kind, ours in zip(options.server, others, strict=True):
        listed = {(one, name) for one in known for name in plain - ours if one.covers(kind, name)}
        used.update(one for one, _ in listed)
        new = plain - ours - {name for _, name in listed}
        for name in sorted(new):
            print(f"  {kind} fails {name}")
        counts[suite, kind] += len(plain & ours)
        failures += [f"{kind}: {name}" for name in sorted(new)]
    if plain:
        print(f"{unit}: " + ", ".join(str(len(plain & ours)) for ours in others) + f" of {len(plain)}", flush=True)
    return failures


def parse_options():
    units = [
        f"{suite.name}/{unit}"
        for suite in SUITES.values()
        for unit in [*suite.units, *(unit for _, unit in suite.units_of_modules)]
    ]
    parser = argparse.ArgumentParser(prog="scripts/checks/client-suites.sh", description=__doc__)
    parser.add_argument("patterns", nargs="*", metavar="unit", help=f"some of {', '.join(units)}; by default all")
    parser.add_argument("--server", action="append", choices=KINDS, help="what to compare with the plain server; by default both")
    parser.add_argument("--languages", action="store_true", help="list the languages that are needed beside Python, and exit")
    parser.add_argument("--no-retry", action="store_true", help=argparse.SUPPRESS)  # still accepted; no test is repeated
    options = parser.parse_args()
    for pattern in options.patterns:
        if not any(fnmatch(unit, pattern) for unit in units):
            parser.error(f"there is no unit {pattern}: choose from {', '.join(units)}")
    options.units = [unit for unit in units if any(fnmatch(unit, pattern) for pattern in options.patterns or ["*"])]
    options.server = options.server or KINDS
    return options


def main():
    options, known = parse_options(), known_differences()
    if options.languages:
        return print(*{language for unit in options.units for language in SUITES[unit.split("/")[0]].languages})
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode != 0:
        return print("the suites are left out: this system makes no network namespaces")
    TARGET.mkdir(parents=True, exist_ok=True)
    counts, used, failures = Counter(), set(), []
    for suite in SUITES.values():
        units = [unit for unit in options.units if unit.startswith(f"{suite.name}/")]
        if units:
            suite.install()
            for unit in units:
                failures += compare(unit, options, known, counts, used)
            ours = ", ".join(f"the {kind} {counts[suite.name, kind]}" for kind in options.server)
            print(f"{suite.name} {suite.version}: a plain server passes {counts[suite.name, 'plain']} tests, of these {ours}")
            if not counts[suite.name, "plain"]:
                failures.append(f"the plain server has passed no test of {suite.name}")
    for one in known if not options.patterns and options.server == KINDS else []:
        if one not in used:
            print(f"listed, but no difference on this server: {one.test}")
    if failures:
        sys.exit("\n".join([f"FAILED: {failure}" for failure in failures] + [f"logs are in {TARGET / 'logs'}"]))
    print("no differences but the known ones")


if __name__ == "__main__":
    main()
