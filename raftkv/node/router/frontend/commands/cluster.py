"""CLUSTER: presents each Raft group as a shard of a Redis Cluster, whose master is the leader.

A cluster-aware client thus discovers all nodes from any one, and sends its commands to the leaders.

Invariant: a node that is cut off does not attract clients. Without a leader it names the last one, as a Redis replica
does, or none. Only in an unsharded cluster that is electing a leader does it name itself, because it holds commands
until there is one, and never redirects them.
"""

import hashlib
from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct, structs

from raftkv.codec.status import GroupNode, GroupStatus, ShardStatus
from raftkv.kv.arguments import integer, printable
from raftkv.kv.replies import Reply, Verbatim, fail
from raftkv.kv.shards.state import Phase
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.interfaces import NodeFacts, PeerFacts, ReplicaInterface, ShardsInterface
from raftkv.node.router.shards.addresses import contact_of, host_and_port
from raftkv.support.slots import SLOTS, slot_of

_BY_SLOT: Final = "keys are not indexed by slot; use SCAN instead"
_UNKNOWN: Final = PeerFacts(node="")


class Shard(Struct, frozen=True, kw_only=True):
    """A group as Redis shows it. `scope` makes the ids of its nodes unique. `myself` is set in this node's group."""

    scope: str
    slots: range
    nodes: list[PeerFacts]
    master: PeerFacts | None
    term: int
    serving: bool
    myself: str | None = None

    def id_of(self, node: PeerFacts) -> bytes:
        """Return the id of one of its nodes."""
        return node_id(self.scope, node.node).encode()

    @property
    def replicas(self) -> list[PeerFacts]:
        """The nodes other than the master."""
        return [node for node in self.nodes if node != self.master]

    def line(self, node: PeerFacts) -> bytes:
        """Return the line of CLUSTER NODES for one of its nodes."""
        is_myself, is_master = node.node == self.myself, node == self.master
        flags = {
            "myself": is_myself,
            "master" if is_master else "slave": True,
            "fail": not (is_myself or _is_online(node)),
            "noaddr": not (node.client_port or is_myself),
        }
        fields = (
            node_id(self.scope, node.node),
            f"{node.client_host}:{node.client_port}@{node.peer_port}",
            ",".join(flag for flag, is_set in flags.items() if is_set),
            "-" if is_master or self.master is None else node_id(self.scope, self.master.node),
            f"0 0 {self.term}",
            "connected" if node.connected else "disconnected",
            *([f"{self.slots[0]}-{self.slots[-1]}"] if is_master and self.slots else []),
        )
        return " ".join(fields).encode()


def node_id(cluster_id: str, node: str) -> str:
    """Return a node's id as 40 hexadecimal digits, like Redis. It is the same on every node and after restarts."""
    return hashlib.sha256(f"{cluster_id}/{node}".encode()).hexdigest()[:40]


def own_facts(replica: ReplicaInterface, facts: NodeFacts) -> PeerFacts:
    """Describe this node in the same terms as its peers."""
    return PeerFacts(
        node=replica.node,
        client_host=facts.client_host,
        client_port=facts.client_port or facts.tcp_port,
        peer_port=facts.peer_port,
        connected=True,
        is_failing=not replica.ready_to_serve,
        is_stopping=facts.is_stopping,
        offset=replica.applied_index,
    )


def _is_online(node: PeerFacts) -> bool:
    return node.connected and not node.is_failing


def _facts_of(node: GroupNode) -> PeerFacts:
    (host, port), (_, peer_port) = host_and_port(node.client), host_and_port(node.peer)
    return PeerFacts(node=node.name, client_host=host, client_port=port, peer_port=peer_port, connected=node.online)


def _other_shard(family: str, group: GroupStatus) -> Shard:
    """Describe another group. It always has a master, because many clients refuse a map with a gap."""
    return Shard(
        scope=f"{family}/{group.name}",
        slots=range(group.first, group.last + 1),
        nodes=list(map(_facts_of, group.nodes)),
        master=_facts_of(contact_of(group)) if group.nodes else None,
        term=group.term,
        serving=group.serving,
    )


def _has_no_addresses(status: ShardStatus) -> bool:
    """Return whether this is a new group's map without any client address. It inherits none of its parent's."""
    is_new = status.phase in (Phase.WAITING, Phase.RETIRED)
    return is_new and not any(node.client for group in status.groups for node in group.nodes)


class ClusterView:
    """The handlers of the CLUSTER subcommands.

    Args:
        replica: knows the leader.
        facts: returns the addresses and the health of this group's nodes.
        shards: knows the other groups.
        last_leader: given the time, returns the last known leader, and whether an election is probably running.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        facts: Callable[[], NodeFacts],
        shards: ShardsInterface,
        last_leader: Callable[[int], tuple[PeerFacts | None, bool]],
    ) -> None:
        self._replica = replica
        self._facts = facts
        self._groups = shards
        self._last_leader = last_leader
        self.handlers: dict[str, Handler] = {
            "cluster|countkeysinslot": self._count_keys,
            "cluster|getkeysinslot": self._get_keys,
            "cluster|info": self._info,
            "cluster|keyslot": lambda connection, args: slot_of(args[0]),
            "cluster|myid": lambda connection, args: node_id(self._view()[0].scope, replica.node).encode(),
            "cluster|nodes": self._nodes,
            "cluster|replicas": self._replicas,
            "cluster|shards": self._shards,
            "cluster|slaves": self._replicas,
            "cluster|slots": self._slots,
        }

    def _view(self) -> list[Shard]:
        """Return all groups, this node's first."""
        status = self._groups.status()
        own = self._own_shard(is_sharded=status is not None)
        if status is None:
            return [own]
        shards = {group.name: _other_shard(status.family, group) for group in status.groups}
        slots = shards.pop(status.group).slots if status.group in shards else range(0)
        serving = own.serving and not status.refusal
        own = structs.replace(own, scope=f"{status.family}/{status.group}", slots=slots, serving=serving)
        return [own, *shards.values()]

    def _own_shard(self, *, is_sharded: bool) -> Shard:
        replica, facts = self._replica, self._facts()
        own = own_facts(replica, facts)
        nodes = {node.node: node for node in (own, *sorted(facts.peers, key=lambda peer: peer.node))}
        online = [name for name, node in nodes.items() if _is_online(node)]
        master = replica.leader if replica.leader in online else None
        if master is None:
            last, is_electing = self._last_leader(facts.monotonic_ms)
            is_electing &= len(online) >= replica.majority
            has_failed = last is None or last.node not in online  # otherwise it is this node that may be cut off
            if not is_sharded and ((is_electing and has_failed) or not replica.term):
                master = own.node
            elif last is not None and last.node != own.node and last.node in nodes:
                master = last.node
                if not nodes[master].client_port:  # the address is forgotten with the connection
                    nodes[master] = structs.replace(last, connected=False)
            elif is_electing:  # it has stepped down or restarted, so the others will know the leader first
                master = next((name for name in online if name != own.node and nodes[name].client_port), None)
        return Shard(
            scope=facts.cluster_id,
            slots=range(SLOTS),
            nodes=list(nodes.values()),
            master=None if master is None else nodes[master],
            term=replica.term,
            serving=replica.leader in online and not self._groups.refusal,
            myself=own.node,
        )

    def _owners(self, connection: Connection) -> list[tuple[Shard, PeerFacts]]:
        """Return the groups that have slots and a master, each with that master, in the order of the slots.

        A cluster client would drop all its nodes for a map without addresses. After an error, it asks another node.
        raftkv's clients do not route by this map.
        """
        status = self._groups.status()
        if status is not None and _has_no_addresses(status) and not connection.is_own_client:
            fail(status.refusal, "CLUSTERDOWN")
        shards = sorted(self._view(), key=lambda shard: shard.slots.start)
        return [(shard, shard.master) for shard in shards if shard.slots and shard.master is not None]

    def _info(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        shards = self._view()
        served = sum(len(shard.slots) for shard in shards if shard.serving)
        fields = {
            "cluster_state": "ok" if shards[0].serving else "fail",  # a group serves while all others are down
            "cluster_slots_assigned": SLOTS,
            "cluster_slots_ok": served,
            "cluster_slots_pfail": 0,
            "cluster_slots_fail": SLOTS - served,
            "cluster_known_nodes": sum(len(shard.nodes) for shard in shards),
            "cluster_size": sum(bool(shard.slots) for shard in shards),
            "cluster_current_epoch": max(shard.term for shard in shards),
            "cluster_my_epoch": shards[0].term,
        }
        return Verbatim("".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode())

    def _nodes(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        return Verbatim(b"".join(shard.line(node) + b"\n" for shard in self._view() for node in shard.nodes))

    def _replicas(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        shard = next((shard for shard in self._view() if args[0] in map(shard.id_of, shard.nodes)), None)
        if shard is None:
            fail(f"Unknown node {printable(args[0])}")
        if args[0] in map(shard.id_of, shard.replicas):
            fail("The specified node is not a master")
        return [shard.line(node) for node in shard.replicas]

    def _slots(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Leave out a range that has no master, so that a cluster client asks another node.

        raftkv's clients take the leader from ROLE and the members from this reply, which must not lack the node that
        they asked. For them it therefore lists this node, and an unknown master as ROLE does.
        """
        lists_members = connection.is_own_client and self._groups.status() is None
        owners = [(own, own.master or _UNKNOWN) for own in self._view()] if lists_members else self._owners(connection)
        ranges: list[Reply] = []
        for shard, master in owners:
            usable = [
                one
                for one in shard.replicas
                if (_is_online(one) and one.client_port)
                or (one.node == shard.myself and (lists_members or _is_online(one)))
            ]
            nodes: list[Reply] = [
                [node.client_host.encode(), node.client_port, shard.id_of(node), {}] for node in (master, *usable)
            ]
            ranges.append([shard.slots[0], shard.slots[-1], *nodes])
        return ranges

    def _shards(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        described: list[Reply] = []
        for shard, master in self._owners(connection):
            nodes: list[Reply] = [
                {
                    b"id": shard.id_of(node),
                    b"port": node.client_port,
                    b"ip": node.client_host.encode(),
                    b"endpoint": node.client_host.encode(),
                    b"role": b"master" if node is master else b"replica",
                    b"replication-offset": node.offset,
                    b"health": b"online" if _is_online(node) else b"failed",
                }
                for node in (master, *shard.replicas)
            ]
            described.append({b"slots": [shard.slots[0], shard.slots[-1]], b"nodes": nodes})
        return described

    def _count_keys(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if not 0 <= integer(args[0]) < SLOTS:
            fail("Invalid slot")
        fail(_BY_SLOT)

    def _get_keys(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        slot, count = integer(args[0]), integer(args[1])
        if not 0 <= slot < SLOTS or count < 0:
            fail("Invalid slot or number of keys")
        fail(_BY_SLOT)
