"""Checks the slots of requests as they arrive, as a node of Redis Cluster does.

The check gives Redis's replies at Redis's moments, and keeps misrouted writes out of the log. Safety does not depend on
it: the state machine checks each key again when it is accessed.

Invariants:

- A RAFTKV.* command is never redirected here. RAFTKV.ONCE may repeat a write that was applied before its slot moved, and
  only the log knows that. A redirect would have it applied again by the new owner.
- A follower redirects database 0 to its leader, so that cluster clients learn of a leadership transfer. It serves a
  connection that has sent READONLY or a RAFTKV.* command, and every connection while it cannot reach a leader.
- A new group holds reads and writes until it has its slots, or they time out.
- A node that has learned of an overlap refuses all reads and writes.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.codec.status import GroupNode
from raftkv.kv.command import Kind, Spec
from raftkv.kv.commands.table import spec_of
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.kv.shards.ownership import CROSS_SLOT, MISROUTED
from raftkv.kv.shards.state import Phase, ShardState
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.feature import Feature, Verdict
from raftkv.node.router.interfaces import ReplicaInterface, ShardsInterface
from raftkv.node.router.replicated.session import WriteSession
from raftkv.node.router.shards.addresses import moved, with_address
from raftkv.node.router.shards.requests import NATIVE, ONE_KEY, SHARD_CHANNELS, declared_slots
from raftkv.raft.ready import Role
from raftkv.support.slots import routing_slot

_LEADER: Final = Role.LEADER  # a global is faster to look up than an enum member

_CLUSTER_CHANGES: Final = frozenset(
    b"addslots addslotsrange bumpepoch delslots delslotsrange failover flushslots forget meet replicate reset setslot".split()
)
_USE_THE_CLI: Final = Failure(
    "ERR", "CLUSTER cannot change slots or nodes; use raftkv shard split, raftkv member or raftkv leader"
)
_WAITING: Final = Failure("CLUSTERDOWN", "this group is waiting for its slots; the request did not happen")
_SPLITTING: Final = Failure("CLUSTERDOWN", "a split has paused writes for too long; the request did not happen")


class Sharding(Feature):
    """The slot checks of one node. Call `admit`, `passes` and `add_addresses` only while `active`.

    Args:
        replica: knows the leader and the group's slots.
        shards: knows the other groups.
        writes: is paused while the state machine would defer every command.
        on_slots: is called with the group's slots when they may have changed.
        wake: asks for a flush soon.
    """

    peer_messages = ()

    def __init__(
        self,
        replica: ReplicaInterface,
        shards: ShardsInterface,
        writes: WriteSession,
        on_slots: Callable[[range], None],
        wake: Callable[[], None],
    ) -> None:
        self.handlers = {}
        self._replica = replica
        self._shards = shards
        self._writes = writes
        self._on_slots = on_slots
        self._wake = wake
        self.active = False
        """Whether the cluster is sharded, or this node has learned that it should be."""
        self._state: ShardState | None = None
        self._served = range(0)
        self._held: dict[Connection, tuple[int, int]] = {}
        """For each connection that waits for the group to open: a deadline, and the ticket before which it applies."""
        shards.on_changed = self.refresh
        self._follow(replica.machine.shards, "")

    # Changes of the slot map.

    def refresh(self) -> None:
        """Catch up with the state machine and the shard service."""
        state, overlap = self._replica.machine.shards, self._shards.refusal
        if self.active or state is not None or overlap:
            self._follow(state, overlap)
            self._wake()

    def _follow(self, state: ShardState | None, overlap: str) -> None:
        self._state, self.active = state, state is not None or bool(overlap)
        self._served = range(0) if state is None or state.refusal or overlap else state.slots
        self._writes.paused = _SPLITTING if state is not None and state.defers_writes else None
        if overlap and not (state and state.suspended):
            self._writes.fail_queued(Failure("CLUSTERDOWN", overlap))
        if state is not None:
            self._on_slots(state.slots)
        for connection in self._held:
            connection.mark_dirty()
        if self._writes.paused is None:
            self._held.clear()

    def snapshot_installed(self) -> None:
        self.refresh()

    def tick(self, now_ms: int) -> None:
        for connection in self._held:
            connection.mark_dirty()

    def connection_closed(self, connection: Connection) -> None:
        if self._held:
            self._held.pop(connection, None)

    # Requests.

    def passes(self, connection: Connection, request: Sequence[bytes]) -> bool:
        """Return whether a valid read or write may skip `admit`: on the fast path, or within a run."""
        if request[0] in ONE_KEY and not connection.database and self._replica.role is _LEADER:
            return routing_slot(request[1]) in self._served
        return self._objection(connection, spec_of(request), request) is None

    def admit(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> Verdict:
        request, transaction = pending.requests[pending.position], connection.transaction
        try:
            spec = spec_of(request)
        except CommandError:  # dispatching reports it
            if len(request) < 2 or request[0].lower() != b"cluster" or request[1].lower() not in _CLUSTER_CHANGES:
                return Verdict.PROCEED
            transaction.abort()
            connection.reply(_USE_THE_CLI)
            return Verdict.REFUSED
        if pending.refusal is not None and spec.name not in SHARD_CHANNELS:  # its keys may have been dropped
            return Verdict.PROCEED
        failure = self._objection(connection, spec, request)
        if failure is None:
            return Verdict.PROCEED
        if failure is _WAITING and refusal is None and self._holds(connection, pending.deadline_ms, now_ms):
            return Verdict.WAIT
        if spec.name == "exec":
            transaction.abandon()
        elif transaction.items is not None:
            transaction.abort()
        elif spec.name == "watch" and failure.code not in MISROUTED:
            transaction.watch_lost = True
        connection.reply(failure)
        return Verdict.REFUSED

    def _holds(self, connection: Connection, deadline_ms: int, now_ms: int) -> bool:
        """Return whether the next request may still wait. Requests that have arrived together time out together."""
        if connection not in self._held or connection.next_ticket >= self._held[connection][1]:
            self._held[connection] = deadline_ms, connection.next_arrival_ticket
        return now_ms < self._held[connection][0]

    def _objection(self, connection: Connection, spec: Spec, request: Sequence[bytes]) -> Failure | None:
        """Return why this node does not take the request, if it does not. Within MULTI, record its slot for EXEC."""
        transaction = connection.transaction
        is_exec = spec.name == "exec" and bool(transaction.items)
        if spec.kind is Kind.CONNECTION and not (spec.first_key or is_exec):
            return None
        if not self._served and (outage := self._outage()) is not None:
            return outage
        if spec.name in NATIVE:
            connection.is_native = True
            return None
        slots = set(transaction.slots) if is_exec else declared_slots(spec, request, connection.next_database)
        if len(slots) != 1:
            return CROSS_SLOT if slots else None
        [slot] = slots
        if slot not in self._served:
            refusal = self._state and self._state.refusal
            return Failure("CLUSTERDOWN", refusal) if refusal else Failure("MOVED", str(slot))
        if transaction.items is not None and spec.name != "watch":
            transaction.use_slot(slot)
        stays = connection.is_native or connection.readonly or connection.next_database or spec.name in SHARD_CHANNELS
        leader = None if stays or is_exec else self._other_leader(slot)
        return None if leader is None else moved(slot, leader)

    def _outage(self) -> Failure | None:
        """Return the error for all reads and writes, or None if the state machine gives it."""
        state = self._state
        if state is not None and state.suspended:
            return None
        if self._shards.refusal:
            return Failure("CLUSTERDOWN", self._shards.refusal)
        return _WAITING if state is not None and state.phase is Phase.WAITING else None

    def _other_leader(self, slot: int) -> GroupNode | None:
        """Return the leader of this group, which owns `slot`, if that is another node and clients can reach it."""
        leader = self._replica.leader
        if leader == self._replica.node or (status := self._shards.status()) is None:
            return None
        return next((one for one in status.owner(slot).nodes if one.name == leader and one.online and one.client), None)

    def add_addresses(self, replies: list[Reply]) -> list[Reply]:
        """Return `replies` with the owner's address in each MOVED."""
        if Failure not in map(type, replies):
            return replies
        return [
            with_address(reply, self._shards.status()) if type(reply) is Failure and reply.code == "MOVED" else reply
            for reply in replies
        ]
