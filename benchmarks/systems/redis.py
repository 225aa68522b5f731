"""Redis: one server that fsyncs every write. It is not replicated, so it shows the cost of consensus."""

from raftkv_bench.resp import ask
from raftkv_bench.systems.servers import HOST, Node, Servers, first_line


class Redis(Servers):
    """A single Redis server."""

    name = "Redis"
    settings = "1 node, appendonly yes, appendfsync always"
    programs = ("redis-server", "redis-benchmark")
    packages = "redis-server redis-tools"
    oldest = (6, 2)
    count = 1

    @classmethod
    def version(cls) -> str:
        """Return the version of redis-server."""
        return first_line("redis-server", "--version").partition("v=")[2].partition(" ")[0]

    def command(self, node: Node) -> list[str]:
        """Return a `redis-server` command that fsyncs the append-only file before replying to a write."""
        options = {"bind": HOST, "port": str(node.client_port), "dir": str(node.directory), "save": ""}
        options |= {"appendonly": "yes", "appendfsync": "always"}
        return ["redis-server", *(part for name, value in options.items() for part in (f"--{name}", value))]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the server once it accepts writes."""
        node = self.nodes[0]
        self.wait_for("redis-server", lambda: ask(node.client_port, b"SET", b"probe", b"1") == b"+OK")
        return node
