"""Runs client programs side by side against a cluster whose leader changes, or which grows to two groups. Started by scripts/clients.sh.

Each cell of the table is `errors / longest gap in seconds / lost / doubled`. The run fails for a lost effect, a stuck client,
an error or a doubled effect at a hand-over or a move, and more than one of either at a crash, unless the program's entry names
the fault as known. Gaps are not judged.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import sys
import time
from collections import Counter
from fnmatch import fnmatch

import frameworks
import libraries
from load import Load
from nodes import INSIDE, PATIENCE_S, Cluster, Groups, enter_private_network
from program import TARGET
from stock import Stock

PROGRAMS = libraries.PROGRAMS + frameworks.PROGRAMS
SENTINEL_PORT = "sentinel-port={sentinel_port}"
# The module's settings. `default` has no Sentinel clients, and in `data-port` they ask the data ports.
SETUPS = {"default": [], "data-port": [], "sentinel": [SENTINEL_PORT], "proxy": [SENTINEL_PORT, "follower-proxy=yes"]}
# The cluster clients of `default`, with scenarios of their own. `stock` is for comparison: it runs only if it is named.
SHARDED = {"groups": Groups, "stock": Stock}
SETUPS |= {name: [] for name in SHARDED}
# Each program that reads the topology by a timer has done so after this time.
REFRESH_S = 3
# How node-redis and phpredis report a `-MOVED`.
REDIRECTION = re.compile("Error: MOVED |Can't process MULTI sequence when cluster is resharding")
# With these settings a machine that stands still for seconds causes no election and no error.
UNHURRIED = ["election-timeout=10000", "leader-wait-ms=60000", "transfer-timeout=30000", "disk-stall-limit=0"]
# How often a client tries in vain until every node knows the new leader depends on the load of the machine.
DEPEND_ON_TIMING = ["*/kill/errors", "data-port/*/errors", "sentinel/*/errors", "proxy/*-multi/*/errors"]


def steady(_cluster, load):
    for _ in range(3):
        load.wait_recovered()


def transfers(cluster, load):
    for _ in range(3):
        cluster.hand_over()
        load.wait_recovered()


def restart(cluster, load):
    for node in cluster.nodes:
        node.shut_down()
        node.start()
        cluster.leader()
        load.wait_recovered()


def kill(cluster, load):
    leader = cluster.leader()
    leader.kill()
    load.wait_recovered()
    leader.start()


def cable(cluster, load):
    leader = cluster.leader()
    leader.set_cable("down")
    load.wait_recovered()
    leader.set_cable("up")


def let_refresh(load):
    time.sleep(REFRESH_S)
    load.wait_recovered()


def drain(groups, load, target):
    """Moves the last slots of a group. No row has its key in slot 0."""
    if isinstance(groups, Groups) and any(row.program.needs_idle_last_slot for row in load.rows.values()):
        groups.move("1-8191", target)
        let_refresh(load)
        groups.move("0", target)
    else:
        groups.move("0-8191", target)


def grow(groups, load):
    groups.add_second()
    load.wait_recovered()
    groups.move("8192-16383", "b")


def swap(groups, load):
    """The key of every row moves, and the nodes that the clients were given have no slot for a while."""
    drain(groups, load, "b")
    load.wait_recovered()
    groups.move("8192-16383", "a")


def shrink(groups, load):
    drain(groups, load, "a")
    load.wait_recovered()
    groups.dismiss_second()
    let_refresh(load)
    groups.second.stop()


# Each of these needs the one before.
RESIZES = {scenario.__name__: scenario for scenario in [grow, swap, shrink]}
SCENARIOS = {scenario.__name__: scenario for scenario in [steady, transfers, restart, kill, cable]}
CRASHES = ["kill", "cable"]


def runs(setup, programs, scenarios):
    """The name, programs and scenarios of each run that needs a cluster of its own."""
    if setup in SHARDED:
        yield setup, [program for program in programs if not program.needs_idle_last_slot], list(RESIZES)
        yield f"{setup}-last-slot", [program for program in programs if program.needs_idle_last_slot], list(RESIZES)
    else:
        # Only the cable needs short timeouts. On a busy machine they would expire in the other scenarios too.
        yield setup, programs, [name for name in scenarios if name != "cable"]
        yield f"{setup}-cable", programs, [name for name in scenarios if name == "cable"]


def run(name, setup, programs, scenarios, options):
    """Returns the rows, with their outcomes."""
    needs_timeouts = "cable" in scenarios
    directory = TARGET / "logs" / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    settings = SETUPS[setup] + ([] if needs_timeouts else UNHURRIED)
    if options.short and setup == "groups":
        settings.append("move-pause=60000")  # In CI a machine that stands still must not fail a move.
    cluster = SHARDED.get(setup, Cluster)(directory, settings + options.set)
    load = Load(patience_s=PATIENCE_S if options.short else 25)
    has_port = SENTINEL_PORT in SETUPS[setup]
    environment = {
        "NODES": ",".join(f"{node.host}:{node.port}" for node in cluster.nodes),
        "SENTINELS": ",".join(f"{node.host}:{node.sentinel_port if has_port else node.port}" for node in cluster.nodes),
        "PERIOD_MS": str(options.period_ms),
        "TIMEOUT_MS": "2000" if needs_timeouts else "600000",
    }
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        cleanup.callback(load.stop)
        cluster.form()
        for program in programs:
            load.start(program, program.modes_in(setup), environment, directory)
        load.wait_recovered(3 * PATIENCE_S)
        for scenario in scenarios:
            # Plain clients know only the first node, so another one must crash.
            if setup == "proxy" and scenario in CRASHES and cluster.leader() is cluster.nodes[0]:
                load.scenario = "between"
                cluster.hand_over()
                load.wait_recovered()
            load.begin(scenario, cluster.leader())
            load.wait_recovered()
            (SCENARIOS | RESIZES)[scenario](cluster, load)
            cluster.leader()
            load.wait_recovered()
        load.count_effects(cluster.leader())
    return list(load.rows.values())


def faults(setup, row, scenario):
    outcome = row.outcomes[scenario]
    allowed = 1 if scenario in CRASHES else 0
    redirections = sum(1 for error in outcome.errors if scenario in RESIZES and REDIRECTION.match(error))
    found = {
        "redirection": redirections > 0,
        "lost": outcome.lost > 0,
        "stuck": outcome.stuck,
        "doubled": outcome.doubled > allowed,
        "errors": len(outcome.errors) > allowed + redirections and scenario in SCENARIOS | RESIZES,
    }
    return [f"{setup}/{row.mode}/{scenario}/{fault}" for fault, is_found in found.items() if is_found]


def cell(outcome):
    gap = "stuck" if outcome.stuck else f"{outcome.gap_s:.1f}"
    return f"{len(outcome.errors)} / {gap} / {outcome.lost} / {outcome.doubled}"


def report(setup, rows, scenarios, options):
    """Prints the table, and returns the faults that are not known."""
    print(f"\n{setup}: errors / longest gap in seconds / lost / doubled")
    lines = [["", *scenarios]]
    lines += [[row.name, *(cell(row.outcomes[scenario]) for scenario in scenarios)] for row in rows]
    for name, *cells in lines:
        print(f"{name:28}" + "".join(f"{text:>21}" for text in cells))
    failures = []
    for row in rows:
        for scenario, outcome in row.outcomes.items():
            known = libraries.EXPECTED + row.program.known + (DEPEND_ON_TIMING if options.short else [])
            new = [fault for fault in faults(setup, row, scenario) if not any(fnmatch(fault, one) for one in known)]
            failures += [f"{row.program.name} {fault}" for fault in new]
            for text, count in Counter(outcome.errors).most_common(2 if new or options.verbose else 0):
                print(f"  {row.name}, {scenario}: {count} x {text[:120]}")
    sys.stdout.flush()
    return failures


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/clients.sh", description=__doc__)
    names = [program.name for program in PROGRAMS]
    parser.add_argument("programs", nargs="*", help=f"some of {', '.join(names)}; by default all")
    parser.add_argument("--short", action="store_true", help="three libraries; hand-overs, kill -9 and moves only")
    parser.add_argument("--setup", action="append", choices=SETUPS, help="may be repeated; by default all but stock")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="may be repeated; by default all")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of the module")
    parser.add_argument("--period-ms", type=int, default=100, help="pause between two operations of a client")
    parser.add_argument("--verbose", action="store_true", help="also show the texts of expected errors")
    parser.add_argument("--install", action="store_true", help="only install and compile the programs")
    parser.add_argument("--missing-packages", action="store_true", help="list the Debian packages to install, and exit")
    options = parser.parse_args()
    for name in set(options.programs) - set(names):
        parser.error(f"there is no program {name}: choose from {', '.join(names)}")
    chosen = options.programs or [program.name for program in PROGRAMS if program.short or not options.short]
    options.programs = [program for program in PROGRAMS if program.name in chosen]
    if options.scenario and SHARDED.keys() & set(options.setup or []):
        parser.error(f"the setups groups and stock take no --scenario: they run {', '.join(RESIZES)}")
    if "stock" in (options.setup or []) and not Stock.is_available():
        parser.error("the setup stock needs Valkey 9 or later as REDIS_SERVER")
    options.setup = options.setup or [name for name in SETUPS if name not in (SHARDED if options.scenario else ["stock"])]
    options.scenario = options.scenario or (["transfers", "kill"] if options.short else list(SCENARIOS))
    if set(options.setup) <= SHARDED.keys():
        options.scenario = []
    return options


def main():
    options = parse_options()
    if options.missing_packages:
        missing = {package for program in options.programs for package in program.missing_packages()}
        return print(*missing, *(["iproute2"] if "cable" in options.scenario and not shutil.which("ip") else []))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    programs = [program for program in options.programs if not program.lacks()]
    for program in options.programs if INSIDE not in os.environ else []:
        if program in programs:
            program.install()
        else:
            print(f"{program.name} is left out: it needs {program.lacks()}")
    if options.install:
        return None
    if "cable" in options.scenario and not enter_private_network():
        print("the pulled cable is left out: this system makes no network namespaces")
        options.scenario.remove("cable")
    failures = []
    for setup in options.setup:
        taking_part = [program for program in programs if program.modes_in(setup)]
        for name, chosen, scenarios in runs(setup, taking_part, options.scenario):
            if chosen and scenarios:
                failures += report(setup, run(name, setup, chosen, scenarios, options), scenarios, options)
    if failures:
        sys.exit("\n".join([f"FAILED: {failure}" for failure in failures] + [f"logs are in {TARGET / 'logs'}"]))
    print("\nno faults but the known ones")


if __name__ == "__main__":
    main()
