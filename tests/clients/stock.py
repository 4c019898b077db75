"""A Valkey cluster without the module, which moves its slots atomically. It shows which errors are a library's own."""

import os
import subprocess

from nodes import Node, free_ports, wait_for


class Shard(Node):
    """A primary without replicas."""

    def __init__(self, number, directory):
        super().__init__(number, free_ports(1), directory / f"node{number}", [])
        self.command[self.command.index("--loadmodule") :] = ["--cluster-enabled", "yes", "--cluster-announce-ip", self.host]
        # It stays a primary when it has lost its last slot.
        self.command += ["--cluster-allow-replica-migration", "no"]

    def info(self):
        return super().info("CLUSTER INFO")

    def stop(self):
        self.kill()


class Stock:
    """Takes the place of `Groups`."""

    def __init__(self, directory, _settings):
        self.first, self.second = Shard(1, directory), Shard(2, directory)
        self.nodes = [self.first]

    @staticmethod
    def is_available():
        name, _, version, *_ = subprocess.check_output([os.environ.get("REDIS_SERVER", "redis-server"), "--version"], text=True).split()
        return name == "Valkey" and int(version.removeprefix("v=").split(".")[0]) >= 9

    def form(self):
        self.first.start()
        self.first.call("CLUSTER ADDSLOTSRANGE 0 16383")
        wait_for("the first shard", lambda: self.first.info()["cluster_state"] == "ok")

    def addresses(self, _mode):
        """It has no Sentinel clients."""
        return (f"{self.first.host}:{self.first.port}",) * 2

    def leader(self):
        return self.first

    def add_second(self):
        self.second.start()
        self.first.call(f"CLUSTER MEET {self.second.host} {self.second.port}")
        name = self.second.call("CLUSTER MYID")
        wait_for("the second shard", lambda: self.second.info()["cluster_state"] == "ok" and name in self.first.call("CLUSTER NODES"))

    def dismiss_second(self):
        self.first.call(f"CLUSTER FORGET {self.second.call('CLUSTER MYID')}")

    def move(self, slots, target):
        source, target = (self.first, self.second) if target == "b" else (self.second, self.first)
        before = source.call("CLUSTER SLOTS")
        source.call(f"CLUSTER MIGRATESLOTS SLOTSRANGE {slots.replace('-', ' ')} NODE {target.call('CLUSTER MYID')}")
        wait_for(f"the move of {slots}", lambda: before != source.call("CLUSTER SLOTS") == target.call("CLUSTER SLOTS"))

    def stop(self):
        self.first.stop()
        self.second.stop()
