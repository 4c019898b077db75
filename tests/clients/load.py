"""The running programs, and what each of their rows has seen in each scenario."""

import contextlib
import os
import signal
import threading
import time
from collections import Counter, defaultdict

from judge import Outcome
from nodes import PATIENCE_S, holds_within

# A row has recovered when this many of its operations in a row have succeeded.
RECOVERED = 5
# Each program that reads the topology by a timer has done so after this time.
REFRESH_S = 3
# A job is lost if its worker finishes no earlier job for this long.
WORKER_PATIENCE_S = 25


class Row:
    def __init__(self, program, mode):
        self.program, self.mode, self.name = program, mode, f"{program.name}/{mode}"
        self.outcomes = defaultdict(Outcome)
        # Operation number -> (scenario, whether it succeeded).
        self.operations = {}
        self.last_number = self.streak = 0
        self.succeeded_at = time.monotonic()
        # While the row waits for a permit: the earliest time to give it.
        self.permit_at = None
        # The operations whose effects are no longer waited for.
        self.settled = set()

    def note(self, scenario, verdict, detail):
        outcome, now = self.outcomes[scenario], time.monotonic()
        if verdict == "ok":
            outcome.gap_s = max(outcome.gap_s, now - self.succeeded_at)
            self.last_number, self.streak, self.succeeded_at = int(detail), self.streak + 1, now
            self.operations[self.last_number] = (scenario, True)
            return
        outcome.errors.append(detail)
        self.streak = 0
        if verdict == "error":
            is_repeated = self.operations.get(self.last_number) == (scenario, False)
            self.permit_at = now + (REFRESH_S if is_repeated else 0)
            self.last_number += 1
            self.operations[self.last_number] = (scenario, False)

    def effects(self, leader):
        return Counter(map(int, leader.read_list(f"{{{self.name}}}")))

    def accepted(self):
        """The scenario of each operation that has succeeded."""
        return {number: scenario for number, (scenario, succeeded) in self.operations.items() if succeeded}

    def count_effects(self, effects):
        for number, (scenario, succeeded) in self.operations.items():
            self.outcomes[scenario].lost += succeeded and effects[number] == 0
            self.outcomes[scenario].doubled += max(effects[number] - 1, 0)
        # The producer of a queue goes on without errors when its worker has stopped.
        # A crash may lose one job, so it takes two.
        last = sorted(self.accepted())[-2:]
        if len(last) == 2 and not any(effects[number] for number in last):
            self.outcomes[self.operations[last[1]][0]].stuck = True


class Load:
    """A row that has failed gets its permit only when the servers agree on a leader, and only between two faults.

    So the number of its errors does not depend on the length of an outage.
    """

    def __init__(self, servers, directory):
        self.servers, self.directory, self.permits = servers, directory, directory / "permits"
        self.rows, self.processes = {}, []
        self.scenario = "start"
        self.lock = threading.Lock()

    def start(self, program, modes, environment):
        rows = {row.name: row for row in (Row(program, mode) for mode in modes)}
        self.rows.update(rows)
        (self.permits / program.name).mkdir(parents=True, exist_ok=True)
        with open(self.directory / f"{program.name}.log", "a") as log:
            self.processes.append(program.start(rows, {**environment, "PERMITS": str(self.permits)}, log))
        threading.Thread(target=self.listen, args=[self.processes[-1].stdout], daemon=True).start()

    def listen(self, lines):
        for line in lines:
            verdict, name, detail, *_ = line.rstrip("\n").split(" ", 2) + ["", ""]
            with self.lock:
                if self.scenario and verdict in ("ok", "error", "exit") and name in self.rows:
                    self.rows[name].note(self.scenario, verdict, detail)

    def give_permits(self):
        with self.lock:
            due = [row for row in self.rows.values() if row.permit_at and row.permit_at <= time.monotonic()]
        if due:
            self.servers.leader()
        for row in due:
            row.permit_at = None
            (self.permits / row.name).touch()

    def working_rows(self):
        """A row that was stuck once has failed, and is not waited for again."""
        with self.lock:
            return [row for row in self.rows.values() if not any(outcome.stuck for outcome in row.outcomes.values())]

    def wait_recovered(self, patience_s=PATIENCE_S):
        """Waits until all rows work. A row that does not is marked as stuck."""
        rows = self.working_rows()
        with self.lock:
            for row in rows:
                row.streak = 0
        behind = rows

        def all_work():
            nonlocal behind
            self.give_permits()
            behind = [row for row in rows if row.streak < RECOVERED]
            return not behind

        holds_within(patience_s, all_work)
        with self.lock:
            for row in behind:
                row.outcomes[self.scenario].stuck = True

    def recover_from_fault(self):
        with self.lock:
            for row in self.rows.values():
                row.outcomes[self.scenario].faults += 1
        self.wait_recovered()

    def begin(self, scenario):
        """Lets the workers of queues finish the earlier jobs first, whose faults would count for the wrong scenario."""
        leader = self.servers.leader()
        with self.lock:
            self.scenario = scenario
            accepted = {row: row.accepted().keys() - row.settled for row in self.rows.values()}

        def missing():
            return sum(len(numbers - row.effects(leader).keys()) for row, numbers in accepted.items())

        # A worker that is merely slow has lost nothing, so the wait goes on while it makes progress.
        while (before := missing()) and holds_within(WORKER_PATIENCE_S, lambda: missing() < before):
            pass
        for row, numbers in accepted.items():
            row.settled |= numbers

    def count_effects(self):
        self.begin(None)
        leader = self.servers.leader()
        for row in self.rows.values():
            row.count_effects(row.effects(leader))

    def stop(self):
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
