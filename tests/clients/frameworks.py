"""Frameworks on top of the libraries, HAProxy, and the lines for RAFT.ONCE from docs/retries.md."""

from program import Program

REDIS_PY, IOREDIS = "redis==8.2.1", "ioredis@6.2.0"
HAPROXY = ["python3", "behind_haproxy.py"]
CELERY, RQ = ["python3", "celery_jobs.py"], ["python3", "rq_jobs.py"]
# The subscriber of an ioredis 5 `Cluster` has no timeout, and stays at a host that has vanished.
SOCKET_IO = ["socket.io@4.8.4", "socket.io-client@4.8.4", "@socket.io/redis-adapter@8.3.0", IOREDIS]
CLUSTER_AND_PLAIN = {"default": ["cluster"], "proxy": ["plain"]}

PROGRAMS = [
    Program("celery", CELERY, {"proxy": ["plain"]}, pip=["celery[redis]==5.7.0"], fragile=["LPUSH", "BRPOP"], hangs_at="ZREM.*EXEC"),
    Program("rq", RQ, {"proxy": ["plain"]}, pip=["rq==3.1.0", REDIS_PY], fragile=["RPUSH.{1,9}rq:queue.*EXEC", "BLMOVE"]),
    Program("bullmq", ["node", "bullmq_jobs.js"], CLUSTER_AND_PLAIN, npm=["bullmq@6.9.14", IOREDIS]),
    Program("redlock", ["node", "redlock_locks.js"], CLUSTER_AND_PLAIN, npm=["redlock@4.2.0", IOREDIS]),
    Program("socket.io", ["node", "socket_io.js"], CLUSTER_AND_PLAIN, npm=SOCKET_IO, fragile=["PUBLISH.*KEY"]),
    # This version of redis-py sends nothing again, so every closed connection shows.
    Program(
        "haproxy",
        [*HAPROXY, "python3", "redis_py.py", "redis"],
        {"proxy": ["plain", "plain-multi"], "gateway": []},
        pip=["redis==5.3.1"],
        apt=["haproxy"],
    ),
    Program("once-redis-py", ["python3", "once.py"], CLUSTER_AND_PLAIN, pip=[REDIS_PY]),
    Program("once-ioredis", ["node", "once.js"], CLUSTER_AND_PLAIN, npm=[IOREDIS]),
]
