"""A raftkv cluster that starts as one group of three nodes, and is split on request."""

import subprocess
from pathlib import Path
from typing import Final

import msgspec

from raftkv.codec.status import ShardStatus
from raftkv.net.loopback import HOST, Ports
from raftkv.storage.disk import CREATE_ONCE_PATH, OsDisk
from raftkv.storage.identity import identity_exists
from raftkv.support.polling import poll
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import call
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node

_COMMAND_SECONDS: Final = 600


class Groups(Raftkv):
    """`nodes` are those of the home group, and `added` those of all later ones."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._directory = directory
        self.added: dict[Node, Node] = {}
        """Each with the node through which it joined."""

    def command(self, node: Node) -> list[str]:
        """Return the command of an initial member or a standby."""
        command = super().command(node)
        if node in self.added:
            at = command.index("--cluster")
            command[at : at + 2] = "--standby", "--join", f"{HOST}:{self.added[node].peer_port}"
            return command
        if not identity_exists(disk := OsDisk(node.directory)):
            (disk.root / CREATE_ONCE_PATH).touch()
        return [*command, "--initial-cluster-state", "existing"]

    def node(self, name: str) -> Node:
        """Return the node called `name`, in any group."""
        return next(node for node in (*self.nodes, *self.added) if node.name == name)

    def shard(self, server: Node, *arguments: str) -> None:
        """Run a `raftkv shard` command."""
        options = "--yes", "--server", f"{HOST}:{server.client_port}"
        command = [self.python, "-m", "raftkv_cli", "shard", *arguments, *options]
        done = subprocess.run(
            command, env=self.environment(), capture_output=True, text=True, timeout=_COMMAND_SECONDS, check=False
        )
        if done.returncode:
            raise BenchmarkFailed(f"raftkv shard {arguments[0]} failed: {done.stderr}")

    def add_standbys(self, parent: Node) -> list[str]:
        """Start the nodes of a new group beside `parent`, and return their names once they have caught up."""
        ports, goal, names = Ports.free(self.count), self.applied(parent), []
        for three in zip(ports.client, ports.peer, ports.admin, strict=True):
            name = f"n{self.count + len(self.added) + 1}"
            node = Node(name, *three, self._directory / name)
            self.added[node] = parent
            self.start(node)
            names.append(name)
        self.wait_for("the standbys to catch up", lambda: all(self.applied(self.node(name)) >= goal for name in names))
        return names

    def shards(self, node: Node) -> ShardStatus:
        """Return the slot map that `node` knows."""
        return msgspec.json.decode(call(node.client_port, b"RAFTKV.SHARDS"), type=ShardStatus)

    def wait_until_swept(self) -> ShardStatus:
        """Return the slot map once every group serves, and no node has foreign keys."""

        def probe() -> ShardStatus | None:
            maps = [self.shards(node) for node in (*self.nodes, *self.added)]
            serving = sum(group.serving for group in maps[0].groups)
            return maps[0] if serving * self.count == len(maps) and all(each.swept is None for each in maps) else None

        found = poll(probe, _COMMAND_SECONDS, 0.25)  # more frequent requests would slow the sweep
        if found is None:
            raise BenchmarkFailed(f"the sweep did not end within {_COMMAND_SECONDS} s")
        return found
