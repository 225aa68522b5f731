"""raftkv: three `raftkv node` processes with default settings.

Like a user, this module uses only the command line and the client port.
"""

import importlib.util
import json
import os
import re
import secrets
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import ClassVar

import raftkv
from raftkv.errors import RaftkvError
from raftkv_bench import disk_space
from raftkv_bench.interpreter import named, optimizations
from raftkv_bench.loads.closed_loop import Load, Measured
from raftkv_bench.loads.redis_benchmark import redis_benchmark
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask, encode
from raftkv_bench.systems.servers import HOST, Node, ReplicatedServers, first_line

SAFE_PATH = {"PYTHONSAFEPATH": "1"}
"""Stops Python from importing from the current directory, which is often a raftkv checkout."""
VERSION_SCRIPT = """
import platform, sysconfig, raftkv
print(raftkv.__version__, platform.python_version(), sysconfig.get_config_var("CONFIG_ARGS") or "")
"""
"""Prints an interpreter's raftkv version, Python version and `configure` arguments."""


class Raftkv(ReplicatedServers):
    """A three-node raftkv cluster."""

    name = "raftkv"
    settings = "3 nodes, defaults: writes are fsynced on a majority, reads are linearizable"
    python: ClassVar[str] = sys.executable
    """The interpreter that runs the nodes."""
    options: tuple[str, ...] = ()
    """Additional options for `raftkv node`."""
    peer_proxies: Mapping[str, str] | None = None
    """The address through which the other nodes reach each node, if they do not connect directly."""

    @classmethod
    def version(cls) -> str:
        """Return the package version."""
        return raftkv.__version__

    def command(self, node: Node) -> list[str]:
        """Return a `raftkv node` command that stops when its standard input closes."""
        addresses = self.peer_proxies or {one.name: f"{HOST}:{one.peer_port}" for one in self.nodes}
        members = ",".join(f"{name}={address}" for name, address in addresses.items())
        advertised = ("--advertise-peer", addresses[node.name]) if self.peer_proxies else ()
        return [
            self.python, "-m", "raftkv_cli", "node", "--name", node.name, "--data-dir", str(node.directory),
            "--client", f"{HOST}:{node.client_port}", "--peer", f"{HOST}:{node.peer_port}", "--cluster", members,
            "--stop-at-end-of-input", *advertised, *self.options,
        ]  # fmt: skip

    def environment(self) -> dict[str, str]:
        """Make the nodes import the same raftkv as this process."""
        places = [str(Path(raftkv.__file__).parents[1]), *filter(None, [os.environ.get("PYTHONPATH")])]
        return super().environment() | SAFE_PATH | {"PYTHONPATH": os.pathsep.join(places)}

    def status(self, node: Node) -> dict[str, object] | None:
        """Return the node's RAFTKV.STATUS, or None on no reply or an error, such as too many clients."""
        answer = ask(node.client_port, b"RAFTKV.STATUS")
        return None if answer is None or answer.startswith(b"-") else json.loads(answer)

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the leader once it accepts writes."""

        def probe() -> Node | None:
            for node in self.nodes:
                status = None if node == but_not else self.status(node)
                if status is not None and isinstance(status["leader"], str):
                    leader = self.node(status["leader"])
                    if leader != but_not and ask(leader.client_port, b"SET", b"probe", b"1") == b"+OK":
                        return leader
            return None

        return self.wait_for("a leader that accepts writes", probe)

    def is_out_of_space(self) -> bool:
        """Return whether the disk is full, or a node refuses writes to keep its reserve."""
        if disk_space.free_bytes(self.nodes[0].directory.parent) >= disk_space.LOW_BYTES:
            return False
        rows = [(self.status(node) or {}).get("nodes") for node in self.nodes]
        refuses = any(row.get("disk_full") for listed in rows if isinstance(listed, list) for row in listed)
        return refuses or super().is_out_of_space()

    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` is serving and has applied everything that the others had at the time of the call."""
        goal = max(self.applied(one) for one in self.nodes if one != node)
        self.wait_for(f"{node.name} to catch up", lambda: self.applied(node) >= goal)

    def applied(self, node: Node) -> int:
        """Return the applied index of `node`, or 0 while it is not serving."""
        status = self.status(node)
        rows = status["nodes"] if status is not None else None
        own = next((row for row in rows if row["name"] == node.name), None) if isinstance(rows, list) else None
        return int(own["applied"]) if own is not None and own["role"] in ("leader", "follower") else 0

    def answered(self, node: Node) -> int:
        """Return the number of commands that `node` has processed since it started."""
        found = re.search(rb"total_commands_processed:(\d+)", ask(node.client_port, b"INFO", b"stats") or b"")
        if found is None:
            raise BenchmarkFailed(f"{node.name} does not report total_commands_processed")
        return int(found[1])

    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """Return a function that sends one SET to `node`."""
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
                    raise ConnectionError(f"SET failed with {answer!r}")
            except OSError:
                connection.close()
                connection = None
                raise

        return write


class ShortTimeoutRaftkv(Raftkv):
    """raftkv with a 300 ms election timeout, to show the effect on failover."""

    name = "raftkv, timeout 300 ms"
    settings = "raftkv with a 300 ms election timeout"
    options = ("--election-timeout-ms", "300")


class PythonClientRaftkv(Raftkv):
    """raftkv with writers that use the Python client, which connects to the leader and retries by itself."""

    name = "raftkv, Python client"
    settings = "raftkv with `raftkv.connect`, given all nodes and default settings"

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._clients = ExitStack()

    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """Return a function that sends one SET. The client chooses its own node and timeout."""
        addresses = ",".join(f"{HOST}:{one.client_port}" for one in self.nodes)
        client = self._clients.enter_context(raftkv.connect(f"raftkv://{addresses}"))

        def write() -> None:
            try:
                client.set("written", "x" * 100)
            except RaftkvError as error:
                raise ConnectionError(str(error)) from error

        return write

    def end(self) -> None:
        """Close the clients, and kill the servers."""
        self._clients.close()
        super().end()


class EncryptedRaftkv(Raftkv):
    """raftkv with a cluster secret, which encrypts the traffic between the nodes."""

    name = "raftkv, secret"
    settings = "raftkv with a cluster secret"

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.secret_file = directory / "secret"
        self.secret_file.touch(0o600)
        self.secret_file.write_text(secrets.token_hex(), encoding="ascii")
        self.options = ("--secret-file", str(self.secret_file))


class TlsRaftkv(Raftkv):
    """raftkv with TLS between the nodes and for closed-loop loads. The benchmark's other connections stay plain."""

    name = "raftkv, TLS"
    settings = "raftkv with TLS for clients and mutual TLS between the nodes"
    options = ("--tls-optional",)

    def __init__(self, directory: Path) -> None:
        from raftkv.tls.authority import node_files, write_new_files

        super().__init__(directory)
        self._certificates = directory / "tls"
        write_new_files(self._certificates, node_files([HOST]))

    @classmethod
    def missing(cls) -> str | None:
        """Return how to install the package that creates the certificates, if it is missing."""
        return None if importlib.util.find_spec("cryptography") else "cryptography not found; pip install cryptography"

    def command(self, node: Node) -> list[str]:
        """Return the `raftkv node` command with the TLS files."""
        files = {"--tls-ca": "ca.crt", "--tls-cert": "node.crt", "--tls-key": "node.key"}
        return [*super().command(node), *(f"{option}={self._certificates / name}" for option, name in files.items())]

    def closed_loop(self, load: Load) -> Measured:
        """Run `load` against the leader with redis-benchmark, over TLS."""
        if load.operation == "GET":
            self.fill(load.keys, load.value_bytes)
        return redis_benchmark(self.wait_for_leader().client_port, load, self._certificates / "ca.crt")


def installed_for(interpreter: str) -> type[Raftkv]:
    """Return a system that runs the raftkv installed for another Python interpreter."""

    class Other(Raftkv):
        name = "other version"
        settings = f"raftkv of {interpreter}"
        python = interpreter

        @classmethod
        def version(cls) -> str:
            """Return that interpreter's raftkv version and a description of the interpreter."""
            try:
                version, _, about = first_line(interpreter, "-PE", "-c", VERSION_SCRIPT).partition(" ")
            except BenchmarkFailed as error:
                cause = str(error).removeprefix(f"{interpreter} printed nothing: ")
                raise BenchmarkFailed(f"{interpreter} is not a Python with raftkv installed ({cause})") from error
            python_version, _, arguments = about.partition(" ")
            return f"{version} on {named(python_version, optimizations(arguments))}"

        def environment(self) -> dict[str, str]:
            """Make the nodes import the raftkv installed for that interpreter."""
            inherited = ReplicatedServers.environment(self) | SAFE_PATH
            return {
                name: value for name, value in inherited.items() if name != "PYTHONPATH"
            }  # PYTHONPATH may point to this raftkv

    return Other
