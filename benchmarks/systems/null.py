"""The null server as a measured system. Its figures show the limits of the load generator and the machine."""

import sys

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import Node, Servers


class NullServer(Servers):
    """One process that replies OK to everything."""

    name = "null"
    settings = "a server that only replies OK, to measure the load generator itself"
    count = 1

    @classmethod
    def version(cls) -> str:
        """Return "": the server is part of this package."""
        return ""

    def command(self, node: Node) -> list[str]:
        """Return a command that runs `loads.null_server` until its standard input closes."""
        return [sys.executable, "-m", "raftkv_bench.loads.null_server", str(node.client_port)]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the server once it replies."""
        node = self.nodes[0]
        self.wait_for("the null server", lambda: ask(node.client_port, b"PING") == b"+OK")
        return node
