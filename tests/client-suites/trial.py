"""Starts fresh servers and runs one unit of a suite against them. The suites have port 6379 built in and flush what they find
there, so run.py gives this program a network namespace of its own.

Arguments: the suite, the unit, the kind of server, and a directory. It prints the results as JSON.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

from nodes import read_reply, wait_for
from suites import PORT, SUITES

# The ports of the members. The first one leads.
MEMBERS = {"plain": [PORT], "leader": [PORT, 7001, 7002], "follower": [7001, PORT, 7002]}
# The tests know one address, so the timeouts keep leadership where it is. They kill nothing, so syncs would only make them slow.
# redis-py's suite would take `cluster_enabled:1` for an order to test a Redis Cluster of six nodes.
SETTINGS = "election-timeout=20000 main-stall-limit=0 disk-stall-limit=0 log-fsync=no info-cluster-enabled=no"
# go-redis sends FUNCTION KILL only once, 1 s into an endless function. The leader accepts no connection until 5 s have passed,
# so a follower without an idle connection must wait that long. Otherwise the function runs on into the next tests.
FURTHER_SETTINGS = {("go-redis", "commands", "follower"): "leader-wait-ms=10000"}
# These tests send FLUSHDB, then begin to track keys, and fail if they hear of that FLUSHDB. A forwarding node's first tracking
# client may hear of it (docs/internals/tracking.md), so another client tracks before the tests do.
NEEDS_EARLIER_TRACKER = {("go-redis", "csc_e2e", "follower")}


def call(port, line):
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(line.encode() + b"\r\n")
        return read_reply(connection.makefile("rb"))


def info(port, section):
    try:
        return dict(line.split(":", 1) for line in call(port, f"INFO {section}").splitlines() if ":" in line)
    except OSError:
        return {}


def start(port, kind, directory, settings):
    directory.mkdir()
    lines = ["bind 127.0.0.1 -::1", f"port {port}", 'save ""', "logfile server.log"]
    lines += ["enable-debug-command yes", "enable-module-command yes"]
    if kind != "plain":
        forwards = "yes" if kind == "follower" else "no"
        lines += [f'loadmodule "{os.environ["REDISRAFT_SO"]}" addr=127.0.0.1:{port} follower-proxy={forwards} {settings}']
        lines += ["raft.share-config no"]  # the suites set shared settings together with others, and in transactions
    lines += [f'loadmodule "{os.path.abspath(module)}"' for module in os.environ.get("EXTRA_MODULES", "").split()]
    (directory / "redis.conf").write_text("\n".join(lines) + "\n")
    return subprocess.Popen([os.environ.get("REDIS_SERVER", "redis-server"), "redis.conf"], cwd=directory, stdout=sys.stderr)


def form(ports):
    call(ports[0], "RAFT.CLUSTER INIT")
    for port in ports[1:]:
        call(port, f"RAFT.CLUSTER JOIN 127.0.0.1:{ports[0]}")
    wait_for("three voters", lambda: all(info(port, "raft").get("raft_num_voting_nodes") == "3" for port in ports))
    call(PORT, "DBSIZE")


def tracking_client() -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", PORT), timeout=60)
    connection.sendall(b"CLIENT TRACKING ON\r\n")
    if (reply := read_reply(connection.makefile("rb"))) != "OK":
        sys.exit(f"CLIENT TRACKING ON: {reply}")
    return connection


def main(suite, unit, kind, directory):
    if [name for _, name in socket.if_nameindex() if subprocess.check_output(["ip", "link", "show", name, "up"])]:
        sys.exit("this is no new network namespace: use scripts/checks/client-suites.sh")
    subprocess.check_call(["ip", "link", "set", "lo", "up"])
    settings = f"{SETTINGS} {FURTHER_SETTINGS.get((suite, unit, kind), '')}"
    needs_tracker = (suite, unit, kind) in NEEDS_EARLIER_TRACKER
    suite, directory, servers = SUITES[suite], Path(directory), {}
    with contextlib.ExitStack() as cleanup:
        for port in MEMBERS[kind]:
            servers[port] = cleanup.enter_context(start(port, kind, directory / str(port), settings))
            cleanup.callback(servers[port].kill)
        for port, server in servers.items():
            wait_for(f"port {port}", lambda port=port, server=server: server.poll() is not None or info(port, "server"))
            if server.poll() is not None:
                sys.exit(f"a server does not start: see {directory / str(port)}")
        if kind != "plain":
            form(MEMBERS[kind])
        if needs_tracker:
            cleanup.enter_context(tracking_client())
        needed = {module for module, its_unit in suite.units_of_modules if its_unit == unit}
        results = {}
        if needed <= {module[1] for module in call(PORT, "MODULE LIST")}:
            version = ".".join(info(PORT, "server")["redis_version"].split(".")[:2])
            results = suite.run(unit, directory, version)
        ended = [port for port, server in servers.items() if server.poll() is not None]
    print(json.dumps({"results": results, "ended": ended}))


if __name__ == "__main__":
    main(*sys.argv[1:])
