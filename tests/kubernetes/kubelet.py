"""A stand-in for kubelet, the cluster's DNS and a provisioner of volumes.

Each pod gets a network namespace and a new address. Each container runs in its image's root, read-only, as its user and
without capabilities, with its volumes, probes and preStop hook. Limits, seccomp and NetworkPolicy are not enforced.
"""

import base64
import contextlib
import itertools
import json
import os
import re
import signal
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from plane import ADDRESS, PORT, Plane, run

HOSTS_BYTES = 8192


def in_background(work: Callable[[], None]) -> threading.Thread:
    def guarded() -> None:
        try:
            work()
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def make_directory(path: Path, group: int) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    os.chown(path, 0, group)
    path.chmod(0o2770)
    return path


class Container:
    def __init__(self, pod: "Pod", spec: Any) -> None:
        self.pod, self.spec = pod, spec
        name = "exporter" if "exporter" in spec["image"] else spec["image"].rpartition(":")[2]
        self.root = pod.kubelet.images / name
        self.image = json.loads(Path(f"{self.root}.json").read_text())["OCIv1"]["config"]
        self.log = pod.kubelet.plane.work / f"logs/{pod.namespace}.{pod.name}.{pod.network}.{spec['name']}"
        self.environment = {
            "PATH": "/usr/local/bin:/usr/bin:/bin",
            "KUBERNETES_SERVICE_HOST": ADDRESS,
            "KUBERNETES_SERVICE_PORT": str(PORT),
            **{variable["name"]: pod.value(variable) for variable in spec.get("env", [])},
        }
        security = pod.spec["securityContext"]
        user = security.get("runAsUser") or self.image["User"].partition(":")[0]
        self.as_user = ["/usr/bin/setpriv", f"--reuid={user}", f"--regid={security.get('runAsGroup', user)}"]
        self.as_user += [f"--groups={security['fsGroup']}", "--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"]
        self.process: subprocess.Popen[bytes] | None = None
        self.pid, self.starts, self.is_ready = 0, 0, False

    def start(self) -> "subprocess.Popen[bytes]":
        words = self.spec.get("command", self.image["Entrypoint"]) + self.spec.get("args", [])
        words = [re.sub(r"\$\((\w+)\)", lambda name: self.environment[name[1]], word) for word in words]
        mounts = ["--ro-bind", str(self.root), "/", "--proc", "/proc", "--dev", "/dev"]
        # A mount point must exist, and the chart tells by /etc what is turned on.
        mounts += ["--tmpfs", "/etc", "--tmpfs", "/run"]
        for name in ("passwd", "group", "ssl", "alternatives", "ld.so.cache"):
            mounts += ["--ro-bind-try", f"{self.root}/etc/{name}", f"/etc/{name}"]
        mounts += ["--ro-bind", str(self.pod.kubelet.hosts), "/etc/hosts"]
        for mount in self.spec.get("volumeMounts", []):
            source, is_writable = self.pod.volumes[mount["name"]]
            target = re.sub("^/var/run/", "/run/", mount["mountPath"])
            if not target.startswith(("/etc/", "/run/")):
                (self.root / target[1:]).mkdir(exist_ok=True)
            mounts += ["--dir", target, "--bind" if is_writable else "--ro-bind", str(source), target]
        mounts += ["--remount-ro", "/etc", "--remount-ro", "/run", "--chdir", self.image.get("WorkingDir", "/")]
        reader, writer = os.pipe()
        command = [
            "/usr/bin/nsenter",
            f"--net=/run/netns/{self.pod.network}",
            "/usr/bin/bwrap",
            *mounts,
            "--unshare-pid",
        ]
        command += ["--as-pid-1", "--info-fd", str(writer), *self.as_user, *words]
        with self.log.open("a") as log:
            self.log.chmod(0o666)
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, pass_fds=[writer]
            )
        os.close(writer)
        with open(reader) as told:
            self.pid = json.load(told)["child-pid"]
        self.process = process
        self.starts += 1
        return process

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def execute(self, command: list[str], seconds: float) -> tuple[bool, str]:
        # Until the container has its own root, a command would run in this machine's.
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            if self.is_running() and Path(f"/proc/{self.pid}/root").samefile(self.root):
                enter = ["/usr/bin/nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--root", "--wd"]
                done = subprocess.run(
                    enter + self.as_user + command,
                    input="",
                    env=self.environment,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    text=True,
                    timeout=seconds,
                    check=False,
                )
                return done.returncode == 0, done.stdout.strip()
        return False, "no answer"

    def passes(self, probe: str) -> bool:
        spec = self.spec.get(probe)
        return spec is None or self.execute(spec["exec"]["command"], spec["timeoutSeconds"])[0]

    def keep_running(self) -> None:
        while not self.pod.is_ending.is_set():
            self.start()
            has_started = False
            while self.is_running():
                has_started = has_started or self.passes("startupProbe")
                self.is_ready = has_started and self.passes("readinessProbe")
                if self.pod.is_ending.wait(self.spec.get("readinessProbe", {}).get("periodSeconds", 3)):
                    return self.stop()
            self.is_ready = False
            self.pod.is_ending.wait(2)
        return None

    def stop(self) -> None:
        assert self.process is not None
        end = time.monotonic() + self.pod.grace
        if hook := self.spec.get("lifecycle", {}).get("preStop"):
            self.execute(hook["exec"]["command"], self.pod.grace)
        self.send(signal.SIGTERM)
        try:
            self.process.wait(max(end - time.monotonic(), 2))
        except subprocess.TimeoutExpired:
            self.send(signal.SIGKILL)
            self.process.wait()
        self.is_ready = False

    def send(self, number: int) -> None:
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)


class Pod:
    def __init__(self, kubelet: "Kubelet", pod: Any, number: int) -> None:
        self.kubelet, self.call, self.spec = kubelet, kubelet.plane.call, pod["spec"]
        self.name, self.namespace, self.uid = (pod["metadata"][key] for key in ("name", "namespace", "uid"))
        self.api = f"/api/v1/namespaces/{self.namespace}"
        self.network, self.address = f"pod{number}", f"10.77.{1 + number // 250}.{1 + number % 250}"
        self.volumes: dict[str, tuple[Path, bool]] = {}
        self.containers: dict[str, Container] = {}
        # They start before the containers. Unlike those of a real kubelet, they stop together with them.
        self.sidecars: dict[str, Container] = {}
        self.is_ending, self.grace = threading.Event(), 0
        self.reported: Any = None

    def value(self, variable: Any) -> str:
        source = variable.get("valueFrom", {})
        if key := source.get("secretKeyRef"):
            return self.read("secrets", key["name"])[key["key"]].decode()
        if field := source.get("fieldRef"):
            fields = {"metadata.name": self.name, "metadata.namespace": self.namespace, "status.podIP": self.address}
            return str(fields[field["fieldPath"]])
        return str(variable["value"])

    def read(self, kind: str, name: str) -> dict[str, bytes]:
        data = self.kubelet.objects[kind, self.namespace, name]
        return {key: base64.b64decode(text) if kind == "secrets" else text.encode() for key, text in data.items()}

    def mount(self, volume: Any) -> None:
        """Raises KeyError while a source is missing."""
        group, directory = (
            self.spec["securityContext"]["fsGroup"],
            self.kubelet.plane.work / self.network / volume["name"],
        )
        is_new = volume["name"] not in self.volumes
        files: dict[str, bytes] = {}
        if is_new and (claim := volume.get("persistentVolumeClaim")):
            name = self.call("GET", f"{self.api}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            directory = self.kubelet.plane.work / "volumes" / name
        for source in volume.get("projected", {}).get("sources", [volume]):
            if "configMap" in source:
                files |= self.read("configmaps", source["configMap"]["name"])
            elif "secret" in source:
                name, is_optional = source["secret"]["secretName"], source["secret"].get("optional")
                if not is_optional or ("secrets", self.namespace, name) in self.kubelet.objects:
                    files |= self.read("secrets", name)
            elif is_new and "serviceAccountToken" in source:
                bound = {"spec": {"boundObjectRef": {"kind": "Pod", "name": self.name, "uid": self.uid}}}
                answer = self.call("POST", f"{self.api}/serviceaccounts/{self.spec['serviceAccountName']}/token", bound)
                files["token"] = (answer or {})["status"]["token"].encode()
        if is_new:
            self.volumes[volume["name"]] = make_directory(directory, group), not files
        kind = volume.get("configMap") or volume.get("secret") or {}
        for name, content in files.items():
            if not (directory / name).exists() or (directory / name).read_bytes() != content:
                (directory / ".new").write_bytes(content)
                (directory / ".new").chmod(kind.get("defaultMode", 0o644))
                (directory / ".new").rename(directory / name)
        for path in directory.iterdir() if kind else []:
            if path.name not in files:
                path.unlink()

    def mount_all(self) -> bool:
        try:
            for volume in self.spec["volumes"]:
                self.mount(volume)
        except KeyError:
            return False
        return True

    def report(self) -> None:
        statuses = [
            {"name": name, "ready": it.is_ready, "restartCount": max(it.starts - 1, 0), "image": "", "imageID": ""}
            for name, it in self.containers.items()
        ]
        if statuses != self.reported:
            is_ready = bool(statuses) and all(status["ready"] for status in statuses)
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            status = {
                "phase": "Running" if statuses else "Pending",
                "podIP": self.address,
                "podIPs": [{"ip": self.address}],
                "containerStatuses": statuses,
                "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
            }
            self.call("PATCH", f"{self.api}/pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})
            self.reported = statuses

    def live(self) -> None:
        while not self.mount_all() and not self.is_ending.wait(1):
            pass
        net = self.network
        outside = (
            f"netns add {net}\nlink add {net} type veth peer name eth0 netns {net}\nlink set {net} master pods up\n"
        )
        run("ip", "-batch", "-", given=outside)
        inside = f"link set lo up\naddr add {self.address}/16 dev eth0\nlink set eth0 up\n"
        run("ip", "-netns", net, "-batch", "-", given=inside)
        self.report()
        sidecars = []
        for spec in self.spec.get("initContainers", []):
            if spec.get("restartPolicy") == "Always":
                self.sidecars[spec["name"]] = sidecar = Container(self, spec)
                sidecars.append(in_background(sidecar.keep_running))
                while not sidecar.is_ready and not self.is_ending.wait(0.2):
                    pass
                continue
            while not self.is_ending.is_set() and Container(self, spec).start().wait():
                self.is_ending.wait(5)
                self.mount_all()
        self.containers = {spec["name"]: Container(self, spec) for spec in self.spec["containers"]}
        threads = [in_background(container.keep_running) for container in self.containers.values()] + sidecars
        while any(thread.is_alive() for thread in threads):
            self.mount_all()
            self.report()
            time.sleep(1)
        run("ip", "-batch", "-", given=f"link delete {net}\nnetns delete {net}\n")
        self.call(
            "DELETE", f"{self.api}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        )


class Kubelet:
    def __init__(self, plane: Plane, images: Path) -> None:
        self.plane, self.images, self.hosts = plane, images, plane.work / "hosts"
        self.pods: dict[str, Pod] = {}
        self.objects: dict[tuple[str, str, str], dict[str, str]] = {}
        # The ready addresses of each Service, by namespace and name.
        self.services: dict[tuple[str, str], list[str]] = {}
        self.numbers = itertools.count()
        run("mount", "-t", "tmpfs", "none", "/run")
        self.hosts.write_text("\n" * HOSTS_BYTES)
        in_background(self.watch)

    def pod(self, namespace: str, name: str) -> Pod:
        """The newest pod of this name."""
        found = [pod for pod in list(self.pods.values()) if (pod.namespace, pod.name) == (namespace, name)]
        if not found or not found[-1].containers:
            raise RuntimeError(f"{name} has not started")
        return found[-1]

    def watch(self) -> None:
        for turn in itertools.count():
            pods = [pod for pod in self.plane.items("/api/v1/pods") if "nodeName" in pod["spec"]]
            if turn % 4 == 0 or any(pod["metadata"]["uid"] not in self.pods for pod in pods):
                self.objects = {
                    (kind, it["metadata"]["namespace"], it["metadata"]["name"]): it.get("data", {})
                    for kind in ("configmaps", "secrets")
                    for it in self.plane.items(f"/api/v1/{kind}?labelSelector=owner!%3Dhelm")
                }
            if turn % 2 == 0:
                self.provide_volumes()
            self.publish_names()
            for pod in pods:
                about = pod["metadata"]
                if about["uid"] not in self.pods:
                    self.pods[about["uid"]] = Pod(self, pod, next(self.numbers))
                    in_background(self.pods[about["uid"]].live)
                if "deletionTimestamp" in about:
                    self.pods[about["uid"]].grace = about["deletionGracePeriodSeconds"]
                    self.pods[about["uid"]].is_ending.set()
            time.sleep(1)

    def provide_volumes(self) -> None:
        """Like network disks, they follow their pod to any machine."""
        for claim in self.plane.items("/api/v1/persistentvolumeclaims"):
            if "volumeName" not in claim["spec"]:
                about = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
                spec = {"claimRef": about, "hostPath": {"path": "/unused"}, "accessModes": claim["spec"]["accessModes"]}
                spec["capacity"] = claim["spec"]["resources"]["requests"]
                self.plane.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": about["uid"]}, "spec": spec})

    def publish_names(self) -> None:
        lines, services = ["127.0.0.1 localhost"], {}
        for part in self.plane.items("/apis/discovery.k8s.io/v1/endpointslices"):
            namespace, service = part["metadata"]["namespace"], part["metadata"]["labels"]["kubernetes.io/service-name"]
            ready = [it for it in part["endpoints"] or [] if it["conditions"]["ready"]]
            # Like kube-proxy, a Service falls back on pods that are being deleted.
            serving = ready or [it for it in part["endpoints"] or [] if it["conditions"]["serving"]]
            services[namespace, service] = [it["addresses"][0] for it in serving]
            lines += [f"{it} {service}.{namespace}.svc {service}" for it in services[namespace, service][-1:]]
            for it in filter(lambda it: "hostname" in it, ready):
                name = f"{it['hostname']}.{service}"
                lines.append(f"{it['addresses'][0]} {name}.{namespace}.svc.cluster.local {name}.{namespace}.svc {name}")
        self.services = services
        # The pods have this very file mounted, and must never find it empty.
        with self.hosts.open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(HOSTS_BYTES, "\n"))
