"""The suites: how each is fetched, and how a unit of it is run. A unit is one file of tests, and gets fresh servers.

The units are the files that talk to one server at port 6379. The others need a Redis Cluster, Sentinels, certificates or a
cloud service, or test the library against mocks.
"""

import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from xml.etree import ElementTree

TARGET = Path(__file__).resolve().parents[2] / "target" / "client-suites"
PORT = 6379
UNIT_TIMEOUT_S = 900


def run_tests(command, directory, environment, log):
    """The suites read other servers' addresses from the environment, so they get little of ours."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(log.parent), **environment}
    with open(log, "w") as output:
        limited = ["timeout", "--signal=KILL", str(UNIT_TIMEOUT_S), *command]
        subprocess.run(limited, cwd=directory, env=environment, stdout=output, stderr=output, check=False)


class RedisPy:
    name, version = "redis-py", "8.2.1"
    # What scripts/lib/languages.sh must find first, beside Python.
    languages = ()
    tools = ("pytest==9.2.0", "pytest-asyncio==1.5.0", "pytest-timeout==2.4.0", "numpy==2.6.0", "xxhash==4.1.0")
    synchronous = "cache commands encoding function hash lock monitor multiprocessing pipeline pubsub scripting vsets"
    asynchronous = "commands lock pipeline pubsub scripting"
    units = (*synchronous.split(), *(f"async-{unit}" for unit in asynchronous.split()))
    # By the name that the module has in MODULE LIST.
    units_of_modules = (("bf", "bloom"), ("timeseries", "timeseries"), ("ReJSON", "json"), ("search", "search"))
    home = TARGET / f"{name}-{version}"
    source = home / f"redis-{version}"

    def install(self):
        stamp, wanted = self.home / "installed", " ".join([*self.tools, sys.implementation.cache_tag])
        if stamp.exists() and stamp.read_text() == wanted:
            return
        print(f"installing the tests of {self.name} {self.version}", flush=True)
        shutil.rmtree(self.home, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
        source = ["--no-deps", "--no-binary=redis", f"redis=={self.version}"]
        subprocess.check_call([*pip, "download", "--dest", self.home, *source])
        with tarfile.open(f"{self.source}.tar.gz") as archive:
            archive.extractall(self.home)
        tools = ["--root-user-action=ignore", "--target", self.home / "tools", *self.tools]
        subprocess.check_call([*pip, "install", *tools])
        stamp.write_text(wanted)

    def run(self, unit, directory, _server_version):
        """Returns whether each test that was not skipped has passed."""
        file = "tests/" + f"test_{unit}.py".replace("test_async-", "test_asyncio/test_")
        report, url = directory / "report.xml", f"redis://localhost:{PORT}/0"
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", f"--junit-xml={report}"]
        command += [f"--redis-url={url}", f"--redis-mod-url={url}", "-m", "not onlycluster and not replica and not ssl"]
        command += ["--timeout=120", file]
        run_tests(command, self.source, {"PYTHONPATH": str(self.home / "tools")}, directory / "tests.log")
        results = {}
        for case in ElementTree.parse(report).iter("testcase") if report.exists() else []:
            if case.get("classname") is None:
                sys.exit(f"pytest has aborted: see {directory / 'tests.log'}")
            if case.find("skipped") is None:
                classes = case.get("classname").split(".")[file.count("/") + 1 :]
                test = "::".join([*classes, case.get("name")])
                results[test] = results.get(test, True) and case.find("failure") is None and case.find("error") is None
        return results


class GoRedis:
    name, version = "go-redis", "9.24.1"
    languages = ("go",)
    files = """acl_commands array_commands autopipeline bitmap_commands command commands csc_e2e hotkeys_commands iterator
        pipeline pool pubsub race redis script_server_sha_integration tx tx_unwatch vectorset_commands_integration"""
    units = tuple(files.split())
    units_of_modules = (
        ("bf", "probabilistic"),
        ("timeseries", "timeseries_commands"),
        ("ReJSON", "json"),
        ("search", "search"),
    )
    program = TARGET / f"{name}-{version}.test"
    # This test of `commands` ends with FUNCTION KILL. Even a plain server answers OK before the function has ended, so the
    # next test could get BUSY.
    runs_last = "Shows function stats"

    def install(self):
        if self.program.exists():
            return
        print(f"building the tests of {self.name} {self.version}", flush=True)
        download = ["go", "mod", "download", "-json", f"github.com/redis/go-redis/v9@v{self.version}"]
        source = json.loads(subprocess.check_output(download, cwd=TARGET))["Dir"]
        subprocess.check_call(["go", "test", "-c", "-vet=off", "-o", self.program], cwd=source)

    def run(self, unit, directory, server_version):
        """Returns whether each test that was not skipped has passed."""
        # The dialer's tests dial other addresses, and no server.
        choice = f"-ginkgo.skip=Dialer connection timeouts|{self.runs_last}"
        results = self.run_chosen(unit, choice, directory, server_version)
        if unit == "commands":
            (directory / "last").mkdir(exist_ok=True)
            results |= self.run_chosen(unit, f"-ginkgo.focus={self.runs_last}", directory / "last", server_version)
        return results

    def run_chosen(self, unit: str, choice: str, directory: Path, server_version: str) -> dict[str, bool]:
        report = directory / "report.json"
        command = [self.program, "-test.run=^TestGinkgoSuite$", "-ginkgo.seed=1", "-ginkgo.no-color"]
        command += [f"-ginkgo.json-report={report}", f"-ginkgo.focus-file=/{unit}_test.go$", choice]
        # With RE_CLUSTER the suite expects one server, and no Sentinels or Redis Cluster beside it.
        run_tests(command, directory, {"RE_CLUSTER": "true", "REDIS_VERSION": server_version}, directory / "tests.log")
        results = {}
        for spec in json.loads(report.read_text())[0]["SpecReports"] if report.exists() else []:
            if spec["LeafNodeType"] == "It" and spec["State"] not in ("skipped", "pending"):
                test = " ".join([*spec["ContainerHierarchyTexts"], spec["LeafNodeText"]])
                results[test] = results.get(test, True) and spec["State"] == "passed"
        return results


SUITES = {suite.name: suite for suite in [RedisPy(), GoRedis()]}
