"""Redis: one server that fsyncs every write. It survives no loss of its machine, so it shows what consensus costs."""

from __future__ import annotations

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import HOST, Node, Servers, first_line


class Redis(Servers):
    """One server."""

    name = "Redis"
    settings = "1 node, appendonly yes, appendfsync always"
    programs = ("redis-server", "redis-benchmark")
    packages = "redis-server redis-tools"
    oldest = (6, 2)
    count = 1

    @classmethod
    def version(cls) -> str:
        """The version of redis-server."""
        return first_line("redis-server", "--version").partition("v=")[2].partition(" ")[0]

    def command(self, node: Node) -> list[str]:
        """`redis-server` with an append-only file that is fsynced before a write is answered."""
        options = {"bind": HOST, "port": str(node.client_port), "dir": str(node.directory), "save": ""}
        options |= {"appendonly": "yes", "appendfsync": "always"}
        return ["redis-server", *(part for name, value in options.items() for part in (f"--{name}", value))]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The server, once it takes writes."""
        node = self.nodes[0]
        self.wait_for("redis-server", lambda: ask(node.client_port, b"SET", b"probe", b"1") == b"+OK")
        return node
