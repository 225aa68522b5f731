"""etcd: three nodes that fsync each write on a majority before replying, as etcd always does.

Throughput is measured with etcd's own tools if they are installed. Workloads that need only one write at a time, such
as failover, use the JSON gateway.
"""

import http.client
import json
import shutil
from base64 import b64encode
from collections.abc import Callable
from typing import NamedTuple

from raftkv_bench.loads.builtin import etcd_load
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.loads.etcd_tools import READ_KEY, WRITING_CLIENTS, etcd_benchmark, put_all
from raftkv_bench.polling import NotMeasured
from raftkv_bench.systems.servers import HOST, Node, ReplicatedServers, first_line


class Etcd(ReplicatedServers):
    """A three-node etcd cluster."""

    name = "etcd"
    settings = "3 nodes, defaults: writes are fsynced on a majority, reads are linearizable"
    programs = ("etcd",)
    packages = "etcd-server etcd-client"
    oldest = (3, 4)
    filled = f"by {WRITING_CLIENTS:,} clients"

    @classmethod
    def version(cls) -> str:
        """Return the server version."""
        return first_line("etcd", "--version").partition(": ")[2]

    @property
    def endpoints(self) -> str:
        """The client URLs of all nodes, in the format of etcd's tools."""
        return ",".join(map(self.endpoint, self.nodes))

    def endpoint(self, node: Node) -> str:
        """Return the client URL of `node`."""
        return f"http://{HOST}:{node.client_port}"

    def command(self, node: Node) -> list[str]:
        """Return an `etcd` command that sets only addresses and the data directory."""
        client, peer = f"http://{HOST}:{node.client_port}", f"http://{HOST}:{node.peer_port}"
        return [
            "etcd", "--name", node.name, "--data-dir", str(node.directory), "--listen-client-urls", client,
            "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", ",".join(f"{one.name}=http://{HOST}:{one.peer_port}" for one in self.nodes),
        ]  # fmt: skip

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the leader once it accepts writes."""

        def probe() -> Node | None:
            for node in self.nodes:
                status = None if node == but_not else _status(node)
                if status is not None and status.leads:
                    try:
                        self.writer(node, 5.0)()
                    except OSError:
                        return None
                    return node
            return None

        return self.wait_for("a leader that accepts writes", probe)

    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` has applied everything that the other nodes had applied at the time of the call."""
        goal = max(_applied(one) for one in self.nodes if one != node)
        self.wait_for(f"{node.name} to catch up", lambda: _applied(node) >= goal)

    def closed_loop(self, load: Load) -> Measured:
        """Run `load` against the leader with etcd's `benchmark`, or else the built-in generator."""
        _post(self.wait_for_leader(), "kv/put", 5.0, key=_text(READ_KEY), value=_text("x" * load.value_bytes))
        if shutil.which("benchmark") is None and load.pipeline == 1 and load.value_bytes <= VALUE_BYTES:
            return etcd_load(self.wait_for_leader().client_port, load)
        return etcd_benchmark(self.endpoints, load)

    def write(self, keys: range, value_bytes: int) -> int:
        """Write with etcd's `benchmark`, which always starts from the first key."""
        if value_bytes != VALUE_BYTES:
            raise NotMeasured(f"etcd is filled with values of {VALUE_BYTES} bytes only")
        put_all(self.endpoints, keys.stop)
        return keys.stop

    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """Return a function that sends one put through the JSON gateway of `node`."""
        connection = http.client.HTTPConnection(HOST, node.client_port, timeout=timeout_s)
        body = json.dumps({"key": _text("written"), "value": _text("x" * 100)})

        def write() -> None:
            _request(connection, "kv/put", body)

        return write


class ShortTimeoutEtcd(Etcd):
    """etcd with a 300 ms election timeout, to show the effect on failover."""

    name = "etcd, timeout 300 ms"
    settings = "etcd with a 300 ms election timeout and a 30 ms heartbeat"

    def command(self, node: Node) -> list[str]:
        """Add the election timeout and the heartbeat interval."""
        return [*super().command(node), "--election-timeout", "300", "--heartbeat-interval", "30"]


def _text(value: str) -> str:
    return b64encode(value.encode()).decode()


def _request(connection: http.client.HTTPConnection, path: str, body: str) -> bytes:
    """Send one request and return the response body. The connection opens on demand, also after an error.

    Raises:
        OSError: There was no response, or an error response.
    """
    try:
        connection.request("POST", f"/v3/{path}", body)
        answer = connection.getresponse()
        text = answer.read()
    except http.client.HTTPException as error:
        connection.close()
        raise ConnectionError(f"the connection to etcd failed: {error!r}") from error
    except OSError:
        connection.close()
        raise
    if answer.status != 200:
        raise ConnectionError(f"etcd returned HTTP {answer.status}: {text.decode(errors='replace')}")
    return text


def _post(node: Node, path: str, timeout_s: float, **fields: str) -> bytes:
    connection = http.client.HTTPConnection(HOST, node.client_port, timeout=timeout_s)
    try:
        return _request(connection, path, json.dumps(fields))
    finally:
        connection.close()


class _Status(NamedTuple):
    """A node's status. `applied` is the index of its last applied entry."""

    leads: bool
    applied: int


def _status(node: Node) -> _Status | None:
    """Return the status of `node`, or None if it does not respond."""
    try:
        found = json.loads(_post(node, "maintenance/status", 1.0))
    except OSError:
        return None
    return _Status(found.get("leader") == found["header"]["member_id"], int(found.get("raftAppliedIndex", 0)))


def _applied(node: Node) -> int:
    status = _status(node)
    return 0 if status is None else status.applied
