"""A stopped server leaves no task behind that could fail later."""

import asyncio
import gc
from pathlib import Path

from raftkv.net.loopback import HOST, Ports
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.server import Server


def test_shutdown_during_a_search_for_moved_members_logs_no_error(tmp_path: Path) -> None:
    """A node may be stopped while it looks for a leader elsewhere. That is no error, also when what is left of it is cleared away."""
    peer, other = (Address(HOST, port) for port in Ports.free(2).peer)
    settings = NodeSettings(
        name="n1", data_dir=tmp_path / "data", client=peer, peer=peer, private=True, cluster={"n1": peer}
    )

    async def live() -> Server:
        node = Server(settings, elsewhere=[other])
        assert await node.serve(node.stop) == 0
        return node

    node = asyncio.run(live())
    node._io.topology._searches.clear()
    gc.collect()
    assert node.failure is None
