"""Celery with its defaults. A worker takes a job by BRPOP."""

import os

import ledger
from celery import Celery, signals

if ledger.SERVER:
    app = Celery("jobs", broker=ledger.URL)
else:
    app = Celery("jobs", broker=";".join(f"sentinel://{host}:{port}" for host, port in ledger.SENTINELS))
    app.conf.broker_transport_options = {"master_name": "mymaster"}
work = app.task(ledger.work)


@signals.setup_logging.connect
def keep_logging(**_):
    """With a receiver of this signal, Celery leaves the handlers as they are."""


def run_worker():
    os.environ["C_FORCE_ROOT"] = "1"
    app.worker_main(["worker", "--concurrency=4"])


ledger.main(work.delay, run_worker)
