"""Several routers around an abstract replicated log, for property tests. It does everything that Raft may do.

The log is one list of entries with a committed prefix. An election keeps that prefix and any part of the rest. A
deposed leader does not notice for a while: its proposals are lost, and its read index requests are never confirmed.
Each node applies committed entries at its own pace, or installs another node's state. Peer messages keep their order,
but may be lost or duplicated. A schedule is a list of (event, number) pairs, so a failing run can be shrunk and
replayed.
"""

import random
from collections import deque
from collections.abc import Callable

from raftkv.errors import Busy, NotLeader, Unavailable
from raftkv.kv.clocks.log_clock import LogClock
from raftkv.kv.command import Command
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state_machine import Applied, KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.assembly import RouterAssembly
from raftkv.node.router.interfaces import RouterSettings
from raftkv.raft.ready import Role, RoleChange
from raftkv.raft.types import EntryId
from tests.node.router.history import Client, History
from tests.node.router.memory_store import MemoryRows
from tests.node.router.roaming_client import Line, Roamer
from tests.node.router.versions import FixedVersions

NODES = ("n1", "n2", "n3")
CLIENTS_PER_NODE = 3
"""One general client, one with local reads, and one that only reads."""

SETTINGS = RouterSettings(
    timeout_ms=600,
    stall_ms=150,
    retry_ms=5,
    max_retry_ms=40,
    session_batch_commands=3,
    session_batches_ahead=2,
    batch_commands=6,
    window_session_batches=6,
    max_forwarded_bytes=700,
    max_commands=80,
)

LEAST_ROUNDS = 60
"""Longer than a request may wait without progress."""

SETTLING_ROUNDS = 600
"""Enough rounds for the most requests that a node may hold, each waiting for the one before."""

WEIGHTS = {
    "submit": 20,
    "deliver": 70,
    "commit": 25,
    "apply": 50,
    "confirm": 20,
    "tick": 8,
    "append": 15,
    "elect": 1.5,
    "learn": 8,
    "drop": 1,
    "duplicate": 2,
    "cut": 1,
    "join": 3,
    "jump": 0.5,
    "restart": 0.3,
    "leave": 0.3,
    "busy": 1,
    "full": 0.5,
    "quarantine": 0.3,
    "deafen": 1.5,
    "wait": 0.3,
    "roam": 12,
}

Schedule = list[tuple[str, int]]


def random_schedule(rng: random.Random, length: int) -> Schedule:
    """Return `length` random events. The event weights are randomized for each schedule."""
    weights = [weight * rng.choice((0.3, 1, 1, 3)) for weight in WEIGHTS.values()]
    names = rng.choices(list(WEIGHTS), weights, k=length)
    return [(name, rng.randrange(1 << 16)) for name in names]


class Node:
    """A replica of the abstract cluster, with its router."""

    def __init__(self, name: str, cluster: Cluster) -> None:
        self.node = name
        self.majority = 2
        self.cluster = cluster
        self.versions = cluster.versions
        self.rows = MemoryRows()
        self.machine = KvMachine(self.rows)
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.term = 0
        self.ready_to_serve = True
        self.appending = False
        self.computing = False
        self.busy = False
        self.deaf = False
        self.full = False
        self.growth_limit = None
        self.files_lost = ""
        self.contexts: list[tuple[int, int]] = []
        self.slow: list[tuple[Command, Callable[[Reply], None]]] = []
        self.clients: dict[int, Client] = {}
        self.lines: dict[int, Line] = {}
        self.start()

    def start(self) -> None:
        """Restart the process: a new router and new connections, with the same state machine."""
        self.role, self.leader, self.term = Role.FOLLOWER, None, 0
        self.contexts.clear()
        self.slow.clear()
        self.appending = self.busy = self.deaf = self.full = False
        cluster = self.cluster
        clock = self.clock = LogClock(self.node)
        clock.follow(lambda: NODES)
        for name in NODES:
            clock.observe(name, 1_700_000_000_000, 0)
        self.router = RouterAssembly(
            self,
            SETTINGS,
            cluster.draw_session(),
            lambda to, value: cluster.send(self.node, to, value),
            self.reply,
            clock,
            cluster.draw_session,
            lambda: None,  # every event ends with a flush
        ).router
        self.clients.clear()
        self.lines = {roamer.id: roamer.line() for roamer in cluster.roamers}
        for connection_id in self.lines:
            self.router.open(connection_id, "")
        for number in range(CLIENTS_PER_NODE):
            client = cluster.history.connect(local=number == 1, reads=number == 2)
            self.clients[client.id] = client
            self.router.open(client.id, "")
            if client.local:
                self.router.submit(client.id, client.request("READONLY"), cluster.now_ms)

    def connected(self, peer: str) -> None:
        """Connect to `peer`, which first reports its clock."""
        self.clock.observe(peer, 1_700_000_000_000, 0)
        self.router.peer_connected(peer)

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry."""
        return self.machine.applied_index

    @property
    def peer_match_indexes(self) -> list[int]:
        """Unused by these tests."""
        return []

    def propose(self, payload: bytes) -> EntryId:
        """Append to the log if this node really leads; otherwise the entry is lost."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        if self.busy:
            raise Busy("too much is in flight")
        if self.full:
            raise Unavailable("the disk is full")
        self.appending = True
        return self.cluster.append(self, payload)

    def lacking(self, index: int) -> list[str]:
        """Unused by these tests."""
        return []

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Record the request, with the commit index at this time."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        self.contexts.append((context, self.cluster.committed))

    def confirm_term(self) -> None:
        """Confirm nothing, so that every read index takes a round."""

    def notify_commit(self, node: str, index: int) -> None:
        """Do nothing: every node sees the commit index at once."""

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Unused by these tests."""
        raise NotImplementedError

    def reply(self, connection_id: int, replies: list[Reply], protocol: int, close: bool, pushes: int = 0) -> None:
        """Deliver replies to their client."""
        client = self.clients.get(connection_id) or self.lines.get(connection_id)
        if client is not None:
            client.answered(replies)

    def learn(self) -> None:
        """Learn the newest term and its leader."""
        cluster = self.cluster
        role = Role.LEADER if cluster.leader == self.node else Role.FOLLOWER
        if (self.role, self.term, self.leader) != (role, cluster.term, cluster.leader):
            self.role, self.term, self.leader = role, cluster.term, cluster.leader
            self.contexts.clear()
            self.router.role_changed(RoleChange(role, cluster.term, cluster.leader), cluster.now_ms)

    def apply(self, count: int) -> None:
        """Apply up to `count` committed entries."""
        cluster = self.cluster
        while count and self.ready_to_serve and not self.deaf and self.applied_index < cluster.committed:
            term, payload = cluster.log[self.applied_index]
            if term > self.term:
                self.learn()
            index = self.applied_index + 1
            applied = Applied([])
            if payload is None:
                self.machine.apply_empty(index, term)
            else:
                applied = self.machine.apply(index, term, payload)
            self.router.applied(index, applied.session_batches, cluster.now_ms, applied.pushed)
            count -= 1

    def jump(self) -> None:
        """Install a snapshot of the most advanced node."""
        source = max(self.cluster.nodes.values(), key=lambda node: node.applied_index)
        if source.applied_index > self.applied_index:
            self.deaf = False
            self.learn()
            self.rows = source.rows.view()
            self.machine = KvMachine(self.rows)
            self.ready_to_serve = True
            self.router.snapshot_installed(self.cluster.now_ms)


class Cluster:
    """The nodes, the log, the network and the clients."""

    def __init__(self, version: int = MACHINE_VERSION) -> None:
        self.versions = FixedVersions(version)
        self.now_ms = 1000
        self.log: list[tuple[int, bytes | None]] = []
        self.committed = 0
        self.term = 0
        self.leader: str | None = None
        self.history = History()
        self.queues: dict[tuple[str, str], deque[object]] = {
            (one, other): deque() for one in NODES for other in NODES if one != other
        }
        self.cut: set[frozenset[str]] = set()
        self.sessions = 0
        self.roamers = [Roamer(number) for number in (1, 2)]
        self.nodes: dict[str, Node] = {}
        for name in NODES:
            self.nodes[name] = Node(name, self)

    def draw_session(self) -> bytes:
        """Return a new session id."""
        self.sessions += 1
        return random.Random(self.sessions).randbytes(16)

    def append(self, node: Node, payload: bytes) -> EntryId:
        """Append a proposal of `node` if it leads the newest term; otherwise drop it."""
        if self.leader == node.node and node.term == self.term:
            self.log.append((node.term, payload))
            return EntryId(len(self.log), node.term)
        return EntryId(len(self.log) + 1, node.term)

    def send(self, sender: str, to: str, value: object) -> bool:
        """Queue a message, unless the two nodes are partitioned."""
        if frozenset((sender, to)) in self.cut:
            return False
        self.queues[sender, to].append(value)
        return True

    # Events. `number` selects among the possibilities.

    def run(self, schedule: Schedule) -> list[str]:
        """Run `schedule`, heal all faults, and return the violations."""
        self.do_elect(0)
        for event, number in schedule:
            self.now_ms += number % 2
            getattr(self, "do_" + event)(number)
            for node in self.nodes.values():
                node.router.flush(self.now_ms)
        self.heal()
        final = self.final_values()
        roaming = [complaint for roamer in self.roamers for complaint in roamer.complaints(final)]
        return self.history.complaints(final) + roaming + self.leftovers()

    def pick(self, number: int) -> Node:
        """Select a node."""
        return self.nodes[NODES[number % len(NODES)]]

    def do_submit(self, number: int) -> None:
        """A client sends a pipeline."""
        node = self.pick(number)
        client = list(node.clients.values())[number // 3 % CLIENTS_PER_NODE]
        node.router.submit(client.id, client.pipeline(random.Random(number)), self.now_ms)

    def do_roam(self, number: int) -> None:
        """A roaming client sends its current command to a node, even if it has sent it to another."""
        node = self.pick(number)
        roamer = self.roamers[number // 3 % len(self.roamers)]
        node.router.submit(roamer.id, node.lines[roamer.id].request(roamer.sequence), self.now_ms)

    def do_deliver(self, number: int) -> None:
        """Some messages on one link arrive."""
        self.deliver(list(self.queues)[number % len(self.queues)], 1 + number // 8 % 4)

    def deliver(self, direction: tuple[str, str], count: int) -> None:
        """Deliver the first `count` messages."""
        queue = self.queues[direction]
        for _ in range(min(count, len(queue))):
            self.nodes[direction[1]].router.received(direction[0], queue.popleft(), self.now_ms)

    def do_drop(self, number: int) -> None:
        """A message is lost."""
        queue = self.queues[list(self.queues)[number % len(self.queues)]]
        if queue:
            queue.popleft()

    def do_duplicate(self, number: int) -> None:
        """A message arrives and stays queued, so that it arrives again."""
        direction = list(self.queues)[number % len(self.queues)]
        queue = self.queues[direction]
        if queue:
            self.nodes[direction[1]].router.received(direction[0], queue[0], self.now_ms)

    def do_commit(self, number: int) -> None:
        """The commit index advances, but only to an entry of the current term."""
        target = min(len(self.log), self.committed + 1 + number % 4)
        if target and self.log[target - 1][0] == self.term:
            self.committed = target
        elif self.log and self.log[-1][0] == self.term:
            self.committed = next(index for index, (term, _) in enumerate(self.log, 1) if term == self.term)

    def do_apply(self, number: int) -> None:
        """A node applies some committed entries."""
        self.pick(number).apply(1 + number // 3 % 5)

    def do_confirm(self, number: int) -> None:
        """The real leader's read index requests are confirmed, if an entry of its term is committed."""
        if self.leader is None:
            return
        node = self.nodes[self.leader]
        if node.term != self.term or not self.committed or self.log[self.committed - 1][0] != self.term:
            return
        own = next(index for index, (term, _) in enumerate(self.log, 1) if term == self.term)
        contexts, node.contexts = node.contexts, []
        for context, committed in contexts:
            node.router.read_index_confirmed(context, max(committed, own))

    def do_tick(self, number: int) -> None:
        """A little time passes on all nodes."""
        self.now_ms += number % 20
        for node in self.nodes.values():
            node.router.tick(self.now_ms)

    def do_wait(self, number: int) -> None:
        """A long time passes."""
        self.do_tick(0)
        self.now_ms += number % SETTINGS.timeout_ms
        self.do_tick(0)

    def do_append(self, number: int) -> None:
        """A node's WAL write completes."""
        node = self.pick(number)
        node.appending = node.busy = node.full = False
        for other in self.nodes.values():
            other.router.peer_refuses_writes(node.node, "")
        node.router.appended(self.now_ms)

    def do_elect(self, number: int) -> None:
        """A new term begins. Uncommitted entries may survive, and the winner learns of it first."""
        self.term += 1
        self.leader = NODES[number % len(NODES)]
        keep = self.committed + number // 3 % (len(self.log) - self.committed + 1)
        del self.log[keep:]
        self.log.append((self.term, None))
        self.nodes[self.leader].deaf = False
        self.nodes[self.leader].learn()

    def do_learn(self, number: int) -> None:
        """A node learns of the newest term."""
        node = self.pick(number)
        if self.leader is not None and (not node.deaf or number // 3 % 8 == 0):
            node.deaf = False
            node.learn()

    def do_deafen(self, number: int) -> None:
        """A node stops learning of new entries and terms for a while."""
        self.pick(number).deaf = True

    def do_cut(self, number: int) -> None:
        """The connection between two nodes breaks, and its messages are lost."""
        one, other = list(self.queues)[number % len(self.queues)]
        if frozenset((one, other)) not in self.cut:
            self.cut.add(frozenset((one, other)))
            for pair in ((one, other), (other, one)):
                self.queues[pair].clear()
                self.nodes[pair[0]].router.peer_disconnected(pair[1])

    def do_join(self, number: int) -> None:
        """The connection is restored."""
        one, other = list(self.queues)[number % len(self.queues)]
        if frozenset((one, other)) in self.cut:
            self.cut.discard(frozenset((one, other)))
            self.nodes[one].connected(other)
            self.nodes[other].connected(one)

    def do_jump(self, number: int) -> None:
        """A node installs a snapshot."""
        self.pick(number).jump()

    def do_quarantine(self, number: int) -> None:
        """A node is quarantined until it installs a snapshot. Leaders are skipped, because they step down first."""
        node = self.pick(number)
        if node.role is not Role.LEADER:
            node.ready_to_serve = False

    def do_restart(self, number: int) -> None:
        """A node's process crashes and restarts."""
        node = self.pick(number)
        for other in NODES:
            if other != node.node:
                for pair in ((node.node, other), (other, node.node)):
                    self.queues[pair].clear()
                self.nodes[other].router.peer_disconnected(node.node)
        node.start()
        for other in NODES:
            if other != node.node and frozenset((node.node, other)) not in self.cut:
                self.nodes[other].connected(node.node)

    def do_leave(self, number: int) -> None:
        """A client disconnects, and a new one connects."""
        node = self.pick(number)
        gone = list(node.clients)[number // 3 % CLIENTS_PER_NODE]
        node.router.closed(gone)
        leaving = node.clients.pop(gone)
        client = self.history.connect(local=leaving.local, reads=leaving.reads)
        node.clients[client.id] = client
        node.router.open(client.id, "")
        if client.local:
            node.router.submit(client.id, client.request("READONLY"), self.now_ms)

    def do_busy(self, number: int) -> None:
        """A leader refuses proposals for a while."""
        self.pick(number).busy = True

    def do_full(self, number: int) -> None:
        """A node's disk is full for a while. Sometimes its peers know."""
        node = self.pick(number)
        node.full = True
        for other in self.nodes.values():
            if other is not node and number // 3 % 2:
                other.router.peer_refuses_writes(node.node, "the disk is full")

    # Final checks.

    def heal(self) -> None:
        """Heal all faults, and run until the cluster has settled."""
        for pair in list(self.queues):
            self.do_join(list(self.queues).index(pair))
        self.do_elect(self.term)
        for number in range(len(NODES)):
            self.do_append(number)
        for round_ in range(SETTLING_ROUNDS):
            if round_ >= LEAST_ROUNDS and not self.leftovers():
                return
            self.now_ms += 20
            for node in self.nodes.values():
                node.learn()
                node.appending = node.busy = node.deaf = node.full = False
                if not node.ready_to_serve:
                    node.jump()
                    node.ready_to_serve = True
                node.router.appended(self.now_ms)
                node.router.tick(self.now_ms)
            for direction in self.queues:
                self.deliver(direction, 1000)
            self.committed = len(self.log)
            for node in self.nodes.values():
                node.apply(10_000)
            self.do_confirm(0)
            for node in self.nodes.values():
                node.router.flush(self.now_ms)

    def final_values(self) -> Callable[[str], int]:
        """Return the final values of the keys."""
        machine = self.nodes[NODES[0]].machine

        def value(key: str) -> int:
            found = machine.read(parse_request([b"GET", key.encode()]))
            assert not isinstance(found, Failure)
            return int(found) if isinstance(found, bytes) else 0

        return value

    def leftovers(self) -> list[str]:
        """Describe whatever is still waiting after the cluster has settled."""
        found = []
        for node in self.nodes.values():
            counts = node.router.counts()
            if not node.router.idle or counts.queued or counts.reads or counts.forwarded_bytes:
                found.append(f"{node.node} still waits: {counts}")
        return found
