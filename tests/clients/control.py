"""The control: stock servers whose replies get lost. A row may double or lose a command with the module only if it does so here.

It also shows that a library which needs a setting against a hang needs it without the module too.
"""

import os
import re
import subprocess

from nodes import PATIENCE_S, Node, Refused, free_ports, wait_for
from relay import Loss, Relay

HOST = "127.0.0.1"


class Server(Node):
    """A server without the module. Its clients reach it through a relay at `front`."""

    def __init__(self, name, directory):
        super().__init__(name, free_ports(2), directory / name, [])
        self.host, self.front, self.file = HOST, self.port + 1, directory / name / "server.conf"
        self.relay = Relay(HOST, self.front, self.port)

    def start(self, *settings, mode=()):
        common = [f"bind {HOST}", f"port {self.port}", f'dir "{self.file.parent}"', "logfile server.log"]
        self.file.write_text("\n".join([*common, *settings, ""]))
        self.process = subprocess.Popen([os.environ.get("REDIS_SERVER", "redis-server"), self.file, *mode])
        wait_for(f"the server {self.number} to answer", lambda: self.info("INFO server"))

    def stop(self):
        self.kill()
        self.relay.stop()
        self.relay.close_silent()


class Control:
    """Takes the place of `Cluster`: a cluster of two shards, a plain server, and two Sentinels with a master and its replica."""

    def __init__(self, directory, _settings):
        self.directory, self.servers = directory, []

    def add(self, name):
        self.servers.append(Server(name, self.directory))
        return self.servers[-1]

    def start(self, name, *settings):
        server = self.add(name)
        server.start(*settings)
        return server

    def start_cluster_node(self, name):
        server = self.start(name, "cluster-enabled yes", f"cluster-announce-ip {HOST}", "repl-diskless-sync-delay 0")
        server.call(f"CONFIG SET cluster-announce-port {server.front}")
        return server

    def form(self):
        # redis-py 5 and ioredis send a command again only if they know another node. So a second shard has slot 0,
        # in which no row has its key.
        shards = self.shard, self.idle_shard = self.start_cluster_node("shard"), self.start_cluster_node("idle-shard")
        for shard, slots in zip(shards, ["1 16383", "0 0"], strict=True):
            shard.call(f"CLUSTER ADDSLOTSRANGE {slots}")
        self.shard.call(f"CLUSTER MEET {HOST} {self.idle_shard.port}")
        self.plain = self.start("plain")
        self.master = self.start("master", "repl-diskless-sync-delay 0")
        self.replica = self.start("replica", f"replicaof {HOST} {self.master.front}")
        wait_for("the replica", lambda: self.replica.info("INFO replication")["master_link_status"] == "up")
        # Redisson refuses a single Sentinel. They are told of each other, which saves the wait for their greetings.
        sentinels = [self.add("sentinel1"), self.add("sentinel2")]
        for one, other in [sentinels, reversed(sentinels)]:
            one.start(
                f"sentinel myid {one.port:040}",
                f"sentinel monitor mymaster {HOST} {self.master.front} 2",
                f"sentinel known-sentinel mymaster {HOST} {other.port} {other.port:040}",
                mode=["--sentinel"],
            )
        self.sentinel = sentinels[0]
        wait_for("the shards", lambda: all(shard.info("CLUSTER INFO")["cluster_state"] == "ok" for shard in shards))

    def addresses(self, mode):
        node = self.shard if mode.startswith("cluster") else self.plain
        return f"{HOST}:{node.front}", f"{HOST}:{self.sentinel.port}"

    def leader(self):
        return self

    def read_list(self, key):
        return [value for server in (self.shard, self.plain, self.master) for value in server.call(f"LRANGE {key} 0 -1")]

    def lose_replies(self, load, closes):
        """Loses the reply to one request of each kind that a row has. Yields after each kind."""
        requests = {row: row.program.requests(row.mode, re.escape(f"{{{row.name}}}")) for row in load.working_rows()}
        for kind in range(max(map(len, requests.values()), default=0)):
            self.lose({row.name: Loss(patterns[kind], closes) for row, patterns in requests.items() if kind < len(patterns)})
            yield

    def lose(self, losses):
        """Waits until the loss of each row has happened."""
        for server in (self.shard, self.plain, self.master):
            server.relay.lose(list(losses.values()))
        for name, loss in losses.items():
            wait_for(f"a request of {name} that matches {loss.pattern}", lambda loss=loss: loss.has_happened)

    @staticmethod
    def wait_replicated(master, replica):
        offset = int(master.info("INFO replication")["master_repl_offset"])
        wait_for("the replica", lambda: int(replica.info("INFO replication")["slave_repl_offset"]) >= offset)

    def fail_over(self):
        def has_failed_over():
            if self.sentinel.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")[1] == str(self.replica.port):
                return True
            # Sentinel gives a failover up if the machine has stood still, so it is asked until one succeeds.
            try:
                self.sentinel.call("SENTINEL FAILOVER mymaster")
            except Refused as error:
                if not str(error).startswith(("NOGOODSLAVE", "INPROG")):
                    raise
            return False

        self.wait_replicated(self.master, self.replica)
        wait_for("Sentinel's failover", has_failed_over)
        self.master = self.replica

    def stop(self):
        for server in self.servers:
            server.stop()


class Crash(Control):
    """The first shard has a replica, which takes over when its master dies."""

    def form(self):
        super().form()
        self.heir = self.start_cluster_node("heir")
        for shard in (self.shard, self.idle_shard):
            self.heir.call(f"CLUSTER MEET {HOST} {shard.port}")
        master_id = self.shard.call("CLUSTER MYID")
        wait_for("the new node to know the master", lambda: master_id in self.heir.call("CLUSTER NODES"))
        self.heir.call(f"CLUSTER REPLICATE {master_id}")
        wait_for("the shard's replica", lambda: self.heir.info("INFO replication")["master_link_status"] == "up")

    def addresses(self, mode):
        nodes = [self.shard, self.idle_shard, self.heir] if mode.startswith("cluster") else [self.plain]
        return ",".join(f"{HOST}:{node.front}" for node in nodes), super().addresses(mode)[1]

    def strike(self, load):
        """Kills the master while each row waits for the reply at which it hangs.

        The plain server only closes those connections, as a node does that has forwarded their commands to a dead leader.
        """
        self.lose({row.name: Loss(row.program.hangs_at, closes=False) for row in load.working_rows()})
        # The replica must have every write that was acknowledged.
        self.shard.call(f"CLIENT PAUSE {PATIENCE_S * 1000} WRITE")
        self.wait_replicated(self.shard, self.heir)
        self.shard.stop()
        self.plain.relay.close_silent()
        self.heir.call("CLUSTER FAILOVER TAKEOVER")
        self.shard, survivors = self.heir, [self.heir, self.idle_shard]
        for node in survivors:
            node.call("CONFIG SET cluster-node-timeout 3000")
        wait_for("the dead master to be flagged", lambda: all(",fail " in node.call("CLUSTER NODES") for node in survivors))
