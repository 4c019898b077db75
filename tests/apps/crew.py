"""The running producer and workers of an application."""

import contextlib
import os
import signal
import subprocess
import threading
import time

from nodes import PATIENCE_S
from outcomes import Ledger

# The producer keeps this many jobs waiting, so that workers are taking jobs when an event comes.
BACKLOG = 30
# Beyond the backlog it still sends a job after each such time, because those that seem to wait may be lost.
# It is long, or the backlog would outgrow slow workers.
TRICKLE_S = 1


class Crew:
    def __init__(self, application, directory):
        self.application, self.directory = application, directory
        self.ledger, self.changed = Ledger(), threading.Condition()
        self.processes, self.ordered, self.producer = [], 0, None
        self.is_producing = self.has_ended = False
        os.mkfifo(directory / "ledger")
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        # Opened for writing too, the pipe does not end when a program closes it.
        with open(os.open(self.directory / "ledger", os.O_RDWR), errors="replace") as lines:
            for line in lines:
                self.note(line)

    def note(self, line):
        with self.changed, open(self.directory / "ledger.log", "a") as log:
            log.write(f"{time.time():.3f} {line}")
            if not line.startswith("event"):
                self.ledger.note(line)
            self.changed.notify_all()

    def wait(self, condition, seconds):
        with self.changed:
            return self.changed.wait_for(condition, seconds)

    def start(self, role, environment, **streams):
        environment = {**environment, "LEDGER": str(self.directory / "ledger")}
        with open(self.directory / f"{role}.log", "a") as log:
            process = self.application.start([role], environment, log, stdout=log, **streams)
        self.processes.append(process)
        return process

    def start_workers(self, environment):
        for _ in range(self.application.workers):
            threading.Thread(target=self.supervise, args=[environment], daemon=True).start()

    def supervise(self, environment):
        while True:
            with self.changed:
                if self.has_ended:
                    return
                worker = self.start("work", environment)
            self.note(f"error a worker has exited with {worker.wait()}\n")
            end(worker)
            time.sleep(0.5)

    def start_producer(self, environment):
        self.producer, self.is_producing = self.start("produce", environment, stdin=subprocess.PIPE), True
        threading.Thread(target=self.give_orders, args=[self.producer.stdin], daemon=True).start()

    def give_orders(self, orders):
        # The first call includes the start of the program.
        is_first = True
        with contextlib.suppress(BrokenPipeError), orders:
            while self.is_producing:
                self.ordered += 1
                began = time.monotonic()
                print(f"job-{self.ordered}", file=orders, flush=True)
                self.wait(lambda: self.ledger.answers == self.ordered, None)
                with self.changed:
                    self.ledger.note(f"waited {0 if is_first else time.monotonic() - began}")
                is_first = False
                self.wait(lambda: self.ordered - self.ledger.newest_run < BACKLOG, TRICKLE_S)

    def stop_orders(self):
        self.is_producing = False
        if not self.wait(lambda: self.ledger.answers == self.ordered, PATIENCE_S):
            raise TimeoutError(f"the producer has not answered for {PATIENCE_S} s")

    def wait_for_work(self, seconds):
        """Waits until the workers have got some way into the jobs that are ordered from now on."""
        goal = self.ordered + BACKLOG
        if not self.wait(lambda: self.ledger.newest_run > goal, seconds):
            raise TimeoutError(f"the workers have not gone on within {seconds} s")

    def stop(self):
        with self.changed:
            self.has_ended = True
        for process in self.processes:
            end(process)


def end(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
