"""A node reports about each peer only what that peer's currently connected process has sent."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec import structs

from raftkv.codec.peer_messages import Health
from raftkv.codec.status import NodeStatus
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, Member
from raftkv.server.admin_port.http import Check
from raftkv.server.clients import client_listener
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.reports.status import StatusReporter
from raftkv.server.server import Server
from raftkv.storage.identity import cluster_id
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.server.conftest import Run
from tests.server.peers import peer_doubles


class Pair:
    """A real node n1 in this process, and a node n2 that the test plays."""

    def __init__(self, directory: Path) -> None:
        ports = Ports.free(2)
        self._addresses = {f"n{i}": Address(HOST, port) for i, port in enumerate(ports.peer, 1)}
        client = Address(HOST, ports.client[0])
        self._node = Server(
            NodeSettings(
                name="n1", data_dir=directory, client=client, peer=self._addresses["n1"], cluster=self._addresses
            )
        )
        members = tuple(Member(name, 0, str(address)) for name, address in self._addresses.items())
        self._cluster_id = cluster_id("raftkv", members)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """n1 runs inside."""
        serving = asyncio.create_task(self._node.serve())
        yield
        serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await serving

    async def start_other(self, boot: int) -> peer_doubles.Node:
        """A process of n2, once the two are connected."""
        other = peer_doubles.Node(peer_doubles.facts("n2", boot, cluster_id=self._cluster_id), b"")
        await other.network.listen(self._addresses["n2"])
        other.network.set_peers(self._addresses)
        await until(
            lambda: (
                (hello := self._node._io and self._node._io.network.connected("n2")) is not None and hello.boot == boot
            )
        )
        await until(lambda: other.network.connected("n1") is not None)
        return other

    def known(self) -> NodeStatus:
        """What n1 tells of n2."""
        return next(node for node in self._node._io.reporter.status().nodes if node.name == "n2")

    async def heard(self, other: peer_doubles.Node, process_id: int) -> None:
        """`other` tells its health, and n1 has heard it."""
        told = Health((), 1, 7, None, "c:2", process_id=process_id, role="follower", last=9, committed=8)
        assert other.network.send("n1", told)
        await until(lambda: self._node._node.health.latest("n2") == told)


async def until(condition: Callable[[], bool]) -> None:
    """Let the event loop run until `condition` holds, which the test's deadline bounds."""
    while not condition():  # noqa: ASYNC110 - the node under test tells nobody
        await asyncio.sleep(0)


NOTHING = NodeStatus("n2", "unreachable", membership="voter")
"""What is known of n2, but for its address, before it has said anything."""


def test_a_restarted_node_is_not_taken_for_the_process_before_it(run: Run, tmp_path: Path) -> None:
    """A peer's status is dropped when its connection breaks, and is unknown until it reports again."""

    async def main() -> None:
        pair = Pair(tmp_path)
        async with pair.running():
            first = await pair.start_other(1)
            assert structs.replace(pair.known(), peer=None) == NOTHING
            await pair.heard(first, 111)
            assert pair.known() == NodeStatus(
                "n2", "follower", 111, "c:2", "", 9, 8, 7, None, 1, "voter", "0.1.0", 1, 1
            )
            await peer_doubles.close(first)
            await until(lambda: pair.known().role == "unreachable")
            second = await pair.start_other(2)
            assert structs.replace(pair.known(), peer=None) == NOTHING
            await pair.heard(second, 222)
            assert pair.known().pid == 222
            await peer_doubles.close(second)

    run(main())


@pytest.mark.parametrize(("admitted", "committed", "is_lost"), [(True, 8, False), (False, 8, True), (True, 4, True)])
def test_a_member_that_was_replaced_after_the_end_of_this_log_has_not_lost_its_data(
    admitted: bool, committed: int, is_lost: bool
) -> None:
    """The others are an empty node that has copied the log, and the directory from before a replacement at entry 5."""
    view = View(Configuration((Member("n1", 101), Member("n2", 102)), ("n1", "n2")))
    raft = SimpleNamespace(node="n1", leader=None, view=view, membership=SimpleNamespace(index=5))
    health = Health((), 1, committed, None, "c:2", committed=committed, admitted=admitted)
    reporter = SimpleNamespace(
        _replica=SimpleNamespace(raft=raft),
        _network=SimpleNamespace(connected=lambda name: SimpleNamespace(incarnation=999)),
        _health=SimpleNamespace(latest=lambda name: health),
    )
    assert StatusReporter._has_lost_data(reporter, "n2") == is_lost


def test_a_silent_node_is_not_reported_as_healthy(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hung process keeps its connections, so its last status must expire."""

    async def main() -> None:
        pair = Pair(tmp_path)
        async with pair.running():
            other = await pair.start_other(1)
            await pair.heard(other, 111)
            assert pair.known().role == "follower"
            monkeypatch.setattr("raftkv.node.health.MAX_REPORT_AGE_MS", 0)
            assert structs.replace(pair.known(), peer=None) == NOTHING
            await peer_doubles.close(other)

    run(main())


@pytest.mark.long
def test_the_last_words_over_half_a_connection_are_not_taken_for_the_next_process(run: Run, tmp_path: Path) -> None:
    """A node that is heard although it is not connected any more, and then restarts, is unknown until its new process has spoken."""

    async def main() -> None:
        pair = Pair(tmp_path)
        async with pair.running():
            first = await pair.start_other(1)
            first.cut_what_comes_from("n1")
            await until(lambda: pair.known().role == "unreachable")
            await pair.heard(first, 111)
            await peer_doubles.close(first)
            second = await pair.start_other(2)
            assert structs.replace(pair.known(), peer=None) == NOTHING
            await peer_doubles.close(second)

    run(main())


@pytest.mark.long
def test_each_run_has_an_id_of_its_own(run: Run, tmp_path: Path) -> None:
    """A restart changes `run_id`, even with the same PID."""

    async def run_id() -> str:
        pair = Pair(tmp_path)
        async with pair.running():
            await until(lambda: pair._node._io is not None and pair._node._io.clients.descriptors())
            return pair._node._io.reporter.facts().run_id

    async def main() -> None:
        first, second = await run_id(), await run_id()
        assert len(bytes.fromhex(first)) == len(bytes.fromhex(second)) == 20
        assert first != second

    run(main())


def test_a_node_says_where_its_data_are_from_the_root_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """CONFIG GET dir returns an absolute path."""
    monkeypatch.chdir(tmp_path)

    async def main() -> None:
        pair = Pair(Path("data"))
        async with pair.running():
            await until(lambda: pair._node._io is not None and pair._node._io.clients.descriptors())
            assert pair._node._io.reporter.facts().data_dir == str(tmp_path / "data")

    asyncio.run(main())


def test_a_node_that_stops_is_not_ready(run: Run, tmp_path: Path) -> None:
    """It takes no new clients, so a load balancer has to know."""

    async def main() -> None:
        pair = Pair(tmp_path)
        async with pair.running():
            await until(lambda: pair._node._io is not None and pair._node._io.clients.descriptors())
            pages = pair._node._running_pages(pair._node._io)
            assert pages.ready().reason.startswith("no leader is known; waiting for n2")
            pair._node.stop()
            assert pages.ready() == Check(False, "the node is stopping")

    run(main())


def test_the_effective_client_limit_is_reported(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """CONFIG GET and INFO show the limit in force, which may be lower than the setting."""
    monkeypatch.setattr(client_listener, "max_client_connections", lambda wanted, log_files: wanted - 9_000)

    async def main() -> None:
        pair = Pair(tmp_path)
        async with pair.running():
            await until(lambda: pair._node._io is not None and pair._node._io.clients.descriptors())
            assert pair._node._io.reporter.facts().max_clients == 1_000

    run(main())
