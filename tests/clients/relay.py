"""A TCP relay in front of a stock server. It can keep a reply from its client, as a server does that dies after a command."""

import contextlib
import re
import socket
import threading
from dataclasses import dataclass

# The reply of a blocking pop that has found nothing.
NILS = (b"*-1\r\n", b"$-1\r\n", b"_\r\n")


@dataclass
class Loss:
    """The reply to the next request that matches the pattern is lost. Its connection is closed, or stays open and silent."""

    pattern: str
    closes: bool
    has_happened: bool = False


class Relay:
    def __init__(self, host, port, server_port):
        self.server, self.listener = (host, server_port), socket.create_server((host, port))
        self.losses, self.silent, self.lock = [], [], threading.Lock()
        # What each connected client has sent while a loss was pending.
        self.requests = {}
        threading.Thread(target=self.accept, daemon=True).start()

    def lose(self, losses):
        """Only requests that arrive from now on can match."""
        with self.lock:
            self.losses = losses
            for requests in self.requests.values():
                requests.clear()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, client):
        with self.lock:
            requests = self.requests[client] = bytearray()
        with contextlib.suppress(OSError), client, socket.create_connection(self.server) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.pass_replies, args=[server, client, requests], daemon=True).start()
            while request := client.recv(65536):
                with self.lock:
                    if any(not loss.has_happened for loss in self.losses):
                        requests += request
                server.sendall(request)
            server.shutdown(socket.SHUT_RDWR)
        with self.lock:
            del self.requests[client]

    def pass_replies(self, server, client, requests):
        with contextlib.suppress(OSError):
            loss = None
            while (reply := server.recv(65536)) and not (loss := self.loss_of(requests, reply)):
                client.sendall(reply)
            if not loss or loss.closes:
                client.shutdown(socket.SHUT_RDWR)
            else:
                self.silent.append(client)

    def loss_of(self, requests, reply):
        with self.lock:
            if reply in NILS:
                requests.clear()
            for loss in self.losses:
                if not loss.has_happened and re.search(loss.pattern.encode(), requests, re.IGNORECASE | re.DOTALL):
                    loss.has_happened = True
                    requests.clear()
                    return loss
        return None

    def close_silent(self):
        """Closes the connections whose replies were lost."""
        for client in self.silent:
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def stop(self):
        with contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
