"""A program with Celery. Run as a script, it sends numbered jobs for ever. Files note which are saved, and which are done."""

import itertools
import time
from contextlib import suppress
from pathlib import Path

from celery import Celery
from kombu.exceptions import OperationalError

app = Celery("jobs", broker=Path("/etc/jobs.url").read_text().strip())
# A job that a worker holds when it stops comes back after the visibility timeout, which is an hour by default.
app.conf.broker_transport_options = {"retry_on_timeout": True, "visibility_timeout": 2}
app.conf.worker_prefetch_multiplier = 1


def write(name, line):
    with Path("/var/lib", name).open("a") as file:
        print(line, file=file)


@app.task(name="work")
def work(job):
    write("jobs-done", job)


if __name__ == "__main__":
    start = time.time_ns()
    for number in itertools.count():
        with suppress(OperationalError):
            work.delay(f"{start}-{number}")
            write("jobs-saved", f"{start}-{number}")
        time.sleep(0.2)
