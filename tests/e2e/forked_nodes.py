"""Starts nodes by forking them from a `fork_server`, which saves three quarters of the CPU time of a cluster's start.

It also keeps the start of an interpreter out of a test's deadlines. Each node name has its own server: replicas with the
same hash seed would hide a state machine that depends on the order of a set.
"""

import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

from raftkv.support.polling import poll
from raftkv_cli.config.options import PREFIX
from raftkv_cli.devcluster.processes import STOP_WITH_PARENT, NodeProcess, Nodes, NodeSpec

_PROGRAM = [sys.executable, "-m", "raftkv_cli"]
_POLL_SECONDS = 0.005


class ForkServer:
    """A running `fork_server`. Any thread may use it. `options` are for `subprocess.Popen`."""

    def __init__(self, *program: Path, python: str = sys.executable, **options) -> None:
        command = [python, "-P", Path(__file__).with_name("fork_server.py"), *program]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True, **options
        )
        self._lock, self._numbers = threading.Lock(), itertools.count()

    def ask(self, **request: object) -> int | None:
        """Send a request, and return the result."""
        with self._lock:
            number = next(self._numbers)
            self._process.stdin.write(json.dumps({"number": number, **request}).encode() + b"\n")
            self._process.stdin.flush()
            for answered, result in map(json.loads, self._process.stdout):
                if answered == number:  # a test that timed out may have left a reply behind
                    return result
        raise ChildProcessError(f"the fork server exited with {self._process.wait()}")

    def stop(self) -> None:
        """End the server. Any nodes that remain shut down."""
        with self._process:
            self._process.kill()


class Child:
    """The part of `subprocess.Popen` that `NodeProcess` uses, for a child of a fork server."""

    stdout = None

    def __init__(self, server: ForkServer, arguments: list[str], output: Path) -> None:
        self._server, self._arguments = server, arguments
        self._lock, self._code = threading.RLock(), None
        environment = {name: value for name, value in os.environ.items() if not name.startswith(PREFIX)}
        self.pid = server.ask(
            arguments=arguments, output=str(output), directory=str(Path.cwd()), environment=environment
        )

    def poll(self) -> int | None:
        with self._lock:
            if self._code is None:
                self._code = self._server.ask(poll=self.pid)
            return self._code

    def wait(self, timeout_s: float) -> int:
        if not poll(lambda: self.poll() is not None, timeout_s, _POLL_SECONDS):
            raise subprocess.TimeoutExpired(self._arguments, timeout_s)
        return self._code

    def send_signal(self, number: int) -> None:
        with self._lock:
            if self._code is None:
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class _ForkedNode(NodeProcess):
    def __init__(self, spec: NodeSpec, child: Child) -> None:
        self.spec, self._process = spec, child


_servers: dict[str, ForkServer] = {}


def start_node(nodes: Nodes, name: str) -> NodeProcess:
    """Do what `nodes.start(name)` does, with a fork if the node is an ordinary `raftkv node` and the system can fork."""
    spec, output = nodes.spec(name), nodes.log_path(name)
    command = spec.command(nodes.specs)
    if not hasattr(os, "fork") or command[: len(_PROGRAM)] != _PROGRAM:
        return nodes.start(name)
    for missing in {one.name for one in nodes.specs} - _servers.keys():  # all at once, so that they load in parallel
        _servers[missing] = ForkServer()
    spec.allow_creation(nodes.specs)
    output.parent.mkdir(parents=True, exist_ok=True)
    output.touch()
    arguments = [*map(str, command[len(_PROGRAM) :]), STOP_WITH_PARENT]
    nodes.running[name] = _ForkedNode(spec, Child(_servers[name], arguments, output))
    return nodes.running[name]


def stop_servers() -> None:
    """End all fork servers of this process."""
    while _servers:
        _servers.popitem()[1].stop()
