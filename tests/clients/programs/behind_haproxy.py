"""Starts HAProxy before the nodes, and then the program in the arguments, which knows only HAProxy's address."""

import os
import socket
import subprocess
import sys

listener = socket.create_server(("127.0.0.1", 0))
nodes = {f"NODE{number}": address for number, address in enumerate(os.environ["NODES"].split(","), 1)}
environment = {**nodes, "FRONT": f"fd@{listener.fileno()}"}
subprocess.Popen(["/usr/sbin/haproxy", "-db", "-n", "100", "-f", "haproxy.cfg"], env=environment, pass_fds=[listener.fileno()])
os.environ["NODES"] = "{}:{}".format(*listener.getsockname())
os.execvp(sys.argv[1], sys.argv[1:])
