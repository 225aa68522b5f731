"""The addresses and directories of embedded nodes that create a cluster."""

import asyncio
from contextlib import ExitStack, contextmanager

from raftkv import Node
from raftkv.errors import RaftkvError
from raftkv.server.config.settings import Address
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.growth import growing
from tests.server.peers import peer_doubles

SECRET = peer_doubles.SECRET


class Site:
    """The nodes n1, n2 and n3, each with a directory and a peer address that stay the same across restarts."""

    def __init__(self, root, stack):
        self.root = root
        self.peers = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(3).peer, 1)}
        self._stack = stack

    def node(self, name="n1", *, listens=False, grows=False, **settings):
        """A node that has not been started. Unless it `listens`, it creates its cluster at once, as if no member could reach it.

        If it `grows`, it lets other nodes join.
        """
        settings = {"client": None, "peer": self.peers[name], "secret": SECRET, "election_timeout_ms": 200, **settings}
        directory = settings.pop("data_dir", self.root / name)
        node = Node(directory, name=name, **settings, **growing(directory) if grows else {})
        node._settings.injected.new_peer_address = not listens
        self._stack.callback(node.close)
        return node

    def dial(self, *, secret=SECRET, meaning="n1"):
        """Let a member of another cluster dial n1's address until it is refused."""

        async def main():
            caller = peer_doubles.Node(peer_doubles.facts("n9"), secret)
            caller.network.set_peers({meaning: Address.parse(self.peers["n1"], what="n1")})
            await caller.refusal("refused by the other side")
            await peer_doubles.close(caller)

        asyncio.run(main())


@contextmanager
def site_at(root):
    with ExitStack() as stack:
        yield Site(root, stack)


def eventually(condition):
    wait_until("a condition of the test", condition, 30)


def serves(node):
    try:
        return bool(node.client.within(10).set("probe", "1"))
    except RaftkvError:
        return False
