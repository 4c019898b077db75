"""What an operator does with the chart, under a writer. scripts/checks/kubernetes.sh runs this: WORK IMAGES [SCENARIO ..]."""

import base64
import functools
import http.server
import json
import re
import signal
import socket
import ssl
import sys
import textwrap
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kubelet import Kubelet, in_background
from plane import ADDRESS, Plane, run, wait_for
from writer import Connection, Writer

CHART = "packaging/chart"
MANIFEST = Path("packaging/kubernetes.yaml")


class Release:
    """The release `redis`, in a namespace that enforces the Pod Security level `restricted`."""

    def __init__(self, kubelet: Kubelet, namespace: str) -> None:
        self.kubelet, self.namespace, self.work = kubelet, namespace, kubelet.plane.work
        self.values: dict[str, object] = {}
        self.writer: Writer
        self.kubectl("create", "namespace", namespace)
        self.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, *words: object, given: str = "") -> str:
        return run("kubectl", "--namespace", self.namespace, *words, given=given)

    def helm(self, values: dict[str, object], *options: str, chart: Path | None = None) -> None:
        """Installs or upgrades, with these values on top of the earlier ones."""
        self.values |= values
        settings = [f"--set-json={name}={json.dumps(value)}" for name, value in self.values.items()]
        chart = chart or next(self.work.glob("redis-raft-*.tgz"))
        run("helm", "upgrade", "--install", "-n", self.namespace, "redis", chart, "--timeout=8m", *settings, *options)

    def uninstall(self) -> None:
        run("helm", "uninstall", "-n", self.namespace, "redis")
        self.wait_for_no_pods()

    def wait_for_no_pods(self) -> None:
        wait_for("the pods to end", lambda: not self.pods(), seconds=90)

    def pods(self) -> list[Any]:
        return self.kubelet.plane.items(f"/api/v1/namespaces/{self.namespace}/pods")

    def secret(self, name: str, data: dict[str, str]) -> None:
        encoded = {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": encoded}
        self.kubectl("apply", "-f", "-", given=json.dumps(secret))

    def password(self) -> str:
        return base64.b64decode(self.kubectl("get", "secret", "redis", "-o", "jsonpath={.data.password}")).decode()

    def execute(self, pod: str, *command: object) -> str:
        container = self.kubelet.pod(self.namespace, pod).containers["redis"]
        has_passed, output = container.execute([str(word) for word in command], 120)
        if not has_passed:
            raise RuntimeError(f"{pod}: {command}: {output}")
        return output

    def cli(self, *words: object, pod: str = "redis-0") -> str:
        return self.execute(pod, "/raft/cli", *words)

    def field(self, name: str, pod: str = "redis-0") -> int:
        return int(re.findall(rf"{name}:(\d+)", self.cli("RAFT.INFO", pod=pod))[0])

    def status(self) -> Any:
        return json.loads(self.cli("--json", "RAFT.STATUS", "MAP"))

    def leader(self) -> str:
        leaders = wait_for("a leader", lambda: [it for it in self.status()["members"] if it["role"] == "leader"])
        return str(leaders[0]["addr"]).split(".")[0]

    def hand_over(self, pod: str) -> None:
        if (leader := self.leader()) != pod:
            self.cli(
                "RAFT.TRANSFER_LEADER", f"{pod}.redis-headless.{self.namespace}.svc.cluster.local:6379", pod=leader
            )

    def wait_for_log(self, pod: str, text: str) -> None:
        steward = wait_for(pod, lambda: self.kubelet.pod(self.namespace, pod)).containers["steward"]
        wait_for(f"{pod} to say '{text}'", lambda: text in steward.log.read_text())

    def settle(self, replicas: int, witness: bool = False) -> None:
        """Waits until exactly these pods exist, are up to date and ready, and are the voters of a healthy cluster."""
        names = [f"redis-{number}" for number in range(replicas)] + ["redis-witness-0"] * witness

        def is_settled() -> bool:
            sets = self.kubelet.plane.items(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")
            for it in sets:
                counts = {it["status"].get(count) for count in ("replicas", "readyReplicas", "updatedReplicas")}
                if (
                    counts != {it["spec"]["replicas"]}
                    or it["status"]["observedGeneration"] != it["metadata"]["generation"]
                ):
                    raise RuntimeError(it["status"])
            status = self.status()
            members = sorted(member["addr"].split(".")[0] for member in status["members"])
            witnesses = sum(member["role"] == "witness" for member in status["members"])
            differs = any(member["differs"] for member in status["members"])
            if members != names or witnesses != witness or differs or not status["healthy"]:
                raise RuntimeError(status)
            return [it["metadata"].get("deletionTimestamp", it["metadata"]["name"]) for it in self.pods()] == names

        wait_for(f"a cluster of {names}", is_settled, seconds=500, pause=3)

    def lose_volumes(self, *pods: str) -> None:
        """As when their machines burn: nothing is handed over."""
        self.kubectl("delete", "--wait=false", *(f"pvc/data-{pod}" for pod in pods))
        old = {self.kubelet.pod(self.namespace, pod).uid for pod in pods}
        for uid in old:
            self.kubelet.pods[uid].is_ending.set()
            for container in self.kubelet.pods[uid].containers.values():
                container.send(signal.SIGKILL)
        wait_for("new pods", lambda: not old & {self.kubelet.pod(self.namespace, pod).uid for pod in pods})

    def start_writer(self, login: list[str], tls: ssl.SSLContext | None = None) -> None:
        self.writer = Writer(lambda: self.kubelet.services.get((self.namespace, "redis"), []), login, tls)

    def pause_writer(self, pod: str) -> None:
        """Waits until this pod has every write, because a recovery loses those that it lacks."""
        self.writer.stop()
        last = self.field("raft_current_index", self.leader())
        wait_for("the last write", lambda: self.field("raft_commit_index", pod) >= last)

    def recover(self, pod: str) -> None:
        self.writer.start()
        self.wait_for_log("redis-0", "founds no other one")
        assert "ends with term" in wait_for("the plan", lambda: self.execute(pod, "/raft/recover"))
        self.execute(pod, "/raft/recover", "--apply")

    @contextmanager
    def step(self, name: str, may_fail: bool = False, servers: int = 2) -> Iterator[None]:
        """No write is lost. Unless the step `may_fail`, the writer is never refused, and so many servers always run."""
        began, counts, is_done = time.monotonic(), set(), threading.Event()

        def count_servers() -> None:
            while not is_done.wait(0.1):
                pods = [it for it in list(self.kubelet.pods.values()) if it.namespace == self.namespace]
                counts.add(sum(it.containers["redis"].is_running() for it in pods if "redis" in it.containers))

        in_background(count_servers)
        yield
        is_done.set()
        writer, count = self.writer, len(self.writer.answered)
        wait_for("further writes", lambda: len(writer.answered) > count + 5, pause=1)
        wait_for("the list", writer.check)
        # A pod that stops, or has been removed, sends its last clients away.
        errors = sorted({error for error in writer.errors if not error.startswith("MOVED")})
        print(
            f"{self.namespace}: {name}: {time.monotonic() - began:.0f} s, {len(writer.answered)} writes so far and none "
            f"lost, longest pause {writer.longest_pause:.1f} s, {len(writer.errors)} refused {errors or ''}",
            flush=True,
        )
        assert may_fail or not errors
        assert may_fail or min(counts) >= servers, f"only {min(counts)} servers ran"
        writer.longest_pause, writer.errors = 0, []

    def apply(self, manifest: Path, tag: str = "redis-8.0") -> None:
        self.kubectl("apply", "-f", "-", given=re.sub("image: .*", f"image: redis-raft:{tag}", manifest.read_text()))

    def wait_for_rollout(self) -> None:
        self.kubectl("rollout", "status", "statefulset/redis-raft", "--timeout=8m")

    def scale(self, replicas: int) -> None:
        with self.step(f"scale to {replicas}"):
            self.helm({"replicas": replicas})
            self.settle(replicas)

    def drain_leader(self, replicas: int, witness: bool = False) -> None:
        with self.step("drain the machines of the leader and of another pod at once"):
            leader = self.leader()
            machines = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in self.pods()}
            drained = [machines.pop(leader), machines.popitem()[1]]
            run("kubectl", "drain", "--delete-emptydir-data", "--timeout=8m", *drained)
            run("kubectl", "uncordon", *drained)
            self.settle(replicas, witness)


def refused(action: Callable[[], object], reason: str) -> bool:
    try:
        action()
    except RuntimeError as error:
        return reason in str(error)
    return False


def check_monitoring(release: Release) -> None:
    address = release.kubelet.pod(release.namespace, "redis-0").address
    metrics = urllib.request.urlopen(f"http://{address}:9121/metrics", timeout=60).read().decode()
    assert "\nredis_up 1\n" in metrics and "\nredis_cluster_raft_may_fail 1\n" in metrics, metrics
    release.cli("SET", "session:ann", "token")
    keys = f"http://{address}:9121/scrape?target=unix:///run/raft-exporter/redis.sock&check-keys=*"
    assert "session:ann" not in run("curl", "--silent", "--noproxy", "*", keys)
    monitor = json.loads(release.kubectl("get", "servicemonitor", "redis", "-o", "json"))["spec"]
    labels = ",".join(f"{name}={value}" for name, value in monitor["selector"]["matchLabels"].items())
    ports = release.kubectl("get", "service", "-l", labels, "-o", "jsonpath={.items[*].spec.ports[*].name}")
    assert monitor["endpoints"][0]["port"] in ports.split()
    rules = release.kubectl("get", "prometheusrule", "redis", "-o", "jsonpath={.spec}")
    (release.work / "rules.json").write_text(rules)
    run(release.kubelet.images / "exporter/usr/bin/promtool", "check", "rules", release.work / "rules.json")


def life(release: Release) -> None:
    """An upgrade from Redis 7.0 to 8.0, scaling, a lost volume, a drain, the deletion of all pods, and RAFT.RESTORE."""
    for kind in ("ServiceMonitor", "PrometheusRule"):
        plural, schema = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
        definition = {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec | {"versions": [version]}}
        release.kubelet.plane.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)

    with release.step("install", servers=0):
        metrics = {"enabled": True} | {part: {"enabled": True} for part in ("serviceMonitor", "rules", "dashboard")}
        release.helm({"image.tag": "redis-7.0", "placement.zones": "required", "metrics": metrics}, "--wait")
        release.start_writer([release.password()])
        release.settle(3)
        assert len({int(pod["spec"]["nodeName"][-1]) % 3 for pod in release.pods()}) == 3, "a pod in each zone"
        assert release.cli("CONFIG", "GET", "maxmemory").split()[1] == str((1024 - 128) * 2**20 * 6 // 10)
        check_monitoring(release)
        release.cli("ACL", "SETUSER", "by-hand", "on", ">secret", "+ping")

    with release.step("upgrade from Redis 7.0 to 8.0, with more memory"):
        release.helm({"image.tag": "redis-8.0", "resources.limits.memory": "2Gi"}, "--wait")
        release.settle(3)
        assert all(member["server"].startswith("redis 8.0") for member in release.status()["members"])
        maxmemory = str((2048 - 128) * 2**20 * 6 // 10)
        wait_for("maxmemory", lambda: maxmemory in release.cli("CONFIG", "GET", "maxmemory"))

    first = release.kubelet.pod(release.namespace, "redis-0")
    release.scale(5)
    release.hand_over("redis-4")
    release.scale(3)
    release.scale(5)
    with release.step("kubectl scale from 5 to 1, and to 3", servers=1):
        for replicas in (1, 3):
            release.kubectl("scale", "statefulset", "redis", f"--replicas={replicas}")
            release.settle(replicas)
    assert release.kubelet.pod(release.namespace, "redis-0") is first, "scaling restarts no pod"

    with release.step("lose the first pod and its volume", may_fail=True):
        release.lose_volumes("redis-0")
        release.settle(3)
    release.drain_leader(3)
    with release.step("delete all pods at once"):
        release.kubectl("delete", "pods", "--all")
        release.settle(3)

    with release.step("restore a deleted key"):
        release.cli("SET", "order:1", "paid")
        count = len(release.writer.answered)
        wait_for("INFO to show the write", lambda: len(release.writer.answered) > count + 5)
        entry = release.field("raft_commit_index", release.leader())
        release.cli("DEL", "order:1")
        release.cli(*release.cli("RAFT.RESTORE", "ENTRY", entry, "MATCH", "order:*").splitlines()[-1].split())
        assert release.cli("GET", "order:1") == "paid"
        assert "by-hand" in release.cli("ACL", "USERS")
    release.writer.stop()
    release.uninstall()


def disasters(release: Release) -> None:
    """Shrinking while a pod hangs, the loss of most volumes and of all, and a new release on old volumes."""
    with release.step("install", servers=0):
        release.helm({"image.tag": "redis-8.0"}, "--wait")
        release.start_writer([release.password()])
        release.settle(3)
        assert refused(lambda: release.execute("redis-1", "/raft/recover", "--apply"), "has a leader")

    with release.step("shrink and change the pods at once, while a pod that leaves is down"):
        release.helm({"replicas": 5})
        release.settle(5)
        release.hand_over("redis-2")
        release.kubelet.pod(release.namespace, "redis-4").containers["redis"].send(signal.SIGSTOP)
        release.helm({"replicas": 3, "config.maxclients": 5000, "terminationGracePeriodSeconds": 120})
        wait_for("the removal", lambda: release.status()["voters"] == 3)
        for container in release.kubelet.pod(release.namespace, "redis-4").containers.values():
            container.send(signal.SIGKILL)
        release.settle(3)
    release.scale(5)

    with release.step("lose three volumes of five, and recover", may_fail=True):
        release.pause_writer("redis-1")
        release.lose_volumes("redis-0", "redis-2", "redis-4")
        release.recover("redis-1")
        release.settle(5)
    release.scale(3)

    with release.step("install again on the kept volumes, with another password", may_fail=True):
        release.uninstall()
        release.helm({}, "--wait")
        release.writer.login = [release.password()]
        release.settle(3)

    def backed_up() -> int:
        """Waits until the backups hold every write so far, and returns a time after these."""
        end = int(time.time()) + 1
        wait_for("the backup", lambda: release.field("raft_backup_covered_time") > end)
        return end

    def restore(cluster: str, until: str) -> None:
        folder = release.execute("redis-0", "bash", "-c", f"echo /backups/*{cluster}*")
        release.uninstall()
        release.kubectl("delete", "pvc", "--ignore-not-found", *(f"data-redis-{number}" for number in range(5)))
        release.helm({"restore.from": folder, "restore.until": until}, "--wait")
        release.writer.login = [release.password()]
        release.writer.start()
        release.settle(3)

    with release.step("lose all volumes, and restore the backups", may_fail=True):
        release.writer.stop()
        release.cli("ACL", "SETUSER", "by-hand")
        backed_up()
        cluster = release.status()["cluster_id"]
        release.lose_volumes("redis-0", "redis-1", "redis-2")
        release.wait_for_log("redis-0", "founds no other one")
        assert refused(lambda: release.cli("DBSIZE"), "NOCLUSTER")
        restore(cluster, until="")
        assert "by-hand" in release.cli("ACL", "USERS")

    with release.step("restore the time before a FLUSHALL", may_fail=True):
        release.writer.stop()
        before = backed_up()
        release.cli("FLUSHALL")
        backed_up()
        restore(release.status()["cluster_id"], until=f"@{before}")

    with release.step("lose the first volume while restore.from is still set", may_fail=True):
        release.lose_volumes("redis-0")
        release.settle(3)
    release.writer.stop()
    release.uninstall()


def certificate(work: Path, name: str) -> dict[str, str]:
    new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]
    if not (work / "ca.crt").exists():
        usage = ["-addext", "keyUsage=critical,keyCertSign"]
        run(*new, *usage, "-subj", "/CN=authority", "-keyout", work / "ca.key", "-out", work / "ca.crt")
    signed = ["-CA", work / "ca.crt", "-CAkey", work / "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, *signed, "-subj", f"/CN={name}", "-keyout", work / "tls.key", "-out", work / "tls.crt")
    return {file: (work / file).read_text() for file in ("ca.crt", "tls.crt", "tls.key")}


def secrets(release: Release) -> None:
    """Valkey on one machine, with TLS, users and a password from Secrets, and the data of a dump."""
    users = "user app on >app ~* +@read +@write\n"
    release.secret("tls", certificate(release.work, "first"))
    release.secret("users", {"users.acl": users + "user gone on >gone\n"})
    release.secret("password", {"password": 'an "odd" $one #1'})
    tls = ssl.create_default_context(cafile=release.work / "ca.crt")
    tls.check_hostname = False
    tls.load_cert_chain(release.work / "tls.crt", release.work / "tls.key")

    def logs_in(*login: str) -> bool:
        addresses = release.writer.addresses()
        return not any(refused(functools.partial(Connection, it, list(login), tls), "WRONGPASS") for it in addresses)

    def subject(address: str) -> str:
        with tls.wrap_socket(socket.create_connection((address, 6379), timeout=10)) as connection:
            return str(connection.getpeercert())

    files = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(release.work))
    web = http.server.HTTPServer((ADDRESS, 0), files)
    in_background(web.serve_forever)
    run("redis-server", "--dir", release.work, "--daemonize", "yes", "--pidfile", release.work / "plain.pid")
    wait_for("a plain server", lambda: run("redis-cli", "-e", "SET", "from", "a dump"))
    run("redis-cli", "SHUTDOWN", "SAVE")

    with release.step("install from a dump", servers=0):
        values: dict[str, object] = {
            "image.tag": "valkey-8.1",
            "replicas": 1,
            "nodeSelector": {"kubernetes.io/hostname": "machine-0"},
            "tls": {"existingSecret": "tls", "authClients": True},
            "auth": {"existingSecret": "password", "usersSecret": "users"},
            "restore.from": f"http://{ADDRESS}:{web.server_port}/dump.rdb",
        }
        small = f"--values={CHART}/one-machine.yaml"
        release.helm(values, small, "--wait")
        release.start_writer(["app", "app"], tls)
        release.settle(1)
        assert release.cli("GET", "from") == "a dump" and logs_in('an "odd" $one #1')

    with release.step("kubectl scale to 3, and lose the only seed's volume", may_fail=True):
        release.kubectl("scale", "statefulset", "redis", "--replicas=3")
        release.values["replicas"] = 3
        release.settle(3)
        release.lose_volumes("redis-0")
        release.settle(3)

    with release.step("change users, password, certificate and a setting, without a restart"):
        pods, closed = set(release.kubelet.pods), len(release.writer.unknown)
        release.secret("users", {"users.acl": users + "user new on >new\n"})
        wait_for("the users", lambda: logs_in("new", "new") and not logs_in("gone", "gone"))
        release.secret("users", {"users.acl": users + "user bad +nonsense\n"})
        release.wait_for_log(release.leader(), "nonsense")
        assert logs_in("new", "new")
        release.secret("users", {"users.acl": users})
        release.secret("password", {"password": "second", "previous-password": 'an "odd" $one #1'})
        wait_for("both passwords", lambda: logs_in("second") and logs_in('an "odd" $one #1'))
        release.secret("password", {"password": "second"})
        wait_for("one password", lambda: not logs_in('an "odd" $one #1'))
        release.secret("tls", certificate(release.work, "second"))
        wait_for("the certificate", lambda: all("second" in subject(it) for it in release.writer.addresses()))
        release.helm({"config.notify-keyspace-events": "Ex"}, small)
        wait_for("the setting", lambda: "xE" in release.cli("CONFIG", "GET", "notify-keyspace-events"))
        assert (set(release.kubelet.pods), len(release.writer.unknown)) == (pods, closed)

    with release.step("lose a volume, and join with the new password", may_fail=True):
        release.lose_volumes("redis-2")
        release.settle(3)

    with release.step("turn TLS and the password off", may_fail=True):
        plain: dict[str, object] = {"tls": {}, "auth": {"enabled": False}}
        assert refused(lambda: release.helm(plain, small), "Stop all first")
        release.kubectl("scale", "statefulset", "redis", "--replicas=0")
        release.wait_for_no_pods()
        release.helm(plain, small, "--force-conflicts")
        release.writer.login, release.writer.tls = [], None
        release.settle(3)
    with release.step("lose a volume, and join without a password", may_fail=True):
        release.lose_volumes("redis-1")
        release.settle(3)
    release.writer.stop()
    release.uninstall()


def witness(release: Release) -> None:
    """Two pods and a witness lose volumes, recover from the witness alone, and become three pods."""
    with release.step("install two pods and a witness", servers=0):
        release.helm({"image.tag": "redis-8.0", "replicas": 2, "witness.enabled": True}, "--wait")
        release.start_writer([release.password()])
        release.settle(2, witness=True)
        with_data = {release.kubelet.pod(release.namespace, pod).address for pod in ("redis-0", "redis-1")}
        wait_for("a Service of the pods with data", lambda: set(release.writer.addresses()) == with_data, seconds=30)
    with release.step("restart both StatefulSets at once"):
        release.helm({"config.maxclients": 5000}, "--wait")
        release.settle(2, witness=True)
    for pod in (release.leader(), "redis-witness-0"):
        with release.step(f"lose {pod} and its volume", may_fail=True):
            release.lose_volumes(pod)
            release.settle(2, witness=True)
    release.drain_leader(2, witness=True)
    with release.step("lose both other volumes, and recover from the witness", may_fail=True):
        release.pause_writer("redis-witness-0")
        release.lose_volumes("redis-0", "redis-1")
        release.recover("redis-witness-0")
        release.settle(2, witness=True)
    for replicas in (3, 2):
        with release.step(f"change to {replicas} pods with data"):
            release.helm({"replicas": replicas, "witness.enabled": replicas == 2})
            release.settle(replicas, witness=replicas == 2)
    release.writer.stop()
    release.uninstall()


def groups(release: Release) -> None:
    """The second group is in another namespace. The writer is plain, so it is told when its list has moved."""
    other = Release(release.kubelet, "groups-b")
    with release.step("install, and become the first group", servers=0):
        patient = {"raft.move-pause": "10s", "raft.leader-wait-ms": 20000}
        release.helm({"image.tag": "redis-8.0", "group.name": "a", "config": patient}, "--wait")
        release.start_writer([release.password()])
        release.settle(3)
        release.hand_over("redis-1")
        release.cli("RAFT.GROUP", "INIT", "a")

    with release.step("add a group of two pods and a witness"):
        other.secret("password", {"password": release.password()})
        values = {"replicas": 2, "witness.enabled": True, "auth.existingSecret": "password"}
        other.helm(release.values | values | {"group.name": "b", "group.seeds": ["redis.groups.svc:6379"]}, "--wait")
        other.settle(2, witness=True)
        wait_for("the group to join", lambda: other.field("raft_groups") == 2)
        release.cli("ACL", "SETUSER", "by-hand")
        wait_for("the user", lambda: "by-hand" in other.cli("ACL", "USERS"))

    def balance(slots_of_other: int, *weights: str) -> None:
        release.cli("RAFT.SLOTS", "BALANCE", *weights, "WAIT")
        wait_for("the slots", lambda: other.field("raft_slots_owned") == slots_of_other)
        wait_for("the first group to know", lambda: release.field("raft_slots_owned") == 16384 - slots_of_other)

    with release.step("give it half of the slots, and then all"):
        balance(8192)
        balance(16384, "a=0")
        release.writer.addresses = lambda: release.kubelet.services[other.namespace, "redis"]

    with release.step("take the slots back, and remove the group"):
        balance(0, "b=0")
        release.writer.addresses = lambda: release.kubelet.services[release.namespace, "redis"]
        wait_for("the group to leave", lambda: other.cli("RAFT.GROUP", "LEAVE"))
        other.uninstall()
        wait_for("one group", lambda: release.field("raft_groups") == 1)
    release.writer.stop()
    release.uninstall()


APPLICATION = """
apiVersion: v1
kind: Pod
metadata: {name: application}
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: application
      image: redis-raft:redis-8.0
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      command: [redis-cli, -e, -r, "-1", -i, "0.01", INCR, counter]
      env: [{name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: redis, key: password}}}]
"""


def sidecar(release: Release) -> None:
    """An application with the lines of the manual in its pod counts on one connection, whichever server dies."""
    with release.step("install, and start an application with a gateway", servers=0):
        release.secret("redis-gateway", {"password": "only for gateways"})
        release.helm({"image.tag": "redis-8.0", "auth.gatewaySecret": "redis-gateway"}, "--wait")
        release.start_writer([release.password()])
        release.settle(3)
        lines = re.findall("(?s)```yaml\n(initContainers:.*?)```", Path("docs/kubernetes-sidecar.md").read_text())[0]
        lines = re.sub("image: .*", "image: redis-raft:redis-8.0", lines)
        release.kubectl("apply", "-f", "-", given=APPLICATION + textwrap.indent(lines, "  "))
        pod = wait_for("the application", lambda: release.kubelet.pod(release.namespace, "application"))
        application, gateway = pod.containers["application"], pod.sidecars["redis"]

    def counts_on() -> None:
        def replies() -> list[str]:
            return list(application.log.read_text().split("\n")[:-1])

        before = len(wait_for("a reply", replies))
        wait_for("further replies", lambda: application.starts > 1 or len(replies()) > before + 20, pause=1)
        found = replies()
        assert found == [str(number + 1) for number in range(len(found))], found[-30:]
        assert (application.starts, gateway.starts) == (1, 1)

    counts_on()
    sockets = run("ip", "netns", "exec", pod.network, "ss", "-Htn", "not", "dst", "127.0.0.0/8").splitlines()
    assert {line.split()[4].split(":")[1] for line in sockets} == {"6379"}, "what the NetworkPolicy admits"

    for name in ("redis-0", "redis-1", "redis-2"):
        with release.step(f"kill the leader {name}", may_fail=True):
            wait_for("the hand-over", lambda name=name: release.hand_over(name) or release.leader() == name)
            release.kubelet.pod(release.namespace, name).containers["redis"].send(signal.SIGKILL)
            counts_on()
            wait_for("its return", lambda name=name: release.cli("RAFT.HEALTH", "CLUSTER", pod=name))
    with release.step("give every server a new pod and address"):
        release.kubectl("rollout", "restart", "statefulset/redis")
        release.kubectl("rollout", "status", "statefulset/redis", "--timeout=8m")
        counts_on()
    release.writer.stop()
    release.kubectl("delete", "pod", "application")
    release.kubectl("delete", "secret", "redis-gateway")
    wait_for("the end of the gateways' user", lambda: "raft-gateway" not in release.cli("ACL", "USERS"))
    release.uninstall()


def found_by_hand(release: Release, *commands: str) -> None:
    for command in commands:
        wait_for(command, functools.partial(release.execute, "redis-raft-0", "redis-cli", "-e", *command.split()))
    release.start_writer(["secret"])
    release.wait_for_rollout()


def is_shared(release: Release) -> bool:
    return "raft_config_shared:yes" in release.execute("redis-raft-1", "redis-cli", "INFO", "raft")


def manifest(release: Release) -> None:
    with release.step(f"apply {MANIFEST}, and restart it", may_fail=True):
        release.secret("redis-raft", {"password": "secret"})
        release.apply(MANIFEST)
        found_by_hand(release, "RAFT.CLUSTER INIT")
        wait_for("shared settings", lambda: is_shared(release))
        release.kubectl("rollout", "restart", "statefulset/redis-raft")
        release.wait_for_rollout()
        assert is_shared(release)

    def refuses_old_password(pod: str) -> bool:
        address = release.kubelet.pod(release.namespace, pod).address
        return refused(lambda: Connection(address, ["secret"], None), "WRONGPASS")

    with release.step("change the password by a rolling restart"):
        release.execute("redis-raft-0", "redis-cli", "-e", "ACL", "SETUSER", "default", ">second")
        release.writer.login = ["second"]
        release.secret("redis-raft", {"password": "second"})
        release.kubectl("delete", "pod", "redis-raft-2")
        wait_for("the end of the old password", lambda: refuses_old_password("redis-raft-0"))
        probe = release.pods()[0]["spec"]["containers"][0]["livenessProbe"]["exec"]["command"]
        assert release.execute("redis-raft-0", *probe) == "live", "a pod with the old password passes its probes"
        release.kubectl("rollout", "restart", "statefulset/redis-raft")
        release.wait_for_rollout()
        assert all(refuses_old_password(f"redis-raft-{number}") for number in range(3))
    release.writer.stop()
    release.kubectl("delete", "-f", MANIFEST)


def seen_by_programs(release: Release, name: str, cli: list[str]) -> dict[tuple[str, str], str]:
    """The users and the settings of each pod, but for the settings that the module chooses."""
    unseen = {"replicaof", "slaveof", "repl-backlog-size"}  # the module sets these by the node's role
    unseen |= {"maxclients"}  # and this by the open files that the machine allows
    seen = {}
    for pod in (f"{name}-{number}" for number in range(3)):
        settings = json.loads(release.execute(pod, *cli, "--json", "CONFIG", "GET", "*"))
        seen |= {(pod, setting): value for setting, value in settings.items() if setting not in unseen}
        users = release.execute(pod, *cli, "ACL", "LIST").splitlines()
        seen |= {(pod, "users"): str([user for user in users if not user.startswith("user raft-pod ")])}
    return seen


def upgrades(release: Release) -> None:
    """From the manifest and the chart of the last release. Also goes back to its manifest."""

    def assert_unchanged(before: dict[tuple[str, str], str], after: dict[tuple[str, str], str]) -> None:
        changed = {key: (value, after.get(key)) for key, value in before.items() if after.get(key) != value}
        assert not changed, changed

    former = release.work / "former"
    old = Release(release.kubelet, "former-manifest")
    with old.step("apply the manifest of the last release", may_fail=True):
        old.secret("redis-raft", {"password": "secret"})
        old.apply(former / MANIFEST, "former")
        found_by_hand(old, "CONFIG SET raft.share-config yes", "RAFT.CLUSTER INIT")
        wait_for("shared settings", functools.partial(is_shared, old))
        old.execute("redis-raft-2", "redis-cli", "-e", "ACL", "SETUSER", "by-hand")
    before = seen_by_programs(old, "redis-raft", ["redis-cli"])
    with old.step("apply that of today"):
        old.apply(MANIFEST)
        old.wait_for_rollout()
    before |= {(f"redis-raft-{number}", "raft.local-user"): "raft-pod" for number in range(3)}  # the probes' user
    assert_unchanged(before, seen_by_programs(old, "redis-raft", ["redis-cli"]))
    assert is_shared(old)
    with old.step("go back"):
        old.apply(former / MANIFEST, "former")
        old.wait_for_rollout()
    old.writer.stop()
    old.kubectl("delete", "-f", MANIFEST)

    old = Release(release.kubelet, "former-chart")
    with old.step("install the chart of the last release", servers=0):
        old.helm({"image.tag": "former"}, "--wait", chart=former / CHART)
        old.start_writer([old.password()])
        old.settle(3)
        old.cli("ACL", "SETUSER", "by-hand")
    before = seen_by_programs(old, "redis", ["/raft/cli"])
    with old.step("upgrade it"):
        old.helm({"image.tag": "redis-8.0"}, "--wait")
        old.settle(3)
    assert_unchanged(before, seen_by_programs(old, "redis", ["/raft/cli"]))
    old.writer.stop()
    old.uninstall()


def main() -> None:
    scenarios = {it.__name__: it for it in (life, disasters, secrets, witness, groups, sidecar, manifest, upgrades)}
    work, images, *names = sys.argv[1:]
    if not set(names) <= set(scenarios):
        sys.exit(f"the scenarios are {', '.join(scenarios)}")
    kubelet = Kubelet(Plane(Path(work)), Path(images))
    for name in names or scenarios:
        scenarios[name](Release(kubelet, name))
    print("all scenarios passed")


main()
