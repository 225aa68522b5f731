"""ZooKeeper: three servers, which fsync a write on a majority before they answer, as they do by default.

There is no load generator in its packages, so the load comes from kazoo, a client in Python. The processors that it used tell whose limit
was measured.
"""

from __future__ import annotations

import os
import socket
from pathlib import Path

from raftkv_bench.loads.closed_loop import Load, Measured
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.systems.servers import HOST, Node, Servers, first_line

MOST_UNDER_WAY = 256
"""Behind some more than these, kazoo holds up whoever asks for another."""
DEBIAN_JAR = Path("/usr/share/java/zookeeper.jar")


class ZooKeeper(Servers):
    """Three servers."""

    name = "ZooKeeper"
    settings = "3 nodes, defaults: a majority has fsynced a write; a sync before each read"
    programs = ("java",)
    packages = "zookeeper"
    oldest = (3, 6)

    @classmethod
    def missing(cls) -> str | None:
        """The Java program, or ZooKeeper for it, from Debian or below $ZOOKEEPER_HOME."""
        if not DEBIAN_JAR.is_file() and "ZOOKEEPER_HOME" not in os.environ:
            return f"{DEBIAN_JAR} not found and ZOOKEEPER_HOME not set; on Debian: apt-get install {cls.packages}"
        try:
            return super().missing()
        except BenchmarkFailed as error:  # an older one has no such way to tell its version
            return f"no ZooKeeper of 3.6 or later answers ({' '.join(str(error).split())}); on Debian: apt-get install {cls.packages}"

    @classmethod
    def version(cls) -> str:
        """The version of the server."""
        line = first_line("java", "-cp", _class_path(), "org.apache.zookeeper.version.VersionInfoMain")
        return line.partition("version ")[2].split("-")[0].split(",")[0].split()[0]

    def command(self, node: Node) -> list[str]:
        """A member of the ensemble, which logs nothing."""
        members = [
            f"server.{number}={HOST}:{one.peer_port}:{one.third_port}" for number, one in enumerate(self.nodes, 1)
        ]
        settings = [
            "tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={node.directory}", f"clientPort={node.client_port}",
            f"clientPortAddress={HOST}", "admin.enableServer=false", "4lw.commands.whitelist=srvr", *members,
        ]  # fmt: skip
        file = node.directory.with_suffix(".cfg")
        file.write_text("\n".join(settings) + "\n", encoding="utf-8")
        (node.directory / "myid").write_text(str(self.nodes.index(node) + 1), encoding="utf-8")
        return ["java", "-cp", _class_path(), "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(file)]

    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The node that leads."""

        def probe() -> Node | None:
            return next((node for node in self.nodes if node != but_not and b"Mode: leader" in _srvr(node)), None)

        return self.wait_for("a leader", probe)

    def closed_loop(self, load: Load) -> Measured:
        """With kazoo, at the leader."""
        if load.pipeline != 1:
            raise NotMeasured("kazoo sends every request by itself")
        if load.clients > MOST_UNDER_WAY:
            raise NotMeasured(f"kazoo has no more than {MOST_UNDER_WAY} requests under way")
        return kazoo_load(self.wait_for_leader().client_port, load)

    def write(self, keys: range, value_bytes: int) -> int:
        """By kazoo this would take too long."""
        raise NotMeasured("there is no tool that fills ZooKeeper")


def _class_path() -> str:
    return str(DEBIAN_JAR) if DEBIAN_JAR.is_file() else f"{os.environ['ZOOKEEPER_HOME']}/lib/*"


def _srvr(node: Node) -> bytes:
    """What `node` answers to the command srvr; nothing when it does not."""
    try:
        with (
            socket.create_connection((HOST, node.client_port), timeout=1.0) as connection,
            connection.makefile("rb") as stream,
        ):
            connection.sendall(b"srvr")
            return stream.read()
    except OSError:
        return b""
