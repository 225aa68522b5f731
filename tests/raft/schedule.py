"""Random schedules of small steps for a `Network`: a fault phase, followed by a liveness phase in which it must
recover.

A step is an integer. Its lowest byte selects the action and the next two select the targets. A schedule is therefore a
list of integers, which hypothesis can generate and shrink, a seed can stand for, and a failure report can replay.

In the fault phase only safety is checked (`Oracle`). In the liveness phase all links and disks work, first with only a
majority of the nodes up and then with all. Within a bounded time there must be a leader, a committed proposal and equal
state machines. A schedule injects only what the design promises to survive: at most a minority is ever wiped, and at
most one node at a time has an uncertain log tail.
"""

import itertools
import random
from collections.abc import Callable, Iterable, Sequence

from raftkv.errors import InvalidRequest, Refused
from raftkv.raft.config import Config
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, EntryId, SnapshotMeta
from tests.raft.network import Disk, Flight, MachineState, Network, Node, formed, unformed
from tests.raft.oracle import Violation

SCHEDULE_CONFIG = Config(
    election_ticks=6,
    heartbeat_ticks=2,
    lease_ticks=5,
    max_append_bytes=8,
    max_inflight_messages=4,
    max_inflight_bytes=64,
    max_page_bytes=8,
    window_bytes=24,
    window_entries=6,
    max_uncommitted_bytes=256,
)
"""Small limits, so that a short schedule reaches each of them."""

SCHEDULE_SEEDS = range(60)
SCHEDULE_STEPS = 600
"""The seeds and length of the schedules that every test run uses, on 3 and on 5 nodes."""

Action = Callable[["Scenario", int, int], None]

MAX_FLIGHTS = 60
MAX_WRITING = 6
LIVENESS_TICKS = 400


def settles(
    network: Network,
    ticks: int,
    settled: Callable[[Node, EntryId], bool],
    before_tick: Callable[[], None] = lambda: None,
) -> bool:
    """Return whether, within `ticks` without faults, a leader makes a proposal for which `settled` becomes true."""
    proposed: EntryId | None = None
    for _ in range(ticks):
        before_tick()
        network.tick()
        network.stabilize()
        leader = network.leader()
        if leader is None:
            continue
        if proposed is None or proposed.term != leader.raft.term:
            try:
                proposed = leader.raft.propose(b"calm")
            except Refused:
                continue
            leader.settle()
            network.stabilize()
        if settled(leader, proposed):
            return True
    return False


class Scenario:
    """A network that executes a schedule."""

    def __init__(self, network: Network, actions: list[Action], even_clocks: bool) -> None:
        self.network = network
        self.actions = [
            Scenario.tick_all if even_clocks and action is Scenario.tick_one else action for action in actions
        ]
        self.even_clocks = even_clocks
        self.names = sorted(network.nodes)
        self.count = 0
        self.wiped: set[str] = set()
        self.proposed = 0

    def run(self, steps: Iterable[int]) -> None:
        """Execute the steps."""
        for step in steps:
            self.step(step)

    def step(self, step: int) -> None:
        """Execute one step."""
        action = self.actions[step & 0xFF]
        action(self, (step >> 8) & 0xFF, (step >> 16) & 0xFF)
        network = self.network
        while len(network.flights) > MAX_FLIGHTS:
            network.drop(network.flights[0])
        for node in network.running:
            if len(node.writing) > MAX_WRITING:
                node.persist()

    def node(self, choice: int) -> Node:
        """Return the node that the byte `choice` selects."""
        return self.network.nodes[self.names[choice % len(self.names)]]

    def may_impair(self, node: Node) -> bool:
        """Return whether `node` may lose data.

        A majority must stay intact, and all nodes until the cluster has formed.
        """
        if not all(disk_configuration(other).members[0].incarnation for other in self.network.nodes.values()):
            return False
        impaired = {
            other.name
            for other in self.network.nodes.values()
            if other.disk.uncertain_through is not None
            or other.lacks_state
            or (other.up and other.raft.quarantined is not None)
        }
        return len(self.wiped | impaired | {node.name}) <= (len(self.names) - 1) // 2

    # -- messages

    def deliver_oldest(self, choice: int, _: int) -> None:
        """Deliver a few of the oldest messages in order."""
        for _ in range(choice % 16 + 1):
            if self.network.flights:
                self.network.deliver(self.network.flights[0])

    def deliver_some(self, choice: int, _: int) -> None:
        """Deliver one message out of order."""
        if self.network.flights:
            self.network.deliver(self.pick(choice))

    def deliver_twice(self, choice: int, _: int) -> None:
        """Deliver a message and keep a duplicate in transit."""
        if self.network.flights:
            flight = self.pick(choice)
            self.network.deliver(flight, keep=not isinstance(flight.message, InstallSnapshot))

    def drop(self, choice: int, _: int) -> None:
        """Lose a message."""
        if self.network.flights:
            self.network.drop(self.pick(choice))

    def drop_all(self, choice: int, _: int) -> None:
        """Lose all messages in transit to one node."""
        for flight in [flight for flight in self.network.flights if flight.message.to == self.node(choice).name]:
            if flight in self.network.flights:
                self.network.drop(flight)

    def pick(self, choice: int) -> Flight:
        """Return the message that the byte `choice` selects."""
        flights = self.network.flights
        return flights[choice % len(flights)]

    def partition(self, choice: int, _: int) -> None:
        """Partition the nodes whose bit is set in `choice` from the others."""
        self.network.heal()
        side = {name for rank, name in enumerate(self.names) if choice >> rank & 1}
        self.network.partition(side, set(self.names) - side)

    def block(self, choice: int, other: int) -> None:
        """Block one link in one direction."""
        self.network.cut.add((self.node(choice).name, self.node(other).name))

    def heal(self, _: int, __: int) -> None:
        """Unblock all links."""
        self.network.heal()

    # -- time

    def tick_one(self, choice: int, times: int) -> None:
        """Advance one node's clock."""
        if self.node(choice).up:
            self.network.tick(self.node(choice).name, times=times % 4 + 1)

    def tick_all(self, choice: int, _: int) -> None:
        """Advance all clocks."""
        self.network.tick(times=choice % 3 + 1)

    def change_timeouts(self, choice: int, fraction: int) -> None:
        """Change the election timeouts that a node draws from now on."""
        self.node(choice).timeout_source.fraction = fraction / 256

    def depose_leader(self, choice: int, last: int) -> None:
        """Isolate the leader with entries that only it has, perhaps with one more node, and let the others elect a new
        one."""
        network, leader = self.network, self.network.leader()
        if leader is None:
            return
        network.heal()
        company = {leader.name} | ({self.node(choice).name} if last & 1 else set())
        network.partition(company, set(self.names) - company)
        self.propose(choice, 0)
        self.propose(choice, 0)
        for flight in [flight for flight in network.flights if flight.message.to in company]:
            if flight in network.flights:
                network.deliver(flight)
        others = [node.name for node in network.running if node.name not in company]
        for _ in range(2 * network.config.election_ticks if others else 0):
            network.tick(*([] if self.even_clocks else others))
            if last & 2:
                self.deliver_oldest(255, 0)

    # -- disks

    def hold(self, choice: int, _: int) -> None:
        """Make one node's disk slow."""
        self.node(choice).held.persist = True

    def release(self, choice: int, _: int) -> None:
        """Make a slow node fast again."""
        node = self.node(choice)
        node.held.persist = node.held.apply = node.held.fetch = False
        if node.up:
            node.settle()

    def hold_apply(self, choice: int, what: int) -> None:
        """Make one node's applying or log reading slow."""
        if what & 1:
            self.node(choice).held.apply = True
        else:
            self.node(choice).held.fetch = True

    def persist(self, choice: int, _: int) -> None:
        """Complete a slow write."""
        node = self.node(choice)
        if node.up and node.writing:
            node.persist()

    def crash(self, choice: int, written: int) -> None:
        """Crash a node after some of its pending writes."""
        node = self.node(choice)
        if node.up:
            node.crash(written % 4)
            node.held.persist = node.held.apply = node.held.fetch = False

    def restart(self, choice: int, _: int) -> None:
        """Restart a node that is down."""
        down = [node for node in self.network.nodes.values() if not node.up]
        if down:
            down[choice % len(down)].start()

    def corrupt_tail(self, choice: int, count: int) -> None:
        """Restart a node with the end of its log unreadable."""
        node, disk = self.node(choice), self.node(choice).disk
        if node.name in self.wiped or not self.may_impair(node):
            return
        node.crash(1)
        gone = min(count % 3 + 1, len(disk.entries))
        if gone > 0:
            disk.uncertain_through = disk.last.index
            del disk.entries[-gone:]
            disk.commit = min(disk.commit, disk.last.index)

    def wipe(self, choice: int, _: int) -> None:
        """Wipe a node's directory. The new one always has an unused incarnation."""
        node, network = self.node(choice), self.network
        if not self.may_impair(node):
            return
        self.wiped.add(node.name)
        node.crash()
        self.count += 1
        network.add(node.name, 1000 + self.count, EntryId(0, 0), fraction=0.5)

    def lose_state(self, choice: int, _: int) -> None:
        """Delete a node's state store, keeping its log."""
        node = self.node(choice)
        if not self.may_impair(node):
            return
        node.crash()
        node.flushed = MachineState()

    def flush(self, choice: int, _: int) -> None:
        """Make a node's applied state durable."""
        self.node(choice).flush()

    def compact(self, choice: int, where: int) -> None:
        """Compact a node's log up to an index that its state covers."""
        node = self.node(choice)
        if not node.up or node.raft.quarantined is not None or any(ready.snapshot for ready in node.writing):
            return
        begin, end = node.disk.begin.index, min(node.machine.index, node.raft.applied_index)
        if end > begin:
            node.compact(begin + 1 + where % (end - begin))

    # -- requests

    def propose(self, choice: int, _: int) -> None:
        """Propose at a node that may be the leader."""
        for node in self.network.running:
            if node.raft.role is Role.LEADER or node is self.node(choice):
                self.proposed += 1
                self.refusable(node, lambda node=node: node.raft.propose(b"%d" % self.proposed))  # type: ignore[misc]

    def read(self, choice: int, _: int) -> None:
        """Read at a node that may be the leader."""
        for node in self.network.running:
            if node.raft.role is Role.LEADER or node is self.node(choice):
                self.count += 1
                self.network.oracle.asks(node, self.count)
                self.refusable(node, lambda node=node: node.raft.read_index(self.count))  # type: ignore[misc]

    def transfer(self, choice: int, to: int) -> None:
        """Transfer leadership."""
        leader = self.network.leader()
        if leader is not None:
            self.refusable(leader, lambda: leader.raft.transfer_leadership(self.node(to).name))

    def step_down(self, choice: int, _: int) -> None:
        """Make a leader step down."""
        node = self.node(choice)
        if node.up:
            self.refusable(node, node.raft.step_down)

    def peer_lost(self, choice: int, other: int) -> None:
        """Break a connection."""
        node = self.node(choice)
        if node.up and node is not self.node(other):
            self.refusable(node, lambda: node.raft.peer_lost(self.node(other).name))

    def quarantine(self, choice: int, _: int) -> None:
        """Quarantine a node, as if its state had diverged."""
        node = self.node(choice)
        if node.up and self.may_impair(node):
            self.refusable(node, lambda: node.raft.request_snapshot("state differs"))

    def refusable(self, node: Node, action: Callable[[], object]) -> None:
        """Call `action`, which the core may reject."""
        try:
            action()
        except Refused, InvalidRequest:
            pass
        finally:
            node.settle()

    # -- the liveness phase

    def require_recovery(self) -> None:
        """Heal everything and require recovery: first by a sufficient majority, if there is one, then by all nodes.

        Raises:
            Violation: The cluster does not recover within `LIVENESS_TICKS`.
        """
        network = self.network
        network.heal()
        for node in network.nodes.values():
            node.held.persist = node.held.apply = node.held.fetch = False
        for names in (self.sufficient(), self.names):
            if names is not None:
                self.recover([network[name] for name in names])

    def sufficient(self) -> list[str] | None:
        """Return a majority that can recover without the other nodes, or None.

        Each of its nodes must know the configuration and have an intact log. Some may have lost their state if the
        others' logs can rebuild it; such a majority is preferred because it is the hardest case.
        """
        disks = {name: node.disk for name, node in self.network.nodes.items()}
        if not all(disk_configuration(node).members[0].incarnation for node in self.network.nodes.values()):
            return None
        found: list[list[str]] = []
        for chosen in itertools.combinations(self.names, len(self.names) // 2 + 1):
            stateless = [name for name in chosen if self.lacks_state(self.network[name])]
            sound = all(name not in self.wiped and disks[name].uncertain_through is None for name in chosen)
            met = all(_meets(disks[name].begin, disks[other]) for name in stateless for other in chosen)
            if sound and met and len(stateless) < len(chosen):
                found.insert(0 if stateless else len(found), list(chosen))
        return found[0] if found else None

    def lacks_state(self, node: Node) -> bool:
        """Return whether a node has no usable state, or would have none after a restart."""
        return node.raft.quarantined is not None if node.up else node.lacks_state

    def recover(self, nodes: list[Node]) -> None:
        """Run only `nodes`, and wait until they have recovered."""
        network = self.network
        for node in network.running:
            if node not in nodes:
                node.crash()
        for rank, node in enumerate(nodes):
            node.timeout_source.fraction = rank / len(nodes)
            if not node.up:
                node.start()
            node.settle()
        network.stabilize()
        if settles(network, LIVENESS_TICKS, lambda leader, proposed: self.at_rest(nodes, proposed)):
            return
        states = ", ".join(
            f"{node.name} {node.raft.role} t{node.raft.term} committed {node.raft.committed} machine {node.machine.index}"
            f" suspect {node.raft.uncertain_through} quarantined {node.raft.quarantined}"
            for node in network.running
        )
        raise Violation("progress", f"no progress in {LIVENESS_TICKS} fault-free ticks: {states}")

    def at_rest(self, nodes: list[Node], proposed: EntryId) -> bool:
        """Return whether all `nodes` have applied the proposal and have equal states."""
        states = {node.machine for node in nodes}
        return (
            len(states) == 1
            and next(iter(states)).index >= proposed.index
            and self.network.oracle.commit_high >= proposed.index
        )


def disk_configuration(node: Node) -> Configuration:
    """Return the newest configuration on a node's disk."""
    stored = node.stored()
    return stored.configurations[-1][1] if stored.configurations else stored.snapshot.configuration


WEIGHTS: Sequence[tuple[Action, int, int]] = (
    (Scenario.deliver_oldest, 72, 57),
    (Scenario.deliver_some, 24, 30),
    (Scenario.deliver_twice, 8, 8),
    (Scenario.drop, 6, 8),
    (Scenario.drop_all, 3, 4),
    (Scenario.partition, 3, 6),
    (Scenario.block, 2, 3),
    (Scenario.heal, 8, 6),
    (Scenario.tick_one, 14, 22),
    (Scenario.tick_all, 20, 22),
    (Scenario.depose_leader, 4, 4),
    (Scenario.change_timeouts, 3, 3),
    (Scenario.hold, 6, 6),
    (Scenario.release, 5, 4),
    (Scenario.hold_apply, 2, 2),
    (Scenario.persist, 10, 12),
    (Scenario.crash, 3, 5),
    (Scenario.restart, 10, 6),
    (Scenario.corrupt_tail, 2, 3),
    (Scenario.wipe, 1, 1),
    (Scenario.lose_state, 1, 1),
    (Scenario.flush, 2, 2),
    (Scenario.compact, 4, 4),
    (Scenario.propose, 24, 20),
    (Scenario.read, 12, 6),
    (Scenario.transfer, 2, 2),
    (Scenario.step_down, 1, 1),
    (Scenario.peer_lost, 3, 3),
    (Scenario.quarantine, 1, 1),
)
"""The weight of each action, out of 256, in two mixes: a mild one in which the cluster makes much progress, and a harsh
one in which it rarely agrees on anything and every safety rule is stressed."""


def action_table(counted: Iterable[tuple[Action, int]]) -> list[Action]:
    """Return the table of 256 actions with these weights. The remainder delivers messages."""
    actions = [action for action, count in counted for _ in range(count)]
    return actions + [Scenario.deliver_oldest] * (256 - len(actions))


MILD = action_table((action, count) for action, count, _ in WEIGHTS)
HARSH = action_table((action, count) for action, _, count in WEIGHTS)


def new_scenario(
    nodes: int, *, new: bool = False, lease_reads: bool = False, harsh: bool = False, even_clocks: bool = False
) -> Scenario:
    """Return a new or already formed network of `nodes` before its first step.

    With `even_clocks` no clock runs ahead.
    """
    names = [f"n{rank + 1}" for rank in range(nodes)]
    configuration = unformed(*names) if new else formed(*names, lease_reads=lease_reads)
    return Scenario(
        Network(configuration, config=SCHEDULE_CONFIG, tail_entries=3), HARSH if harsh else MILD, even_clocks
    )


def seeded(seed: int, nodes: int, steps: int = SCHEDULE_STEPS) -> Scenario:
    """Run the fault phase and the liveness phase of `seed`.

    Every second seed uses the harsh mix, every fourth a new cluster, and every fifth lease reads.
    """
    source = random.Random(seed)
    lease_reads = seed % 5 == 4
    run = new_scenario(nodes, new=seed % 4 == 3, lease_reads=lease_reads, harsh=seed % 2 == 0, even_clocks=lease_reads)
    run.run(source.getrandbits(24) for _ in range(steps))
    run.require_recovery()
    return run


def _meets(begin: SnapshotMeta, other: Disk) -> bool:
    """Return whether a log that starts after `begin` can catch up a node whose log is `other`."""
    return begin.index <= other.begin.index or other.term_at(begin.index) == begin.term
