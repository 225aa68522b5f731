"""Checks the autopilot's actions against what its leader actually received.

- A member that answered the leader steadily during the grace period is not removed. The autopilot samples the core's
  activity flags, so it may miss an isolated response.
- A removal leaves at least the minimum number of voters. A demotion may count its successor among them.
- A leader keeps its role for at least `move_after_ms` before the autopilot transfers it.
"""

from collections.abc import Callable
from typing import Final

from raftkv.codec.status import Step
from raftkv.node.membership.attendance import MISSING_MS
from raftkv.node.membership.autopilot import DEMOTE, LEAD, Autopilot, AutopilotSettings
from raftkv.raft import Raft, Role
from raftkv.raft.messages import AppendResponse, HeartbeatResponse
from raftkv.raft.types import NodeId
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.trace import Violation

STEADY_MS: Final = 1_500
"""A peer answers steadily if it has done so for this long, with no gap above `MAX_GAP_MS`."""
MAX_GAP_MS: Final = 300


class AutopilotChecker:
    """Observes one process of a node, by that node's monotonic clock `now_ms`."""

    def __init__(
        self,
        autopilot: Autopilot,
        raft: Raft,
        settings: AutopilotSettings,
        now_ms: Callable[[], int],
        probes: Probes,
    ) -> None:
        self._raft = raft
        self._settings = settings
        self._now_ms = now_ms
        self._follower_ms = now_ms()
        """The last time at which the node was seen not to lead."""
        self._responses: dict[NodeId, tuple[int, int]] = {}
        """For each peer, the times of the first and last response since the last gap."""
        self._steady_ms: dict[NodeId, int] = {}
        execute = autopilot.execute

        def checked(step: Step, now_ms: int) -> None:
            probes.autopilot_acts(removes=step.action != LEAD)
            self._check(step, now_ms)
            execute(step, now_ms)

        autopilot.execute = checked  # type: ignore[method-assign]

    def receives(self, sender: NodeId, message: object) -> None:
        """Record a peer message before the node handles it."""
        raft, now_ms = self._raft, self._now_ms()
        if raft.role is not Role.LEADER:
            self._follower_ms = now_ms
        elif (
            isinstance(message, AppendResponse | HeartbeatResponse)
            and message.term == raft.term
            and raft.view.knows(sender, message.incarnation)
        ):
            first_ms, last_ms = self._responses.get(sender, (now_ms, now_ms))
            if now_ms - last_ms > MAX_GAP_MS:
                first_ms = now_ms
            self._responses[sender] = first_ms, now_ms
            if now_ms - first_ms >= STEADY_MS:
                self._steady_ms[sender] = now_ms

    def _check(self, step: Step, now_ms: int) -> None:
        leader, settings, voters = self._raft.node, self._settings, self._raft.configuration.voters
        if step.action == LEAD:
            if (led_ms := now_ms - self._follower_ms) < settings.move_after_ms:
                raise Violation("autopilot waits", f"{leader} transfers leadership after only {led_ms} ms")
            return
        if step.node in voters and len(voters) + bool(step.successor) <= (settings.voters or settings.min_voters):
            raise Violation("autopilot keeps voters", f"{leader} removes {step.node} from the voters {voters}")
        steady_ms = self._steady_ms.get(step.node)
        grace_ms = MISSING_MS if step.action == DEMOTE else settings.remove_after_ms
        if steady_ms is not None and now_ms - steady_ms < grace_ms - STEADY_MS:
            raise Violation(
                "autopilot spares live members", f"{leader} removes {step.node}, heard {now_ms - steady_ms} ms ago"
            )
