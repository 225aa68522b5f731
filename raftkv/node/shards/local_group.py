"""This node's own group, as the parts of the shard service see it: its state, its members, and its log."""

import contextlib
from collections.abc import Callable
from random import Random
from typing import Protocol

from msgspec import Struct

from raftkv.codec.group_messages import GroupMessage
from raftkv.codec.peer_messages import Health
from raftkv.codec.status import GroupNode
from raftkv.errors import Busy, InvalidRequest, NotLeader, Refused
from raftkv.kv.acl.users import UserTable
from raftkv.kv.shards.state import Group, GroupMember, Phase, ShardState
from raftkv.kv.shards.steps import Context, Cut, Enable, Step
from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.raft.types import Index, NodeId


class StepLog(Protocol):
    """The router's proposer, which stamps all of a leader's entries."""

    def propose_step(self, step: Step, now_ms: int) -> Index:
        """Append an entry with `step`. Raises `Refused`."""

    def clock_ms(self, now_ms: int) -> int:
        """Return the time on the log clock, or 0 if it is not known yet."""


class ShardContext(Struct, frozen=True, kw_only=True):
    """What the shard service needs from the rest of the node.

    Attributes:
        health: returns the current report of any member, or None.
        send: sends a message to a peer address, at most once. Returns False if it was definitely not sent.
        dismiss: stops the node for the given reason.
        backup_key: a hash of the passphrase of scheduled backups; empty without one, and None without backups.
    """

    epoch: int
    cluster_id: bytes
    peer_address: str
    log: Callable[[], StepLog]
    users: Callable[[], UserTable]
    health: Callable[[NodeId], Health | None]
    send: Callable[[str, GroupMessage], bool]
    dismiss: Callable[[str], None]
    wake: Callable[[], None]
    monotonic_ms: Callable[[], int]
    rng: Random
    backup_key: bytes | None = None


class LocalGroup:
    """Describes the group from this node's applied state, and proposes its steps."""

    def __init__(self, replica: Replica, context: ShardContext) -> None:
        self.replica = replica
        self.context = context
        self._clients: dict[NodeId, str] = {}
        self._proposed: dict[type[Step], tuple[int, Index]] = {}
        """The term and index of the last step of each kind that this node has proposed."""

    @property
    def state(self) -> ShardState:
        """The applied state. An unsharded cluster counts as a home group that owns all slots."""
        machine = self.replica.machine
        return machine.shards or ShardState(machine.unique_id)

    @property
    def leads(self) -> bool:
        """Whether this node is the leader, and has applied the entries of all earlier ones."""
        replica = self.replica
        return replica.role is Role.LEADER and replica.ready_to_serve and replica.versions.log_is_known

    @property
    def cannot_lag(self) -> bool:
        """Whether this node is the only voter and has applied its whole log, as it has just after a restore."""
        raft = self.replica.raft
        is_alone = raft.view.voting == {raft.node} and raft.view.incarnations[raft.node] == raft.incarnation
        return is_alone and self.replica.log_is_applied

    # Members.

    def departed(self) -> tuple[NodeId, ...]:
        """Return the standbys of the last finished split that the configuration still lists."""
        state, raft = self.state, self.replica.raft
        if state.attempt is None or state.attempt.split.parent != state.group or state.phase is Phase.CUT:
            return ()
        return tuple(
            member.name
            for member in state.attempt.members
            if member.name in raft.configuration.standbys and raft.view.incarnations[member.name] == member.incarnation
        )

    def nodes(self) -> list[GroupNode]:
        """Return the members, with the client address that each has last reported."""
        raft, departed, attempt = self.replica.raft, self.departed(), self.state.attempt
        at_split = {} if attempt is None else {member.peer: member.client for member in attempt.members}
        nodes = []
        for member in raft.configuration.members:
            name, health = member.id, self.context.health(member.id)
            if name in departed:
                continue
            known = self._clients.get(name) or at_split.get(member.peer_address, "")
            client = known if health is None else health.client_address
            online = (
                health is not None
                and health.quarantined is None
                and raft.view.knows(name, health.incarnation or member.incarnation)
            )
            kind = (
                "voter" if name in raft.view.voting else "standby" if name in raft.configuration.standbys else "learner"
            )
            nodes.append(GroupNode(name, member.peer_address, client, online, kind))
        self._clients = {node.name: node.client for node in nodes}
        return nodes

    def record(self, nodes: list[GroupNode]) -> Group:
        """Return what other groups store about this one, given its `nodes`."""
        state, incarnations = self.state, self.replica.raft.view.incarnations
        members = tuple(GroupMember(node.name, incarnations[node.name], node.peer, node.client) for node in nodes)
        return Group(state.group, members, bool(state.slots), self.context.epoch, self.replica.applied_index)

    def obstacle_to_change(self) -> str:
        """Return why this leader must not begin a membership change now; otherwise empty."""
        state = self.replica.machine.shards
        if self.is_pending(Enable):
            return "sharding is being enabled"
        if state is None or self.replica.role is not Role.LEADER:
            return ""
        if not self.replica.versions.log_is_known:
            return "the new leader does not know yet whether a split is in progress"
        return "a split is in progress" if state.defers_writes or self.is_pending(Cut) else ""

    # Steps.

    def is_pending(self, kind: type[Step]) -> bool:
        """Return whether this leader has proposed a step of `kind` that it has yet to apply."""
        term, index = self._proposed.get(kind, (0, 0))
        return term == self.replica.term and index > self.replica.applied_index

    def require_lead(self) -> None:
        """Raise `Refused` unless this node `leads`."""
        if self.replica.role is not Role.LEADER:
            raise NotLeader(self.replica.leader)
        if not self.leads:
            raise Busy("the leader has not applied its log yet")

    def preview(self, step: Step) -> ShardState | None:
        """Return the state that `step` would give now. Raises `InvalidRequest` if it does not fit."""
        machine = self.replica.machine
        return step.after(machine.shards, Context(machine.applied_index + 1, machine.clock_ms, machine.unique_id))

    def propose(self, step: Step) -> Index:
        """Append `step` to the log, and return its index. Raises `Refused` or `InvalidRequest`."""
        self.require_lead()
        self.preview(step)
        index = self.context.log().propose_step(step, self.context.monotonic_ms())
        self._proposed[type(step)] = self.replica.term, index
        for node in self.replica.raft.progress():  # no write follows to carry the commit index
            self.replica.notify_commit(node, index)
        self.context.wake()
        return index

    def try_propose(self, step: Step) -> None:
        """Propose `step` if that is possible, and no other of its kind is pending. The caller tries again later."""
        if not self.is_pending(type(step)):
            with contextlib.suppress(Refused, InvalidRequest):
                self.propose(step)
