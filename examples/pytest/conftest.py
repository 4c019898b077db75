"""A pytest fixture that gives each test a redis-raft cluster of its own. Copy this file beside your tests.

It needs redis-raft-sandbox in PATH: see docs/sandbox.md.
"""

import re
import subprocess
from collections.abc import Iterator

import pytest


class Sandbox:
    """Three nodes behind one port. The port is a free one, so tests may run in parallel."""

    def __init__(self) -> None:
        self.port = 0
        found = re.search(r"redis://127\.0\.0\.1:(\d+)", self.run("start"))
        assert found, "the sandbox has printed no address"
        self.url = found[0]
        self.port = int(found[1])

    def run(self, *words: str) -> str:
        """Runs a command such as "kill-leader" to its end, and returns what it has printed."""
        command = ["redis-raft-sandbox", "--port", str(self.port), *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    started = Sandbox()
    yield started
    started.run("stop")
