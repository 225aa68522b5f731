"""Faults for the seeds with small disks, in which followers drop their states (`replica.state_drop`).

A drop is a promise that the snapshot fits. `StateDrops` holds a node to it: the fault phase ends at one of the drops,
and the node must get a state again although its disk does not grow. That holds also after a crash in or after the drop,
and with only a bare majority of the nodes.
"""

import random
from collections.abc import Callable
from typing import Final

from raftkv.node.replica.state_drop import DROPPED
from raftkv.sim.env.disk import Survival
from raftkv.sim.faults.scheduler import FaultScheduler
from raftkv.sim.liveness import RECOVERY_TIMEOUT_MS
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Violation

_CHECKED: Final = 0.6
"""The fraction of drops that end the fault phase. The others meet further faults."""
_STEP_US: Final = 20_000


class StateDrops:
    """Crashes nodes while they drop their states, and checks the recovery from one drop.

    Args:
        faults: the faults of the cluster.
        rng: the source of all choices.
        stop_clients: ends the load.
    """

    def __init__(self, faults: FaultScheduler, rng: random.Random, stop_clients: Callable[[], None]) -> None:
        self._faults = faults
        self._rng = rng
        self._stop_clients = stop_clients
        self._checked: SimNode | None = None
        self._leader_bytes = 0
        """The size of the leader's state on which the checked node based its decision."""
        for node in faults.nodes:
            node.drops_state = self._drops_state

    def run_until(self, end_us: int) -> None:
        """Run the fault phase until `end_us`, or until a node has recovered from the drop that is checked.

        Raises:
            Violation: The node did not recover.
        """
        schedule = self._faults.schedule
        while self._checked is None and schedule.now_us < end_us:
            schedule.step()
        if self._checked is not None:
            self._check(self._checked)

    def _drops_state(self, node: SimNode) -> None:
        """Handle a node that has decided to drop its state, and has not touched its disk yet."""
        rng = self._rng
        if self._faults.ended or self._checked is not None:
            return
        if rng.random() < 0.6:
            node.crash_in_drop = rng.choice((1, 1, rng.randint(2, 12))), rng
        report = node.node.health.latest(node.replica.leader or "")
        if report is not None and rng.random() < _CHECKED:
            self._checked, self._leader_bytes = node, report.state_bytes

    def _check(self, node: SimNode) -> None:
        faults, schedule, rng = self._faults, self._faults.schedule, self._rng
        self._stop_clients()
        faults.stop_injecting()
        schedule.run_until(schedule.now_us + rng.randint(0, 3 * faults.swarm.tuning.work_us[1]))
        helpers = self._choose_helpers(node)
        if rng.random() < 0.5:
            faults.fired("all", "blackout")
            for victim in faults.nodes:
                victim.kill(power=rng.choice((None, Survival.LOST)))
        faults.trace.note(node.name, "LIVENESS", "after its drop, with", *(helper.name for helper in helpers))
        capacity_bytes = node.disk.capacity_bytes
        faults.heal_only([node, *helpers])
        node.disk.capacity_bytes = capacity_bytes
        for member in (node, *helpers):
            member.start()
        deadline_us = schedule.now_us + RECOVERY_TIMEOUT_MS * 1_000
        while _is_dropped(node):
            if self._has_grown(helpers):
                return
            if schedule.now_us > deadline_us:
                raise Violation(
                    "dropped state returns",
                    f"{node.name} gave up its state for one of {self._leader_bytes} bytes, and has none after "
                    f"{RECOVERY_TIMEOUT_MS} ms; {node.disk.free_space()} bytes are free",
                )
            schedule.run_until(schedule.now_us + _STEP_US)
        faults.trace.count(node.name, "drop_checked")

    def _choose_helpers(self, node: SimNode) -> list[SimNode]:
        """Return the nodes that stay up beside `node`: often only those that it needs for a majority."""
        others = [other for other in self._faults.nodes if other is not node]
        counts = node.replica.raft.counts and not node.wiped and not node.torn
        if not counts or any(other.impaired for other in others) or self._rng.random() < 0.3:
            return others
        discarded = node.replica._state_drop.discardable
        able = [other for other in others if other.replica.raft.committed >= max(discarded, node.wal.begin.index)]
        needed = len(self._faults.nodes) // 2
        return self._rng.sample(able, needed) if len(able) >= needed else others

    def _has_grown(self, helpers: list[SimNode]) -> bool:
        """Return whether the writes in flight have enlarged the data by more than a node can allow for."""
        limit = self._leader_bytes + self._faults.swarm.tuning.replica.snapshot_spare_bytes // 4
        return any(helper.serves and helper.replica.space.store_bytes > limit for helper in helpers)


def _is_dropped(node: SimNode) -> bool:
    """Return whether the drop is under way or durable. A power failure may have undone its first step."""
    if node.serves and node.replica.raft.quarantined == DROPPED:
        return True
    return node.disk.exists("state") and any("dropped" in name for name in node.disk.list("state"))
