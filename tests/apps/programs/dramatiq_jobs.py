"""Dramatiq with its defaults. A worker takes a job by a script, which keeps it until it is acknowledged."""

import signal

import dramatiq
import ledger
import redis
from dramatiq.brokers.redis import RedisBroker

if ledger.SERVER:
    broker = RedisBroker(url=ledger.URL)
else:
    broker = RedisBroker(client=redis.Sentinel(ledger.SENTINELS).master_for("mymaster"))


def run_worker():
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=4).start()
    signal.pause()


ledger.main(dramatiq.actor(ledger.work, broker=broker).send, run_worker)
