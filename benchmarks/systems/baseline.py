"""The baseline: the minimum cost of replication in Python. The gap to raftkv is features or overhead."""

import sys

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import Node, Servers


class Baseline(Servers):
    """Three processes with only a log and a state store."""

    name = "baseline"
    settings = "3 Python processes that only replicate, fsync, apply and reply: no elections, recovery or checks"

    @classmethod
    def version(cls) -> str:
        """Return "": the server is part of this package."""
        return ""

    def command(self, node: Node) -> list[str]:
        """Return a command that runs `loads.baseline_server` until its standard input closes. The first node leads."""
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
        """Return the first node once it accepts writes."""
        node = self.nodes[0]
        self.wait_for("the baseline server", lambda: ask(node.client_port, b"SET", b"probe", b"1") == b"+OK")
        return node
