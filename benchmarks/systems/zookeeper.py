"""ZooKeeper: three servers that fsync each write on a majority before replying, which is the default.

Its packages include no load generator, so the load comes from the Python client kazoo. The generator's CPU use shows
whether the client or the server was the bottleneck.
"""

import os
import socket
from pathlib import Path

from raftkv_bench.loads.closed_loop import Load, Measured
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.systems.servers import HOST, Node, Servers, first_line

MAX_IN_FLIGHT = 256
"""Somewhat above this many outstanding requests, kazoo blocks the caller."""
DEBIAN_JAR = Path("/usr/share/java/zookeeper.jar")


class ZooKeeper(Servers):
    """A three-server ZooKeeper ensemble."""

    name = "ZooKeeper"
    settings = "3 nodes, defaults: writes are fsynced on a majority; reads are sent with a sync, and not linearizable"
    programs = ("java",)
    packages = "zookeeper"
    oldest = (3, 6)

    @classmethod
    def missing(cls) -> str | None:
        """Check for Java, and for ZooKeeper from Debian or in $ZOOKEEPER_HOME."""
        if not DEBIAN_JAR.is_file() and "ZOOKEEPER_HOME" not in os.environ:
            return f"{DEBIAN_JAR} not found and ZOOKEEPER_HOME not set; on Debian: apt-get install {cls.packages}"
        try:
            return super().missing()
        except BenchmarkFailed as error:  # older releases cannot report their version this way
            reason = " ".join(str(error).split())
            return f"ZooKeeper 3.6 or later not found ({reason}); on Debian: apt-get install {cls.packages}"

    @classmethod
    def version(cls) -> str:
        """Return the server version."""
        line = first_line("java", "-cp", _class_path(), "org.apache.zookeeper.version.VersionInfoMain")
        return line.partition("version ")[2].split("-")[0].split(",")[0].split()[0]

    def command(self, node: Node) -> list[str]:
        """Write the configuration of `node` and return its command. The server writes no diagnostic log."""
        members = [
            f"server.{number}={HOST}:{one.peer_port}:{one.third_port}" for number, one in enumerate(self.nodes, 1)
        ]
        settings = [
            "tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={node.directory}",
            f"clientPort={node.client_port}", f"clientPortAddress={HOST}", "admin.enableServer=false",
            "4lw.commands.whitelist=srvr", *members,
        ]  # fmt: skip
        file = node.directory.with_suffix(".cfg")
        file.write_text("\n".join(settings) + "\n", encoding="utf-8")
        (node.directory / "myid").write_text(str(self.nodes.index(node) + 1), encoding="utf-8")
        return ["java", "-cp", _class_path(), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(file)]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the leader."""

        def probe() -> Node | None:
            return next((node for node in self.nodes if node != but_not and b"Mode: leader" in _srvr(node)), None)

        return self.wait_for("a leader", probe)

    def closed_loop(self, load: Load) -> Measured:
        """Run `load` against the leader with kazoo."""
        if load.pipeline != 1:
            raise NotMeasured("kazoo does not support pipelining")
        if load.clients > MAX_IN_FLIGHT:
            raise NotMeasured(f"kazoo supports at most {MAX_IN_FLIGHT} requests in flight")
        return kazoo_load(self.wait_for_leader().client_port, load)

    def write(self, keys: range, value_bytes: int) -> int:
        """Not supported: kazoo would take too long."""
        raise NotMeasured("no tool can bulk-load ZooKeeper")


def _class_path() -> str:
    return str(DEBIAN_JAR) if DEBIAN_JAR.is_file() else f"{os.environ['ZOOKEEPER_HOME']}/lib/*"


def _srvr(node: Node) -> bytes:
    """Return the response of `node` to the `srvr` command, or b"" if there is none."""
    try:
        with (
            socket.create_connection((HOST, node.client_port), timeout=1.0) as connection,
            connection.makefile("rb") as stream,
        ):
            connection.sendall(b"srvr")
            return stream.read()
    except OSError:
        return b""
