"""The groups of a simulated cluster. They share the time and the network, and each has its own log and checker."""

import random
from functools import partial

from msgspec.structs import replace

from raftkv.codec.group_messages import GroupMessage, decode_group_message, encode_group_message
from raftkv.kv.shards.state import Attempt, Phase, ShardState
from raftkv.node.repair.fork import FIRST_ENTRIES, INTENT_PATH, child_cluster_id, load_intent, record_intent
from raftkv.raft.types import EntryKind, Index, Member, NodeId, Term
from raftkv.sim.checkers.invariants import CheckedNode, ClusterChecker
from raftkv.sim.env.disk import Survival
from raftkv.sim.environment import World
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Violation
from raftkv.storage.identity import load_identity


class GroupChecker(ClusterChecker):
    """Checks Raft's rules within one group. The model of the log knows no slots, so the clients check the data."""

    shards: ShardState | None = None
    """The newest state that any node has applied."""
    _shards_index = 0
    parent: GroupChecker | None = None
    begins_after: Index = 0

    def _update_model(self, index: Index, term: Term, batch: bytes | None) -> None:
        """Keep no model."""

    def applies(self, node: CheckedNode, index: Index, term: Term, kind: EntryKind, payload: bytes | None) -> None:
        if index > self.begins_after:  # a child's first entries are in no log; its digests compare them
            super().applies(node, index, term, kind, payload)

    def after_event(self, node: CheckedNode) -> None:
        super().after_event(node)
        machine = node.replica.machine
        if machine.applied_index > self._shards_index and (shards := machine.shards) is not None:
            self.shards, self._shards_index = shards, machine.applied_index
            other = self.parent.shards if self.parent else None
            if other is not None and shards.slots and shards.slots[0] in other.slots:
                raise Violation("one owner", f"{shards.group} has opened, and its parent still owns the slots")

    def dismissed(self, name: NodeId, reason: str) -> None:
        if not self.is_aborted:
            super().dismissed(name, reason)

    def left(self, node: CheckedNode) -> None:
        """Stop looking at the disk of a node that now belongs to another group."""
        self._durability.left(node)
        self.restored(node)  # it can return only as an old copy

    def has_admitted(self, node: SimNode) -> bool:
        """Return whether the change that made the directory of `node` a voter or a standby is complete."""
        configuration = self.committed_configuration[1]
        is_member = any((one.id, one.incarnation) == (node.name, node.incarnation) for one in configuration.members)
        return is_member and not configuration.outgoing and node.name in configuration.voters + configuration.standbys

    @property
    def is_aborted(self) -> bool:
        """Whether this is a child whose parent has decided against it."""
        own, other = self.shards, self.parent.shards if self.parent else None
        if own is None or other is None or own.group in other.ranges:
            return False
        return other.phase is not Phase.CUT or other.attempt != own.attempt


class Groups:
    """The `home` group, and one child for each attempt to split it."""

    def __init__(self, home: World, checker: GroupChecker) -> None:
        self.home, self.checker = home, checker
        self.children: dict[bytes, World] = {}
        """By cluster id."""
        self.machines: dict[NodeId, GroupNode] = {}

    @property
    def released(self) -> World | None:
        """The child that has been given the slots."""
        shards = self.checker.shards
        return self.children[child_cluster_id(shards.attempt)] if shards and shards.splits and shards.attempt else None

    def add_child(self, attempt: Attempt) -> None:
        """Prepare for the nodes that fork for `attempt`."""
        cluster_id, home = child_cluster_id(attempt), self.home
        if cluster_id not in self.children:
            checker = GroupChecker(home.trace, home.schedule)
            checker.parent, checker.begins_after = self.checker, attempt.index + FIRST_ENTRIES
            checker.divergence, checker.versions.machines = home.checker.divergence, home.checker.versions.machines
            members = tuple(Member(one.name, one.incarnation, one.peer) for one in attempt.members)
            epoch = len(self.children) + 1  # the network connects only the nodes of one epoch
            world = replace(home, checker=checker, members=members, epoch=epoch, cluster_id=cluster_id)
            self.children[cluster_id] = world


class GroupNode(SimNode):
    """A node that belongs to whichever of `groups` its data directory names."""

    def __init__(self, name: NodeId, groups: Groups, replies: Replies, rng: random.Random) -> None:
        super().__init__(name, groups.home, replies, rng)
        self._groups = groups
        groups.machines[name] = self

    def move_to(self, world: World) -> None:
        """Report to the checker of `world` from now on, and join that group if the directory is empty."""
        if world is not self.world and isinstance(self.world.checker, GroupChecker):
            self.world.checker.left(self)
        self.world = world

    def _open(self) -> None:
        identity = load_intent(self.disk).identity if self.disk.exists(INTENT_PATH) else load_identity(self.disk)
        if identity is not None:
            self.move_to(self._groups.children.get(identity.cluster_id, self._groups.home))
        super()._open()
        if self.repair is None:
            self.replica.on_fork = partial(self.later, 0, self._fork)

    def _choose_contact(self) -> tuple[Member, ...]:
        """Name a voter, because a standby may leave the group."""
        configuration = self.world.checker.committed_configuration[1]
        voters = [member for member in configuration.members if member.id in configuration.voters]
        others = [one for one in voters or (self.world.members if self.world.epoch else ()) if one.id != self.name]
        return (self._rng.choice(others),) if others else ()

    def _fork(self) -> None:
        machine, identity = self.replica.machine, load_identity(self.disk)
        attempt = machine.shards.attempt if machine.shards else None
        if identity and self._state and attempt and attempt.index == machine.applied_index:
            self._groups.add_child(attempt)
            record_intent(self.disk, identity, self._state, machine)
            self.world.trace.count(self.name, "forked", attempt.split.child)
            self.die(Survival.CLEAN, "forks")
            self.world.schedule.after(self._rng.randint(1_000, 200_000), self.start)

    def send_to_group(self, address: str, message: GroupMessage) -> bool:
        """Send a message that may be lost, repeated or delayed, even across restarts."""
        network, rng, data = self.world.network, self._rng, encode_group_message(message)
        other, faults = self._groups.machines[address.partition(":")[0]], network.faults

        def arrive() -> None:
            if other.serves and not network.is_cut(self.name, other.name):
                self.world.trace.note(other.name, "is told", type(message).__name__, "from", self.name)
                other.run(lambda: other.node.shards.received(decode_group_message(data)))

        for _ in range((rng.random() >= faults.loss) + (rng.random() < faults.duplication)):
            delay_us = faults.slow_delay_us if rng.random() < faults.reordering else faults.delay_us
            self.world.schedule.after(rng.randint(*delay_us), arrive)
        return True
