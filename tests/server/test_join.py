"""A node joins the cluster that its settings name, not another one that answers at a wrong address."""

import asyncio
import dataclasses
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from structlog import get_logger
from structlog.testing import capture_logs

from raftkv.codec.handshake import NONCE_BYTES, PROTOCOL_VERSION, Hello
from raftkv.errors import InvalidSettings
from raftkv.raft.types import Member
from raftkv.server import topology
from raftkv.server.settings import Address, Contacts, NodeSettings
from raftkv.server.startup.join import adopt_epoch, new_identity, warn_of_other_cluster
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import Identity, load_identity
from tests.server import peer_doubles
from tests.server.conftest import Run

CLUSTER = b"c" * 16
PRODUCTION = Hello(
    PROTOCOL_VERSION, CLUSTER, "n1", 1, 1, 0, "h:1", "h:2", b"n" * NONCE_BYTES, cluster_name="production"
)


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


@pytest.mark.parametrize("told", ["production", "raftkv"])
def test_a_node_joins_the_cluster_that_its_settings_name(told: str) -> None:
    """A node with the default cluster name joins any cluster."""
    assert new_identity(joining(told), PRODUCTION).cluster_name == "production"


def test_a_node_does_not_join_a_cluster_of_another_name() -> None:
    """With a vote there it could stop a cluster that it has nothing to do with."""
    with pytest.raises(InvalidSettings, match="n1 is a node of the cluster production; --cluster-name says staging"):
        new_identity(joining("staging"), PRODUCTION)


def test_an_initial_member_without_data_joins_a_new_epoch(tmp_path: Path) -> None:
    """After a restore it was started without --join by mistake. As an initial member it would count as removed."""
    disk = OsDisk(tmp_path)
    first = Identity(CLUSTER, "production", "n4", 7, 0, (Member("n1"), Member("n4")))
    restored = replace(PRODUCTION, cluster_id=b"d" * 16, epoch=5, first_cluster_id=CLUSTER)
    adopted = adopt_epoch(disk, first, joining("raftkv"), restored)
    assert (adopted.joins, adopted.epoch, adopted.incarnation) == (True, 5, 7)
    assert [member.id for member in adopted.members] == ["n1"]
    assert load_identity(disk) == adopted


@pytest.mark.parametrize(("own", "said"), [(CLUSTER, []), (b"d" * 16, ["other_cluster"])])
def test_a_node_says_that_its_data_keep_it_from_joining(run: Run, own: bytes, said: list[str]) -> None:
    """A node that has already founded its own cluster stays in it."""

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
        stop, sought = asyncio.Event(), []
        own = SimpleNamespace(
            _settings=dataclasses.replace(joining("raftkv"), secret=peer_doubles.SECRET, called=str),
            _network=member.network,
            _stop=stop,
            _events=SimpleNamespace(warning=lambda event, **fields: pytest.fail(fields["reason"])),
            seek=lambda node, address: sought.append(node),
        )
        replica = SimpleNamespace(raft=SimpleNamespace(leader=None), machine=SimpleNamespace(shards=None))
        await topology.Topology._try_contact(own, replica, contact.address)
        assert (sought, bool(contact.network.connected("n4"))) == (["n1"], True)
        await peer_doubles.close(contact, member)

    run(main())
