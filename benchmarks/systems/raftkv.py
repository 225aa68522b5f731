"""raftkv: three `raftkv node` processes with everything at its default.

It knows the product by its command line and its client port only, as a user does.
"""

from __future__ import annotations

import json
import os
import re
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar

import raftkv
from raftkv_bench.interpreter import named, optimizations
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask, encode
from raftkv_bench.systems.servers import HOST, Node, ReplicatedServers, first_line

NOT_FROM_HERE = {"PYTHONSAFEPATH": "1"}
"""Else Python takes a package from the current directory first, which is often a checkout of raftkv."""
TELL = """
import platform, sysconfig, raftkv
print(raftkv.__version__, platform.python_version(), sysconfig.get_config_var("CONFIG_ARGS") or "")
"""
"""Has an interpreter print the version of raftkv, its own, and what it was configured with."""


class Raftkv(ReplicatedServers):
    """Three nodes."""

    name = "raftkv"
    settings = "3 nodes, defaults: a majority has fsynced a write, reads are linearizable"
    python: ClassVar[str] = sys.executable
    """The interpreter that has it installed."""
    options: ClassVar[tuple[str, ...]] = ()
    """More options of `raftkv node`."""

    @classmethod
    def version(cls) -> str:
        """The version of the package."""
        return raftkv.__version__

    def command(self, node: Node) -> list[str]:
        """`raftkv node`, which ends with its input."""
        members = ",".join(f"{one.name}={HOST}:{one.peer_port}" for one in self.nodes)
        return [
            self.python, "-m", "raftkv_cli", "node", "--name", node.name, "--data-dir", str(node.directory),
            "--client", f"{HOST}:{node.client_port}", "--peer", f"{HOST}:{node.peer_port}", "--cluster", members,
            "--stop-at-end-of-input", *self.options,
        ]  # fmt: skip

    def environment(self) -> dict[str, str]:
        """The nodes run the very raftkv that this process has imported."""
        places = [str(Path(raftkv.__file__).parents[1]), *filter(None, [os.environ.get("PYTHONPATH")])]
        return super().environment() | NOT_FROM_HERE | {"PYTHONPATH": os.pathsep.join(places)}

    def status(self, node: Node) -> dict[str, object] | None:
        """What `node` answers to RAFTKV.STATUS, None if it does not, or refuses: it may have too many clients."""
        answer = ask(node.client_port, b"RAFTKV.STATUS")
        return None if answer is None or answer.startswith(b"-") else json.loads(answer)

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The node that leads, once it takes writes."""

        def probe() -> Node | None:
            for node in self.nodes:
                status = None if node == but_not else self.status(node)
                if status is not None and isinstance(status["leader"], str):
                    leader = self.node(status["leader"])
                    if leader != but_not and ask(leader.client_port, b"SET", b"probe", b"1") == b"+OK":
                        return leader
            return None

        return self.wait_for("a leader that takes writes", probe)

    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` serves, and has applied what the others had when this was called."""
        goal = max(self.applied(one) for one in self.nodes if one != node)
        self.wait_for(f"{node.name} to catch up", lambda: self.applied(node) >= goal)

    def replace(self, node: Node) -> None:
        """Put `node`, which comes back with an empty directory, in its old place, as `raftkv member replace` does."""

        def asked() -> bool:
            leader = self.wait_for_leader()
            configuration = str((self.status(leader) or {}).get("configuration"))
            answer = ask(leader.client_port, b"RAFTKV.CHANGE", configuration.encode(), b"replace", node.name.encode())
            return answer is not None and answer.startswith(b":")

        self.wait_for(f"{node.name} to be admitted", asked)

    def applied(self, node: Node) -> int:
        """The newest entry that `node` has applied; 0 while it does not serve."""
        status = self.status(node)
        rows = status["nodes"] if status is not None else None
        own = next((row for row in rows if row["name"] == node.name), None) if isinstance(rows, list) else None
        return int(own["applied"]) if own is not None and own["role"] in ("leader", "follower") else 0

    def answered(self, node: Node) -> int:
        """How many requests `node` has answered since its start."""
        found = re.search(rb"total_commands_processed:(\d+)", ask(node.client_port, b"INFO", b"stats") or b"")
        if found is None:
            raise BenchmarkFailed(f"{node.name} does not tell how many requests it has answered")
        return int(found[1])

    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """SET on a connection to `node`."""
        request = encode(b"SET", b"written", b"x" * 100)
        connection: socket.socket | None = None

        def write() -> None:
            nonlocal connection
            if connection is None:
                connection = socket.create_connection((HOST, node.client_port), timeout=timeout_s)
            try:
                connection.sendall(request)
                answer = connection.recv(4096)
                if answer != b"+OK\r\n":
                    raise ConnectionError(f"SET was answered {answer!r}")
            except OSError:
                connection.close()
                connection = None
                raise

        return write


class ImpatientRaftkv(Raftkv):
    """What is gained by a shorter election timeout."""

    name = "raftkv, timeout 300 ms"
    settings = "as raftkv, with that election timeout"
    options = ("--election-timeout-ms", "300")


def installed_for(interpreter: str) -> type[Raftkv]:
    """The raftkv that another Python interpreter has, as a system of its own."""

    class Other(Raftkv):
        name = "the other"
        settings = f"raftkv of {interpreter}"
        python = interpreter

        @classmethod
        def version(cls) -> str:
            """What that one tells, and which Python it is."""
            version, _, about = first_line(interpreter, "-PE", "-c", TELL).partition(" ")
            python_version, _, arguments = about.partition(" ")
            return f"{version} on {named(python_version, optimizations(arguments))}"

        def environment(self) -> dict[str, str]:
            """The nodes run the raftkv that this interpreter has installed."""
            inherited = ReplicatedServers.environment(self) | NOT_FROM_HERE
            return {
                name: value for name, value in inherited.items() if name != "PYTHONPATH"
            }  # that may lead to this raftkv

    return Other
