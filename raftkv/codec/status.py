"""The JSON document of RAFTKV.STATUS and of the HTTP status page. Nodes encode it and the CLI decodes it.

The field names are public API. The CLI must also read the status of older releases, so every new field needs a default
that describes a node which does not send it. This module imports nothing from raftkv, to keep the CLI's startup fast.
"""

from __future__ import annotations

from msgspec import Struct


class NodeStatus(Struct, frozen=True):
    """One node, as seen by the node that was asked. Whatever is unknown about an unreachable node is None.

    Attributes:
        last: The index of the last entry in its log.
        lag: The number of committed entries that it has not applied.
        membership: voter, learner (becomes a voter once it has caught up), standby, or leaving.
        version: The newest machine version that its `release` supports.
        max_version: The newest machine version to which it allows the cluster to be upgraded.
    """

    name: str
    role: str
    pid: int | None = None
    client: str | None = None
    peer: str | None = None
    last: int | None = None
    committed: int | None = None
    applied: int | None = None
    digest: str | None = None
    lag: int | None = None
    membership: str = ""
    release: str | None = None
    version: int | None = None
    max_version: int | None = None


class Step(Struct, frozen=True):
    """An action that the autopilot plans.

    Attributes:
        action: "remove" to remove `node`, or "lead" to transfer leadership to it.
        in_ms: The time until the action if nothing changes. None while it is blocked, and `reason` then says why.
    """

    action: str
    node: str
    reason: str
    in_ms: int | None


class Done(Struct, frozen=True):
    """An action that a node's autopilot took while the node was leader, at `wall_ms` on that node's wall clock."""

    action: str
    node: str
    reason: str
    wall_ms: int


class AutopilotStatus(Struct, frozen=True):
    """The planned actions of a node's autopilot, which are empty unless the node is the leader, and its last action."""

    paused: bool
    steps: list[Step]
    last: Done | None


class ClusterStatus(Struct, frozen=True):
    """The cluster, as seen by the node that was asked.

    Attributes:
        configuration: The log index of the current configuration.
        changing: Whether a membership change is in progress.
        machine_version: The active machine version, or None if the node is repairing its log and does not know it.
            Release 0.1.0 omits the field and always runs version 1.
        restored: The nodes whose data directory may be an old copy, each with what it is waiting for.
    """

    cluster: str
    leader: str | None
    term: int
    nodes: list[NodeStatus]
    configuration: int = 0
    changing: bool = False
    autopilot: AutopilotStatus | None = None
    machine_version: int | None = 1
    restored: dict[str, str] = {}

    def node(self, name: str) -> NodeStatus:
        """Return the status of the member `name`."""
        return next(node for node in self.nodes if node.name == name)
