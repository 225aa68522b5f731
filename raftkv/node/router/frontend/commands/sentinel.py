"""SENTINEL: every node acts as a Redis Sentinel that watches one master, named as the cluster.

The master is the leader, its replicas are the other nodes, and those are also the other sentinels. A stale answer does
no harm, because every node accepts every command. A node that cannot reach a leader reports the master as down, so that
clients ask another node. It first holds their questions for as long as an election usually takes.

A stopping leader has closed its port, so the other nodes hold questions for the master until it has a successor. A node
that is stopping itself reports that master as down instead, because a held request would delay the transfer.

SENTINEL works at both addresses. The optional Sentinel address accepts only a Sentinel's commands, and lists the other
nodes by their Sentinel addresses.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import structs

from raftkv.errors import InvalidRequest, Refused
from raftkv.kv.arguments import printable
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Reply, Simple, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.frontend.commands.cluster import node_id, own_facts
from raftkv.node.router.interfaces import NodeFacts, OperationsInterface, PeerFacts, ReplicaInterface
from raftkv.raft.types import NodeId

SWITCH_MASTER: Final = b"+switch-master"

ELECTION_WAIT_MS: Final = 2_000
"""How long after the loss of the leader questions wait for a new one."""

_COMMANDS: Final = frozenset(
    b"auth client command hello info ping psubscribe punsubscribe quit reset role sentinel subscribe unsubscribe".split()
)


def refusal_at_sentinel(name: bytes) -> Failure | None:
    """Return the error for a command that the Sentinel address does not accept, otherwise None."""
    shown = name[:128]
    if shown.lower() in _COMMANDS:
        return None
    return Failure("ERR", f"unknown command '{printable(shown)}' at a Sentinel address; use the node's client address")


class Sentinel:
    """The handlers of the SENTINEL subcommands, and the announcement of a new master.

    Args:
        replica: knows the leader.
        facts: returns the cluster's name, and the addresses and connection states of the nodes.
        operations: transfers the leadership.
        announce: delivers (channel, message) pairs to this node's subscribers.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        facts: Callable[[], NodeFacts],
        operations: OperationsInterface,
        announce: Callable[[Sequence[tuple[bytes, bytes]]], None],
    ) -> None:
        self._replica = replica
        self._facts = facts
        self._operations = operations
        self._announce = announce
        self._leader: NodeId | None = None
        """The leader at the last tick, if this node could reach it."""
        self._announced: PeerFacts | None = None
        self.lost_ms: int | None = None
        """Since when this node has had no leader that it can reach."""
        self._waiting: dict[Connection, None] = {}
        self.handlers: dict[str, Handler] = {
            "sentinel|ckquorum": self._check_quorum,
            "sentinel|failover": self._failover,
            "sentinel|get-master-addr-by-name": self._address,
            "sentinel|master": lambda connection, args: self._describe_master(self._facts_for(args[0])),
            "sentinel|masters": lambda connection, args: [self._describe_master(facts())],
            "sentinel|myid": lambda connection, args: node_id(facts().cluster_id, replica.node).encode(),
            "sentinel|replicas": self._replicas,
            "sentinel|sentinels": self._sentinels,
            "sentinel|slaves": self._replicas,
        }

    # Following the leader.

    def must_wait(self, connection: Connection, command: ConnectionCommand, now_ms: int) -> bool:
        """Return whether a SENTINEL command waits for a new leader. If so, a later tick wakes its connection."""
        self._observe(now_ms)
        if self.lost_ms is None:
            waits = self._awaits_transfer() and _asks_for_master(command)
        else:
            waits = now_ms - self.lost_ms < ELECTION_WAIT_MS
        if waits:
            self._waiting[connection] = None
        return waits

    def _awaits_transfer(self) -> bool:
        return self._announced is not None and self._announced.is_stopping and not self._facts().is_stopping

    def tick(self, now_ms: int) -> None:
        """Announce a new master, and have the waiting commands dispatched again."""
        if self._leader is None or self._leader != self._replica.leader:
            self._observe(now_ms)
        if self._waiting:
            for connection in self._waiting:
                connection.mark_dirty()
            self._waiting.clear()

    def last_leader(self, now_ms: int) -> tuple[PeerFacts | None, bool]:
        """Return the last master, and whether it was lost so recently that an election is probably running."""
        return self._announced, self.lost_ms is None or now_ms - self.lost_ms < ELECTION_WAIT_MS

    def _observe(self, now_ms: int) -> None:
        facts = None if self._replica.leader is None else self._facts()
        master = None if facts is None else self._master(facts)
        if facts is None or master is None:
            self._leader, self.lost_ms = None, now_ms if self.lost_ms is None else self.lost_ms
            return
        old, self._announced, self._leader, self.lost_ms = self._announced, master, self._replica.leader, None
        if old is not None and (old.client_host, old.client_port) != (master.client_host, master.client_port):
            addresses = f"{old.client_host} {old.client_port} {master.client_host} {master.client_port}"
            self._announce([(SWITCH_MASTER, f"{facts.cluster_name} {addresses}".encode())])

    def _nodes(self, facts: NodeFacts) -> list[PeerFacts]:
        """Return this node, followed by the others whose client address is known."""
        return [own_facts(self._replica, facts), *(peer for peer in facts.peers if peer.client_port)]

    def _master(self, facts: NodeFacts) -> PeerFacts | None:
        """Return the leader, or None if it is unreachable. This node stands in for a leader without a client port."""
        own = own_facts(self._replica, facts)
        leader = next((one for one in (own, *facts.peers) if one.node == self._replica.leader and one.connected), None)
        return leader if leader is None or leader.client_port else own

    def _listening_master(self, facts: NodeFacts) -> PeerFacts | None:
        master = self._master(facts)
        return None if master is None or master.is_stopping else master

    def _last_master(self, facts: NodeFacts) -> PeerFacts:
        return self._master(facts) or self._announced or own_facts(self._replica, facts)

    def info(self) -> Iterator[tuple[str, object]]:
        """Yield the `sentinel` section of INFO."""
        facts = self._facts()
        master, others = self._last_master(facts), len(facts.peers)
        state = f"status={'ok' if self._master(facts) else 'odown'},address={master.client_host}:{master.client_port}"
        yield "sentinel_masters", 1
        yield "sentinel_tilt", 0
        yield "sentinel_running_scripts", 0
        yield "sentinel_scripts_queue_length", 0
        yield "master0", f"name={facts.cluster_name},{state},slaves={others},sentinels={others + 1}"

    # The subcommands.

    def _facts_for(self, name: bytes) -> NodeFacts:
        facts = self._facts()
        if name != facts.cluster_name.encode():
            fail("No such master with that name")
        return facts

    def _address(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        facts = self._facts()
        master = self._listening_master(facts) if args[0] == facts.cluster_name.encode() else None
        return NO_ARRAY if master is None else [master.client_host.encode(), b"%d" % master.client_port]

    def _describe_master(self, facts: NodeFacts) -> Reply:
        others = len(facts.peers)  # as in Sentinel, those that are down count too
        flags = "master" if self._listening_master(facts) else "s_down,o_down,master,disconnected"
        fields = {
            "role-reported": "master",
            "config-epoch": self._replica.term,
            "num-slaves": others,
            "num-other-sentinels": others,
            "quorum": self._replica.majority,
        }
        return _describe(facts, self._last_master(facts), facts.cluster_name, flags, fields)

    def _replicas(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        facts = self._facts_for(args[0])
        master, is_up = self._last_master(facts), self._master(facts) is not None
        fields = {
            "role-reported": "slave",
            "master-link-status": "ok" if is_up else "err",
            "master-host": master.client_host,
            "master-port": master.client_port,
            "slave-priority": 100,
        }
        described: list[Reply] = []
        for one in self._nodes(facts):
            if one.node != master.node:
                serves = one.connected and (one.node != self._replica.node or (is_up and self._replica.ready_to_serve))
                name, flags = f"{one.client_host}:{one.client_port}", _flags("slave", serves)
                described.append(_describe(facts, one, name, flags, fields | {"slave-repl-offset": one.offset}))
        return described

    def _sentinels(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        facts = self._facts_for(args[0])
        others = self._nodes(facts)[1:]
        if connection.at_sentinel:
            others = [
                structs.replace(one, client_host=one.sentinel_host, client_port=one.sentinel_port)
                for one in facts.peers
                if one.sentinel_port
            ]
        return [
            _describe(facts, one, node_id(facts.cluster_id, one.node), _flags("sentinel", one.connected), {})
            for one in others
        ]

    def _check_quorum(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        facts = self._facts_for(args[0])
        usable = f"{1 + sum(peer.connected for peer in facts.peers)} usable Sentinels."
        if self._master(facts) is None:
            fail(f"{usable} Not enough available Sentinels to reach the majority and authorize a failover", "NOQUORUM")
        return Simple(f"OK {usable} Quorum and failover authorization can be reached")

    def _failover(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        self._facts_for(args[0])
        try:
            self._operations.transfer(None)
        except (InvalidRequest, Refused) as error:
            fail(str(error), "NOGOODSLAVE")
        return OK


def _asks_for_master(command: ConnectionCommand) -> bool:
    return bool(command.args) and command.args[0].lower() in (b"get-master-addr-by-name", b"master", b"masters")


def _flags(kind: str, is_up: bool) -> str:
    return kind if is_up else f"s_down,{kind},disconnected"


def _describe(facts: NodeFacts, node: PeerFacts, name: str, flags: str, more: dict[str, object]) -> Reply:
    """Describe an instance as Sentinel does: a map whose values are all strings."""
    fields = {
        "name": name,
        "ip": node.client_host,
        "port": node.client_port,
        "runid": node_id(facts.cluster_id, node.node),
        "flags": flags,
        **more,
    }
    return {field.encode(): str(value).encode() for field, value in fields.items()}
