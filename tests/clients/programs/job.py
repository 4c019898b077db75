"""The job of the Python queues. It has one effect each time it runs, so a lost or doubled effect is the queue's."""

import uuid

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from row import NODES

client = redis.Redis(*NODES[0], retry=Retry(ConstantBackoff(0.1), 100))
# Unlike RAFT.ONCE this also works on the stock servers of the control.
PUSH_ONCE = "if redis.call('SET', KEYS[2], 1, 'NX') then redis.call('RPUSH', KEYS[1], ARGV[1]) end"


def push(key, number):
    client.eval(PUSH_ONCE, 2, key, key + uuid.uuid4().hex, number)
