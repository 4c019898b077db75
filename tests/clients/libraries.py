"""The client libraries, with their versions. A mode that ends in `-multi` sends nothing but transactions."""

from program import TARGET, Program


def modes(cluster_multi=True, data_port=True):
    """`data_port`: the library accepts a data port as a Sentinel."""
    cluster = ["cluster", "cluster-multi"] if cluster_multi else ["cluster"]
    return {
        "default": cluster,
        "data-port": ["cluster", "sentinel"] if data_port else ["cluster"],
        "sentinel": ["cluster", "sentinel", "sentinel-multi"],
        "proxy": ["cluster", "sentinel", "plain", "plain-multi", "plain-iterate"],
    }


REDIS_PY = ["python3", "redis_py.py", "redis"]
IOREDIS = ["node", "ioredis.js"]
NODE_REDIS = ["node", "node_redis.js"]
RUST = TARGET / "rust" / "debug" / "clients"
CARGO = ["cargo", "build", "--quiet", "--locked", "--manifest-path=rust/Cargo.toml", f"--target-dir={TARGET}/rust"]
GO = ["go", "build", "-C", "go", "-o", TARGET / "go"]
NO_CLUSTER_MULTI = modes(cluster_multi=False)
LETTUCE = {
    "default": ["cluster", "cluster-scan"],
    "data-port": ["cluster", "sentinel"],
    "sentinel": ["cluster", "cluster-scan", "sentinel"],
    "proxy": ["cluster", "cluster-scan", "sentinel", "plain", "plain-iterate"],
}
REFRESH = r"CLUSTER\r\n\$5\r\nNODES"
REDISSON = {**modes(), "default": ["cluster", "cluster-multi", "cluster-lock"]}
GLIDE = {
    "default": ["cluster", "cluster-multi"],
    "sentinel": ["cluster"],
    "proxy": ["cluster", "plain", "plain-multi", "plain-iterate"],
}

PROGRAMS = [
    Program("redis-py-8", REDIS_PY, modes(), pip=["redis==8.2.1"], short=True),
    Program("redis-py-5", REDIS_PY, NO_CLUSTER_MULTI, pip=["redis==5.3.1"]),
    Program("redis-py-4", ["/usr/bin/python3", *REDIS_PY[1:]], NO_CLUSTER_MULTI, apt=["python3-redis"]),
    Program("valkey-py", ["python3", "redis_py.py", "valkey"], NO_CLUSTER_MULTI, pip=["valkey==6.2.0"]),
    Program("ioredis-6", IOREDIS, modes(), npm=["ioredis@6.2.0"]),
    Program("ioredis-5", IOREDIS, modes(), npm=["ioredis@5.11.1"], short=True),
    Program("node-redis-6", NODE_REDIS, modes(), npm=["redis@6.4.0"]),
    Program("node-redis-5", NODE_REDIS, modes(), npm=["redis@5.12.5"], short=True),
    Program("redis-rs", [RUST], modes(data_port=False), build=CARGO),
    Program("fred", [RUST], modes(), build=CARGO),
    Program("phpredis", ["php", "phpredis.php"], modes(), apt=["php-cli", "php-redis"]),
    Program("ruby-redis", ["ruby", "ruby_redis.rb"], modes(), apt=["ruby", "ruby-redis"]),
    Program("jedis", ["WithJedis"], NO_CLUSTER_MULTI, maven="redis.clients:jedis:8.0.2"),
    Program("lettuce-7", ["WithLettuce"], LETTUCE, maven="io.lettuce:lettuce-core:7.9.0.RELEASE", hangs_at=REFRESH),
    Program("lettuce-6", ["WithLettuce"], LETTUCE, maven="io.lettuce:lettuce-core:6.9.0.RELEASE", hangs_at=REFRESH),
    Program("redisson", ["WithRedisson"], REDISSON, maven="org.redisson:redisson:4.9.0", needs_idle_last_slot=True),
    Program("go-redis", [TARGET / "go"], modes(), build=GO),
    Program("rueidis", [TARGET / "go"], modes(), build=GO),
    Program("valkey-glide", ["python3", "valkey_glide.py"], GLIDE, pip=["valkey-glide==2.7.0"]),
]
