"""What a leader does for its cluster by itself: members that are gone for good are removed, and the node leads that should.

`AutopilotPolicy` decides, from what it is told, and `Autopilot` carries that out by way of the replica, as an operator would. What always holds:

- One step at a time, and none while the membership is being changed.
- A member is removed when this leader has heard nothing of it for all of the grace time. A new leader counts anew. Fewer voters than the
  minimum are never left. Among the voters that are up as many may still fail as before, for a majority of fewer is no larger.
- The leadership moves only to a voter that has been well for a while: it is heard, has a state and nearly all of the log, takes writes, and
  its disk is not slow. It moves there because this leader's disk has been much slower than the quickest for as long, or because the other
  has a higher priority. Both disks are compared with the quickest, and more is asked of whoever is to lead than of who leads, so disks that
  stay as they are never send the leadership round.
- After an election nothing moves for as long, and each move that a node has made in the last hour doubles that time for it.

What is not here: a disk that is full or hangs, or a state that is lost. For these a leader hands over at once (`replica`, `raft.leader`).
No clock, no I/O: time is what `tick` is told.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

import structlog
from msgspec import Struct

from raftkv.codec.peer_messages import Health
from raftkv.codec.status import Done, Step
from raftkv.errors import InvalidRequest, Refused
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.types import NodeId, Term
from raftkv.replica.replica import Replica

REMOVE: Final = "remove"
LEAD: Final = "lead"

SLOW_US: Final = 10_000
"""A disk that writes the log in less time is never slow."""
LEAVES_FACTOR: Final = 4
"""A leader's disk is much slower than the quickest when it takes so many times as long."""
TAKES_FACTOR: Final = 2
"""Nobody is to lead whose disk takes so many times as long as the quickest."""
NEAR: Final = 1_000
"""A node that lacks no more entries has caught up: what is told of it is a heartbeat old."""
QUIET_MS: Final = 3_000
"""Who has said nothing for so long is missing. It is more than what lies between two signs of life of a node that is well."""
LOOK_MS: Final = 500
"""How often it looks while all are heard: what it waits for takes seconds."""
RETRY_MS: Final = 5_000
"""How long the leader waits after a step before it takes another."""
MEMORY_MS: Final = 3_600_000


class AutopilotSettings(Struct, frozen=True, kw_only=True):
    """When a leader acts by itself.

    Args:
        remove_after_ms: how long a member must have been silent before it is removed.
        min_voters: with so many voters none is removed.
        move_after_ms: for how long there must have been a reason to move the leadership, and how long it stays at least.
    """

    remove_after_ms: int = 86_400_000
    min_voters: int = 3
    move_after_ms: int = 30_000


class MemberState(Struct, frozen=True):
    """How a member is, as far as its leader knows. `heard`: it was heard lately; `fit`: it votes, and could lead at once; `fsync_us`: what
    its disk usually takes for a write of the log, 0 if that is not known."""

    votes: bool
    heard: bool
    fit: bool = False
    fsync_us: int = 0
    priority: int = 0


class AutopilotPolicy:
    """Decides for the leader `node`. It remembers what it was told in the present term, and when it has moved the leadership."""

    def __init__(self, node: NodeId, settings: AutopilotSettings) -> None:
        self._node = node
        self._settings = settings
        self._term: Term = 0
        self._since_ms = 0
        """When the term began, or this leader last tried to hand over."""
        self._looked_ms = 0
        self._heard_ms: dict[NodeId, int] = {}
        self._well_ms: dict[NodeId, int] = {}
        """Who could lead instead, and since when."""
        self._slow_ms: int | None = None
        """Since when the disk of this node is much slower than the quickest."""
        self._moves_ms: list[int] = []

    def look(self, now_ms: int, term: Term, members: Mapping[NodeId, MemberState]) -> list[Step]:
        """What to do, if all stays as it is, in the order in which it matters.

        Args:
            now_ms: monotonic time.
            term: in which this node leads.
            members: all of them, this node among them.
        """
        if term != self._term:
            self._term, self._since_ms, self._slow_ms = term, now_ms, None
            self._heard_ms, self._well_ms = {}, {}
        if now_ms - self._looked_ms > QUIET_MS:
            self._heard_ms = {}  # this node itself stood still: that others were not heard meanwhile says nothing of them
        self._looked_ms = now_ms
        self._heard_ms = {
            node: now_ms if condition.heard else self._heard_ms.get(node, now_ms) for node, condition in members.items()
        }
        known = [condition.fsync_us for condition in members.values() if condition.fit and condition.fsync_us]
        quickest = min(known, default=0)
        self._well_ms = {
            node: self._well_ms.get(node, now_ms)
            for node, condition in members.items()
            if node != self._node
            and condition.fit
            and now_ms - self._heard_ms[node] < QUIET_MS
            and condition.fsync_us < max(TAKES_FACTOR * quickest, SLOW_US)
        }
        if members[self._node].fsync_us < max(LEAVES_FACTOR * quickest, SLOW_US):
            self._slow_ms = None
        elif self._slow_ms is None:
            self._slow_ms = now_ms
        return [*self._removals(now_ms, members), *self._moves(now_ms, members)]

    def moved(self, now_ms: int) -> None:
        """The leadership is being handed over. If this node still leads afterwards, or again, it waits longer the next time."""
        self._since_ms = now_ms
        self._moves_ms.append(now_ms)

    def _removals(self, now_ms: int, members: Mapping[NodeId, MemberState]) -> Iterator[Step]:
        """The members that are missing, the longest first."""
        voters = sum(condition.votes for condition in members.values())
        for node, heard_ms in sorted(self._heard_ms.items(), key=lambda item: (item[1], item[0])):
            silent_ms = now_ms - heard_ms
            if silent_ms < QUIET_MS:
                continue
            reason = f"nothing has been heard of it for {silent_ms // 1000} s"
            if members[node].votes and voters <= self._settings.min_voters:
                yield Step(REMOVE, node, f"{reason}; but {self._settings.min_voters} voters have to stay", None)
            else:
                yield Step(REMOVE, node, reason, max(0, self._settings.remove_after_ms - silent_ms))

    def _moves(self, now_ms: int, members: Mapping[NodeId, MemberState]) -> list[Step]:
        """To whom the leadership is to move, if to anybody: to the highest priority of those that are well for long enough."""
        self._moves_ms = [moved_ms for moved_ms in self._moves_ms if now_ms - moved_ms < MEMORY_MS]
        wait_ms = self._settings.move_after_ms
        free_ms = self._since_ms + (wait_ms << len(self._moves_ms))
        own = members[self._node]
        steps = []
        for node, well_ms in self._well_ms.items():
            other = members[node]
            if other.priority > own.priority:
                due_ms, reason = (
                    well_ms + wait_ms,
                    f"it has the priority {other.priority}, and {self._node} {own.priority}",
                )
            elif self._slow_ms is not None:
                due_ms = max(well_ms, self._slow_ms) + wait_ms
                reason = f"a write takes the disk of {self._node} {own.fsync_us / 1000:.0f} ms, and its disk {other.fsync_us / 1000:.0f} ms"
            else:
                continue
            steps.append((max(0, due_ms - now_ms, free_ms - now_ms), -other.priority, node, reason))
        return [Step(LEAD, node, reason, in_ms) for in_ms, _, node, reason in sorted(steps)[:1]]


class Autopilot:
    """Carries out what a `AutopilotPolicy` decides, while this node leads.

    Args:
        replica: the replica.
        settings: when it acts.
        health: what a node, this one too, tells of itself; None if it cannot be heard.
        wall_ms: this machine's clock, for people.
    """

    def __init__(
        self,
        replica: Replica,
        settings: AutopilotSettings,
        health: Callable[[NodeId], Health | None],
        wall_ms: Callable[[], int],
    ) -> None:
        self._replica = replica
        self._pilot = AutopilotPolicy(replica.node, settings)
        self._health = health
        self._wall_ms = wall_ms
        self._look_at_ms = 0
        self._rests_until_ms = 0
        self._events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv").bind(node=replica.node)
        self.steps: list[Step] = []
        """What this leader is going to do; nothing while another node leads."""
        self.last: Done | None = None

    def tick(self, now_ms: int) -> None:
        """Some time has passed: take the step that is due, if there is one."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER or raft.fenced is not None or raft.node not in raft.configuration.voters:
            self.steps = []
            return
        if now_ms < self._look_at_ms:
            return
        members = self._members()
        if all(member.heard for member in members.values()):
            # Else it looks again soon: the core forgets whom it has heard at each check for a quorum, which may be just before each look.
            self._look_at_ms = now_ms + LOOK_MS
        self.steps = self._pilot.look(now_ms, raft.term, members)
        settled = not raft.configuration.outgoing and raft.membership.index <= raft.committed
        if raft.configuration.autopilot_paused or not settled or now_ms < self._rests_until_ms:
            return
        due = next((step for step in self.steps if step.in_ms == 0), None)
        if due is not None:
            self._rests_until_ms = now_ms + RETRY_MS
            self.execute(due, now_ms)

    def _members(self) -> dict[NodeId, MemberState]:
        raft = self._replica.raft
        progress, voters = raft.progress(), raft.configuration.voters
        members = {}
        for node in raft.view.nodes:
            peer, health = progress.get(node), self._health(node)
            heard = node == raft.node or (peer is not None and peer.recently_active)
            if health is None:
                members[node] = MemberState(node in voters, heard)
                continue
            current = (
                health.quarantined is None and not health.refusing_writes and health.applied + NEAR >= raft.committed
            )
            counts = node == raft.node or (peer is not None and peer.counts and peer.match + NEAR >= raft.committed)
            fit = node in voters and current and counts
            members[node] = MemberState(node in voters, heard, fit, health.fsync_us, health.leader_priority)
        return members

    def execute(self, step: Step, now_ms: int) -> None:
        """Take `step`. A refusal by the core is logged, and the step is retried later."""
        try:
            if step.action == REMOVE:
                self._replica.propose_change(Change(removed=(step.node,)))
                self._events.warning("autopilot_removes", member=step.node, reason=step.reason)
            else:
                self._pilot.moved(now_ms)
                self._replica.transfer_leadership(step.node)
                self._events.info("autopilot_hands_over", to=step.node, reason=step.reason)
        except (Refused, InvalidRequest) as error:
            self._events.info("autopilot_waits", action=step.action, member=step.node, reason=str(error))
            return
        self.last = Done(step.action, step.node, step.reason, self._wall_ms())
