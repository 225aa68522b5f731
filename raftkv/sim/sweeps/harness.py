"""The harness of the crash sweep: three simulated nodes and a client, driven by a script.

All randomness comes from a fixed seed, so two runs are identical up to the first fault in which they differ. One node
is *swept*: a fault hits a chosen operation of its disk. If the node dies, it is restarted shortly afterwards, as a
service manager would do. Each step of a script waits for its result, up to a timeout, whatever happens meanwhile.
"""

import random
from collections import Counter
from collections.abc import Callable

from msgspec import Struct

from raftkv.errors import StorageError
from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.router.interfaces import RouterSettings
from raftkv.raft.config import Config
from raftkv.raft.ready import Role
from raftkv.raft.types import Member, NodeId
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.disk import Survival
from raftkv.sim.env.network import NetworkFaults, SimNetwork
from raftkv.sim.environment import Tuning, World
from raftkv.sim.liveness import compare_states, convergence_problems
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Trace, Violation
from raftkv.storage.wal.wal import WalSettings

TUNING = Tuning(
    config=Config(election_ticks=9, heartbeat_ticks=3, lease_ticks=8),
    replica=ReplicaSettings(heartbeat_ticks=5, tick_ms=20),
    router=RouterSettings(timeout_ms=2_000, stall_ms=300),
    wal=WalSettings(segment_bytes=8_192),
    fsync_us=(200, 900),
    work_us=(20, 900),
    turn_us=(0, 50),
)
RESTART_US = 30_000
TIMEOUT_MS = 30_000
"""Simulated time within which a step of a script must complete."""


class Fault(Struct, frozen=True):
    """The fault to inject into the swept node's disk.

    Args:
        operation: The number of the disk operation, counted from 1.
        survival: What happens to pending changes in the crash. None injects an I/O error instead of a crash.
        again: If given, the node crashes again in this operation of its recovery, counted from 1.
    """

    operation: int
    survival: Survival | None
    again: int | None = None


class DiskTrace(Struct, frozen=True):
    """The swept node's disk operations in one run. The `first` belong to the setup, and `recovery` followed the fault."""

    history: list[str]
    first: int
    recovery: int


class SweptNode(SimNode):
    """A node whose crashes use the `survival` of the planned fault."""

    survival = Survival.CLEAN

    def default_survival(self) -> Survival:
        return self.survival


class Harness:
    """The nodes n1, n2 and n3, a client, and the checker. Implements `sim.node.Replies`.

    Args:
        swept: The name of the swept node.
        fault: The fault to inject, or None.
        tuning: The settings of all nodes.
        node_class: Replaces `SweptNode`, for tests that break a node on purpose.
    """

    def __init__(
        self, swept: NodeId, fault: Fault | None, tuning: Tuning = TUNING, node_class: type[SweptNode] = SweptNode
    ) -> None:
        rng = random.Random(1)
        self.schedule = Schedule()
        self.trace = Trace(self.schedule)
        self.checker = ClusterChecker(self.trace, self.schedule)
        names = ("n1", "n2", "n3")
        self.world = World(
            schedule=self.schedule,
            network=SimNetwork(
                self.schedule, random.Random(rng.getrandbits(64)), names, NetworkFaults(delay_us=(50, 300))
            ),
            trace=self.trace,
            checker=self.checker,
            tuning=tuning,
            members=tuple(Member(name, 0, f"{name}:7000") for name in names),
        )
        self.nodes = [node_class(name, self.world, self, random.Random(rng.getrandbits(64))) for name in names]
        self.swept = self[swept]
        self.fault = fault
        self.first = 0
        """The last disk operation before the script called `begin`."""
        self.crashes = 0
        self.acknowledged: dict[bytes, bytes] = {}
        self.recovery: tuple[int, int] = (0, 0)
        """The swept node's operation count before and after its recovery from the first crash."""
        self._down: set[NodeId] = set()
        self._asked: dict[int, list[tuple[bytes, bytes]]] = {}
        self._answers: Counter[str] = Counter()
        self._keys = 0
        self._connections = 0
        for node in self.nodes:
            node.died = self._died

    def __getitem__(self, name: NodeId) -> SweptNode:
        return next(node for node in self.nodes if node.name == name)

    @property
    def leader(self) -> SweptNode | None:
        """The leader, if exactly one node believes that it leads."""
        leading = [node for node in self.nodes if node.alive and node.replica.role is Role.LEADER]
        return leading[0] if len(leading) == 1 else None

    # Fault injection

    def begin(self) -> None:
        """Mark the end of the script's setup. Only later disk operations are swept."""
        self.first = self.swept.disk.operations
        self._arm()

    def _arm(self) -> None:
        node, fault = self.swept, self.fault
        if fault is None or self.crashes > 1:
            return
        if fault.survival is None:
            if self.crashes == 0 and fault.operation > node.disk.operations:
                node.faulty_disk = True
                node.disk.fail_at(fault.operation, StorageError("Input/output error"))
        elif self.crashes == 0 and fault.operation > node.disk.operations:
            node.survival = fault.survival
            node.disk.crash_at(fault.operation)
        elif self.crashes == 1 and fault.again is not None:
            node.disk.crash_at(node.disk.operations + fault.again)

    def _died(self, node: SimNode) -> None:
        if node is self.swept and self.fault is not None and node.disk.operations >= self.fault.operation > self.first:
            self.crashes += 1
            if self.crashes == 1:
                self.recovery = (node.disk.operations, node.disk.operations)
        if node is self.swept:
            self._arm()
        if node.name not in self._down:
            self.schedule.after(RESTART_US, lambda: self._start(node))

    def _start(self, node: SimNode) -> None:
        if node.name not in self._down:
            node.start()
            if node is self.swept and self.crashes == 1:
                self.recovery = (self.recovery[0], node.disk.operations)

    # Steps of scripts

    def form(self) -> None:
        """Start all nodes, and make n1 the leader."""
        self.start_all()
        self.lead("n1")

    def start_all(self) -> None:
        """Start all nodes, and wait until the cluster has formed."""
        for node in self.nodes:
            self.schedule.after(100, node.start)
        self.until("the cluster has formed", lambda: self.checker.formed and not convergence_problems(self.nodes))

    def lead(self, name: NodeId) -> None:
        """Transfer the leadership to `name`."""

        def leads() -> bool:
            leader = self.leader
            if leader is not None and leader.name == name and not convergence_problems(self.nodes):
                return True
            if leader is not None and leader.name != name and self.schedule.now_us % 100_000 == 0:
                leader.run(lambda: leader.transfer(name))
            return False

        self.until(f"{name} leads", leads)

    def stop(self, name: NodeId) -> None:
        """Kill a node's process, and keep it down."""
        self._down.add(name)
        self[name].kill()

    def go(self, name: NodeId) -> None:
        """Restart a node after `stop`."""
        self._down.discard(name)
        self[name].start()

    def write(self, count: int, size_bytes: int = 20, timeout_ms: int = TIMEOUT_MS) -> bool:
        """Write until `count` new keys are acknowledged. A refused or uncertain write is replaced by one to a new key.

        Returns:
            Whether that happened within `timeout_ms`. With the default timeout, a failure raises `Violation` instead.
        """
        wanted = len(self.acknowledged) + count

        def done() -> bool:
            if len(self.acknowledged) < wanted and not self._asked:
                self._ask(wanted - len(self.acknowledged), size_bytes)
            return len(self.acknowledged) >= wanted

        return self.until(f"{count} writes are acknowledged", done, timeout_ms, must=timeout_ms == TIMEOUT_MS)

    def _ask(self, count: int, size_bytes: int) -> None:
        node = self.leader
        if node is None:
            return
        self._connections += 1
        asked = []
        for _ in range(count):
            self._keys += 1
            asked.append((b"key:%d" % self._keys, b"tag:%d:" % self._keys + b"." * size_bytes))
        self._asked[self._connections] = asked
        node.open_client(self._connections)
        node.submit(self._connections, [[b"SET", key, value] for key, value in asked])

    def wait(self, duration_ms: int) -> None:
        """Run the simulation for `duration_ms`."""
        self.schedule.run_until(self.schedule.now_us + duration_ms * 1_000)

    def until(self, what: str, condition: Callable[[], bool], timeout_ms: int = TIMEOUT_MS, must: bool = True) -> bool:
        """Run until `condition` holds. After `timeout_ms`, raise `Violation` if `must` is set, else return False."""
        end_us = self.schedule.now_us + timeout_ms * 1_000
        while self.schedule.now_us < end_us:
            if condition():
                return True
            self.schedule.run_until(self.schedule.now_us + 10_000)
        if must:
            raise Violation(
                "liveness",
                f"after {timeout_ms} ms: still waiting until {what}; "
                f"{'; '.join(convergence_problems(self.nodes)) or 'the cluster has converged'}",
            )
        return False

    # Final checks

    def settle(self) -> None:
        """Wait until the cluster has converged, and check that every acknowledged write is present.

        Raises:
            Violation: The cluster does not converge, or a write is missing.
        """
        self.until("the cluster has recovered", lambda: not convergence_problems(self.nodes))
        compare_states(self.nodes, self.checker.model)
        for key, value in self.acknowledged.items():
            for node in self.nodes:
                found = node.replica.machine.read(Get(key))
                if found != value:
                    raise Violation(
                        "acknowledged writes", f"{key!r} is {found!r} at {node.name}; it was acknowledged as {value!r}"
                    )

    # The `Replies` interface

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """Record which writes were acknowledged."""
        asked = self._asked.get(connection)
        if asked is None:
            return
        for reply in replies:
            key, value = asked.pop(0)
            if reply == OK:
                self.acknowledged[key] = value
            elif not isinstance(reply, Failure):
                raise Violation("reply", f"{node.name} answers a SET with {reply!r}")
            else:
                self._answers[reply.code] += 1
        if not asked:
            self._asked.pop(connection)

    def node_died(self, node: SimNode) -> None:
        """Give up on all unanswered writes."""
        self._asked.clear()


Script = Callable[[Harness], None]
