"""Celery with one node as its broker: a producer, and a worker that is restarted. Each exit of the worker is an error."""

import os
import subprocess
import sys
import threading

import job
import row
from celery import Celery

app = Celery("celery_jobs", broker=row.URL)
# The tasks that a worker holds when its connection breaks may come back only after an hour.
app.conf.worker_prefetch_multiplier = 1
# A task whose acknowledgement fails stays among those for good, and the worker takes no other. This sends it again.
app.conf.broker_transport_options = {"retry_on_timeout": "UNTUNED" not in os.environ}
push = app.task(job.push)


def supervise():
    worker = [sys.executable, "-m", "celery", "-A", "celery_jobs", "worker", "-c", "1", "--without-mingle"]
    while True:
        status = subprocess.call(worker, stdout=sys.stderr)
        print(f"exit {sys.argv[-1]} the worker has exited with {status}", flush=True)


if __name__ == "__main__":
    threading.Thread(target=supervise, daemon=True).start()
    while not app.control.ping():
        pass
    row.run(push.delay)
