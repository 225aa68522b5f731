"""What all kinds of faults share: whom they may hit, how they are undone, and what a node that died does next.

A storm does only what the design promises to survive. At any time the nodes that have lost something (a wiped directory, a lost state, a
log with an end that cannot be judged) are at most a minority. What they lost was acknowledged by others, too. Where the members change,
`sim.faults.budget` says what a minority is.
"""

from __future__ import annotations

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
"""How long a dead node stays down: one of these ranges."""


class FaultContext:
    """The surroundings of the faults of one cluster. Each fault brings the random stream `rng` of its firing."""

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
        """For each node that is to be crashed at the point that the seed aims at: what decides about its crash."""
        self._seed = seed
        self._cut_off: set[str] = set()
        self.left_out: set[str] = set()
        """Who is of no use to the core, and does not come back before everything is healed."""
        self._before = POINTS[swarm.target].before if swarm.target else ""
        self._primed: dict[str, int] = {}
        """Nodes that have died before the point, and in which life, so that the next one comes to it."""
        self.budget = FaultBudget(machines, machines[0].world.checker) if swarm.spares else None
        for machine in machines:
            machine.died = self._died
            machine.ask_crash = self._crashes

    @property
    def nodes(self) -> list[SimNode]:
        """The machines that are in use."""
        return [machine for machine in self.machines if not machine.spare]

    @property
    def has_formed(self) -> bool:
        """Whether the cluster has."""
        return self.machines[0].world.checker.formed

    @property
    def member_names(self) -> set[str]:
        """The members, as far as a configuration says so that is committed; nobody before the cluster has formed."""
        return {member.id for member in self.machines[0].world.checker.members}

    def fired(self, who: SimNode | str, kind: str, *facts: object) -> None:
        """A fault of this kind happens now."""
        self.trace.faults[kind] += 1
        self.trace.note(who if isinstance(who, str) else who.name, f"FAULT {kind}", *facts)

    def corrupt(self, node: SimNode, kind: str, path: str, offset: int, rng: random.Random, mask: int = 0x10) -> bool:
        """The byte at `offset` changes where it lies, in the bits of `mask`; or its block cannot be read any more, and True is returned."""
        unreadable = rng.random() < self.swarm.unreadable
        if unreadable:
            self.fired(node, kind, path, "at", offset, "which cannot be read")
            node.disk.spoil(path, offset)
        else:
            self.fired(node, kind, path, "at", offset)
            node.disk.flip(path, offset, mask)
        return unreadable

    def undo(self, rng: random.Random, delay_ms: tuple[int, int], action: Callable[[], None]) -> None:
        """Let `action` end a fault later, unless the end of the storm has done that."""

        def act() -> None:
            if not self.ended:
                action()

        self.schedule.after(rng.randint(*delay_ms) * 1_000, act)

    def pick_victim(self, rng: random.Random) -> SimNode:
        """A node: often the one that leads."""
        if rng.random() < 0.4:
            leading = [node for node in self.nodes if node.serves and node.replica.role == "leader"]
            if leading:
                return rng.choice(leading)
        return rng.choice(self.nodes)

    def pick_impairable(self, rng: random.Random) -> SimNode | None:
        """A node that runs and may lose something; often one that has lost something already."""
        impaired = [node for node in self.nodes if node.alive and node.impaired]
        node = rng.choice(impaired) if impaired and rng.random() < 0.7 else self.pick_victim(rng)
        return node if node.alive and self.may_impair(node) else None

    def may_impair(self, victim: SimNode) -> bool:
        """Whether a majority is still whole when `pick_victim` has lost something."""
        if self.budget is not None and self.has_formed:
            return self.budget.may_lose(victim.name)
        impaired = {node.name for node in self.nodes if node.impaired}
        return len(impaired | {victim.name}) <= (len(self.nodes) - 1) // 2

    def survival(self, node: SimNode, rng: random.Random) -> Survival:
        """What becomes of what is not durable when the power of `node` fails. A log may end so that nobody can judge it only when the
        cluster has formed: until then it needs every node, and a node that doubts its log does not vote."""
        kinds = [Survival.LOST, Survival.REORDERED]
        if self.has_formed and self.may_impair(node):
            kinds.append(Survival.TORN)
        return rng.choice(kinds)

    def _crashes(self, node: SimNode, kind: str, path: str, offset: int) -> Survival | None:
        """Whether `node` dies in this operation of its disk."""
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
        """A node's life has ended, whatever the reason: there will be another."""
        rng = stream(self._seed, "restart", node.name, node.start_count)
        hurry = self.swarm.target and rng.random() < 0.85
        delay_ms = rng.randint(*(RESTARTS_MS[0] if hurry else rng.choice(RESTARTS_MS)))
        self.schedule.after(delay_ms * 1_000, lambda: None if node.name in self.left_out else node.start())
