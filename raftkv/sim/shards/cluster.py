"""One seed: three voters and three standbys, an operator who splits them, and faults meanwhile.

The faults and settings are those of an ordinary seed. Further faults are aimed at the split itself. The operator
replaces wiped nodes, and after an abort lets the standbys join again. Once the faults end, the split must succeed, the
sweeps must end, and the clients' history must be linearizable.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import InvalidRequest, Refused
from raftkv.kv.rows.databases import SPACES
from raftkv.raft.changes import Change
from raftkv.raft.types import Member
from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.network import NO_FAULTS, SimNetwork
from raftkv.sim.env.rng import FastRandom
from raftkv.sim.environment import World
from raftkv.sim.faults.membership import successors
from raftkv.sim.faults.plan import PlannedFault, draw_plan, stream
from raftkv.sim.faults.scheduler import FaultScheduler
from raftkv.sim.node import SimNode
from raftkv.sim.shards.clients import Clients
from raftkv.sim.shards.groups import GroupChecker, GroupNode, Groups
from raftkv.sim.swarm import draw_steady_swarm
from raftkv.sim.trace import Trace, Violation
from raftkv.support.slots import SLOTS, routing_slot

_INITIAL_MEMBERS: Final = ("n1", "n2", "n3")
_STANDBYS: Final = ("n4", "n5", "n6")
_OPERATOR_US: Final = 100_000
_PATIENCE_MS: Final = 90_000
_CALM_PAUSE_MS: Final = 10_000
_FALSE_ALARMS: Final = ("slots_overlap", "group_suspended")


class SplitOutcome(Struct, frozen=True):
    """The statistics of a seed that passed. All `attempts` to split but the last were aborted."""

    attempts: int
    replies: dict[str, int]
    faults: dict[str, int]
    trace: str


class _Faults(FaultScheduler):
    def may_impair(self, victim: SimNode) -> bool:
        """Keep an intact majority of the initial members, and of the nodes that may become the child at any moment."""
        side = _INITIAL_MEMBERS if victim.name in _INITIAL_MEMBERS else _STANDBYS
        return not any(one.impaired or one.spare for one in self.machines if one.name in side and one is not victim)


class SplitCluster:
    """The nodes, clients, faults and operator of `seed`."""

    def __init__(self, seed: int, *, whole_trace: bool = False) -> None:
        self._seed, self._rng = seed, stream(seed, "split")
        swarm = draw_steady_swarm(seed, stream(seed, "swarm"))
        self._swarm = swarm = replace(swarm, rates=replace(swarm.rates, shutdown=self._rng.choice((0, 0, 1_500))))
        self._schedule = schedule = Schedule()
        self.trace = trace = Trace(schedule, None if whole_trace else 250)
        network, checker = (
            SimNetwork(schedule, self._new_rng(), _INITIAL_MEMBERS + _STANDBYS),
            GroupChecker(trace, schedule),
        )
        members = tuple(Member(name, 0, f"{name}:7000") for name in _INITIAL_MEMBERS)
        home = World(
            schedule=schedule, network=network, trace=trace, checker=checker, tuning=swarm.tuning, members=members
        )
        self._groups = groups = Groups(home, checker)
        self._clients = Clients(groups, self._new_rng())
        self._nodes = [GroupNode(name, groups, self._clients, self._new_rng()) for name in _INITIAL_MEMBERS + _STANDBYS]
        for node in self._nodes:
            node.spare, node.wall_offset_ms = node.name in _STANDBYS, self._rng.randint(-200, 200)
        self._faults = _Faults(seed, swarm, schedule, network, [*self._nodes], trace, checker.probes)
        self._may_split = False
        self._attempts: set[str] = set()

    def _new_rng(self) -> FastRandom:
        return FastRandom(self._rng.getrandbits(64))

    def run(self) -> SplitOutcome:
        """Run the seed. Raises `Violation`."""
        with capture_logs(self.trace, self._groups.home):
            for node in self._nodes:
                node.start()
            self._operate()
            self._wait(
                "sharding to be enabled", lambda: all(one.serves and one.node.shards.state for one in self._nodes)
            )
            self._clients.begin()
            self._split_under_faults()
            self._wait("the split to succeed", lambda: self._groups.released is not None)
            self._pass_ms(500)
            self._clients.stopped = True
            self._wait("the clients to finish", lambda: not self._clients.running)
            self._wait("both groups to recover and sweep", lambda: all(map(self._has_settled, self._nodes)))
            self._clients.read_everything()
            self._wait("the last reads", lambda: not self._clients.running)
        self._clients.check()
        replies, faults = dict(self._clients.outcomes), dict(self.trace.faults)
        return SplitOutcome(len(self._attempts), replies, faults, self.trace.digest())

    def _split_under_faults(self) -> None:
        """A split needs connected standbys, so in most seeds the faults begin only just before or during the first."""
        faults, rng, phase_ms = self._faults, self._rng, self._swarm.fault_phase_ms
        self._pass_ms(380)
        self._clients.hurry_until_us = self._schedule.now_us + _OPERATOR_US // 2  # past the operator's next turn
        self._may_split = True
        if rng.random() < 0.8:
            self._wait("the first split", lambda: bool(self._attempts), step_ms=1)
        share = rng.choice((0.1, 0.3, 1.0))
        plan = draw_plan(self._seed, self._swarm.rates, phase_ms)
        aimed = [PlannedFault(-one.number, one.kind, rng.randrange(600)) for one in rng.sample(plan, min(len(plan), 3))]
        faults.begin([*aimed, *(one for one in plan if rng.random() < share)])
        self._pass_ms(phase_ms)
        faults.ended, faults.network.faults = True, NO_FAULTS
        faults.heal()

    def _pass_ms(self, ms: int) -> None:
        self._schedule.run_until(self._schedule.now_us + ms * 1_000)
        if (shards := self._groups.checker.shards) is not None and shards.attempt is not None:
            self._attempts.add(shards.attempt.split.child)
        if alarms := [name for name in _FALSE_ALARMS if self.trace.counts[name]]:
            raise Violation("false overlap", f"a node has logged {alarms[0]}, but no group was restored")

    def _wait(self, what: str, condition: Callable[[], bool], step_ms: int = 100) -> None:
        for _ in range(_PATIENCE_MS // step_ms):
            if condition():
                return
            self._pass_ms(step_ms)
        raise Violation("liveness", f"waited {_PATIENCE_MS} ms for {what}")

    def _has_settled(self, node: GroupNode) -> bool:
        """Return whether `node` is an intact voter of its final group, and has swept."""
        names = _INITIAL_MEMBERS if node.name in _INITIAL_MEMBERS else _STANDBYS
        if not node.serves or node.impaired or node.replica.raft.view.nodes != names:
            return False
        machine, space = node.replica.machine, SPACES[0]
        if machine.shards is None or not machine.shards.splits or machine.swept is not None:
            return False
        for name, _ in machine._store.scan(space.values, space.values_end):
            if routing_slot(space.key_of(name)) not in machine.shards.slots:
                raise Violation("sweep", f"{node.name} has swept, and still has {space.key_of(name)!r}")
        return True

    # The operator.

    def _operate(self) -> None:
        self._schedule.after(_OPERATOR_US, self._operate)
        for node in self._nodes:
            if isinstance(checker := node.world.checker, GroupChecker) and checker.has_admitted(node):
                node.wiped = False
            if node.name in _STANDBYS and self._groups.checker.formed:
                self._rejoin_if_needed(node)
            if node.serves and not node.paused and node.replica.role == "leader":
                node.run(partial(self._ask_leader, node))

    def _rejoin_if_needed(self, node: GroupNode) -> None:
        """Start a standby with an empty directory if it has stopped for good, or has no data of the group that it is in."""
        groups, checker = self._groups, node.world.checker
        wanted = groups.released or groups.home
        is_obsolete = groups.released is not None or (isinstance(checker, GroupChecker) and checker.is_aborted)
        if node.spare or (node.world is not wanted and is_obsolete and node.impaired):
            node.kill()
            node.replace_disk()
            node.move_to(wanted)
            node.spare = node.lost_data = node.torn = node.declared_restored = False
            node.as_standby = wanted is groups.home
            node.disk_slowdown = ""
            node.start()

    def _ask_leader(self, node: GroupNode) -> None:
        shards, admin, raft = node.replica.machine.shards, node.node.shards.admin, node.replica.raft
        with contextlib.suppress(Refused, InvalidRequest):
            if (change := successors(raft)) != Change():
                node.replica.propose_change(change)
            elif shards is None:
                admin.enable()
            elif node.name not in _INITIAL_MEMBERS:
                return
            elif not shards.splits and self._may_split:
                pause_ms = _CALM_PAUSE_MS if self._faults.ended else self._rng.choice((150, 400, 1_500, 4_000))
                admin.split(SLOTS // 2, SLOTS - 1, pause_ms, _STANDBYS)
