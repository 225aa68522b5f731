"""`Members`: what the live page shows of the members, beyond the cluster status.

The status repeats a member's last report for 5 s, because changes of the membership are planned from it. The page
decides nothing, so it marks a member as silent at the first sign, and keeps the address of one that is unreachable.
"""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct, structs

from raftkv.codec.peer_messages import Health
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.node.health import RESEND_MS, HealthReports
from raftkv.node.replica.disk_space import DISK_FULL, FOLLOWERS_FULL, QUOTA_REACHED
from raftkv.raft.ready import Role
from raftkv.raft.types import NodeId
from raftkv.storage.descriptors import SHORTAGE

_SILENT: Final = "silent"
_CAUSES: Final = {DISK_FULL: "disk", QUOTA_REACHED: "quota", FOLLOWERS_FULL: "voters", SHORTAGE: "descriptors"}
"""How the reasons in `Health.refusing_writes` begin."""


class Shortage(Struct, frozen=True):
    """Why the member `node` refuses writes when it leads.

    Attributes:
        cause: disk, quota, voters, descriptors, or other.
        reason: The member's own words.
        refuses_all: Whether it also refuses the writes that add no data.
    """

    node: str
    cause: str
    reason: str
    refuses_all: bool


class Members:
    """Follows the members' `reports`. They go out with heartbeats, which are `heartbeat_ms` apart."""

    def __init__(self, reports: HealthReports, heartbeat_ms: int) -> None:
        self._reports = reports
        self._overdue_ms = 2 * RESEND_MS + heartbeat_ms
        self._seen: dict[NodeId, tuple[Health, int]] = {}
        """The last report of each peer, also of an earlier connection, and when it was first observed."""

    def observe(self, members: Iterable[NodeId], now_ms: int) -> None:
        """Note which reports are new, and forget the nodes that are no longer `members`."""
        earlier, self._seen = self._seen, {}
        for name in members:
            health, seen = self._reports.latest(name), earlier.get(name)
            if health is not None and (seen is None or seen[0] is not health):
                seen = health, now_ms
            if seen is not None:
                self._seen[name] = seen

    def shown(self, status: ClusterStatus, now_ms: int) -> ClusterStatus:
        """Return `status` with the role "silent" where a report is out of date, and with the last known addresses."""
        self.observe((node.name for node in status.nodes), now_ms)
        return structs.replace(status, nodes=[self._shown(node, status, now_ms) for node in status.nodes])

    def _shown(self, node: NodeStatus, status: ClusterStatus, now_ms: int) -> NodeStatus:
        if node.name not in self._seen:
            return node
        health, seen_ms = self._seen[node.name]
        if node.role == "unreachable":
            return structs.replace(node, client=health.client_address)
        is_given_up = node.role == Role.LEADER and node.name != status.leader and health.term <= status.term
        is_overdue = node.is_trusted and now_ms - seen_ms > self._overdue_ms
        return structs.replace(node, role=_SILENT) if is_given_up or is_overdue else node

    def shortages(self, status: ClusterStatus) -> list[Shortage]:
        """Return the shortage of each member that reports one."""
        found = []
        for node in status.nodes:
            if (health := self._reports.current(node.name)) is not None and (reason := health.refusing_writes):
                cause = next((cause for words, cause in _CAUSES.items() if reason.startswith(words)), "other")
                found.append(Shortage(node.name, cause, reason, refuses_all=health.room_bytes is None))
        return found


def silent_voters(status: ClusterStatus) -> int:
    """Return how many of the voters that count in a status from `Members.shown` are silent."""
    return sum(node.counts and node.role == _SILENT for node in status.nodes)
