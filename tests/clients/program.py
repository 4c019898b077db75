"""A client program: what it needs, and how it is started.

A program gets NODES and SENTINELS (`host:port,..`), PERIOD_MS and TIMEOUT_MS in its environment, and its rows (`name/mode`)
as its last arguments. For each row it repeats, for n = 1, 2, ..: one operation whose effect is `RPUSH {<row>} n`, the line
`ok <row> <n>` or `error <row> <text>`, and a pause of PERIOD_MS. It is ended together with its process group.
"""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

SOURCES = Path(__file__).resolve().parent / "programs"
TARGET = SOURCES.parents[2] / "target" / "clients"


@dataclass
class Program:
    name: str
    command: list
    # The modes that run in each setup.
    modes: dict
    pip: list = field(default_factory=list)
    npm: list = field(default_factory=list)
    apt: list = field(default_factory=list)
    # A command that builds the program.
    build: list = field(default_factory=list)
    least_node_version: int = 18
    # Whether it is part of `--short`.
    short: bool = False
    # Faults of the library itself, each named in docs/clients.md: patterns of `setup/mode/scenario/fault`.
    known: list = field(default_factory=list)

    @property
    def directory(self):
        return TARGET / self.name

    def missing_packages(self):
        """The Debian packages that must be installed first."""
        missing = [package for package in self.apt if not is_installed(package)]
        return missing + (["nodejs", "npm"] if self.npm and not shutil.which("npm") else [])

    def can_run(self):
        if not self.npm:
            return True
        version = subprocess.check_output(["node", "--version"], text=True)
        return int(version[1:].split(".")[0]) >= self.least_node_version

    def install(self):
        stamp, wanted = self.directory / "installed", " ".join(self.pip + self.npm)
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
            stamp.write_text(wanted)
        if self.build:
            subprocess.check_call(self.build, cwd=SOURCES)

    def start(self, rows, environment, log):
        paths = {"PYTHONPATH": str(self.directory), "NODE_PATH": str(self.directory / "node_modules")}
        return subprocess.Popen(
            [*self.command, *rows],
            cwd=SOURCES,
            env={**os.environ, **paths, **environment},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            errors="replace",
            process_group=0,
        )


def is_installed(package):
    status = subprocess.run(["dpkg-query", "--show", "--showformat=${db:Status-Status}", package], capture_output=True)
    return status.stdout == b"installed"
