"""A plain client of a release's Service, which appends ten numbers a second to a list and notes what was answered."""

import itertools
import random
import socket
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any

from kubelet import in_background


class Connection:
    def __init__(self, address: str, login: list[str], tls: ssl.SSLContext | None) -> None:
        plain = socket.create_connection((address, 6379), timeout=1)
        plain.settimeout(10)
        self.socket = tls.wrap_socket(plain) if tls else plain
        self.file = self.socket.makefile("rb")
        if login:
            self.call("AUTH", *login)

    def call(self, *words: object) -> Any:
        """Raises RuntimeError for an error that the server has answered, and OSError if the outcome is unknown."""
        parts = "".join(f"${len(str(word).encode())}\r\n{word}\r\n" for word in words)
        self.socket.sendall(f"*{len(words)}\r\n{parts}".encode())
        return self.read()

    def read(self) -> Any:
        line = self.file.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionResetError("the connection was closed")
        kind, rest = line[0], line[1:-2]
        if kind == "-":
            raise RuntimeError(rest)
        if kind == "*":
            return [self.read() for _ in range(int(rest))]
        if kind == "$":
            return None if rest == "-1" else self.file.read(int(rest) + 2)[:-2].decode()
        return int(rest) if kind == ":" else rest


class Writer:
    def __init__(self, addresses: Callable[[], list[str]], login: list[str], tls: ssl.SSLContext | None = None) -> None:
        self.addresses, self.login, self.tls = addresses, login, tls
        self.answered: list[int] = []
        self.unknown: set[int] = set()
        self.errors: list[str] = []
        self.longest_pause = 0.0
        self.numbers, self.is_stopped = itertools.count(), threading.Event()
        self.start()

    def connect(self) -> Connection:
        if not (addresses := self.addresses()):
            raise ConnectionRefusedError("the Service has no ready pod")
        return Connection(random.choice(addresses), self.login, self.tls)

    def start(self) -> None:
        self.is_stopped.clear()
        self.thread = in_background(self.write)

    def stop(self) -> None:
        self.is_stopped.set()
        self.thread.join()

    def write(self) -> None:
        connection, last = None, time.monotonic()
        while not self.is_stopped.wait(0.1):
            number = next(self.numbers)
            try:
                connection = connection or self.connect()
                connection.call("RPUSH", "numbers", number)
            except OSError:
                if connection:
                    self.unknown.add(number)
                connection = None
            except RuntimeError as error:
                self.errors.append(str(error))
                connection = None
            else:
                self.answered.append(number)
                self.longest_pause, last = max(self.longest_pause, time.monotonic() - last), time.monotonic()

    def check(self) -> list[int]:
        """The list has every answered number once and in order, and none that was refused."""
        answered = list(self.answered)
        found = [int(number) for number in self.connect().call("LRANGE", "numbers", 0, -1)]
        assert len(set(found)) == len(found), "a write was made twice"
        found = [number for number in found if number <= answered[-1] and number not in self.unknown]
        assert found == answered, f"lost: {set(answered) - set(found)}, refused but made: {set(found) - set(answered)}"
        return found
