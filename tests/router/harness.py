"""One router on a stand: a replica that does what the test says, a virtual clock, and a record of everything that leaves."""

from __future__ import annotations

import itertools
from collections.abc import Callable

from raftkv.codec.peer_messages import ForwardWrites, ReadIndexRequest, ReadIndexResponse
from raftkv.errors import NotLeader
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, decode_batch, encode_batch
from raftkv.kv.command import Command
from raftkv.kv.commands.generic import DescribeKeys
from raftkv.kv.log_clock import LogClock
from raftkv.kv.replies import Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft.ready import Role, RoleChange
from raftkv.raft.types import EntryId
from raftkv.router import NodeFacts, Router, RouterSettings, SocketFacts
from tests.router.memory_store import MemoryRows
from tests.router.versions import FixedVersions

WALL_MS = 1_700_000_000_000
"""What the wall clock of the stand shows when its monotonic clock shows 0."""


class FakeReplica:
    """A replica whose log is a list. Entries are applied when the test says so."""

    def __init__(self, node: str = "n1") -> None:
        self.node = node
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.term = 0
        self.majority = 2
        self.peer_match_indexes: list[int] = []
        self.ready_to_serve = True
        self.appending = False
        self.slow_disk = False
        self.refusal: Exception | None = None
        self.rows = MemoryRows()
        self.machine = KvMachine(self.rows)
        self.versions = FixedVersions()
        self.log: list[bytes] = []
        self.contexts: list[int] = []
        self.leases: list[bool] = []
        """For each of them, whether a lease would do."""
        self.elsewhere: dict[str, int] = {}
        """The newest entry that each other node has on disk."""
        self.slow: list[tuple[Command, Callable[[Reply], None]]] = []
        self.counts_at_once = True

    @property
    def applied_index(self) -> int:
        """What the machine has applied."""
        return self.machine.applied_index

    def propose(self, payload: bytes) -> EntryId:
        """Append, or refuse as the test says."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        if self.refusal is not None:
            raise self.refusal
        self.log.append(payload)
        self.appending = self.slow_disk
        return EntryId(len(self.log), self.term)

    def lacking(self, index: int) -> list[str]:
        """Who does not have `index` yet, as the test says."""
        return [node for node, copy in self.elsewhere.items() if copy < index]

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Note that a read point was asked for."""
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        self.leases.append(lease)
        self.contexts.append(context)

    def notify_commit(self, node: str, index: int) -> None:
        """Nobody has to hear of it."""

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Keep a slow read until the test finishes it; the count for INFO only if the test says so."""
        if isinstance(command, DescribeKeys) and self.counts_at_once:
            done(self.machine.read(command))
        else:
            self.slow.append((command, done))


class Stand:
    """A router and what surrounds it. Connection 1 is open from the start."""

    def __init__(self, *, session: int = 1, version: int = MACHINE_VERSION, **settings: int) -> None:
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
        self.clock.keep(("n1", "n2", "n3"))
        for node in ("n1", "n2", "n3"):
            self.clock.observe(node, WALL_MS, 0)
        self.settings = RouterSettings(**({"gather_flushes": 1} | settings))
        self.router = Router(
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
        )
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

    # What clients do.

    def ask(self, *lines: str | list[bytes], connection: int = 1) -> None:
        """Submit requests in one piece, without the end of the iteration."""
        requests = [line.encode().split() if isinstance(line, str) else line for line in lines]
        self.router.submit(connection, requests, self.now_ms)

    def do(self, *lines: str | list[bytes], connection: int = 1) -> list[Reply]:
        """Submit requests, end the iteration, and return what the connection has been answered since."""
        before = len(self.replies.get(connection, []))
        self.ask(*lines, connection=connection)
        self.flush()
        return self.replies.get(connection, [])[before:]

    def answers(self, connection: int = 1) -> list[Reply]:
        """Everything that the connection was answered."""
        return self.replies.get(connection, [])

    # What the replica does.

    def flush(self) -> None:
        """The end of an iteration."""
        self.router.flush(self.now_ms)

    def change(self, role: Role, leader: str | None, term: int) -> None:
        """The node's role changes."""
        self.replica.role, self.replica.leader, self.replica.term = role, leader, term
        self.router.role_changed(RoleChange(role, term, leader), self.now_ms)
        self.flush()

    def lead(self, term: int = 1) -> None:
        """This node becomes leader."""
        self.change(Role.LEADER, "n1", term)

    def follow(self, leader: str | None = "n2", term: int = 1) -> None:
        """This node follows."""
        self.change(Role.FOLLOWER, leader, term)

    def appended(self) -> None:
        """What was proposed is durable here."""
        self.replica.appending = False
        self.router.appended(self.now_ms)
        self.flush()

    def apply(self, payload: bytes) -> None:
        """The next entry is applied, whoever proposed it."""
        index = self.replica.applied_index + 1
        applied = self.replica.machine.apply(index, self.replica.term, payload)
        self.router.applied(index, applied.groups, self.now_ms, applied.pushed)

    def commit(self, count: int | None = None) -> None:
        """The next `count` entries of the own log, or all, are committed and applied."""
        start = self.replica.applied_index
        for payload in self.replica.log[start : None if count is None else start + count]:
            self.apply(payload)
        self.flush()

    def commit_groups(self, *groups: SessionBatch, stamp_ms: int = 0) -> None:
        """An entry of another leader, with `groups`, is applied."""
        payload = encode_batch(
            Batch(FORMAT_VERSION, self.replica.versions.version, stamp_ms or WALL_MS + self.now_ms, list(groups))
        )
        self.replica.log.append(payload)
        self.apply(payload)
        self.flush()

    def confirm(self, index: int | None = None) -> None:
        """All read rounds are confirmed, at `index` or at what is applied."""
        contexts, self.replica.contexts = self.replica.contexts, []
        for context in contexts:
            self.router.read_index_confirmed(context, self.replica.applied_index if index is None else index)
        self.flush()

    def pass_time(self, ms: int) -> None:
        """Time passes, in one tick."""
        self.now_ms += ms
        self.router.tick(self.now_ms)
        self.flush()

    def receive(self, node: str, value: object) -> None:
        """A frame comes from `node`."""
        self.router.received(node, value, self.now_ms)
        self.flush()

    def tell_point(self, number: int | None = None, *, index: int | None = None, clock_ms: int = 0) -> None:
        """The leader answers question `number`, or the only one since `take_sent`: with `index`, or with what is applied here."""
        if number is None:
            (number,) = self.questions()
        self.receive(
            self.replica.leader or "n2",
            ReadIndexResponse(number, self.replica.applied_index if index is None else index, clock_ms),
        )

    # What was seen.

    def batches(self) -> list[Batch]:
        """The batches in the own log."""
        return [decode_batch(payload) for payload in self.replica.log]

    def take_sent(self) -> list[tuple[str, object]]:
        """What was sent since the last call."""
        sent, self.sent = self.sent, []
        return sent

    def forwarded(self) -> list[SessionBatch]:
        """The groups that were forwarded since the last call of this or of `take_sent`; nothing else was sent."""
        groups = []
        for _, value in self.take_sent():
            assert isinstance(value, ForwardWrites)
            groups.append(value.group)
        return groups

    def questions(self) -> list[int]:
        """The numbers of the read points that another node was asked for since then; nothing else was sent."""
        numbers = []
        for _, value in self.take_sent():
            assert isinstance(value, ReadIndexRequest)
            numbers.append(value.id)
        return numbers
