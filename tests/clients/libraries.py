"""The client libraries, with their versions. A mode that ends in `-multi` sends nothing but transactions."""

from program import TARGET, Program


def modes(cluster_multi=True, data_port=True):
    """`data_port`: the library accepts a data port as a Sentinel."""
    cluster = ["cluster", "cluster-multi"] if cluster_multi else ["cluster"]
    return {
        "default": cluster,
        "data-port": ["cluster", "sentinel"] if data_port else ["cluster"],
        "sentinel": ["cluster", "sentinel", "sentinel-multi"],
        "proxy": ["cluster", "sentinel", "plain", "plain-multi"],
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
    "proxy": ["cluster", "cluster-scan", "sentinel", "plain"],
}
REDISSON = {**modes(), "default": ["cluster", "cluster-multi", "cluster-lock"]}
GLIDE = {"default": ["cluster", "cluster-multi"], "sentinel": ["cluster"], "proxy": ["cluster", "plain", "plain-multi"]}

# The library reports a closed connection: that of a node that stops, and that of a leader with Sentinel clients.
NO_RESEND = ["*/restart/errors", "sentinel/*/transfers/errors", "data-port/*/transfers/errors"]
# It does so for a transaction only.
NO_MULTI_RESEND = ["*-multi/restart/errors"]
SENTINEL_ERRORS = ["*/sentinel*/restart/errors", "sentinel/sentinel*/errors", "data-port/sentinel/*/errors"]
# No reply makes the library send a transaction again. It reports the redirection, as it does in the setup `stock`.
MULTI_NOT_REDIRECTED = ["default/cluster-multi/*/errors", "groups/cluster-multi/*/redirection"]
# A second command fails while the library drops the dead node.
SLOW_TO_DROP = ["*/cluster*/kill/errors", "*/cluster*/cable/errors"]
# At an event node-redis drops its connection to the former master, and resends. A busy machine may make it so late that the
# command has been forwarded.
OF_NODE_REDIS = NO_RESEND + ["proxy/sentinel/*/doubled"]
# The library sends nothing again, and each try fails until it knows the next leader.
FAILS_UNTIL_ELECTION = ["*/sentinel*/kill/errors", "*/sentinel*/cable/errors"]
# A node that has just started redirects a command without keys until it has its dataset.
OF_LETTUCE = ["*/cluster-scan/kill/errors"]
# It fails the command of a connection that is reset, or whose node it drops from the topology.
OF_LETTUCE += [*NO_RESEND, "*/cluster*/cable/errors"]
# More commands than one time out before the library leaves a host that has vanished.
SLOW_TO_LEAVE = ["*/cable/errors"]
# The library closes its connections to a former master, also under a command.
OF_REDISSON = ["*/cluster*/transfers/errors", "*/sentinel*/transfers/errors", "*/restart/errors", *SLOW_TO_LEAVE]
# It resends no transaction. At an event it drops its connection, as node-redis does.
OF_GO_REDIS = [*NO_MULTI_RESEND, "sentinel/sentinel-multi/transfers/errors", "proxy/sentinel/*/doubled"]

PROGRAMS = [
    Program("redis-py-8", REDIS_PY, modes(), pip=["redis==8.2.1"], short=True, known=["*/sentinel*/kill/errors", *SENTINEL_ERRORS]),
    Program("redis-py-5", REDIS_PY, NO_CLUSTER_MULTI, pip=["redis==5.3.1"]),
    Program("redis-py-4", ["/usr/bin/python3", *REDIS_PY[1:]], NO_CLUSTER_MULTI, apt=["python3-redis"], known=NO_RESEND),
    Program("valkey-py", ["python3", "redis_py.py", "valkey"], NO_CLUSTER_MULTI, pip=["valkey==6.2.0"]),
    Program("ioredis-6", IOREDIS, modes(), npm=["ioredis@6.2.0"], least_node_version=20, known=NO_MULTI_RESEND),
    Program("ioredis-5", IOREDIS, modes(), npm=["ioredis@5.11.1"], short=True, known=NO_MULTI_RESEND),
    Program("node-redis-6", NODE_REDIS, modes(), npm=["redis@6.4.0"], least_node_version=20, known=OF_NODE_REDIS + SLOW_TO_DROP),
    Program("node-redis-5", NODE_REDIS, modes(), npm=["redis@5.12.5"], short=True, known=OF_NODE_REDIS + MULTI_NOT_REDIRECTED),
    Program("redis-rs", [RUST], modes(data_port=False), build=CARGO, known=["*/plain*/cable/errors", *SENTINEL_ERRORS]),
    Program("fred", [RUST], modes(), build=CARGO),
    Program("phpredis", ["php", "phpredis.php"], modes(), apt=["php-cli", "php-redis"], known=NO_RESEND + MULTI_NOT_REDIRECTED),
    Program("ruby-redis", ["ruby", "ruby_redis.rb"], modes(), apt=["ruby", "ruby-redis"], known=["*/restart/errors", *SLOW_TO_DROP]),
    Program("jedis", ["WithJedis"], NO_CLUSTER_MULTI, maven="redis.clients:jedis:8.0.2", known=NO_RESEND + FAILS_UNTIL_ELECTION),
    Program("lettuce-7", ["WithLettuce"], LETTUCE, maven="io.lettuce:lettuce-core:7.9.0.RELEASE", known=OF_LETTUCE),
    Program("lettuce-6", ["WithLettuce"], LETTUCE, maven="io.lettuce:lettuce-core:6.8.2.RELEASE", known=OF_LETTUCE),
    Program("redisson", ["WithRedisson"], REDISSON, maven="org.redisson:redisson:4.8.0", needs_idle_last_slot=True, known=OF_REDISSON),
    Program("go-redis", [TARGET / "go"], modes(), build=GO, known=SLOW_TO_DROP + OF_GO_REDIS),
    Program("rueidis", [TARGET / "go"], modes(), build=GO, known=NO_RESEND + SLOW_TO_DROP + FAILS_UNTIL_ELECTION),
    Program("valkey-glide", ["python3", "valkey_glide.py"], GLIDE, pip=["valkey-glide==2.6.2"], known=NO_RESEND + SLOW_TO_LEAVE),
]

# Faults that no library can avoid.
EXPECTED = [
    # The one node that a plain client knows is down for a moment.
    "proxy/plain*/restart/errors",
]
