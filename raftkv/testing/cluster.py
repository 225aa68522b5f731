"""`Cluster`: an in-process cluster with fault injection, for testing applications.

The nodes are real embedded nodes with real sockets and files. Peer traffic passes through proxies (`Links`) that can
cut it. Killing or pausing a node stops its event loop, which looks to others like a dead or hung process. Closing the
cluster removes all its threads, sockets and files.
"""

from __future__ import annotations

import atexit
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self
from urllib.parse import quote

from raftkv.client import Client
from raftkv.embedded.node import Node
from raftkv.embedded.run import LocalRun
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable
from raftkv.net.loopback import HOST, Ports
from raftkv.server.settings import FaultInjection
from raftkv.server.tls import NodeTls
from raftkv.storage.ephemeral_disk import EphemeralDisk
from raftkv.testing.fault_proxy import Impairment, Links
from raftkv.tls.client import url_options

TIMEOUT_SECONDS: Final = 60.0
_PROBE_SECONDS: Final = 0.5
_PAUSE_SECONDS: Final = 0.01
_CUT: Final = Impairment(cut=True)


class Cluster:
    """A test cluster that runs from `start` to `close`, or within its ``with`` block::

        with raftkv.testing.Cluster() as cluster:
            cluster.kill(cluster.leader)
            assert cluster.client.incr("visits") == 1

    The pytest fixture `raftkv_cluster` provides a new three-node cluster for each test. Methods that take nodes raise
    `InvalidRequest` for a node of another cluster.

    Args:
        size: The number of nodes.
        tls: Use TLS on all ports, with certificates from a temporary CA. This needs the cryptography package.
        password: The default user's password. `url` and `client` then include it.
        emulate_redis: As in `raftkv.Node`.
        numbers: Integer settings for all nodes, as in `raftkv.Node`. `election_timeout_ms` defaults to 500.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        tls: bool = False,
        password: str | None = None,
        emulate_redis: str = "off",
        **numbers: int,
    ) -> None:
        self._uses_tls = tls
        self._tls: NodeTls | None = None
        self._size = size
        self._password = password
        self._emulate_redis = emulate_redis
        self._numbers: dict[str, Any] = {"election_timeout_ms": 500, **numbers}
        self._nodes: dict[str, _Member] = {}
        self._stack: ExitStack | None = None
        """The cleanup actions, or None while the cluster is not running."""
        self._process = 0
        """The ID of the process that started the cluster."""

    def start(self) -> Self:
        """Start the cluster and return it once all nodes serve.

        Raises:
            InvalidSettings: A setting is unknown or out of range.
            InvalidRequest: The cluster is already running.
        """
        if self._stack is not None:
            raise InvalidRequest("the cluster has been started already; use either start() or a with block")
        self._process = os.getpid()
        with ExitStack() as stack:
            ports = Ports.free(self._size)
            names = [f"n{number}" for number in range(1, self._size + 1)]
            peers = {name: f"{HOST}:{port}" for name, port in zip(names, ports.peer, strict=True)}
            disk = EphemeralDisk()
            stack.callback(disk.destroy)
            tls = self._tls = _create_certificates(disk.root / "tls") if self._uses_tls else None
            files: dict[str, Any] = {} if tls is None else {"tls_cert": tls.cert, "tls_key": tls.key, "tls_ca": tls.ca}
            self._links = stack.enter_context(Links(peers, tls))
            for name, port in zip(names, ports.client, strict=True):
                self._nodes[name] = node = _Member(
                    disk.root / name,
                    name=name,
                    client=f"{HOST}:{port}",
                    peer=peers[name],
                    advertise_peer=self._links.addresses[name],
                    cluster=self._links.addresses,
                    password=self._password,
                    emulate_redis=self._emulate_redis,
                    timeout=TIMEOUT_SECONDS,
                    **files,
                    **self._numbers,
                )
                node.injected.new_peer_address = True
                stack.callback(node.kill)
            self._start(self.nodes)
            addresses = ",".join(f"{HOST}:{port}" for port in ports.client)
            if self._password is not None:
                addresses = f":{quote(self._password, safe='')}@{addresses}"
            self._url = f"raftkv://{addresses}" if tls is None else f"raftkvs://{addresses}?{url_options(tls.ca)}"
            self._client = stack.enter_context(Client(self._url))
            self._stack = stack.pop_all()
            atexit.register(self.close)  # a notebook may exit without closing, and the files use memory
        return self

    def close(self) -> None:
        """Stop all nodes, whatever their state, and delete their data. Does nothing in a forked child."""
        if self._process != os.getpid():
            return
        atexit.unregister(self.close)
        stack, self._stack = self._stack, None
        if stack is not None:
            stack.close()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    @property
    def url(self) -> str:
        """A client URL that lists all nodes. `Node.url` addresses a single node."""
        return self._url

    @property
    def tls_ca(self) -> Path | None:
        """The file with the CA's certificate, for clients that do not use `url`. None without TLS."""
        return None if self._tls is None else self._tls.ca

    @property
    def client(self) -> Client[bytes]:
        """A client of all nodes, which fails over between them."""
        return self._client

    @property
    def nodes(self) -> Sequence[Node]:
        """All nodes, including stopped ones."""
        return tuple(self._nodes.values())

    @property
    def leader(self) -> Node:
        """The current leader, confirmed by a majority. Waits for an election if necessary.

        Raises:
            Unavailable: There was no leader for 60 seconds, because too many nodes are down, paused or partitioned.
        """
        end_s = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < end_s:
            for node in self._nodes.values():
                if node.leads():
                    return node
            time.sleep(_PAUSE_SECONDS)
        raise Unavailable(f"no leader was elected within {TIMEOUT_SECONDS:g} s")

    def partition(self, *nodes: Node) -> None:
        """Partition `nodes` from the other nodes until `heal`. Partitions accumulate.

        `nodes` can still reach each other, and clients can still reach all nodes.
        """
        here = {self._member(node).name for node in nodes}
        self._links.impose(_CUT, [pair for pair in self._links.pairs if (pair[0] in here) != (pair[1] in here)])

    def heal(self) -> None:
        """Remove all partitions."""
        self._links.lift(_CUT)

    def kill(self, *nodes: Node) -> None:
        """Stop `nodes` as ``kill -9`` would, without leadership transfer or replies. Their data stays on disk."""
        for node in nodes:
            self._member(node).kill()

    def pause(self, *nodes: Node) -> None:
        """Freeze `nodes` until `resume`. Their connections stay open, as when a process or machine hangs."""
        for node in nodes:
            self._member(node).pause()

    def resume(self, *nodes: Node) -> None:
        """Resume paused nodes."""
        for node in nodes:
            self._member(node).resume()

    def fill_disk(self, *nodes: Node) -> None:
        """Simulate a full disk on `nodes` until `free_disk`. They refuse writes, and a leader steps aside if it can."""
        for node in nodes:
            self._member(node).injected.disk_full = True

    def free_disk(self, *nodes: Node) -> None:
        """End the simulated full disk on `nodes`."""
        for node in nodes:
            self._member(node).injected.disk_full = False

    def skew_clock(self, seconds: float, *nodes: Node) -> None:
        """Set the wall clocks of `nodes` ahead of real time by `seconds`, or behind if negative. This survives
        restarts.

        Absolute times follow a majority of the voters. Durations are affected only by a forward step while all nodes
        are down.
        """
        for node in nodes:
            self._member(node).injected.clock_ahead_ms = round(seconds * 1000)

    def restart(self, *nodes: Node) -> None:
        """Restart `nodes` from their data and wait until they serve. Running nodes are shut down gracefully first.

        Raises:
            Unavailable: There is no majority even with these nodes.
        """
        for node in nodes:
            self._member(node).close()
        self._start(nodes)

    def _start(self, nodes: Sequence[Node]) -> None:
        """Start `nodes` concurrently, because they may need each other for a majority."""
        with ThreadPoolExecutor(max(1, len(nodes))) as pool:
            for started in [pool.submit(node.start) for node in nodes]:
                started.result()

    def _member(self, node: Node) -> _Member:
        if self._nodes.get(node.name) is not node:
            raise InvalidRequest(f"{node.name} is not a node of this cluster, which has {', '.join(self._nodes)}")
        return self._nodes[node.name]


def _create_certificates(directory: Path) -> NodeTls:
    from raftkv.tls.authority import node_files, write_new_files

    write_new_files(directory, node_files([HOST, "localhost"]))
    return NodeTls(directory / "node.crt", directory / "node.key", directory / "ca.crt", hosts={HOST: True})


class _Member(Node):
    """A node that can be killed and paused."""

    _run: LocalRun | None

    @property
    def injected(self) -> FaultInjection:
        """The node's simulated machine faults."""
        return self._settings.injected

    def leads(self) -> bool:
        """Return whether this node is the leader, as confirmed by a majority."""
        if self._run is None or self._run.paused or not self._run.state.leads:
            return False
        with suppress(RaftkvError):
            self.client.within(_PROBE_SECONDS).exists(b"")  # a deposed leader cannot serve a linearizable read
            return self._run.state.leads
        return False

    def pause(self) -> None:
        """Block the node's event loop."""
        if self._run is None or self._run.paused:
            raise InvalidRequest(f"{self.name} is not running or is already paused")
        self._run.pause()

    def resume(self) -> None:
        """Unblock the event loop, if it is paused."""
        if self._run is not None:
            self._run.resume()

    def kill(self) -> None:
        """Stop the node abruptly, even if it is paused."""
        if self._run is not None:
            self._run.crash()
        self.close()
