"""A sharded cluster of real `raftkv node` processes. Its nodes are n1, n2, … across all groups."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from raftkv.client.direct import Unreachable
from raftkv.codec.status import ShardStatus
from raftkv.errors import ReplyError
from raftkv.support.slots import HOME, SLOTS, routing_slot
from raftkv_cli.devcluster.processes import Ports, plan
from tests.e2e.cluster import Cluster


class ShardedCluster(Cluster):
    """Starts as an unsharded cluster of `count` nodes. `groups` holds the names of each group's nodes."""

    def __init__(self, directory: Path, count: int = 1, extra: tuple[str, ...] = ()) -> None:
        super().__init__(directory, count, extra)
        self._directory, self._extra = directory, extra
        self.groups = {HOME: list(self.names)}
        self._initial_members = ",".join(f"{spec.name}={spec.peer}" for spec in self.nodes.specs)
        self.nodes.specs = [
            replace(spec, extra=(*extra, "--cluster", self._initial_members, "--initial-cluster-state", "existing"))
            for spec in self.nodes.specs
        ]

    @property
    def url(self) -> str:
        """A client URL that lists the nodes of the home group."""
        return "raftkv://" + ",".join(map(self.address, self.groups[HOME]))

    def call(self, name: str, *words: str | bytes) -> object:
        """Send one command to the node `name`."""
        with self.connect(name) as connection:
            return connection.call(*words)

    def shards(self, name: str) -> ShardStatus | None:
        """Return the map of the node `name`; None if it is unsharded or does not answer."""
        try:
            reply = self.call(name, "RAFTKV.SHARDS")
        except Unreachable:
            return None
        return msgspec.json.decode(reply, type=ShardStatus) if isinstance(reply, bytes) else None

    def leader(self, group: str = HOME) -> str:
        """Wait until `group` has a leader, and return its name."""

        def probe() -> str | None:
            running = [name for name in self.groups[group] if name in self.running()]
            return next((name for name in running if (status := self.status(name)) and status.leader == name), None)

        return self.wait(f"a leader of {group}", probe)

    def wait_for_leader(self, *, but_not: str | None = None) -> str:
        """Return the leader of the home group, without writing a key."""
        return self.wait("another leader", lambda: None if (name := self.leader()) == but_not else name)

    def shard(self, *words: str | bytes, group: str = HOME) -> object:
        """Send RAFTKV.SHARD to the leader of `group`, again while it is refused with CLUSTERDOWN."""

        def probe() -> object:
            try:
                return self.call(self.leader(group), "RAFTKV.SHARD", *words)
            except ReplyError as error:
                if error.code != "CLUSTERDOWN":
                    raise
                return None

        return self.wait(f"RAFTKV.SHARD {words[0]!r} to be accepted", probe)

    def enable(self) -> None:
        """Enable sharding, and wait until all nodes know."""
        self.shard("ENABLE")
        self.wait("sharding to be enabled", lambda: all(map(self.shards, self.running())))

    def start_joining(self, count: int = 1, group: str = HOME, extra: tuple[str, ...] | None = None) -> list[str]:
        """Start `count` nodes that join `group`, and return their names. `extra` replaces the cluster's options."""
        via, names = self.nodes.spec(self.leader(group)).peer, []
        for spec in plan(self._directory, Ports.free(count), self._extra if extra is None else extra):
            name = f"n{len(self.names) + 1}"
            self.nodes.specs.append(replace(spec, name=name, data_dir=str(self._directory / name), joins=via))
            self.names.append(name)
            self.start(name)
            names.append(name)
        return names

    def add_standbys(self, count: int = 1, group: str = HOME) -> list[str]:
        """Start `count` nodes, wait until they are standbys of `group`, and return their names."""
        names = self.start_joining(count, group, (*self._extra, "--standby"))

        def have_joined() -> bool:
            status = self.status(self.leader(group))
            nodes = status.nodes if status is not None and not status.changing else []
            return {*names} <= {node.name for node in nodes if node.membership == "standby" and node.applied}

        self.wait(f"{names} to be standbys", have_joined)
        return names

    def slots(self, group: str = HOME) -> range:
        """Return the slots of `group`, according to its leader."""
        status = self.wait("the map", lambda: self.shards(self.leader(group)))
        return next(range(one.first, one.last + 1) for one in status.groups if one.name == group)

    def begin_split(self, names: list[str], group: str = HOME, pause_ms: int = 30_000) -> str:
        """Begin to pass the upper half of the slots of `group` to the standbys `names`. Return the child's name."""
        slots = self.slots(group)
        child = self.shard("SPLIT", str(slots[len(slots) // 2]), str(slots[-1]), str(pause_ms), *names, group=group)
        assert isinstance(child, bytes)
        return child.decode()

    def split(self, nodes: int | list[str] = 1, group: str = HOME) -> str:
        """Split `group` to the given standbys, or to that many new ones. Return the child once all nodes know it."""
        names = self.add_standbys(nodes, group) if isinstance(nodes, int) else nodes
        child = self.begin_split(names, group)
        self.groups[child] = names
        self.wait_for_map()
        return child

    def wait_for_map(self) -> None:
        """Wait until every running node of `groups` sees all of them serve, and no split is unfinished."""

        def knows(name: str) -> bool:
            status = self.shards(name)
            if status is None or (status.split is not None and status.split.outcome in ("pending", "released")):
                return False
            return {one.name for one in status.groups if one.serving and one.leader in self.running()} == {*self.groups}

        names = [name for members in self.groups.values() for name in members if name in self.running()]
        self.wait("all nodes to know all groups", lambda: all(map(knows, names)))

    def key_of(self, group: str, prefix: str = "key") -> str:
        """Return a key that `group` owns."""
        slots, keys = self.slots(group), (f"{prefix}{number}" for number in range(20 * SLOTS))
        return next(key for key in keys if routing_slot(key.encode()) in slots)
