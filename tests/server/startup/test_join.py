"""How a node asks the addresses in its setting `join`."""

import asyncio
import dataclasses
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest
from structlog import get_logger
from structlog.testing import capture_logs

from raftkv.codec.handshake import Hello
from raftkv.server import topology
from raftkv.server.config.settings import Address, Contacts, NodeSettings
from raftkv.server.startup.join import ask_all, warn_of_other_cluster
from raftkv.storage.identity import Identity
from tests.server.conftest import Run
from tests.server.peers import peer_doubles

CLUSTER = b"c" * 16


def joining(cluster_name: str) -> NodeSettings:
    """The settings of a node that was told to join, and `cluster_name`."""
    client, peer = Address("127.0.0.1", 7001), Address("127.0.0.1", 7101)
    return NodeSettings(
        name="n4",
        data_dir=Path("data"),
        client=client,
        peer=peer,
        join=Contacts([Address("h", 2)]),
        cluster_name=cluster_name,
    )


def assembly(members, is_listed=True):
    """A node without a leader. Its log has the `members`, and a committed configuration with it if `is_listed`."""
    membership = SimpleNamespace(last_including=lambda node, incarnation, last: int(is_listed))
    raft = SimpleNamespace(leader=None, view=SimpleNamespace(nodes=members), membership=membership, committed=1)
    replica = SimpleNamespace(raft=raft, machine=SimpleNamespace(shards=None))
    return SimpleNamespace(replica=replica, join=SimpleNamespace(contacts={}))


@pytest.mark.parametrize(("own", "said"), [(CLUSTER, []), (b"d" * 16, ["other_cluster"])])
def test_a_node_says_that_its_data_keep_it_from_joining(run: Run, own: bytes, said: list[str]) -> None:
    """A node that has already created its own cluster stays in it."""

    async def main() -> None:
        there = peer_doubles.Node(peer_doubles.facts("n1", cluster_id=CLUSTER), b"")
        contact = await there.listen()
        with capture_logs() as logs:
            await warn_of_other_cluster(
                joining("raftkv"), contact, Identity(own, "raftkv", "n4", 1, 0, ()), get_logger()
            )
        await peer_doubles.close(there)
        assert [entry["event"] for entry in logs] == said

    run(main())


def test_a_member_without_a_leader_is_not_refused_by_its_contact_as_another_node(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The refusal would say that it has another data directory."""
    monkeypatch.setattr(topology, "MOVED_SECONDS", 0)

    async def main() -> None:
        contact, member = await peer_doubles.cluster("n1", "n4")
        contact.network.set_peers({"n4": member.address}, {"n4": member.network.info.incarnation})
        sought, info = asyncio.Queue(), member.network.info
        own = SimpleNamespace(
            _settings=dataclasses.replace(joining("raftkv"), secret=peer_doubles.SECRET, called=str),
            _network=member.network,
            _identity=Identity(info.cluster_id, "raftkv", "n4", info.incarnation, 0, ()),
            _events=SimpleNamespace(warning=lambda event, **fields: sought.put_nowait(fields["reason"])),
            seek=lambda node, address: sought.put_nowait(node),
        )
        node = assembly(("n1", "n4"))
        asking = asyncio.ensure_future(topology.Topology._keep_asking(own, node, contact.address, False))
        assert (await sought.get(), bool(contact.network.connected("n4"))) == ("n1", True)
        asking.cancel()
        await peer_doubles.close(contact, member)

    run(main())


def dialed(monkeypatch, hellos, *, leaders=("n1", None), is_joining=False, is_listed=True, voters=None):
    """Return whom n4 dials if `hellos` answer at its `join` name. It sees the next of `leaders` after each pause."""
    node, sought, leaders = assembly(("n1", "n4"), is_listed), [], list(leaders)

    async def sleep(seconds):
        if not leaders:
            raise TimeoutError
        node.replica.raft.leader = leaders.pop(0)

    async def answers(settings, contact, process):
        return {Address.parse(hello.peer_address, what="an address"): hello for hello in hellos}

    monkeypatch.setattr(topology, "ask_all", answers)
    monkeypatch.setattr(topology, "asyncio", SimpleNamespace(tasks=SimpleNamespace(sleep=sleep)))
    own = SimpleNamespace(
        _settings=SimpleNamespace(voters=voters),
        _network=SimpleNamespace(info=peer_doubles.facts("n4")),
        _identity=Identity(CLUSTER, "raftkv", "n4", 1, 0, ()),
        seek=lambda node, address: sought.append((node, address)),
    )
    with pytest.raises(TimeoutError):
        asyncio.run(topology.Topology._keep_asking(own, node, Address("service", 2), is_joining))
    return sought


def test_a_member_that_loses_its_leader_later_does_not_dial_a_restored_backup(monkeypatch):
    """It would meet a later epoch without having a leader, and stop for good."""
    restored = Hello(1, b"r" * 16, "n3", 1, 1, 0, "h:1", "h:2", b"", epoch=1, first_cluster_id=CLUSTER)
    member = Hello(1, CLUSTER, "n2", 1, 1, 0, "h:3", "h:4", b"", first_cluster_id=CLUSTER)
    assert dialed(monkeypatch, [restored, member]) == [("n2", "h:4")]


@pytest.mark.parametrize(
    ("situation", "is_dialed"),
    [
        pytest.param({}, False, id="has had a leader"),
        pytest.param({"leaders": [None], "is_joining": True}, False, id="has just joined"),
        pytest.param({"leaders": [None], "is_joining": True, "is_listed": False}, True, id="is not admitted yet"),
        pytest.param({"leaders": [None]}, True, id="has restarted"),
        pytest.param({"voters": 3}, True, id="may have been removed for its silence"),
    ],
)
def test_a_member_that_others_can_find_dials_them_only_where_its_log_says(monkeypatch, situation, is_dialed):
    """A moved member may have left a copy at the `join` address. Following that copy would corrupt this node."""
    member = Hello(1, CLUSTER, "n1", 1, 1, 0, "h:1", "h:2", b"", first_cluster_id=CLUSTER)
    assert dialed(monkeypatch, [member], **situation) == [("n1", "h:2")] * is_dialed


def test_each_address_of_a_name_is_asked_but_the_nodes_own(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    look_up = socket.getaddrinfo

    def service(host, *arguments, **options):
        hosts = ("127.0.0.3", "127.0.0.2", "127.0.0.1") if host == "service.example" else (host,)
        return [found for one in hosts for found in look_up(one, *arguments, **options)]

    async def main() -> None:
        there = peer_doubles.Node(peer_doubles.facts("n1"), b"")
        port = (await there.listen()).port
        monkeypatch.setattr(socket, "getaddrinfo", service)
        own = dataclasses.replace(joining("raftkv"), peer=Address("127.0.0.3", port), called=str)
        answers = await ask_all(own, Address("service.example", port))
        await peer_doubles.close(there)
        assert {where.host: isinstance(one, Hello) for where, one in answers.items()} == {
            "127.0.0.1": True,
            "127.0.0.2": False,
        }

    run(main())
