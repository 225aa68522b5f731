"""What replication costs in Python at least, measured beside the others: the rest is what a system offers, or wastes."""

from __future__ import annotations

import sys

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import Node, Servers


class Sketch(Servers):
    """Three processes with a log and a store, and nothing else."""

    name = "sketch"
    settings = "3 Python processes that copy, fsync, apply and answer, without elections, recovery or checks: the least that it takes"

    @classmethod
    def version(cls) -> str:
        """It is part of the benchmarks."""
        return ""

    def command(self, node: Node) -> list[str]:
        """`loads.sketch`, which ends with its input. The first node leads."""
        leads = node is self.nodes[0]
        ports = [other.peer_port for other in self.nodes[1:]] if leads else [node.peer_port]
        client_port = node.client_port if leads else 0
        return [
            sys.executable,
            "-m",
            "raftkv_bench.loads.baseline_server",
            str(client_port),
            str(node.directory),
            *map(str, ports),
        ]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The first node, once it takes writes."""
        node = self.nodes[0]
        self.wait_for("the sketch", lambda: ask(node.client_port, b"SET", b"probe", b"1") == b"+OK")
        return node
