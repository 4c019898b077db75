"""Runs client programs side by side against a cluster whose leader changes, or which grows to two groups. Started by scripts/checks/clients.sh.

Each cell of the table is `errors / longest gap in seconds / lost / doubled`. The run fails for a stuck client, and for more errors,
doubled or lost effects than docs/client-faults.md states under "Bounds". Each run begins with the setup `control`, which must show
on stock servers each double and loss that is stated for its programs and scenarios, and each hang that a setting
avoids. Gaps are not judged.
"""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import traceback
from collections import Counter

import frameworks
import libraries
from control import Control, Crash
from judge import CONTROLS, MANUAL, Judge, control_of
from load import Load
from nodes import INSIDE, PATIENCE_S, SENTINEL_PORT, UNHURRIED, BehindGateways, Cluster, Groups, Refused, enter_private_network
from program import TARGET
from scenarios import ALL, HANGS, RESIZES, SCENARIOS, transfers
from stock import Stock

PROGRAMS = libraries.PROGRAMS + frameworks.PROGRAMS
JUDGE = Judge(MANUAL.read_text())
# The module's settings. `default` has no Sentinel clients, and in `data-port` they ask the data ports.
SETUPS = {"default": [], "data-port": [], "sentinel": [SENTINEL_PORT], "proxy": [SENTINEL_PORT, "follower-proxy=yes"]}
SETUPS["gateway"] = ["follower-proxy=yes"]
# The cluster clients of `default`, with scenarios of their own. `stock` is for comparison: it runs only if it is named.
SHARDED = {"groups": Groups, "stock": Stock}
SERVERS = SHARDED | {"control": Control}
SETUPS |= {name: [] for name in SERVERS}
# More members than a server keeps in a listpack, which it returns in one page.
SCANNED = 200


def needs_control(program, control):
    """The modes whose bounds rest on this scenario of the control. One that iterates writes like its plain mode."""
    modes = sorted({mode for modes in program.modes.values() for mode in modes if not mode.endswith("-iterate")})
    return [mode for mode in modes if JUDGE.stated_effects(f"{program.name}/{mode}", control)]


def runs(setups, programs, scenarios):
    """The setup, the name, the programs with their modes, and the scenarios of each run that needs servers of its own."""
    # A crash may begin with a hand-over.
    needed = {control_of(setup, scenario) for setup in setups if setup not in SERVERS for scenario in [*scenarios, "transfers"]}
    for control in CONTROLS:
        if control in needed or "control" in setups:
            yield "control", f"control-{control}", [(program, needs_control(program, control)) for program in programs], [control]
    if "closed" in needed or "control" in setups:
        # The first mode of a library is its plainest.
        hanging = [(program, next(iter(program.modes.values()))[:1]) for program in programs if program.hangs_at]
        for scenario in HANGS:
            yield "control", f"control-{scenario}", hanging, [scenario]
    for setup in setups:
        chosen = [(program, program.modes_in(setup)) for program in programs]
        if setup in SHARDED:
            yield setup, setup, [pair for pair in chosen if not pair[0].needs_idle_last_slot], list(RESIZES)
            yield setup, f"{setup}-last-slot", [pair for pair in chosen if pair[0].needs_idle_last_slot], list(RESIZES)
        elif setup != "control":
            # Only the cable needs short timeouts. On a busy machine they would expire in the other scenarios too.
            yield setup, setup, chosen, [name for name in scenarios if name != "cable"]
            yield setup, f"{setup}-cable", chosen, [name for name in scenarios if name == "cable"]


def start(load, program, modes, environment):
    """One process runs all modes that are given the same addresses."""
    for addresses in {load.servers.addresses(mode) for mode in modes}:
        together = [mode for mode in modes if load.servers.addresses(mode) == addresses]
        load.start(program, together, {**environment, "NODES": addresses[0], "SENTINELS": addresses[1]})


def run(name, setup, programs, scenarios, options):
    """Returns the rows, with their outcomes."""
    needs_timeouts = "cable" in scenarios
    directory = TARGET / "logs" / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    settings = SETUPS[setup] + ([] if needs_timeouts else UNHURRIED)
    if options.short and setup == "groups":
        settings.append("move-pause=60000")  # In CI a machine that stands still must not fail a move.
    servers = Crash if scenarios[0] in HANGS else (SERVERS | {"gateway": BehindGateways}).get(setup, Cluster)
    cluster = servers(directory, settings + options.set)
    load = Load(cluster, directory)
    environment = {"PERIOD_MS": str(options.period_ms), "TIMEOUT_MS": "2000" if needs_timeouts else "600000"}
    environment["SCANNED"] = str(SCANNED)
    if "untuned" in scenarios:
        environment["UNTUNED"] = "1"
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        cleanup.callback(load.stop)
        cluster.form()
        if any(mode.endswith("-iterate") for _, modes in programs for mode in modes):
            cluster.leader().call("SADD scanned " + " ".join(f"m{number}" for number in range(SCANNED)))
        for program, modes in programs:
            start(load, program, modes, environment)
        load.wait_recovered(3 * PATIENCE_S)
        for scenario in scenarios:
            # Plain clients know only the first node, so another one must crash.
            if setup == "proxy" and scenario in ("kill", "cable") and cluster.leader() is cluster.nodes[0]:
                load.begin("transfers")
                transfers(cluster, load, count=1)
            load.begin(scenario)
            ALL[scenario](cluster, load)
        load.count_effects()
    return list(load.rows.values())


def cell(outcome):
    gap = "stuck" if outcome.stuck else f"{outcome.gap_s:.1f}"
    return f"{len(outcome.errors)} / {gap} / {outcome.lost} / {outcome.doubled}"


def report(setup, rows, scenarios, options):
    """Prints the table, and returns the failures."""
    print(f"\n{setup}: errors / longest gap in seconds / lost / doubled")
    lines = [["", *scenarios]]
    lines += [[row.name, *(cell(row.outcomes[scenario]) for scenario in scenarios)] for row in rows]
    for name, *cells in lines:
        print(f"{name:28}" + "".join(f"{text:>21}" for text in cells))
    failures = []
    for row in rows:
        for scenario, outcome in row.outcomes.items():
            failures += (found := JUDGE.failures(row.name, setup, scenario, outcome))
            for text, count in Counter(outcome.errors).most_common(3 if found or options.verbose else 0):
                print(f"  {row.name}, {scenario}: {count} x {text[:120]}")
    sys.stdout.flush()
    return failures


def counts(rows_by_setup, left_out, failures):
    """The last line. What the control doubles and loses is counted apart."""
    controls = rows_by_setup.get("control", [])
    rows = [row for setup, rows in rows_by_setup.items() if setup != "control" for row in rows]
    outcomes = [outcome for row in rows for outcome in row.outcomes.values()]
    return (
        f"{len({row.program.name for row in rows + controls})} programs, {sum(len(row.operations) for row in rows)} operations, "
        f"{sum(outcome.faults for outcome in outcomes)} faults met: {sum(len(outcome.errors) for outcome in outcomes)} errors, "
        f"{sum(outcome.doubled for outcome in outcomes)} doubled, {sum(outcome.lost for outcome in outcomes)} lost; "
        f"{len(controls)} controls, {left_out} left out, {len(failures)} failed"
    )


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/checks/clients.sh", description=__doc__)
    names = [program.name for program in PROGRAMS]
    parser.add_argument("programs", nargs="*", help=f"some of {', '.join(names)}; by default all")
    parser.add_argument("--short", action="store_true", help="three libraries; hand-overs, kill -9 and moves only; no gateway")
    parser.add_argument("--setup", action="append", choices=SETUPS, help="may be repeated; by default all but stock")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="may be repeated; by default all")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of the module")
    parser.add_argument("--period-ms", type=int, help="pause between two operations of a client; by default 100, and 50 with --short")
    parser.add_argument("--verbose", action="store_true", help="also show the texts of expected errors")
    parser.add_argument("--install", action="store_true", help="only install and compile the programs")
    parser.add_argument("--missing-packages", action="store_true", help="list the Debian packages to install, and exit")
    parser.add_argument("--languages", action="store_true", help="list the languages that are needed beside Python, and exit")
    options = parser.parse_args()
    for name in set(options.programs) - set(names):
        parser.error(f"there is no program {name}: choose from {', '.join(names)}")
    if options.period_ms is None:
        options.period_ms = 50 if options.short else 100
    chosen = options.programs or [program.name for program in PROGRAMS if program.short or not options.short]
    options.programs = [program for program in PROGRAMS if program.name in chosen]
    if options.scenario and SHARDED.keys() & set(options.setup or []):
        parser.error(f"the setups groups and stock take no --scenario: they run {', '.join(RESIZES)}")
    if "stock" in (options.setup or []) and not Stock.is_available():
        parser.error("the setup stock needs Valkey 9 or later as REDIS_SERVER")
    only_if_named = [*(SERVERS if options.scenario else ["stock"]), *(["gateway"] if options.short else [])]
    options.setup = options.setup or [name for name in SETUPS if name not in only_if_named]
    options.scenario = options.scenario or (["transfers", "kill"] if options.short else list(SCENARIOS))
    if set(options.setup) <= SHARDED.keys():
        options.scenario = []
    return options


def main():
    options = parse_options()
    if options.missing_packages:
        missing = {package for program in options.programs for package in program.missing_packages()}
        return print(*missing, *(["iproute2"] if "cable" in options.scenario and not shutil.which("ip") else []))
    if options.languages:
        return print(*{language for program in options.programs for language in program.languages()})
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for program in options.programs if INSIDE not in os.environ else []:
        program.install()
    if options.install:
        return None
    left_out = 0
    if "cable" in options.scenario and not enter_private_network():
        print("the pulled cable is left out: this system makes no network namespaces")
        options.scenario.remove("cable")
        left_out += 1
    failures, rows_by_setup = [], {}
    for setup, name, chosen, scenarios in runs(options.setup, options.programs, options.scenario):
        if (taking_part := [(program, modes) for program, modes in chosen if modes]) and scenarios:
            try:
                rows = run(name, setup, taking_part, scenarios, options)
            except (OSError, Refused, AssertionError) as error:
                traceback.print_exc()
                failures.append(f"the run {name} has broken off: {error}")
                continue
            rows_by_setup.setdefault(setup, []).extend(rows)
            failures += report(setup, rows, scenarios, options)
    print()
    if failures:
        print(*(f"FAILED: {failure}" for failure in failures), f"logs are in {TARGET / 'logs'}", sep="\n")
    print(counts(rows_by_setup, left_out, failures))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
