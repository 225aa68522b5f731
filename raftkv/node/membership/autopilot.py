"""The autopilot: a leader removes members that have been silent for long, and transfers leadership to a better node.

`AutopilotPolicy` decides, and `Autopilot` acts through the replica as an operator would. The rules:

- It takes one step at a time, and none during a membership change.
- A member is removed if no node has heard from it for the whole grace period (`attendance`), and this leader has missed
  it for long enough to have asked the others. A removal never takes the number of voters below the minimum. Nor does it
  reduce the number of live voters that may fail, because a smaller set has no larger majority.
- A reader's grace period is short, because it joins again if it was only cut off.
- A missing voter becomes a learner by the rule in `votes`. Without the setting `voters` it may only be cut off, and hold
  a copy that is needed later. So it keeps its vote unless a learner waits, or the minimum of voters run with disks.
- Leadership moves only to a voter that has been healthy for `move_after_ms`: it responds, has a state and nearly the
  whole log, accepts writes, and has no slow disk. It moves if that voter has a higher priority, or if the leader's disk
  has been much slower than the fastest one for the same time. The threshold for a successor is stricter than the one
  for the leader, so steady disks cannot make leadership rotate.
- Leadership stays for `move_after_ms` after an election. Each transfer that a node has made in the last hour doubles
  that time for it.

A full or hung disk and a lost state are handled elsewhere, without delay: see `raftkv.node.replica` and
`raftkv.raft.leader`. This module is pure.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftkv.codec.attendance import MemberKind
from raftkv.codec.peer_messages import Health
from raftkv.codec.status import Done, Step
from raftkv.errors import InvalidRequest, Refused
from raftkv.node.membership.attendance import MISSING_MS, Attendance
from raftkv.node.membership.votes import MAX_LAG, Votes, reassign
from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.types import Member, NodeId, Term
from raftkv.support.events import event_logger

REMOVE: Final = "remove"
DEMOTE: Final = "demote"
LEAD: Final = "lead"

SLOW_US: Final = 10_000
"""A disk whose WAL writes take less than this never counts as slow."""
SLOW_LEADER_FACTOR: Final = 4
"""A leader's disk is too slow if it takes this many times as long as the fastest one."""
SLOW_SUCCESSOR_FACTOR: Final = 2
"""A successor's disk must take less than this many times as long as the fastest one."""
EVALUATE_MS: Final = 500
"""Interval between evaluations while all connected members respond. The conditions of interest last for seconds."""
RETRY_MS: Final = 5_000
"""The minimum time between two steps, except around a demotion, and after one for a temporary member."""
TRANSFER_HISTORY_MS: Final = 3_600_000


class AutopilotSettings(Struct, frozen=True, kw_only=True):
    """The thresholds of the autopilot.

    Args:
        remove_after_ms: how long a member must be silent before it is removed.
        voters: the node's setting of that name, or 0.
        min_voters: without `voters`, no voter is removed if there are this many or fewer.
        move_after_ms: how long a reason to transfer leadership must persist, and the minimum length of a leadership.
        remove_reader_after_ms: like `remove_after_ms`, for a reader.
    """

    remove_after_ms: int = 86_400_000
    voters: int = 0
    min_voters: int = 3
    move_after_ms: int = 30_000
    remove_reader_after_ms: int = 20_000

    @property
    def store_silence_ms(self) -> int:
        """How much counted silence a crash of all nodes may lose."""
        return min(self.remove_after_ms // 20, 60_000)


class MemberState(Struct, frozen=True):
    """The leader's view of a member.

    Args:
        votes: it is a voter.
        heard: it has responded recently.
        fit: it is a voter that could lead at once.
        fsync_us: the typical duration of its WAL writes, or 0 if unknown.
        priority: its leader priority.
        may_lead: it would not transfer the leadership away again.
        silent_ms: for how long no node has heard it. None leaves only this leader's own count.
        kind: how it was started.
        has_disk: it is connected, and reports a data directory.
    """

    votes: bool
    heard: bool
    fit: bool = False
    fsync_us: int = 0
    priority: int = 0
    silent_ms: int | None = None
    kind: MemberKind = MemberKind.UNKNOWN
    has_disk: bool = False
    may_lead: bool = True


class AutopilotPolicy:
    """Plans the steps of the leader `node`, from its observations in the current term and its recent transfers."""

    def __init__(self, node: NodeId, settings: AutopilotSettings) -> None:
        self._node = node
        self.settings = settings
        self._term: Term = 0
        self._since_ms = 0
        """When the term began, or this leader last tried to transfer leadership."""
        self._planned_ms = 0
        self._heard_ms: dict[NodeId, int] = {}
        self._healthy_ms: dict[NodeId, int] = {}
        """The possible successors, and since when each has been healthy."""
        self._slow_ms: int | None = None
        """Since when this node's disk has been too slow; None if it is not."""
        self._moves_ms: list[int] = []

    def plan(
        self,
        now_ms: int,
        term: Term,
        members: Mapping[NodeId, MemberState],
        kept: int = 0,
        waiting: Sequence[NodeId] = (),
        disks: Set[NodeId] = frozenset(),
    ) -> list[Step]:
        """Record an observation, and return the steps that will be due if nothing changes, most important first.

        Args:
            now_ms: monotonic time.
            term: the term in which this node leads.
            members: all members, including this node.
            kept, waiting, disks: see `Votes`.
        """
        if term != self._term:
            self._term, self._since_ms, self._slow_ms = term, now_ms, None
            self._heard_ms, self._healthy_ms = {}, {}
        if now_ms - self._planned_ms > MISSING_MS:
            self._heard_ms = {}  # this node was paused, so the silence says nothing about the others
        self._planned_ms = now_ms
        self._heard_ms = {
            node: now_ms if state.heard else self._heard_ms.get(node, now_ms) for node, state in members.items()
        }
        known = [state.fsync_us for state in members.values() if state.fit and state.fsync_us]
        fastest = min(known, default=0)
        self._healthy_ms = {
            node: self._healthy_ms.get(node, now_ms)
            for node, state in members.items()
            if node != self._node
            and state.fit
            and state.may_lead
            and now_ms - self._heard_ms[node] < MISSING_MS
            and state.fsync_us < max(SLOW_SUCCESSOR_FACTOR * fastest, SLOW_US)
        }
        if members[self._node].fsync_us < max(SLOW_LEADER_FACTOR * fastest, SLOW_US):
            self._slow_ms = None
        elif self._slow_ms is None:
            self._slow_ms = now_ms
        return [*self._removals(now_ms, members, kept, waiting, disks), *self._moves(now_ms, members)]

    def moved(self, now_ms: int) -> None:
        """Record an attempted transfer. If this node keeps or regains leadership, it waits longer before the next."""
        self._since_ms = now_ms
        self._moves_ms.append(now_ms)

    def _removals(
        self,
        now_ms: int,
        members: Mapping[NodeId, MemberState],
        kept: int,
        waiting: Sequence[NodeId],
        disks: Set[NodeId],
    ) -> Iterator[Step]:
        """Yield a demotion or else a removal for each missing member, the longest silent first."""
        settings, voters = self.settings, [node for node, state in members.items() if state.votes]
        wanted = kept or settings.min_voters
        heard = sorted(self._heard_ms.items(), key=lambda item: (item[1], item[0]))
        missing = {node: now_ms - heard_ms for node, heard_ms in heard if now_ms - heard_ms >= MISSING_MS}
        lasting = sum(state.fit and state.has_disk and node not in missing for node, state in members.items())
        vacant = [node for node in missing if members[node].votes and (kept or members[node].kind.is_temporary)]
        moved, _ = reassign(voters, wanted, vacant if kept or waiting or lasting >= wanted else (), waiting, disks)
        for node, successor in moved.items():
            reason = f"it has not answered for {missing.pop(node) // 1000} s"
            yield Step(DEMOTE, node, f"{reason}, and {successor} waits" if successor else reason, 0, successor)
        for node, missed_ms in missing.items():
            state = members[node]
            silent_ms = missed_ms if state.silent_ms is None else state.silent_ms
            reason = f"it has been silent for {silent_ms // 1000} s"
            if state.votes and len(voters) <= wanted:
                yield Step(REMOVE, node, f"{reason}, but at least {wanted} voters must remain", None)
            else:
                grace_ms = settings.remove_after_ms
                if state.kind is MemberKind.READER:
                    grace_ms = min(grace_ms, settings.remove_reader_after_ms)
                yield Step(REMOVE, node, reason, max(0, grace_ms - silent_ms))

    def _moves(self, now_ms: int, members: Mapping[NodeId, MemberState]) -> list[Step]:
        """Return at most one transfer: the earliest that is due, and among those the one with the highest priority."""
        self._moves_ms = [moved_ms for moved_ms in self._moves_ms if now_ms - moved_ms < TRANSFER_HISTORY_MS]
        wait_ms = self.settings.move_after_ms
        free_ms = self._since_ms + (wait_ms << len(self._moves_ms))
        own = members[self._node]
        steps = []
        for node, healthy_ms in self._healthy_ms.items():
            other = members[node]
            if other.priority > own.priority:
                due_ms, reason = (
                    healthy_ms + wait_ms,
                    f"it has priority {other.priority} and {self._node} has {own.priority}",
                )
            elif self._slow_ms is not None:
                due_ms = max(healthy_ms, self._slow_ms) + wait_ms
                own_ms, other_ms = own.fsync_us / 1000, other.fsync_us / 1000
                reason = f"its disk writes in {other_ms:.0f} ms and that of {self._node} in {own_ms:.0f} ms"
            else:
                continue
            steps.append((max(0, due_ms - now_ms, free_ms - now_ms), -other.priority, node, reason))
        return [Step(LEAD, node, reason, in_ms) for in_ms, _, node, reason in sorted(steps)[:1]]


class Autopilot:
    """Executes the steps that an `AutopilotPolicy` plans, while this node leads.

    Args:
        replica: the node's replica.
        settings: the thresholds.
        health: returns the current health report of any member, or None if there is none.
        wall_ms: the wall clock, used only to report when a step was taken.
        attendance: counts the members' silence.
        votes: knows how many voters are wanted, and who waits.
    """

    def __init__(
        self,
        replica: Replica,
        settings: AutopilotSettings,
        health: Callable[[NodeId], Health | None],
        wall_ms: Callable[[], int],
        attendance: Attendance,
        votes: Votes,
    ) -> None:
        self._votes = votes
        self._attendance = attendance
        self._replica = replica
        self._policy = AutopilotPolicy(replica.node, settings)
        self._health = health
        self._wall_ms = wall_ms
        self._evaluate_at_ms = 0
        self._next_step_ms = self._next_demotion_ms = 0
        self._events = event_logger().bind(node=replica.node)
        self.steps: list[Step] = []
        """The planned steps; empty unless this node leads."""
        self.last: Done | None = None
        self.may_lead: Callable[[NodeId], bool] = lambda node: True
        """Returns whether a voter would keep the leadership, if it got it."""

    def configure(self, settings: AutopilotSettings) -> None:
        """Use other thresholds from now on."""
        self._policy.settings = settings

    def tick(self, now_ms: int) -> None:
        """Update the plan, and take a step if one is due."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER or raft.quarantined is not None or raft.node not in raft.configuration.voters:
            self.steps = []
            return
        if now_ms < self._evaluate_at_ms:
            return
        members, attendance = self._members(), self._attendance
        attendance.lead(now_ms, [node for node, member in members.items() if member.heard])
        members = {node: replace(member, silent_ms=attendance.silent_ms(node)) for node, member in members.items()}
        if all(member.heard or not attendance.is_connected(node) for node, member in members.items()):
            # Otherwise evaluate again at the next tick. The core clears its activity flags at each quorum check, which
            # could fall just before every evaluation.
            self._evaluate_at_ms = now_ms + EVALUATE_MS
        votes = self._votes
        self.steps = self._policy.plan(now_ms, raft.term, members, votes.kept(), votes.waiting(now_ms), votes.disks())
        settled = not raft.configuration.outgoing and raft.membership.index <= raft.committed
        if raft.configuration.autopilot_paused or not settled:
            return
        for step in self.steps:
            if step.in_ms == 0 and now_ms >= (self._next_demotion_ms if step.action == DEMOTE else self._next_step_ms):
                self.execute(step, now_ms)
                return

    def may_promote(self, node: NodeId, now_ms: int) -> bool:
        """See `Votes.may_promote`."""
        return self._votes.may_promote(node, self._policy.settings.min_voters, now_ms)

    def _members(self) -> dict[NodeId, MemberState]:
        raft = self._replica.raft
        progress, voters = raft.progress(), raft.configuration.voters
        members = {}
        for node in raft.view.nodes:
            peer, health, kind = progress.get(node), self._health(node), self._attendance.kind(node)
            heard = node == raft.node or (peer is not None and peer.recently_active)
            if health is None:
                members[node] = MemberState(node in voters, heard, kind=kind)
                continue
            current = (
                health.quarantined is None and not health.refusing_writes and health.applied + MAX_LAG >= raft.committed
            )
            counts = node == raft.node or (peer is not None and peer.counts and peer.match + MAX_LAG >= raft.committed)
            members[node] = MemberState(
                node in voters,
                heard,
                node in voters and current and counts,
                health.fsync_us,
                health.leader_priority,
                kind=kind,
                has_disk=health.kind is not MemberKind.UNKNOWN and not health.ephemeral,
                may_lead=node not in voters or self.may_lead(node),
            )
        return members

    def execute(self, step: Step, now_ms: int) -> None:
        """Take `step`. A refusal by the core is logged, and the step is retried later."""
        kind = self._attendance.kind(step.node)
        if step.action != DEMOTE:
            self._next_step_ms = now_ms + RETRY_MS
        try:
            if step.action == DEMOTE:
                promoted = (Member(step.successor),) if step.successor else ()
                self._replica.propose_change(Change(voters=promoted, learners=(Member(step.node),)))
                self._events.warning("autopilot_demotes", member=step.node, reason=step.reason)
            elif step.action == REMOVE:
                self._replica.propose_change(Change(removed=(step.node,)))
                if kind is not MemberKind.READER:  # those come and go
                    self._events.warning("autopilot_removes", member=step.node, reason=step.reason)
            else:
                self._policy.moved(now_ms)
                self._replica.transfer_leadership(step.node)
                self._events.info("autopilot_hands_over", to=step.node, reason=step.reason)
        except (Refused, InvalidRequest) as error:
            self._events.info("autopilot_waits", action=step.action, member=step.node, reason=str(error))
            if step.action == DEMOTE:  # a successor that lags by a few entries is soon accepted
                self._next_demotion_ms = now_ms + (EVALUATE_MS if isinstance(error, Refused) else RETRY_MS)
            return
        self.last = Done(step.action, step.node, step.reason, self._wall_ms())
        if step.action != LEAD and kind.is_temporary:
            self._next_step_ms = self._evaluate_at_ms = now_ms
