"""Changes the cluster's stored settings (`kv.cluster_settings`), and makes this node follow them.

Invariants:

- A change names the settings that it replaces, and only a leader that has applied every earlier change proposes it. So
  two operators cannot undo each other unnoticed.
- While its state is being rebuilt, a node keeps the values that it had.
"""

from collections.abc import Callable

from msgspec.structs import replace

from raftkv.errors import Busy, NotLeader
from raftkv.kv.cluster_settings import NO_SETTINGS, ClusterSettings
from raftkv.node.interfaces import NodeConfig
from raftkv.node.membership.autopilot import Autopilot
from raftkv.node.replica.replica import Replica
from raftkv.node.router.replicated.proposer import Proposer
from raftkv.raft import Role
from raftkv.raft.types import EntryId


class StoredSettings:
    """Applies the quota and the autopilot's thresholds itself, and leaves the rest to `on_change`.

    Attributes:
        followed: the stored settings that are in force on this node.
    """

    def __init__(self, replica: Replica, proposer: Proposer, autopilot: Autopilot, config: NodeConfig) -> None:
        self._replica = replica
        self._proposer = proposer
        self._autopilot = autopilot
        self._config = config
        self._proposed = EntryId(index=0, term=0)
        self.followed = NO_SETTINGS
        self.on_change: Callable[[], None] = lambda: None
        self._follow()

    @property
    def latest(self) -> ClusterSettings:
        """What the node follows from its next tick on. Thread-safe."""
        return self._replica.machine.settings if self._config.follows_stored_settings else NO_SETTINGS

    @property
    def is_current(self) -> bool:
        """Whether the node follows what its state holds. Thread-safe."""
        return self.latest == self.followed

    def tick(self, now_ms: int) -> None:
        """Follow a change of the state."""
        if self._replica.ready_to_serve:
            self._follow()

    def _follow(self) -> None:
        if self.is_current:
            return
        self.followed = self._replica.machine.settings
        numbers, own = self.followed.numbers, self._config.autopilot
        self._replica.space.quota_bytes = numbers.get("quota_bytes", self._config.replica.quota_bytes)
        self._autopilot.configure(
            replace(
                own,
                remove_after_ms=numbers.get("remove_member_after_ms", own.remove_after_ms),
                min_voters=numbers.get("min_voters", own.min_voters),
                move_after_ms=numbers.get("leader_moves_after_ms", own.move_after_ms),
            )
        )
        self.on_change()

    def propose(self, expected: ClusterSettings, wanted: ClusterSettings, now_ms: int) -> EntryId:
        """Append the entry that replaces the settings `expected` with `wanted`. Raises `Refused`."""
        replica, machine = self._replica, self._replica.machine
        if replica.role is not Role.LEADER:
            raise NotLeader(replica.leader)
        is_pending = self._proposed.term == replica.term and self._proposed.index > replica.applied_index
        if is_pending or not (replica.ready_to_serve and replica.versions.log_is_known):
            raise Busy("the leader has not applied its log yet")
        if machine.shards is not None and machine.shards.defers_writes:
            raise Busy("a split is in progress")
        if machine.settings != expected:
            raise Busy("another command has changed the settings meanwhile")
        self._proposed = EntryId(index=self._proposer.propose_settings(wanted, now_ms), term=replica.term)
        for node in replica.raft.progress():  # no write may follow to carry the commit index
            replica.notify_commit(node, self._proposed.index)
        return self._proposed
