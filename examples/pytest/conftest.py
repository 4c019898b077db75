"""A pytest fixture that gives each test a redis-raft cluster of its own. Copy this file beside your tests.

It needs redis-raft-sandbox in PATH: see docs/sandbox.md.
"""

import subprocess
from collections.abc import Iterator

import pytest

# Starts a sandbox, prints its port, and stops it at a line or at the end of the input. The input also ends when pytest
# is killed, in which case no fixture is torn down.
KEEPER = """
greeting=$(redis-raft-sandbox --port 0 start) || exit
port=${greeting#*redis://127.0.0.1:}
port=${port%%[!0-9]*}
trap '' PIPE
echo "$port"
read -r _
redis-raft-sandbox --port "$port" stop >/dev/null
"""


class Sandbox:
    """Three nodes behind one port. The port is a free one, so tests may run in parallel."""

    def __init__(self) -> None:
        # In a session of its own, the keeper outlives a signal to pytest's process group.
        self.keeper = subprocess.Popen(
            ["sh", "-c", KEEPER], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        port = self.keeper.stdout and self.keeper.stdout.readline()
        assert port, "the sandbox has not started: its reason is in the captured stderr"
        self.port = int(port)
        self.url = f"redis://127.0.0.1:{self.port}"

    def close(self) -> None:
        """Stops the servers, and deletes their data."""
        self.keeper.communicate("\n")
        assert self.keeper.returncode == 0, "the sandbox has not stopped"

    def run(self, *words: str) -> str:
        """Runs a command such as "kill-leader" to its end, and returns what it has printed."""
        command = ["redis-raft-sandbox", "--port", str(self.port), *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    started = Sandbox()
    yield started
    started.close()
