"""How long each member has been silent, added up across leaders and restarts.

The nodes share a clock that only a leader advances, and only while it misses some member. Time without a leader
therefore never counts, and a complete cluster sends and stores nothing. Each node stamps the members that it hears with
that clock. The leader sends its record to the others, and one that knows better replies with its own. Records merge by
taking the maximum, so a late or repeated one does no harm.

The record is not in the log. Losing a record only restarts the count. This module is pure.
"""

from collections.abc import Callable, Iterable
from typing import Final

from msgspec.structs import replace

from raftkv.codec.attendance import MAX_RECORDED_MEMBERS, AttendanceRecord, LastContact, MemberKind
from raftkv.codec.peer_messages import AttendanceReport, Health
from raftkv.raft import Raft
from raftkv.raft.membership import View
from raftkv.raft.types import Incarnation, NodeId, Term

PRESENT_MS: Final = 2_000
"""A connected member counts as present for this long after a contact. It reports its health every second."""
MISSING_MS: Final = 3_000
"""A member that is silent for this long counts as missing. A healthy member responds much more often."""
REPORT_MS: Final = 1_000
"""The minimum interval between the leader's reports."""


class Attendance:
    """One node's record, and its part in the exchange.

    Args:
        raft: the node's core.
        kind: how the node was started.
        stored: the record from its last run.
        store_every_ms: how much counted silence a crash may lose.
        send: sends a peer message, and returns False if it was definitely not sent.
        is_connected: returns whether a peer is connected.
        health: returns the report of a connected peer, or None.
    """

    def __init__(
        self,
        raft: Raft,
        kind: MemberKind,
        stored: AttendanceRecord,
        store_every_ms: int,
        send: Callable[[NodeId, object], bool],
        is_connected: Callable[[NodeId], bool],
        health: Callable[[NodeId], Health | None],
    ) -> None:
        self._raft = raft
        self._store_every_ms = store_every_ms
        self._send = send
        self.is_connected = is_connected
        self._health = health
        self._clock_ms = stored.clock_ms
        self._members = {member.node: member for member in stored.members}
        self._stored = stored
        self._has_news = False
        """Whether something has changed that must not wait for `store_every_ms`."""
        self._stated: dict[NodeId, tuple[Incarnation, MemberKind]] = {raft.node: (raft.incarnation, kind)}
        """What each node has said of itself, perhaps before it was a member."""
        self._contact_ms: dict[NodeId, int] = {}
        """This node's own last contacts. These and the following times are monotonic."""
        self._synced_ms = 0
        """When the shared clock was last advanced or received."""
        self._report_at_ms = 0
        self._led: Term = 0
        self._sent: dict[NodeId, AttendanceRecord] = {}
        self._dormant: frozenset[NodeId] | None = None
        self._view: View | None = None

    # Queries.

    def silent_ms(self, node: NodeId) -> int:
        """Return for how long no node has heard the member `node`."""
        member = self._members.get(node)
        return 0 if member is None else self._clock_ms - member.heard_ms

    def kind(self, node: NodeId) -> MemberKind:
        """Return how the member `node` was started."""
        self._follow_membership()
        member = self._members.get(node)
        return MemberKind.UNKNOWN if member is None else member.kind

    def is_present(self, node: NodeId, now_ms: int) -> bool:
        """Return whether this node is in contact with `node`."""
        is_recent = node in self._contact_ms and now_ms - self._contact_ms[node] < PRESENT_MS
        return node == self._raft.node or (is_recent and self.is_connected(node))

    def dormant(self) -> frozenset[NodeId]:
        """Return the missing members that need not be dialed often, because they dial when they return.

        An ephemeral node or a `SyncObj` that returns empty and without `join` learns of its cluster only by being dialed.
        That excludes initial members, and names that no node has taken yet.
        """
        self._follow_membership()
        if self._raft.leader is None or not self._raft.configuration.learners:
            return frozenset()
        if self._dormant is None:
            self._dormant = frozenset(
                node
                for node, member in self._members.items()
                if self._clock_ms - member.heard_ms >= MISSING_MS
                and not (node in self._raft.view.voting or self.is_connected(node))
                and member.incarnation
                and member.kind is not MemberKind.INITIAL
            )
        return self._dormant

    def record(self) -> AttendanceRecord:
        """Return the current record."""
        return AttendanceRecord(self._clock_ms, tuple(self._members.values())[:MAX_RECORDED_MEMBERS])

    def to_store(self) -> AttendanceRecord:
        """Return the record that should be on disk. It changes seldom, so that an idle node seldom writes."""
        if self._has_news or self._clock_ms - self._stored.clock_ms >= self._store_every_ms:
            self._stored, self._has_news = self.record(), False
        return self._stored

    # Input.

    def on_health(self, node: NodeId, health: Health, now_ms: int) -> None:
        """Record a contact with `node`, which need not be a member."""
        self._follow_membership()
        self._stated[node] = health.incarnation, health.kind
        if self.is_connected(node):
            self._contact_ms[node] = now_ms
            self._stamp(node)

    def peer_connected(self, node: NodeId) -> None:
        """Handle a new connection to `node`, which may have missed reports."""
        self._sent.pop(node, None)
        self._dormant = None

    def lead(self, now_ms: int, heard: Iterable[NodeId]) -> None:
        """As the leader, count the time since the last call. `heard` have recently answered the core."""
        self._follow_membership()
        raft, elapsed_ms = self._raft, now_ms - self._synced_ms
        self._contact_ms.update(dict.fromkeys(heard, now_ms))
        if raft.term != self._led:
            self._led, self._sent = raft.term, {}
        elif elapsed_ms <= MISSING_MS and not all(self.is_present(node, now_ms) for node in raft.view.nodes):
            self._clock_ms += elapsed_ms  # after a longer gap, this node was paused
        for node in raft.view.nodes:
            if node not in self._members:
                self._stamp(node)
        self._stamp_contacts(now_ms)
        if now_ms >= self._report_at_ms:
            self._report_at_ms = now_ms + REPORT_MS
            self._report()

    def on_report(self, sender: NodeId, report: AttendanceReport, now_ms: int) -> None:
        """Merge another node's record, and reply if this node knows better."""
        self._follow_membership()
        incarnations, clock_ms = self._raft.view.incarnations, report.record.clock_ms
        theirs = {one.node: one for one in report.record.members if incarnations.get(one.node) == one.incarnation}
        gained_ms = max(0, clock_ms - self._clock_ms)
        self._clock_ms += gained_ms
        for node, member in self._members.items():
            if node not in theirs:  # the sender has not missed it in that time
                self._members[node] = replace(member, heard_ms=member.heard_ms + gained_ms)
        for member in theirs.values():
            self._merge(member)
        if gained_ms or not report.is_reply:
            self._stamp_contacts(now_ms)
        knows_better = self._clock_ms > clock_ms or any(self._members[node] != one for node, one in theirs.items())
        if knows_better and not report.is_reply:
            self._send(sender, AttendanceReport(self.record(), is_reply=True))

    # The record.

    def _report(self) -> None:
        record = self.record()
        for node in self._raft.view.nodes:
            health = None if node == self._raft.node else self._health(node)
            if health is None or self._sent.get(node) == record:
                continue
            if self._send(node, AttendanceReport(record)):
                self._sent[node] = record

    def _stamp_contacts(self, now_ms: int) -> None:
        """Stamp the present members, and those that were heard while this node's copy of the clock stood still."""
        self._stamp(self._raft.node)
        for node, contact_ms in self._contact_ms.items():
            if contact_ms > self._synced_ms or self.is_present(node, now_ms):
                self._stamp(node)
        self._synced_ms = now_ms

    def _stamp(self, node: NodeId) -> None:
        """Record a contact. A node that has a member's name but not its data keeps that member from being removed."""
        incarnation = self._raft.view.incarnations.get(node)
        if incarnation is not None:
            stated, kind = self._stated.get(node, (0, MemberKind.UNKNOWN))
            self._merge(
                LastContact(node, incarnation, self._clock_ms, kind if stated == incarnation else MemberKind.UNKNOWN)
            )

    def _merge(self, new: LastContact) -> None:
        old = self._members.get(new.node)
        if old == new:
            return
        if old is not None:
            new = replace(new, heard_ms=max(old.heard_ms, new.heard_ms), kind=max(old.kind, new.kind))
        self._has_news |= old is None or new.kind != old.kind or new.heard_ms - old.heard_ms >= MISSING_MS
        self._members[new.node] = new
        self._dormant = None

    def _follow_membership(self) -> None:
        """Discard what is known of former members. An initial member's successor may return to its settings."""
        view = self._raft.view
        if view is self._view:
            return
        self._view, self._has_news, self._dormant = view, True, None
        before, self._members = self._members, {}
        for node, member in before.items():
            incarnation = view.incarnations.get(node)
            if incarnation == member.incarnation:
                self._members[node] = member
            elif incarnation is not None and member.kind is MemberKind.INITIAL:
                self._members[node] = LastContact(node, incarnation, self._clock_ms, member.kind)
        self._sent.clear()  # a node that was catching up has ignored the members that it did not know
        for table in (self._stated, self._contact_ms):
            for node in table.keys() - view.incarnations.keys() - {self._raft.node}:
                if not self.is_connected(node):
                    del table[node]
        self._stamp(self._raft.node)
