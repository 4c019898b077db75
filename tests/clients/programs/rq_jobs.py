"""RQ on one node: a producer, and a worker that is not restarted."""

import os
import time

import job
import redis
import row
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, SimpleWorker

queue = Queue(connection=redis.Redis(*row.NODES[0], socket_timeout=None, retry=Retry(ConstantBackoff(0.1), 100)))


def enqueue(key, number):
    # A job costs the worker more commits than the producer.
    while len(queue) > 2:
        time.sleep(0.05)
    queue.enqueue(job.push, key, number)


if os.fork() == 0:
    os.dup2(2, 1)
    SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
else:
    row.run(enqueue)
