"""What happens to the servers while the programs run. Each fault is followed by `recover_from_fault`, which counts it."""

import time

from load import REFRESH_S
from nodes import Groups

# A library without its setting must hang for this long. Lettuce goes on after 60 s.
HANG_S = 20


def steady(_cluster, load):
    for _ in range(5):
        load.wait_recovered()


def transfers(cluster, load, count=3):
    for _ in range(count):
        cluster.hand_over()
        load.recover_from_fault()


def restart(cluster, load):
    for node in cluster.nodes:
        node.shut_down()
        node.start()
        cluster.leader()
        load.recover_from_fault()


def kill(cluster, load):
    leader = cluster.leader()
    leader.kill()
    load.recover_from_fault()
    leader.start()
    cluster.leader()
    load.wait_recovered()


def cable(cluster, load):
    leader = cluster.leader()
    leader.set_cable("down")
    load.recover_from_fault()
    leader.set_cable("up")
    cluster.leader()
    load.wait_recovered()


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
    load.recover_from_fault()


def swap(groups, load):
    """The key of every row moves once, and the nodes that the clients were given have no slot for a while."""
    drain(groups, load, "b")
    load.wait_recovered()
    groups.move("8192-16383", "a")
    load.recover_from_fault()


def shrink(groups, load):
    drain(groups, load, "a")
    load.recover_from_fault()
    groups.dismiss_second()
    let_refresh(load)
    groups.second.stop()
    load.wait_recovered()


def closed(control, load):
    """A server has executed a command, and its connection closes in place of the reply."""
    for _ in control.lose_replies(load, closes=True):
        load.recover_from_fault()
        # The next loss must not take away the second copy of a job.
        load.begin(load.scenario)


def failover(control, load):
    """The connection stays open, and Sentinel announces another master, which has the command."""
    for _ in control.lose_replies(load, closes=False):
        control.fail_over()
        load.recover_from_fault()


def tuned(crash, load):
    """A server dies under the request at which a library can hang. The program has the setting against that."""
    crash.strike(load)
    load.recover_from_fault()


def untuned(crash, load):
    """The same, for a program that was started without the setting."""
    crash.strike(load)
    load.wait_recovered(HANG_S)


def by_name(*scenarios):
    return {scenario.__name__: scenario for scenario in scenarios}


SCENARIOS = by_name(steady, transfers, restart, kill, cable)
# Each of these needs the one before.
RESIZES = by_name(grow, swap, shrink)
HANGS = by_name(untuned, tuned)
ALL = SCENARIOS | RESIZES | HANGS | by_name(closed, failover)
