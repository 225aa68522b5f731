"""A server that does nothing, measured beside the others: what is left is the load generator and this machine."""

from __future__ import annotations

import sys

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import Node, Servers


class Nothing(Servers):
    """One process that answers OK."""

    name = "nothing"
    settings = "a server that answers OK and does nothing, to see the load generator alone"
    count = 1

    @classmethod
    def version(cls) -> str:
        """It is part of the benchmarks."""
        return ""

    def command(self, node: Node) -> list[str]:
        """`loads.responder`, which ends with its input."""
        return [sys.executable, "-m", "raftkv_bench.loads.null_server", str(node.client_port)]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The process, once it answers."""
        node = self.nodes[0]
        self.wait_for("the responder", lambda: ask(node.client_port, b"PING") == b"+OK")
        return node
