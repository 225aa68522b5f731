"""A harness for one router: a scripted replica, a virtual clock, and a record of all replies and peer messages."""

import itertools
from collections.abc import Callable

from raftkv.codec.peer_messages import ForwardWrites, ReadIndexRequest, ReadIndexResponse
from raftkv.errors import NotLeader
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, decode_batch, encode_batch
from raftkv.kv.clocks.log_clock import LogClock
from raftkv.kv.command import Command
from raftkv.kv.commands.generic import DescribeKeys
from raftkv.kv.replies import Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.assembly import RouterAssembly
from raftkv.node.router.interfaces import NodeFacts, RouterSettings, SocketFacts
from raftkv.raft.ready import Role, RoleChange
from raftkv.raft.types import EntryId, TermConfirmation
from tests.node.router.memory_store import MemoryRows
from tests.node.router.versions import FixedVersions
from tests.server.lua.inline import run_scripts_inline

WALL_MS = 1_700_000_000_000
"""The harness's wall-clock time when its monotonic clock is 0."""


class FakeReplica:
    """A replica whose log is a list. The test decides when entries are applied."""

    def __init__(self, node: str = "n1") -> None:
        self.node = node
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.term = 0
        self.majority = 2
        self.peer_match_indexes: list[int] = []
        self.ready_to_serve = True
        self.appending = False
        self.computing = False
        self.slow_disk = False
        self.refusal: Exception | None = None
        self.growth_limit: GrowthLimit | None = None
        self.files_lost = ""
        self.rows = MemoryRows()
        self.machine = KvMachine(self.rows)
        self.versions = FixedVersions()
        self.log: list[bytes] = []
        self.contexts: list[int] = []
        self.leases: list[bool] = []
        """For each read index request, whether it accepted a lease."""
        self.elsewhere: dict[str, int] = {}
        """The match index of each other node."""
        self.slow: list[tuple[Command, Callable[[Reply], None]]] = []
        self.counts_at_once = True

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry."""
        return self.machine.applied_index

    @property
    def log_is_applied(self) -> bool:
        """Whether every proposed entry has been applied."""
        return self.applied_index >= len(self.log)

    def propose(self, payload: bytes) -> EntryId:
        """Append `payload`, or raise `refusal` if the test has set one."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        if self.refusal is not None:
            raise self.refusal
        self.log.append(payload)
        self.appending = self.slow_disk
        return EntryId(len(self.log), self.term)

    def lacking(self, index: int) -> list[str]:
        """Return the nodes in `elsewhere` that lack `index`."""
        return [node for node, copy in self.elsewhere.items() if copy < index]

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Record a read index request."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        self.leases.append(lease)
        self.contexts.append(context)

    def confirm_term(self):
        return TermConfirmation(self.term, 1)

    def read_index_for(self, node, confirmation):
        return self.applied_index if confirmation.term == self.term else None

    def notify_commit(self, node: str, index: int) -> None:
        """Do nothing."""

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Hold a slow read until the test completes it. INFO's key count runs at once if `counts_at_once` is set."""
        if isinstance(command, DescribeKeys) and self.counts_at_once:
            done(self.machine.read(command))
        else:
            self.slow.append((command, done))


class RouterHarness:
    """A router with fakes for everything around it. Connection 1 is already open."""

    def __init__(self, *, session: int = 1, version: int = MACHINE_VERSION, shards=None, **settings: int) -> None:
        self.replica = FakeReplica()
        self.replica.versions.version = version
        self.now_ms = 1000
        self.sent: list[tuple[str, object]] = []
        self.reachable = {"n2", "n3"}
        self.replies: dict[int, list[Reply]] = {}
        self.deliveries: list[tuple[int, list[Reply], int, bool]] = []
        self.pushes: dict[int, int] = {}
        self.broken: set[int] = set()
        self.wakes = 0
        self.timers: list[tuple[int, Callable[[], None]]] = []
        self.facts = NodeFacts()
        self.sockets: dict[int, SocketFacts] = {}
        self._sessions = (bytes([number]) * 16 for number in itertools.count(2))
        self.clock = LogClock("n1")
        self.clock.follow(lambda: ("n1", "n2", "n3"))
        for node in ("n1", "n2", "n3"):
            self.clock.observe(node, WALL_MS, 0)
        self.settings = RouterSettings(**({"gather_flushes": 1} | settings))
        self.router = RouterAssembly(
            self.replica,
            self.settings,
            bytes([session]) * 16,
            self._send,
            self._reply,
            self.clock,
            lambda: next(self._sessions),
            self._wake,
            lambda: self.facts,
            sockets=lambda number: self.sockets.get(number, SocketFacts()),
            after=lambda delay_ms, act: self.timers.append((self.now_ms + delay_ms, act)),
            shards=shards,
        ).router
        run_scripts_inline(self.router)
        self.router.open(1, "127.0.0.1:50001")

    def _send(self, node: str, value: object) -> bool:
        if node not in self.reachable:
            return False
        self.sent.append((node, value))
        return True

    def _reply(self, connection_id: int, replies: list[Reply], protocol: int, close: bool, pushes: int = 0) -> None:
        if connection_id in self.broken:
            raise ConnectionResetError("the client's callback raises")
        self.pushes[connection_id] = self.pushes.get(connection_id, 0) + pushes
        self.deliveries.append((connection_id, list(replies), protocol, close))
        self.replies.setdefault(connection_id, []).extend(replies)

    def _wake(self) -> None:
        self.wakes += 1

    # Client actions.

    def ask(self, *lines: str | list[bytes], connection: int = 1) -> None:
        """Submit requests together, without a flush."""
        requests = [line.encode().split() if isinstance(line, str) else line for line in lines]
        self.router.submit(connection, requests, self.now_ms)

    def do(self, *lines: str | list[bytes], connection: int = 1) -> list[Reply]:
        """Submit requests, flush, and return the connection's new replies."""
        before = len(self.replies.get(connection, []))
        self.ask(*lines, connection=connection)
        self.flush()
        return self.replies.get(connection, [])[before:]

    def answers(self, connection: int = 1) -> list[Reply]:
        """Return all replies that the connection has received."""
        return self.replies.get(connection, [])

    # Replica events.

    def flush(self) -> None:
        """End the loop iteration."""
        self.router.flush(self.now_ms)

    def change(self, role: Role, leader: str | None, term: int) -> None:
        """Change the node's role, leader and term."""
        self.replica.role, self.replica.leader, self.replica.term = role, leader, term
        self.router.role_changed(RoleChange(role, term, leader), self.now_ms)
        self.flush()

    def lead(self, term: int = 1) -> None:
        """Make this node the leader."""
        self.change(Role.LEADER, "n1", term)

    def follow(self, leader: str | None = "n2", term: int = 1) -> None:
        """Make this node a follower."""
        self.change(Role.FOLLOWER, leader, term)

    def appended(self) -> None:
        """Complete the WAL write of everything proposed."""
        self.replica.appending = False
        self.router.appended(self.now_ms)
        self.flush()

    def apply(self, payload: bytes) -> None:
        """Apply `payload` as the next entry."""
        index = self.replica.applied_index + 1
        applied = self.replica.machine.apply(index, self.replica.term, payload)
        self.router.applied(index, applied.session_batches, self.now_ms, applied.pushed)
        self.router.scripts_published(applied.messages)

    def commit(self, count: int | None = None) -> None:
        """Commit and apply the next `count` entries of this node's log, or all of them."""
        start = self.replica.applied_index
        for payload in self.replica.log[start : None if count is None else start + count]:
            self.apply(payload)
        self.flush()

    def commit_groups(self, *groups: SessionBatch, stamp_ms: int = 0) -> None:
        """Apply an entry of another leader that holds the session batches `groups`."""
        payload = encode_batch(
            Batch(FORMAT_VERSION, self.replica.versions.version, stamp_ms or WALL_MS + self.now_ms, list(groups))
        )
        self.replica.log.append(payload)
        self.apply(payload)
        self.flush()

    def confirm(self, index: int | None = None) -> None:
        """Confirm all read index requests, at `index` or at the applied index."""
        contexts, self.replica.contexts = self.replica.contexts, []
        for context in contexts:
            self.router.read_index_confirmed(context, self.replica.applied_index if index is None else index)
        self.flush()

    def pass_time(self, ms: int) -> None:
        """Advance the clock by `ms`, with one tick."""
        self.now_ms += ms
        self.router.tick(self.now_ms)
        self.flush()

    def receive(self, node: str, value: object) -> None:
        """Deliver a peer message from `node`."""
        self.router.received(node, value, self.now_ms)
        self.flush()

    def tell_point(self, number: int | None = None, *, index: int | None = None, clock_ms: int = 0) -> None:
        """Answer read index request `number`, or the only one sent, with `index` or the applied index."""
        if number is None:
            (number,) = self.questions()
        self.receive(
            self.replica.leader or "n2",
            ReadIndexResponse(number, self.replica.applied_index if index is None else index, clock_ms),
        )

    # Observations.

    def batches(self) -> list[Batch]:
        """Return the batches in this node's log."""
        return [decode_batch(payload) for payload in self.replica.log]

    def take_sent(self) -> list[tuple[str, object]]:
        """Remove and return the peer messages sent so far."""
        sent, self.sent = self.sent, []
        return sent

    def forwarded(self) -> list[SessionBatch]:
        """Like `take_sent`, but expect only forwarded writes and return their session batches."""
        groups = []
        for _, value in self.take_sent():
            assert isinstance(value, ForwardWrites)
            groups.append(value.session_batch)
        return groups

    def questions(self) -> list[int]:
        """Like `take_sent`, but expect only read index requests and return their numbers."""
        numbers = []
        for _, value in self.take_sent():
            assert isinstance(value, ReadIndexRequest)
            numbers.append(value.id)
        return numbers
