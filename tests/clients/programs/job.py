"""The job of the Python queues. It has one effect each time it runs, so a lost or doubled effect is the queue's."""

import uuid

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from row import NODES

client = redis.Redis(*NODES[0], retry=Retry(ConstantBackoff(0.1), 100))


def push(key, number):
    client.execute_command("RAFT.ONCE", uuid.uuid4().hex, 1, "RPUSH", key, number)
