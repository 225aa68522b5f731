"""`PeerHost`: all that a `PeerNetwork` asks of its node, and all that it reports to it.

A network has one host for its whole life. There is a class for each phase of a node:

| phase | host | in a handshake |
|---|---|---|
| empty, and waiting for its cluster | `startup.existing_cluster.ClusterSearch` | answers operators, and refuses members |
| held for a recovery | `recovery.held.HeldPhase` | answers operators, and refuses members |
| repairing its log | `repair.RepairPhase` | admits the nodes of its cluster |
| running, also after a restore | `running_host.RunningHost` | answers from the replica, `Topology` and `RestoreGuard` |
"""

from collections.abc import Callable
from typing import Protocol

from raftkv.codec.group_messages import GroupMessage
from raftkv.codec.handshake import Hello, RestorePhase
from raftkv.codec.origin import UNKNOWN_ORIGIN, Origin
from raftkv.codec.peer_messages import PeerMessage
from raftkv.raft.types import NodeId


class PeerHost(Protocol):
    """The node behind a `PeerNetwork`. Every method is called on the event loop's thread, and must not raise."""

    # What the node states in its Hello.

    def origin(self) -> Origin:
        """Return the current origin of the node's data."""

    def entries(self) -> int | None:
        """Return the index of the last log entry, if it is known."""

    def has_leader(self) -> bool:
        """Return whether the node knows a leader."""

    def is_sharded(self) -> bool:
        """Return whether the node belongs to a sharded cluster."""

    def restore_phase(self) -> RestorePhase:
        """Return how far a node that was restored from a backup has come."""

    # What it decides about a peer, in the order of a handshake; see `codec.handshake.Handshake`.

    def objection(self, node: NodeId, machine_version: int) -> str | None:
        """Return why `node`, which supports only this machine version, cannot take part, or None."""

    def refer(self, caller: Hello) -> tuple[str, ...]:
        """Return the referral for an inquiry."""

    @property
    def on_foreign(self) -> Callable[[Hello], str] | None:
        """Handles a node of another cluster that has proved the secret. With None, it is refused before its proof."""

    def veto(self, caller: Hello) -> str | None:
        """Return a reason to refuse a dialer that has proved the secret, or None."""

    def on_superseded(self, reason: str) -> None:
        """Handle a peer that shows that the cluster was recreated, in a newer epoch, without this node."""

    def on_successor(self, member: Hello) -> None:
        """Handle that peer instead, if this node has no data and can join it."""

    # Connections.

    def is_voter(self, node: NodeId) -> bool:
        """Return whether `node` may vote, so that a failure to reach it deserves a warning."""

    def may_be_gone(self, node: NodeId) -> bool:
        """Return whether `node` has no vote in a cluster with the setting `voters`, where such nodes come and go."""

    def on_dialed(self, node: NodeId) -> None:
        """Handle a new connection to `node`. What this sends precedes all other messages on that connection."""

    def on_connected(self, node: NodeId, hello: Hello) -> None:
        """Handle that both directions to `node` are open."""

    def on_disconnected(self, node: NodeId) -> None:
        """Handle that they no longer are. After a crash of its process, that takes milliseconds."""

    def on_message(self, node: NodeId, message: PeerMessage) -> None:
        """Handle a message from a peer."""

    def on_group_message(self, message: GroupMessage) -> None:
        """Handle a message from a node of another group."""


class StartingHost:
    """The base of the hosts that have no Raft core yet. It knows no leader or membership, and ignores all events."""

    def origin(self) -> Origin:
        return UNKNOWN_ORIGIN

    def entries(self) -> int | None:
        return None

    def has_leader(self) -> bool:
        return False

    def is_sharded(self) -> bool:
        return False

    def restore_phase(self) -> RestorePhase:
        return RestorePhase.NONE

    def objection(self, node: NodeId, machine_version: int) -> str | None:
        return None

    def refer(self, caller: Hello) -> tuple[str, ...]:
        return ()

    @property
    def on_foreign(self) -> Callable[[Hello], str] | None:
        return None

    def veto(self, caller: Hello) -> str | None:
        return None

    def on_superseded(self, reason: str) -> None: ...

    def on_successor(self, member: Hello) -> None: ...

    def is_voter(self, node: NodeId) -> bool:
        return True

    def may_be_gone(self, node: NodeId) -> bool:
        return False

    def on_dialed(self, node: NodeId) -> None: ...

    def on_connected(self, node: NodeId, hello: Hello) -> None: ...

    def on_disconnected(self, node: NodeId) -> None: ...

    def on_message(self, node: NodeId, message: PeerMessage) -> None: ...

    def on_group_message(self, message: GroupMessage) -> None: ...
