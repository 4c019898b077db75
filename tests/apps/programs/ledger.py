"""What the programs in Python share: their addresses, their job, and the lines of the ledger."""

import logging
import os
import sys
import time

SERVER = os.environ.get("SERVER")
URL = f"redis://{SERVER}"
SENTINELS = [(host, int(port)) for host, port in (word.split(":") for word in os.environ.get("SENTINELS", "").split(",") if word)]
WORK_S = 0.01


def note(*words):
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(" ".join(" ".join(map(str, words)).split())[:500] + "\n")


def work(job):
    time.sleep(WORK_S)
    note("ran", job)


class Errors(logging.Handler):
    def emit(self, record):
        note("error", record.getMessage(), record.exc_info[1] if record.exc_info else "")


def main(send, run_worker):
    """Whatever a library logs as a warning or worse counts as an error."""
    logging.basicConfig(level=logging.WARNING, handlers=[Errors(), logging.StreamHandler()])
    if sys.argv[-1] == "work":
        run_worker()
        return
    for job in map(str.strip, sys.stdin):
        try:
            send(job)
        except Exception as error:  # noqa: BLE001 (each library has its own)
            note("refused", job, type(error).__name__, error)
        else:
            note("accepted", job)
