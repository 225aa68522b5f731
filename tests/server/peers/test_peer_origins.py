"""Nodes that were connected while one of them was empty part once it has another cluster's data."""

import asyncio

from raftkv.codec.origin import Origin
from tests.server.peers import peer_doubles
from tests.server.peers.peer_doubles import ANYWHERE, Node, facts


def test_a_connected_peer_that_reports_another_unique_id_is_disconnected():
    """Its handshake named none. The next one is refused, and the node can say why."""

    async def main():
        real, empty = Node(facts("n1")), Node(facts("n2"))
        real.origin = lambda: Origin(b"real")
        addresses = {"n1": await real.network.listen(ANYWHERE), "n2": await empty.network.listen(ANYWHERE)}
        for node in (real, empty):
            node.network.set_peers(addresses)
        try:
            await real.up("n2")
            real.network.disconnect_if_unfit("n2", b"real")
            assert real.network.connected("n2") is not None
            empty.origin = lambda: Origin(b"second")
            real.network.disconnect_if_unfit("n2", b"second")
            assert real.network.connected("n2") is None
            await real.refusal("founded separately")
            assert list(real.network.unrelated_peers()) == ["n2"]
        finally:
            await peer_doubles.close(real, empty)

    asyncio.run(main())
