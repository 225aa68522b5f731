"""A simulated cluster, and the run of one seed on it.

A run has two phases. The *fault phase* injects faults and demands only safety. The *liveness phase* ends the faults and
demands recovery, in two steps (`sim.faults.scheduler`, `sim.liveness`): first a healed majority, the *core*, must
recover whatever the other nodes do; then all nodes are healed and must recover. Finally, the state of every node is
compared with the model of the committed log.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator, MutableMapping
from typing import Any

import structlog
from msgspec import Struct
from msgspec.structs import replace

from raftkv.raft.types import Configuration, Member
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.checkers.votes import check_votes
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.network import SimNetwork
from raftkv.sim.env.rng import FastRandom
from raftkv.sim.environment import World
from raftkv.sim.faults.full_disks import StateDrops
from raftkv.sim.faults.membership import handle_orphans, replace_awaited_voters
from raftkv.sim.faults.plan import PlannedFault, PlanSubset, draw_plan, stream
from raftkv.sim.faults.process import MAX_CLOCK_RATE
from raftkv.sim.faults.scheduler import MESSAGE_FAULTS, FaultScheduler
from raftkv.sim.faults.settings import check_settled
from raftkv.sim.faults.upgrades import finish_upgrade, upgrade_refused
from raftkv.sim.liveness import RECOVERY_TIMEOUT_MS, LivenessChecker, compare_states
from raftkv.sim.node import SimNode
from raftkv.sim.sole_voter import restore_sole_voter
from raftkv.sim.successors import recreate, restore, successor_swarm
from raftkv.sim.swarm import Swarm, draw_swarm
from raftkv.sim.trace import Trace, Violation
from raftkv.sim.workloads.caches import Caches
from raftkv.sim.workloads.clients import Workload
from raftkv.sim.workloads.coordination import Coordination
from raftkv.sim.workloads.notifications import Notifications
from raftkv.sim.workloads.resenders import Resenders
from raftkv.sim.workloads.subscribers import Subscribers
from raftkv.sim.workloads.users import Users

FORMING_MS = 3_000

FORBIDDEN_EVENTS = {"command_failed"}
"""Log events that indicate a bug in a command. No injected fault justifies them."""


class PassedSeed(Struct, frozen=True, kw_only=True, tag="outcome"):
    """The statistics of a seed that passed."""

    seed: int
    nodes: int
    events: int
    simulated_ms: int
    recovery_ms: int
    """Time until the cluster had recovered: the longer of the two steps of the liveness phase."""
    entries: int
    commands: int
    repeated: int
    """Commands that appeared in the log more than once."""
    acknowledged: int
    acknowledged_writes: int
    refused: int
    unknown: int
    counts: dict[str, int]
    """Counts of the product's log events and of the network's own events, by name."""
    faults: dict[str, int]
    """Injected faults by kind."""
    points: dict[str, int]
    """Crashes by failure point."""
    hazards: dict[str, int]
    """How often the situation of each hazard arose, by hazard name."""
    state: str
    """The final state digest, in hexadecimal."""
    trace: str
    """The digest of the whole trace."""


class Run(Struct, frozen=True, kw_only=True):
    """Options for running a seed. The defaults run it exactly as drawn.

    Args:
        swarm: Replaces the swarm that the seed would draw.
        node_class: Replaces `SimNode`, for tests that break a node on purpose.
        subset: The part of the fault plan to inject.
        whole_trace: Keep the text of all trace events, not only of the most recent ones.
    """

    swarm: Swarm | None = None
    node_class: type[SimNode] = SimNode
    subset: PlanSubset = PlanSubset()
    whole_trace: bool = False


class Cluster:
    """The nodes, network, clients, faults and checkers of one seed.

    With a `predecessor`, it shares that cluster's time, trace and network.
    """

    def __init__(self, seed: int, run: Run, predecessor: Cluster | None = None) -> None:
        self._node_class = run.node_class
        self.seed = seed
        self.swarm = run.swarm or draw_swarm(seed, stream(seed, "swarm"))
        self.subset = run.subset
        rng = stream(seed, "successor" if predecessor else "cluster")
        self.schedule: Schedule = predecessor.schedule if predecessor else Schedule()
        self.trace: Trace = predecessor.trace if predecessor else Trace(self.schedule, None if run.whole_trace else 250)
        self.checker = ClusterChecker(
            self.trace,
            self.schedule,
            self.swarm.tuning.entry_load,
            defers=self.swarm.load.scripts > 0 or self.swarm.may_log_long_reads,
            chunking=self.swarm.tuning.chunking,
        )
        names = tuple(f"n{number}" for number in range(1, self.swarm.nodes + self.swarm.spares + 1))
        self.network: SimNetwork = (
            predecessor.network if predecessor else SimNetwork(self.schedule, FastRandom(rng.getrandbits(64)), names)
        )
        notified: dict[int, list[tuple[bytes, bytes]]] = {}
        self.world = World(
            schedule=self.schedule,
            network=self.network,
            trace=self.trace,
            checker=self.checker,
            tuning=self.swarm.tuning,
            members=tuple(Member(name, 0, f"{name}:7000") for name in names[: self.swarm.nodes]),
            changing=self.swarm.spares > 0,
            notifications=notified if self.swarm.notifications else None,
        )
        self.workload = Workload(
            self.swarm.load, self.schedule, self.trace, self.checker, FastRandom(rng.getrandbits(64))
        )
        self.coordination = Coordination(
            self.schedule, self.trace, self.checker, stream(seed, "coordination"), self.workload
        )
        self.subscribers = Subscribers(self.schedule, stream(seed, "subscribers"), self.coordination.processes)
        self.users = Users(self.schedule, stream(seed, "users"), self.subscribers)
        self.notifications = Notifications(self.schedule, stream(seed, "notifications"), notified, self.users)
        self.caches = Caches(self.world, stream(seed, "caches"), self.swarm.load, self.notifications)
        self.resenders = Resenders(
            self.schedule, self.trace, self.checker.model, stream(seed, "resenders"), self.caches
        )
        self.machines = [
            run.node_class(name, self.world, self.resenders, FastRandom(rng.getrandbits(64))) for name in names
        ]
        for node, rate, offset_ms in zip(
            self.machines, self.swarm.clock_rates, self.swarm.wall_offsets_ms, strict=True
        ):
            node.clock_rate, node.wall_offset_ms = rate, offset_ms
        for node in self.machines[self.swarm.nodes :]:
            node.spare = True
        for position in self.swarm.outdated:
            self.machines[position].supported_version = self.machines[position].max_version = self.swarm.old_version
        self.checker.versions.spares_learners = self.swarm.tuning.autopilot.voters > 0
        probes = self.checker.probes
        self.faults = FaultScheduler(seed, self.swarm, self.schedule, self.network, self.machines, self.trace, probes)
        self.workload.nodes = self
        self.recovery_ms = 0
        self._configuration: Configuration | None = None
        by_name = {node.name: node for node in self.machines}
        probes.is_alive = lambda name: by_name[name].alive
        probes.successors = lambda name: self._successors(by_name[name])
        probes.is_sending = lambda name: by_name[name].replica._sender.floor is not None
        self.checker.median_wall_offset_ms = lambda: sorted(node.wall_offset_ms for node in self.nodes)[
            len(self.nodes) // 2
        ]
        self.network.overtakes = probes.overtakes
        if self.swarm.spares:
            self.checker.on_configuration_committed = self._configuration_committed
            probes.is_member = lambda name, incarnation: all(
                member.incarnation in (0, incarnation) for member in self.checker.members if member.id == name
            )

    def _configuration_committed(self, configuration: Configuration) -> None:
        """Stop treating a wiped node as impaired once a committed configuration names its new incarnation."""
        before, self._configuration = self._configuration, configuration
        if before is not None and (kept := self.swarm.tuning.autopilot.voters):
            disks = {machine.name for machine in self.machines if not machine.is_ephemeral}
            check_votes(before, configuration, kept, disks, self.trace)
        for machine in self.machines:
            known = {member.incarnation for member in configuration.members if member.id == machine.name}
            if machine.incarnation and machine.incarnation in known:
                machine.wiped = False

    def _successors(self, voter: SimNode) -> set[tuple[str, int]]:
        """Return the caught-up learners that could take the vote of `voter`, as far as it knows, with their start counts."""
        raft, committed = voter.replica.raft, self.checker.committed_configuration[1]
        known = raft.membership.at(raft.committed)
        holders = [one.outgoing or one.voters for one in (committed, known)]
        if not all(voter.name in names and len(names) == self.swarm.tuning.autopilot.voters for names in holders):
            return set()
        return {
            (node.name, node.start_count)
            for node in self.running
            if node.name not in {*holders[0], *holders[1], *committed.standbys, *raft.configuration.standbys}
            if all(raft.view.incarnations.get(one.name) == one.incarnation for one in (node, voter))
            if node.replica.ready_to_serve and node.replica.raft.counts and not (node.stopping or node.paused)
            if voter.is_ephemeral or not node.is_ephemeral
        }

    @property
    def nodes(self) -> list[SimNode]:
        """The machines that are in use, that is, not spare."""
        return self.faults.nodes

    @property
    def running(self) -> list[SimNode]:
        """The nodes that are up and not repairing their log."""
        return [node for node in self.nodes if node.serves]

    @property
    def planned_faults(self) -> tuple[PlannedFault, ...]:
        """The faults that the fault phase injects."""
        return self.subset.of(draw_plan(self.seed, self.swarm.rates, self.swarm.fault_phase_ms))

    def run(self) -> PassedSeed:
        """Run the fault phase, the liveness phase and the final checks.

        Raises:
            Violation: A safety or liveness rule was broken.
        """
        for node in self.nodes:
            self.schedule.after(self.world.tuning.turn_us[1], node.start)
        self.workload.begin(tuple(machine.name for machine in self.machines))
        if self.swarm.formed:
            while self.schedule.now_us < FORMING_MS * 1_000 and not self.checker.formed:
                self.schedule.step()
        self._begin_programs()
        self.faults.begin(self.planned_faults)
        fault_phase_ms = (
            self.swarm.fault_phase_ms
            if self.subset.fault_phase_ms is None
            else min(self.subset.fault_phase_ms, self.swarm.fault_phase_ms)
        )
        end_us = self.schedule.now_us + fault_phase_ms * 1_000
        if self.swarm.small_disks:
            self._run_with_small_disks(end_us)
        else:
            self.schedule.run_until(end_us)
        self._stop_programs()
        core = self.faults.end(self.checker.formed)
        self.checker.on_configuration_committed = self._configuration_committed  # now every seed has an operator
        liveness = LivenessChecker(self.schedule, self.workload, self._operate)
        self.trace.note("all", "LIVENESS", "for the core", " ".join(node.name for node in core))
        first_ms = liveness.recover(core)
        if any(node not in core for node in self.nodes):
            self.trace.note("all", "LIVENESS", "for all")
            self.faults.heal()
            first_ms = max(first_ms, liveness.recover(self.nodes))
        self.recovery_ms = first_ms
        if self.swarm.outdated:
            finish_upgrade(self.faults)
            liveness.recover(self.nodes)
        if self.swarm.rates.configure:
            check_settled(self.faults)
            liveness.recover(self.nodes)
        if self.swarm.coordination:
            self.coordination.finish()
            liveness.recover(self.nodes)
            self.coordination.check(self.nodes)
        end_us = self.schedule.now_us + RECOVERY_TIMEOUT_MS * 1_000
        members_retire = self.swarm.tuning.temporary_members or self.swarm.tuning.autopilot.voters
        while members_retire and self._stopped_members() and self.schedule.now_us < end_us:
            self.schedule.run_until(self.schedule.now_us + 1_000_000)  # the autopilot removes those that closed
            liveness.recover(self.nodes)
        if gone := self._stopped_members():
            raise Violation("membership", f"{gone} are members, but have stopped")
        compare_states(self.nodes, self.checker.model)
        self.workload.check()
        self.resenders.check()
        self.subscribers.check()
        if self.swarm.notifications:
            self.trace.counts["notifications"] += self.notifications.check()
        self.users.check(self.running)
        if self.swarm.sole_voter_copy:
            restore_sole_voter(self.faults, liveness, stream(self.seed, "sole voter"))
            compare_states(self.nodes, self.checker.model)
        if self.swarm.successor:
            second = Cluster(self.seed, Run(swarm=successor_swarm(self.swarm), node_class=self._node_class), self)
            (recreate if self.swarm.successor == "refounding" else restore)(self, second, stream(self.seed, "restarts"))
        return self._outcome()

    def _begin_programs(self) -> None:
        if self.swarm.subscribers:
            self.subscribers.begin(self.machines)
        else:  # publishers do not read their replies, so they would miss the refusal of a node that lacks its users
            self.users.begin(self.machines)
        if self.swarm.notifications:
            self.notifications.begin(self.machines)
        if self.swarm.tuning.router.emulates_redis:
            self.caches.begin(self.machines)
        if self.swarm.coordination:
            fastest_clock = MAX_CLOCK_RATE if self.swarm.rates.clock_rate else max(self.swarm.clock_rates)
            self.coordination.begin(self.machines, fastest_clock)
        if self.swarm.resend_after_ms:
            scripts, users = self.swarm.load.scripts > 0, not self.swarm.subscribers
            self.resenders.begin(self.machines, self.swarm.resend_after_ms, scripts=scripts, users=users)

    def _stopped_members(self) -> set[str]:
        return {member.id for member in self.checker.members} - {node.name for node in self.nodes}

    def _run_with_small_disks(self, end_us: int) -> None:
        """Run a fault phase in which the data grows and shrinks, because long and short values alternate."""
        rng = stream(self.seed, "drops")

        def alternate(short: bool) -> None:
            self.workload.load = replace(self.swarm.load, value_bytes=(0, 30)) if short else self.swarm.load
            self.faults.undo(rng, (700, 2_000), lambda: alternate(not short))

        def stop_clients() -> None:
            self.workload.stop()
            self._stop_programs()

        alternate(False)
        StateDrops(self.faults, rng, stop_clients).run_until(end_us)

    def _stop_programs(self) -> None:
        self.resenders.stop()
        self.subscribers.stop()
        self.notifications.stop()
        self.caches.stop()
        self.users.stop()
        self.coordination.stop()

    def _operate(self) -> None:
        """Do what operators must do during the liveness phase."""
        handle_orphans(self.faults)
        replace_awaited_voters(self.faults)
        upgrade_refused(self.faults)

    def _outcome(self) -> PassedSeed:
        model, outcomes, fired = self.checker.model, self.workload.outcomes, self.network.fired
        faults = dict(self.trace.faults) | {kind: fired[kind] for kind in MESSAGE_FAULTS if fired[kind]}
        counts = self.trace.counts + Counter(
            {kind: count for kind, count in fired.items() if kind not in MESSAGE_FAULTS}
        )
        return PassedSeed(
            seed=self.seed,
            nodes=len(self.nodes),
            events=self.schedule.events,
            simulated_ms=self.schedule.now_us // 1_000,
            recovery_ms=self.recovery_ms,
            entries=model.index,
            commands=model.commands,
            repeated=model.repeated,
            acknowledged=outcomes["acknowledged"],
            acknowledged_writes=outcomes["acknowledged writes"],
            refused=outcomes["refused"],
            unknown=outcomes["unknown"],
            counts=dict(sorted(counts.items())),
            faults=dict(sorted(faults.items())),
            points=dict(sorted(self.trace.points.items())),
            hazards=dict(sorted((self.checker.probes.hits + Counter({"exactly-once": model.repeated})).items())),
            state=self.nodes[0].replica.machine.digest.hex(),
            trace=self.trace.digest(),
        )


def simulate(cluster: Cluster) -> PassedSeed | Violation:
    """Run `cluster` and return its outcome, or a `Violation` for a broken rule or an unexpected exception."""
    try:
        with capture_logs(cluster.trace, cluster.world):
            return cluster.run()
    except Violation as violation:
        return violation
    except Exception as error:
        failed = Violation("no failure", f"{type(error).__name__}: {error}")
        failed.__cause__ = error
        return failed


@contextlib.contextmanager
def capture_logs(trace: Trace, world: World) -> Iterator[None]:
    """Redirect the product's log events into `trace`. This affects the whole process, as structlog's settings do.

    Logging never raises. So an event that breaks a rule fails the next step of the schedule, or the end of the block.
    """
    broken: list[Violation] = []

    def fail() -> None:
        if broken:
            raise broken.pop(0)

    def record(logger: Any, method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        name = str(event.pop("event"))
        node = event.pop("node", world.running)
        trace.count(node, name, *(f"{key}={value}" for key, value in event.items()))
        try:
            if name in FORBIDDEN_EVENTS:
                raise Violation("healthy replicas", f"{node} logs {name}: {event}")
            if name == "replicas_differ":
                world.checker.divergence.replicas_differ(node)
            elif name == "fenced":
                world.checker.divergence.quarantined(node)
        except Violation as violation:
            broken.append(violation)
            world.schedule.after(0, fail)
        raise structlog.DropEvent

    before = structlog.get_config() if structlog.is_configured() else None
    structlog.configure(processors=[record], cache_logger_on_first_use=False)
    try:
        yield
        fail()
    finally:
        if before is None:
            structlog.reset_defaults()
        else:
            structlog.configure(**before)
