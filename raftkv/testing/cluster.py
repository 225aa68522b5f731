"""Clusters for the tests of programs: nodes in the process of the test, and what can happen to them.

They are the nodes that programs run, with real sockets and files, so what a test sees is what users would. Only what lies around them is
ours: what they say to each other passes through `raftkv.testing.fault_proxy`, which can be cut; and a node that is killed or paused is one whose event
loop does nothing more, which for everybody else is a process that was. What always holds: when the cluster is closed nothing of it is left.
"""

from __future__ import annotations

import atexit
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from types import TracebackType
from typing import Any, Final, Self

from raftkv.client import Client
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable
from raftkv.net.loopback import HOST, Ports
from raftkv.objects import Node
from raftkv.server.settings import Pretence
from raftkv.storage.ephemeral_disk import VanishingDisk
from raftkv.testing.fault_proxy import Impairment, Links

PATIENCE_SECONDS: Final = 60.0
_LOOK_SECONDS: Final = 0.5
_PAUSE_SECONDS: Final = 0.01
_CUT: Final = Impairment(cut=True)


class Cluster:
    """A cluster that runs from `start` to `close`, or within its ``with`` block::

        with raftkv.testing.cluster.Cluster() as cluster:
            cluster.kill(cluster.leader)
            assert cluster.client.incr("visits") == 1

    The fixture `raftkv_cluster` is one with three nodes, for one test.

    Args:
        size: how many nodes there are.
        numbers: settings of the nodes, as `raftkv.Node` takes them. Unless they say otherwise, half a second of silence brings an election.
    """

    def __init__(self, size: int = 3, **numbers: int) -> None:
        self._size = size
        self._numbers: dict[str, Any] = {"election_timeout_ms": 500, **numbers}
        self._nodes: dict[str, _Member] = {}
        self._stack: ExitStack | None = None
        """What is to be ended, while the cluster runs."""
        self._process = 0
        """Which has started it."""

    def start(self) -> Self:
        """Run the cluster, until `close`. The beginning of a ``with`` block does the same.

        Returns:
            The cluster itself, when all nodes serve.

        Raises:
            InvalidSettings: there is no such number to set.
            InvalidRequest: it runs already.
        """
        if self._stack is not None:
            raise InvalidRequest("the cluster has been started already; begin it by start(), or by a with block")
        self._process = os.getpid()
        with ExitStack() as stack:
            ports = Ports.free(self._size)
            names = [f"n{number}" for number in range(1, self._size + 1)]
            peers = {name: f"{HOST}:{port}" for name, port in zip(names, ports.peer, strict=True)}
            self._links = stack.enter_context(Links(peers))
            disk = VanishingDisk()
            stack.callback(disk.vanish)
            for name, port in zip(names, ports.client, strict=True):
                self._nodes[name] = node = _Member(
                    disk.root / name,
                    name=name,
                    client=f"{HOST}:{port}",
                    peer=peers[name],
                    advertise_peer=self._links.addresses[name],
                    cluster=self._links.addresses,
                    timeout=PATIENCE_SECONDS,
                    **self._numbers,
                )
                node.pretence.new_peer_address = True
                stack.callback(node.kill)
            self._start(self.nodes)
            self._url = "raftkv://" + ",".join(f"{HOST}:{port}" for port in ports.client)
            self._client = stack.enter_context(Client(self._url))
            self._stack = stack.pop_all()
            atexit.register(self.close)  # a notebook may end without it, and its files are in memory
        return self

    def close(self) -> None:
        """End all nodes, whatever state they are in, and remove what they have written. A process that was forked has nothing to end."""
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
        """What leads a client to all nodes. `Node.url` leads to one."""
        return self._url

    @property
    def client(self) -> Client[bytes]:
        """A client of all nodes, which goes on when some of them fail."""
        return self._client

    @property
    def nodes(self) -> Sequence[Node]:
        """All nodes, whatever has become of them."""
        return tuple(self._nodes.values())

    @property
    def leader(self) -> Node:
        """The node that leads now, and that a majority follows. Waits for one if there is none.

        Raises:
            Unavailable: there was none for a minute: too many nodes are down, paused or cut off.
        """
        end_s = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < end_s:
            for node in self._nodes.values():
                if node.leads():
                    return node
            time.sleep(_PAUSE_SECONDS)
        raise Unavailable(f"nobody has come to lead within {PATIENCE_SECONDS:g} s")

    def partition(self, *nodes: Node) -> None:
        """Cut `nodes` off from the others, but not from each other, nor from clients. Further cuts add to it, until `heal`."""
        here = {self._member(node).name for node in nodes}
        self._links.impose(_CUT, [pair for pair in self._links.pairs if (pair[0] in here) != (pair[1] in here)])

    def heal(self) -> None:
        """Let all nodes reach each other again."""
        self._links.lift(_CUT)

    def kill(self, *nodes: Node) -> None:
        """End nodes as ``kill -9`` would: nothing is handed over, and nobody gets an answer. What they have on disk stays."""
        for node in nodes:
            self._member(node).kill()

    def pause(self, *nodes: Node) -> None:
        """Have nodes do nothing, until `resume`: their connections stay, as when a process or its machine hangs."""
        for node in nodes:
            self._member(node).pause()

    def resume(self, *nodes: Node) -> None:
        """Have nodes go on that were paused."""
        for node in nodes:
            self._member(node).resume()

    def fill_disk(self, *nodes: Node) -> None:
        """Have nodes find no space left on their disks, until `free_disk`: they refuse writes, and one that leads hands over if it can."""
        for node in nodes:
            self._member(node).pretence.disk_full = True

    def free_disk(self, *nodes: Node) -> None:
        """Give nodes the space on their disks back."""
        for node in nodes:
            self._member(node).pretence.disk_full = False

    def skew_clock(self, seconds: float, *nodes: Node) -> None:
        """Have the wall clocks of nodes be so many `seconds` ahead of the real time, or behind it if negative, also after a restart.
        Absolute times follow a majority of the voters. Durations are affected only by a forward step while all nodes are down."""
        for node in nodes:
            self._member(node).pretence.clock_ahead_ms = round(seconds * 1000)

    def restart(self, *nodes: Node) -> None:
        """Start nodes again, with what they have on disk; those that run end in order before. Returns when they serve.

        Raises:
            Unavailable: there is no majority, also not with them.
        """
        for node in nodes:
            self._member(node).close()
        self._start(nodes)

    def _start(self, nodes: Sequence[Node]) -> None:
        """Start `nodes` at the same time, for they may need each other."""
        with ThreadPoolExecutor(max(1, len(nodes))) as pool:
            for started in [pool.submit(node.start) for node in nodes]:
                started.result()

    def _member(self, node: Node) -> _Member:
        if self._nodes.get(node.name) is not node:
            raise InvalidRequest(f"{node.name} is no node of this cluster; it has {', '.join(self._nodes)}")
        return self._nodes[node.name]


class _Member(Node):
    """A node that can be killed and paused."""

    @property
    def pretence(self) -> Pretence:
        """What it is to believe of its machine."""
        return self._settings.pretence

    def leads(self) -> bool:
        """Whether it leads, and a majority says so."""
        if self._run is None or self._run.held_up or not self._run.state.leads:
            return False
        with suppress(RaftkvError):
            self.client.within(_LOOK_SECONDS).exists(b"")  # a leader that was deposed cannot answer that
            return self._run.state.leads
        return False

    def pause(self) -> None:
        """Hold up its event loop."""
        if self._run is None or self._run.held_up:
            raise InvalidRequest(f"{self.name} does not run: only a node that does can be paused")
        self._run.hold_up()

    def resume(self) -> None:
        """Let it go on, if it was held up."""
        if self._run is not None:
            self._run.go_on()

    def kill(self) -> None:
        """End it at once, paused or not."""
        if self._run is not None:
            self._run.crash()
        self.close()
