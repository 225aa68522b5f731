"""etcd: three nodes, which fsync a write on a majority before they answer, as they always do.

Throughput is measured with etcd's own tools. Where one write at a time is enough, as in a failover, it comes through the JSON gateway that
each node has.
"""

from __future__ import annotations

import http.client
import json
from base64 import b64encode
from collections.abc import Callable
from typing import NamedTuple

from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.loads.etcd_tools import READ_KEY, WRITING_CLIENTS, etcd_benchmark, put_all
from raftkv_bench.polling import NotMeasured
from raftkv_bench.systems.servers import HOST, Node, ReplicatedServers, first_line


class Etcd(ReplicatedServers):
    """Three nodes."""

    name = "etcd"
    settings = "3 nodes, defaults: a majority has fsynced a write, reads are linearizable"
    programs = ("etcd", "etcdctl")
    packages = "etcd-server etcd-client"
    oldest = (3, 4)
    filled = f"by {WRITING_CLIENTS:,} clients"

    @classmethod
    def version(cls) -> str:
        """The version of the server."""
        return first_line("etcd", "--version").partition(": ")[2]

    @property
    def endpoints(self) -> str:
        """The client addresses of all nodes, as etcd's tools take them."""
        return ",".join(map(self.endpoint, self.nodes))

    def endpoint(self, node: Node) -> str:
        """The client address of one node."""
        return f"http://{HOST}:{node.client_port}"

    def command(self, node: Node) -> list[str]:
        """`etcd` with nothing but its addresses and its directory."""
        client, peer = f"http://{HOST}:{node.client_port}", f"http://{HOST}:{node.peer_port}"
        return [
            "etcd", "--name", node.name, "--data-dir", str(node.directory), "--listen-client-urls", client,
            "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", ",".join(f"{one.name}=http://{HOST}:{one.peer_port}" for one in self.nodes),
        ]  # fmt: skip

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The node that leads, once it takes writes."""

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

        return self.wait_for("a leader that takes writes", probe)

    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` has applied what the others had when this was called."""
        goal = max(_applied(one) for one in self.nodes if one != node)
        self.wait_for(f"{node.name} to catch up", lambda: _applied(node) >= goal)

    def closed_loop(self, load: Load) -> Measured:
        """With etcd's `benchmark`, at the leader."""
        _post(self.wait_for_leader(), "kv/put", 5.0, key=_text(READ_KEY), value=_text("x" * load.value_bytes))
        return etcd_benchmark(self.endpoints, load)

    def write(self, keys: range, value_bytes: int) -> int:
        """With etcd's `benchmark`, which begins with the first key each time."""
        if value_bytes != VALUE_BYTES:
            raise NotMeasured(f"etcd is filled with values of {VALUE_BYTES} bytes only")
        put_all(self.endpoints, keys.stop)
        return keys.stop

    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """A put through the JSON gateway of `node`."""
        connection = http.client.HTTPConnection(HOST, node.client_port, timeout=timeout_s)
        body = json.dumps({"key": _text("written"), "value": _text("x" * 100)})

        def write() -> None:
            _say(connection, "kv/put", body)

        return write


class ImpatientEtcd(Etcd):
    """What is gained by a shorter election timeout."""

    name = "etcd, timeout 300 ms"
    settings = "as etcd, with that election timeout, and ten heartbeats in it"

    def command(self, node: Node) -> list[str]:
        """With both."""
        return [*super().command(node), "--election-timeout", "300", "--heartbeat-interval", "30"]


def _text(value: str) -> str:
    return b64encode(value.encode()).decode()


def _say(connection: http.client.HTTPConnection, path: str, body: str) -> bytes:
    """The answer to one request on a connection, which opens by itself, and again after an error.

    Raises:
        OSError: there was none, or an error.
    """
    try:
        connection.request("POST", f"/v3/{path}", body)
        answer = connection.getresponse()
        text = answer.read()
    except http.client.HTTPException as error:
        connection.close()
        raise ConnectionError(f"etcd broke off: {error!r}") from error
    except OSError:
        connection.close()
        raise
    if answer.status != 200:
        raise ConnectionError(f"etcd answered {answer.status}: {text.decode(errors='replace')}")
    return text


def _post(node: Node, path: str, timeout_s: float, **fields: str) -> bytes:
    connection = http.client.HTTPConnection(HOST, node.client_port, timeout=timeout_s)
    try:
        return _say(connection, path, json.dumps(fields))
    finally:
        connection.close()


class _Status(NamedTuple):
    """What a node tells of itself. `applied`: the newest entry that it has applied."""

    leads: bool
    applied: int


def _status(node: Node) -> _Status | None:
    """None when `node` does not answer."""
    try:
        found = json.loads(_post(node, "maintenance/status", 1.0))
    except OSError:
        return None
    return _Status(found.get("leader") == found["header"]["member_id"], int(found.get("raftAppliedIndex", 0)))


def _applied(node: Node) -> int:
    status = _status(node)
    return 0 if status is None else status.applied
