"""The running programs, and what each of their rows has seen in each scenario."""

import contextlib
import os
import signal
import threading
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from nodes import holds_within

# A row has recovered when this many of its operations in a row have succeeded.
RECOVERED = 5


@dataclass
class Outcome:
    errors: list = field(default_factory=list)
    gap_s: float = 0
    lost: int = 0
    doubled: int = 0
    stuck: bool = False


class Row:
    def __init__(self, program, mode):
        self.program, self.mode, self.name = program, mode, f"{program.name}/{mode}"
        self.outcomes = defaultdict(Outcome)
        # Operation number -> (scenario, whether it succeeded).
        self.operations = {}
        self.last_number = self.streak = 0
        self.succeeded_at = time.monotonic()

    def note(self, scenario, verdict, detail):
        outcome, now = self.outcomes[scenario], time.monotonic()
        if verdict == "ok":
            outcome.gap_s = max(outcome.gap_s, now - self.succeeded_at)
            self.last_number, self.streak, self.succeeded_at = int(detail), self.streak + 1, now
        else:
            outcome.errors.append(detail)
            self.last_number, self.streak = self.last_number + 1, 0
        self.operations[self.last_number] = (scenario, verdict == "ok")

    def effects(self, leader):
        return Counter(map(int, leader.call_owner(f"LRANGE {{{self.name}}} 0 -1")))

    def accepted(self):
        return {number for number, (_, succeeded) in self.operations.items() if succeeded}

    def count_effects(self, leader):
        effects = self.effects(leader)
        for number, (scenario, succeeded) in self.operations.items():
            self.outcomes[scenario].lost += succeeded and effects[number] == 0
            self.outcomes[scenario].doubled += effects[number] > 1
        # The producer of a queue goes on without errors when its worker has stopped.
        # A crash may lose one job, so it takes two.
        last = sorted(self.accepted())[-2:]
        if len(last) == 2 and not any(effects[number] for number in last):
            self.outcomes[self.operations[last[1]][0]].stuck = True


class Load:
    def __init__(self, patience_s):
        self.patience_s = patience_s
        self.rows, self.processes = {}, []
        self.scenario = "start"
        self.lock = threading.Lock()

    def start(self, program, modes, environment, directory):
        rows = {row.name: row for row in (Row(program, mode) for mode in modes)}
        self.rows.update(rows)
        with open(directory / f"{program.name}.log", "w") as log:
            self.processes.append(program.start(rows, environment, log))
        threading.Thread(target=self.listen, args=[self.processes[-1].stdout], daemon=True).start()

    def listen(self, lines):
        for line in lines:
            verdict, name, detail, *_ = line.rstrip("\n").split(" ", 2) + ["", ""]
            with self.lock:
                if self.scenario and verdict in ("ok", "error") and name in self.rows:
                    self.rows[name].note(self.scenario, verdict, detail)

    def wait_recovered(self, patience_s=None):
        """Waits until all rows work. A row that does not is marked as stuck."""
        rows = [row for row in self.rows.values() if not row.outcomes[self.scenario].stuck]
        with self.lock:
            for row in rows:
                row.streak = 0
        holds_within(patience_s or self.patience_s, lambda: all(row.streak >= RECOVERED for row in rows))
        with self.lock:
            for row in rows:
                row.outcomes[self.scenario].stuck |= row.streak < RECOVERED

    def begin(self, scenario, leader):
        """Lets the workers of queues finish the earlier jobs first, whose faults would count for the wrong scenario."""
        with self.lock:
            self.scenario = scenario
            accepted = {row: row.accepted() for row in self.rows.values()}

        def missing():
            return sum(len(numbers - row.effects(leader).keys()) for row, numbers in accepted.items())

        # A worker that is merely slow has lost nothing, so the wait goes on while it makes progress.
        while (before := missing()) and holds_within(self.patience_s, lambda: missing() < before):
            pass

    def count_effects(self, leader):
        self.begin(None, leader)
        for row in self.rows.values():
            row.count_effects(leader)

    def stop(self):
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
