"""RAFT.ONCE from redis-py, which sends unanswered commands again."""

import itertools
import sys
import uuid

import redis
import row

if sys.argv[-1].endswith("cluster"):
    r = redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in row.NODES], **row.TIMEOUTS)
else:
    r = redis.Redis(*row.NODES[0], **row.TIMEOUTS)
name, sequence = uuid.uuid4().hex, itertools.count(1)


def once(*command):
    return r.execute_command("RAFT.ONCE", name, next(sequence), *command)


row.run(lambda key, number: once("RPUSH", key, number))
