"""cell.py APPLICATION COLUMN EVENTS DIRECTORY [SETTING ..]: one cell of the table, in a network of its own. Prints its outcome."""

import contextlib
import dataclasses
import json
import random
import shutil
import signal
import sys
import time
import traceback
from pathlib import Path

from applications import APPLICATIONS
from crew import BACKLOG, Crew
from nodes import PATIENCE_S, Refused, enter_private_network, free_ports
from outcomes import COLUMNS
from ways import Plain, address, new_installation, servers_of

# Longer than any of the programs waits before it runs an unfinished job again, if it does so within minutes.
IDLE_S = 15
# The jobs that the values and fields of any key name.
HELD_JOBS = """
local reads = {string = {'GET'}, list = {'LRANGE', 0, -1}, zset = {'ZRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'}}
local jobs = {}
for database = 0, 1 do
    redis.call('SELECT', database)
    for _, key in ipairs(redis.call('KEYS', '*')) do
        local read = reads[redis.call('TYPE', key).ok]
        local value = read and redis.call(read[1], key, unpack(read, 2)) or ''
        for job in string.gmatch(type(value) == 'table' and table.concat(value, ' ') or value, 'job%-%d+') do
            jobs[#jobs + 1] = job
        end
    end
end
return jobs
"""


def held_jobs(servers):
    return set(servers.leader().call(f'EVAL "{" ".join(HELD_JOBS.split())}" 0'))


def move_in(crew, directory):
    """Fills a plain server with jobs, and gives its dump to the first node."""
    server = Plain(4, free_ports(1), directory / "plain")
    try:
        server.start()
        crew.start_producer({"SERVER": address(server)})
        if not crew.wait(lambda: len(crew.ledger.accepted) >= BACKLOG, PATIENCE_S):
            raise TimeoutError("the application does not work on a plain server")
        crew.stop_orders()
        crew.producer.wait(PATIENCE_S)
        server.call("SAVE")
        shutil.copy(directory / "plain" / "dump.rdb", directory / "node1")
    finally:
        server.kill()


def strike(servers, crew, column):
    victim = servers.victim() if column.kills else None
    crew.wait_for_work(PATIENCE_S)
    # The wait ends with a job, and the event must also meet the other steps of a worker.
    time.sleep(random.uniform(0, 0.05))
    if victim:
        crew.note(f"event kill of server {victim.number}\n")
        servers.crash(victim)
    else:
        crew.note("event hand-over\n")
        servers.hand_over()


def drain(servers, crew):
    """Waits until no job is left, or none has run for a while."""
    runs, since = 0, time.monotonic()
    while time.monotonic() - since < IDLE_S:
        with crew.changed:
            have_all_run = crew.ledger.accepted <= crew.ledger.runs.keys()
            if runs != crew.ledger.runs.total():
                runs, since = crew.ledger.runs.total(), time.monotonic()
        # A worker may have the last job in its hands a second time.
        if have_all_run and time.monotonic() - since > 0.5 and not held_jobs(servers):
            return
        time.sleep(0.25)


def run(application, column, events, directory, settings):
    servers = servers_of(column.way, directory, new_installation() + application.settings + settings, application.gateways)
    crew, struck, broken_off = Crew(application, directory), 0, ""
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(servers.stop)
        cleanup.callback(crew.stop)
        if application.moves_in:
            move_in(crew, directory)
        servers.form()
        crew.start_workers(servers.environment())
        crew.start_producer(servers.environment())
        try:
            while struck < events:
                strike(servers, crew, column)
                struck += 1
            crew.wait_for_work(PATIENCE_S)
            crew.stop_orders()
        except (OSError, Refused) as error:
            traceback.print_exc()
            crew.is_producing, broken_off = False, str(error)
        drain(servers, crew)
        held = held_jobs(servers)
        with crew.changed:
            return dataclasses.replace(crew.ledger.outcome(held), events=struck, broken_off=broken_off)


def main(application, column, events, directory, *settings):
    enter_private_network()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    outcome = run(APPLICATIONS[application], COLUMNS[column], int(events), Path(directory), list(settings))
    print(json.dumps(dataclasses.asdict(outcome)))


if __name__ == "__main__":
    main(*sys.argv[1:])
