"""Shared code for all faults: choosing a victim, undoing a fault, crashing at a disk operation, and restarting.

The simulator injects only what the design promises to survive. A node is *impaired* while it has lost data: its
directory, its state, or possibly the tail of its log. At most a minority is impaired at any time, so everything
acknowledged survives on another node. When the membership changes, `sim.faults.budget` defines that minority.
"""

import random
from collections import deque
from collections.abc import Callable

from raftkv.sim.coverage.crash_points import POINTS, point_of
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.disk import Survival
from raftkv.sim.env.network import SimNetwork
from raftkv.sim.faults.budget import FaultBudget
from raftkv.sim.faults.plan import stream
from raftkv.sim.node import SimNode
from raftkv.sim.swarm import Swarm
from raftkv.sim.trace import Trace

RESTARTS_MS = ((1, 50), (100, 1_500), (500, 4_000))
"""A dead node stays down for a time drawn from one of these ranges."""


class FaultContext:
    """The cluster as the fault functions see it. Every fault passes its own random stream as `rng`."""

    def __init__(
        self,
        seed: int,
        swarm: Swarm,
        schedule: Schedule,
        network: SimNetwork,
        machines: list[SimNode],
        trace: Trace,
        probes: Probes,
    ) -> None:
        self.swarm = swarm
        self.schedule = schedule
        self.network = network
        self.machines = machines
        self.trace = trace
        self.probes = probes
        self.ended = False
        self.pending_point_crashes: deque[random.Random] = deque()
        """One random stream for each crash that waits for a node to reach the target failure point."""
        self._seed = seed
        self._cut_off: set[str] = set()
        self.left_out: set[str] = set()
        """The nodes outside the core. They do not restart until everything is healed."""
        self._before = POINTS[swarm.target].before if swarm.target else ""
        self._primed: dict[str, int] = {}
        """The start count at which each node last crashed at `Point.before`. Its next process can reach the target."""
        self.budget = FaultBudget(machines, machines[0].world.checker) if swarm.spares else None
        for machine in machines:
            machine.died = self._died
            machine.ask_crash = self._crash_in_operation

    @property
    def nodes(self) -> list[SimNode]:
        """The machines that are in use, that is, not spare."""
        return [machine for machine in self.machines if not machine.spare]

    @property
    def has_formed(self) -> bool:
        """Whether the cluster has formed."""
        return self.machines[0].world.checker.formed

    @property
    def member_names(self) -> set[str]:
        """The members of the newest committed configuration; empty until the cluster has formed."""
        return {member.id for member in self.machines[0].world.checker.members}

    def fired(self, who: SimNode | str, kind: str, *facts: object) -> None:
        """Count and trace a fault of this kind."""
        self.trace.faults[kind] += 1
        self.trace.note(who if isinstance(who, str) else who.name, f"FAULT {kind}", *facts)

    def corrupt(self, node: SimNode, kind: str, path: str, offset: int, rng: random.Random, mask: int = 0x10) -> bool:
        """Corrupt `path` at `offset`: flip the bits in `mask`, or make the block unreadable and return True."""
        unreadable = rng.random() < self.swarm.unreadable
        if unreadable:
            self.fired(node, kind, path, "at", offset, "which cannot be read")
            node.disk.spoil(path, offset)
        else:
            self.fired(node, kind, path, "at", offset)
            node.disk.flip(path, offset, mask)
        return unreadable

    def undo(self, rng: random.Random, delay_ms: tuple[int, int], action: Callable[[], None]) -> None:
        """Run `action` after a random delay, unless the fault phase has ended by then."""

        def act() -> None:
            if not self.ended:
                action()

        self.schedule.after(rng.randint(*delay_ms) * 1_000, act)

    def pick_victim(self, rng: random.Random) -> SimNode:
        """Return a random node, with a bias towards the leader."""
        if rng.random() < 0.4:
            leading = [node for node in self.nodes if node.serves and node.replica.role == "leader"]
            if leading:
                return rng.choice(leading)
        return rng.choice(self.nodes)

    def pick_impairable(self, rng: random.Random) -> SimNode | None:
        """Return a running node that may lose data, preferably one that is impaired already, or None."""
        impaired = [node for node in self.nodes if node.alive and node.impaired]
        node = rng.choice(impaired) if impaired and rng.random() < 0.7 else self.pick_victim(rng)
        return node if node.alive and self.may_impair(node) else None

    def may_impair(self, victim: SimNode) -> bool:
        """Return whether a majority stays intact if `victim` loses data."""
        if self.swarm.auto_removal:
            return False
        small = self.swarm.small_disks
        if small and (victim.name not in small or len(small) > (len(self.nodes) - 1) // 2):
            return False
        if self.budget is not None and self.has_formed:
            return self.budget.may_lose(victim.name)
        impaired = {node.name for node in self.nodes if node.impaired}
        return len(impaired | {victim.name}) <= (len(self.nodes) - 1) // 2

    def survival(self, node: SimNode, rng: random.Random) -> Survival:
        """Draw what happens to the unsynced data of `node` in a power failure.

        A torn write can leave the log tail uncertain, and such a node does not vote. Forming a cluster needs every
        node's vote, so writes are torn only after the cluster has formed.
        """
        kinds = [Survival.LOST, Survival.REORDERED]
        if self.has_formed and self.may_impair(node):
            kinds.append(Survival.TORN)
        return rng.choice(kinds)

    def _crash_in_operation(self, node: SimNode, kind: str, path: str, offset: int) -> Survival | None:
        """Return what survives if `node` is to crash in this disk operation, or None if it is not."""
        if node.crash_in_drop is not None and path.startswith("state"):
            remaining, choices = node.crash_in_drop
            node.crash_in_drop = (remaining - 1, choices) if remaining > 1 else None
            if remaining == 1:
                self.fired(node, "crash_in_operation", kind, path)
                return choices.choice((Survival.CLEAN, Survival.LOST, Survival.REORDERED))
        if self.ended:
            return None
        rng: random.Random | None = None
        if node.crash_in is not None:
            left, rng = node.crash_in
            node.crash_in = (left - 1, rng) if left > 1 else None
            if left > 1:
                rng = None
            else:
                self.fired(node, "crash_in_operation", kind, path)
        if rng is None and self.pending_point_crashes:
            point = point_of(kind, path, offset)
            if point == self.swarm.target:
                rng = self.pending_point_crashes.popleft()
                self.fired(node, "crash_at_point", kind, path)
            elif point == self._before and self._primed.get(node.name) != node.start_count - 1:
                self._primed[node.name] = node.start_count
                return Survival.CLEAN
        if rng is None:
            return None
        return Survival.CLEAN if rng.random() < 0.2 else self.survival(node, rng)

    def _died(self, node: SimNode) -> None:
        """Schedule the restart of a node whose process has ended for any reason."""
        rng = stream(self._seed, "restart", node.name, node.start_count)
        hurry = self.swarm.target and rng.random() < 0.85
        delay_ms = rng.randint(*(RESTARTS_MS[0] if hurry else rng.choice(RESTARTS_MS)))
        self.schedule.after(delay_ms * 1_000, lambda: None if node.name in self.left_out else node.start())
