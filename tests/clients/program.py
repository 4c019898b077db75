"""A client program: what it needs, and how it is started.

A program gets NODES and SENTINELS (`host:port,..`), PERIOD_MS, TIMEOUT_MS, SCANNED and PERMITS in its environment, and its rows
(`name/mode`) as its last arguments. For each row it repeats, for n = 1, 2, ..: one operation whose effect is `RPUSH {<row>} n`,
the line `ok <row> <n>` or `error <row> <text>`, and a pause of PERIOD_MS. After an error the row first waits for the file
`$PERMITS/<row>`, and deletes it. The line `exit <row> <text>` reports an error of no operation, such as the end of a worker.
In a mode that ends in `-iterate`, each operation first reads the set `scanned` with the library's own iterator. It pauses for two
periods in the middle, so that most faults meet a scan, and fails unless it has seen all SCANNED members.
A program is ended together with its process group.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

SOURCES = Path(__file__).resolve().parent / "programs"
TARGET = SOURCES.parents[2] / "target" / "clients"
# Short runs are over before the optimizing compiler has paid off.
SMALL_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
# The two that are off complain about the libraries' own files.
JAVAC_LINTS = ["-Xlint:all,-path,-classfile", "-Werror"]
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
MAVEN = ["mvn", "--quiet", "--batch-mode", COPY_DEPENDENCIES, "-DoutputDirectory=."]
POM = """<project>
  <modelVersion>4.0.0</modelVersion><groupId>clients</groupId><artifactId>program</artifactId><version>1</version>
  <dependencies>{}</dependencies>
</project>
"""
DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"


@dataclass
class Program:
    name: str
    command: list
    # The modes that run in each setup. By default, `gateway` runs those modes of `proxy` whose names begin with
    # `plain`.
    modes: dict
    pip: list = field(default_factory=list)
    npm: list = field(default_factory=list)
    apt: list = field(default_factory=list)
    # Words like `group:artifact:version`. The first word of the command is then a class of programs/java/.
    maven: str = ""
    # A command that builds the program.
    build: list = field(default_factory=list)
    # Whether it is part of `--short`.
    short: bool = False
    # Whether a group must give up an idle slot last: the library then closes its connections, also under a command.
    needs_idle_last_slot: bool = False
    # Patterns of the requests whose replies the control loses, if those are not the row's `RPUSH`. KEY is the row's key.
    fragile: list = field(default_factory=list)
    # The pattern of a request at which a crash makes the library hang. The program has a setting against that, unless
    # UNTUNED is in its environment.
    hangs_at: str = ""

    # Where the programs are, where their packages go, and the classes that those in Java share.
    sources, target, shared_classes = SOURCES, TARGET, ("Rows",)

    @property
    def directory(self):
        return self.target / self.name

    def modes_in(self, setup):
        if setup == "gateway":
            return self.modes.get(setup, [mode for mode in self.modes.get("proxy", []) if mode.startswith("plain")])
        return self.modes.get("default" if setup in ("groups", "stock") else setup)

    def requests(self, mode, key_pattern):
        push = r"RPUSH\r\n\$\d+\r\nKEY\r\n" + (".*EXEC" if mode.endswith("-multi") else "")
        return [pattern.replace("KEY", key_pattern) for pattern in self.fragile or [push]]

    def missing_packages(self):
        """The Debian packages that must be installed first."""
        return [package for package in self.apt if not is_installed(package)]

    def languages(self):
        """What scripts/lib/languages.sh must find first, beside Python."""
        needs = {"go": self.build[:1] == ["go"], "java": self.maven, "node": self.npm}
        return [language for language, is_needed in needs.items() if is_needed]

    def install(self):
        stamp, wanted = self.directory / "installed", " ".join(self.pip + self.npm) or self.maven
        if self.pip:
            wanted += f" for {sys.implementation.cache_tag}"
        if wanted and not (stamp.exists() and stamp.read_text() == wanted):
            print(f"installing {wanted}", flush=True)
            shutil.rmtree(self.directory, ignore_errors=True)
            self.directory.mkdir(parents=True)
            if self.pip:
                pip = [sys.executable, "-m", "pip", "install", "--quiet", "--root-user-action=ignore"]
                subprocess.check_call([*pip, "--disable-pip-version-check", "--target", self.directory, *self.pip])
            if self.npm:
                npm = ["npm", "install", "--loglevel=error", "--no-audit", "--no-fund", "--ignore-scripts"]
                subprocess.check_call([*npm, "--prefix", self.directory, *self.npm], stdout=subprocess.DEVNULL)
            if self.maven:
                dependencies = "".join(DEPENDENCY.format(*artifact.split(":")) for artifact in self.maven.split())
                (self.directory / "pom.xml").write_text(POM.format(dependencies))
                subprocess.check_call(MAVEN, cwd=self.directory, env={"MAVEN_OPTS": " ".join(SMALL_JVM), **os.environ})
            stamp.write_text(wanted)
        if self.maven:
            javac = ["javac", *(f"-J{option}" for option in SMALL_JVM), *JAVAC_LINTS, "-proc:none", "-d", self.directory]
            javac += ["--release", os.environ["JAVA_RELEASE"]]
            files = [f"{name}.java" for name in (*self.shared_classes, self.command[0])]
            subprocess.check_call([*javac, "-cp", self.directory / "*", *files], cwd=self.sources / "java")
        if self.build:
            subprocess.check_call(self.build, cwd=self.sources)

    def start(self, rows, environment, log, **streams):
        paths = {"PYTHONPATH": str(self.directory), "NODE_PATH": str(self.directory / "node_modules")}
        java = ["java", *SMALL_JVM, "-cp", f"{self.directory}:{self.directory}/*"] if self.maven else []
        return subprocess.Popen(
            [*java, *self.command, *rows],
            cwd=self.sources,
            env={**os.environ, **paths, **environment},
            **{"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, **streams},
            stderr=log,
            text=True,
            errors="replace",
            process_group=0,
        )


def is_installed(package):
    query = ["dpkg-query", "--show", "--showformat=${db:Status-Status}", package]
    return subprocess.run(query, capture_output=True, check=False).stdout == b"installed"
