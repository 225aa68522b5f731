"""The connections between groups, on real sockets."""

import asyncio
import contextlib

import pytest

from raftkv.codec.group_messages import Decision, Relay
from raftkv.server.peers.group_links import MAX_RELAY_QUEUE_BYTES, GroupLinks
from raftkv.testing.cluster import _create_certificates
from tests.server.peers.peer_doubles import SECRET, Node, close, facts

DECISION = Decision(b"f" * 16, "child", None)


class GuardedNode(Node):
    """Refuses every peer in every way that a host can, and records the other groups' messages."""

    veto = on_foreign = on_superseded = objection = lambda *_: "a guard"

    def on_group_message(self, message):
        self.journal.add(("value", "", message))


@contextlib.asynccontextmanager
async def linked(secret=SECRET, tls=None):
    """Yield links and their receiver, which has the sender's name in another cluster and epoch, with all its guards."""
    sender, receiver = Node(facts("n1", cluster_id=b"d" * 16, epoch=3), secret), GuardedNode(facts("n1"))
    add = receiver.journal.add
    receiver.network.tls = sender.network.tls = tls
    await receiver.listen()
    links = GroupLinks(sender.network, lambda address: add(("failed", address)))
    try:
        yield links, receiver, str(receiver.address)
    finally:
        await links.close()
        await close(sender, receiver)


@pytest.mark.parametrize("uses_tls", [False, True])
def test_a_link_passes_the_guards_and_bounds_its_queue(uses_tls, tmp_path):
    """Excess relays are dropped, and a decision overtakes the others. The sender does not become a peer."""

    async def run():
        async with linked(tls=_create_certificates(tmp_path / "tls") if uses_tls else None) as (links, node, address):
            relay = Relay(DECISION.family, "home", b"news", bytes(MAX_RELAY_QUEUE_BYTES // 2))
            assert [links.send(address, one) for one in (relay, relay, relay, DECISION)] == [True, True, False, True]
            await node.journal.wait(lambda events: len(events) == 3, "the messages")
            assert node.values == [DECISION, relay, relay]
            assert not node.network.connected_addresses()

    asyncio.run(run())


def test_a_link_needs_the_secret_and_an_address():
    """Otherwise its failure is reported, and nothing arrives."""

    async def run():
        async with linked(b"another secret") as (links, node, address):
            links.send(address, DECISION)
            links.send("", DECISION)
            await node.journal.wait(lambda events: {("failed", address), ("failed", "")} <= {*events}, "the failures")
            assert not node.values

    asyncio.run(run())
