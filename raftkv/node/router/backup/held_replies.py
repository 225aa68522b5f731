"""With `take_over`, holds the replies to writes and reads until the backup has confirmed the state behind them.

To the rest of the router, a request with a held reply is still unanswered. So it stays under backpressure, later
requests of its connection wait as usual, and a graceful shutdown waits for it. A node without the setting creates
nothing of this module.

Invariants:

- A reply is released only by a confirmation that was requested after its command was executed. That includes errors
  such as WRONGTYPE, and the stored reply to a retry.
- A held write that times out is UNCERTAIN, because a later upload may include it. A pop waits longer
  (replicated/pops.py).
- A script whose client has hung up counts as abandoned until the backup has confirmed it, even if its reply is dropped.
- On a fenced node, only the entries that its successor has restored release replies, and only those to writes.
- Nothing more is read for a connection whose held replies are large. Long ones count towards the reply budget.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.sessions import Once
from raftkv.kv.replies import NO_ARRAY, Failure, Pushes, Reply, reply_bytes
from raftkv.node.router.backup.waits import problem_of
from raftkv.node.router.connection import Connection
from raftkv.node.router.consistency import QUORUM
from raftkv.node.router.interfaces import BackupInterface, RouterSettings
from raftkv.node.router.replicated.abandoned_scripts import AbandonedScripts
from raftkv.node.router.replicated.pops import is_pop, scripts_in
from raftkv.node.router.replicated.read_execution import ReadExecutor
from raftkv.raft.types import Index

HELD_BYTES_PER_CLIENT: Final = 4 << 20
"""The size of a connection's held replies at which its reads pause."""

_NEVER_MS: Final = 1 << 62

_NO_OUTCOME: Final = frozenset({"CLUSTERDOWN", "OVERLOADED", "UNCERTAIN"})
"""The errors that say nothing about the state."""


def _is_without_outcome(replies: list[Reply]) -> bool:
    return all(isinstance(reply, Failure) and reply.code in _NO_OUTCOME for reply in replies)


def _failure(reason: str, *, may_have_written: bool) -> Failure:
    if may_have_written:
        return Failure("UNCERTAIN", f"{reason}; the request may have happened")
    return Failure("CLUSTERDOWN", f"{reason}; the request had no effect")


class _Held(Struct, eq=False):
    """The `replies`, of `size` bytes, to the requests with `tickets`. `store` passes them, or errors, on.

    `index` is the entry that applied them, or 0.
    """

    connection: HoldingConnection
    tickets: range
    replies: list[Reply]
    size: int
    store: Callable[[list[Reply]], None]
    is_write: bool
    has_popped: bool
    index: Index
    confirmation: int = 0
    since_ms: int = 0


class HoldingConnection(Connection):
    """A connection whose replies pass through `holder`. The other arguments are those of `Connection`."""

    __slots__ = (
        "_held_bytes",
        "_held_scripts",
        "_held_tickets",
        "_holder",
        "_local_wait",
        "_pops",
        "_waits_for_replicas",
        "has_session",
    )

    def __init__(self, holder: HeldReplies, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._holder = holder
        self._held_bytes = 0
        self._held_tickets: set[int] = set()
        self._held_scripts: dict[_Held, list[Command]] = {}  # the commands with scripts, until the client hangs up
        self._pops: dict[int, Command] = {}  # those that have not been executed, by ticket
        self._local_wait = -1  # the ticket of the latest blocking read that accepts a stale state
        self._waits_for_replicas = False  # RAFTKV.ACK all keeps the replies to applied writes elsewhere at first
        self.has_session = False

    def check_fast_path(self) -> bool:
        """Return False: the fast path would save nothing beside a request to the store."""
        return False

    def has_reply(self, ticket: int) -> bool:
        """Count a held reply too, so that a later write invalidates a client's cached copy of it."""
        return ticket in self._held_tickets or super().has_reply(ticket)

    @property
    def holds_replies(self) -> bool:
        """Whether any reply is held."""
        return bool(self._held_tickets)

    def writes_issued(self, first_ticket: int, commands: Sequence[Command]) -> None:
        """Note what kinds of reply the writes or the blocking command from `first_ticket` on will have."""
        self._waits_for_replicas |= self.safety is not QUORUM
        for ticket, command in enumerate(commands, first_ticket):
            if isinstance(command, Once):
                self.has_session = True
            elif is_pop(command):
                self._pops[ticket] = command
            elif isinstance(command, Blocking) and command.shares and (command.any_replica or self.readonly):
                self._local_wait = ticket

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        store = partial(super().writes_answered, ticket, index=index)
        popped = [(self._pops.pop(at), reply) for at, reply in enumerate(replies, ticket) if at in self._pops]
        is_idle_watch = ticket == self._local_wait and replies[0] is NO_ARRAY
        if is_idle_watch or (not index and _is_without_outcome(replies)):
            store(replies)
            return
        scripts = [command for command, _ in popped if any(scripts_in(command))]
        has_popped = bool(scripts) or any(reply not in (None, NO_ARRAY) for _, reply in popped)
        held = self._hold(ticket, replies, store, is_write=True, has_popped=has_popped, index=index)
        if scripts:
            self._held_scripts[held] = scripts
            if self.ended or self.closed:
                self.abandon_scripts()

    def abandon_scripts(self) -> None:
        """Note that the client has hung up, and may send the scripts whose replies are held again."""
        for held, scripts in self._held_scripts.items():
            self._holder.abandon(held, scripts)
        self._held_scripts.clear()

    def logged_answered(self, ticket: int, replies: list[Reply]) -> None:
        self._hold_reads(ticket, replies, partial(super().logged_answered, ticket))

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        self._hold_reads(ticket, replies, partial(super().reads_answered, ticket))

    def _hold_reads(self, ticket: int, replies: list[Reply], store: Callable[[list[Reply]], None]) -> None:
        if self.readonly or _is_without_outcome(replies) or isinstance(replies[0], Pushes):  # the last is SUBSCRIBE
            store(replies)
        else:
            self._hold(ticket, replies, store, is_write=False, has_popped=False)

    def _hold(
        self,
        ticket: int,
        replies: list[Reply],
        store: Callable[[list[Reply]], None],
        *,
        is_write: bool,
        has_popped: bool,
        index: Index = 0,
    ) -> _Held:
        tickets, size = range(ticket, ticket + len(replies)), reply_bytes(replies)
        self._held_tickets.update(tickets)
        self._count_bytes(size)
        held = _Held(self, tickets, replies, size, store, is_write, has_popped, index)
        self._holder.unrequested.append(held)
        return held

    def _count_bytes(self, difference: int) -> None:
        self._holder.reply_budget.withhold(self._held_bytes, self._held_bytes + difference)
        self._held_bytes += difference
        self.reads_paused = self._held_bytes >= HELD_BYTES_PER_CLIENT

    def release(self, held: _Held) -> None:
        """Answer the requests of `held`."""
        self._held_tickets.difference_update(held.tickets)
        self._held_scripts.pop(held, None)
        self._count_bytes(-held.size)
        held.store(held.replies)

    def fail(self, held: _Held, reason: str, *, is_lost: bool = False) -> None:
        """Answer the requests of `held` with an error. `is_lost` says that their entry will never be restored."""
        is_uncertain = held.is_write and not is_lost
        held.replies = [_failure(reason, may_have_written=is_uncertain)] * len(held.replies)
        self.release(held)
        self.timed_out = True
        if is_uncertain:
            self.uncertain_at = self.newest_write

    def fail_in_flight(self, reason: str) -> None:
        """Answer all requests with an error, because the node has halted. No reply may be held.

        A write that has not been applied is in no upload, so it has had no effect.
        """
        failure = _failure(reason, may_have_written=self._waits_for_replicas and self.order.logged_out > 0)
        for ticket in range(self._base, self.next_ticket):
            if not self.has_reply(ticket):
                self._fill(ticket, [failure])
        self.order.logged_answered(self.order.logged_out)
        self.order.reads_answered(self.order.reads_out)
        while self.next_ticket < self.next_arrival_ticket:
            self.reply(_failure(reason, may_have_written=False))


class HeldReplies:
    """The held replies of all connections of a node. `executor` has the reads that they have paused."""

    def __init__(self, settings: RouterSettings, executor: ReadExecutor, abandoned: AbandonedScripts) -> None:
        self._abandoned = abandoned
        self._settings = settings
        self._executor = executor
        self.reply_budget = executor.reply_budget
        self.backup: BackupInterface | None = None
        """None until the node has started."""
        self.unrequested: list[_Held] = []
        """The replies of this loop iteration."""
        self._requested: deque[_Held] = deque()
        self.outage = ""
        """What held replies were waiting for at a tick, until the next confirmation. Any thread may read it."""

    def request_confirmation(self, now_ms: int) -> None:
        """Ask the backup to confirm the new replies. Call this at the end of a flush, when no entry is half applied."""
        if not self.unrequested or self.backup is None:
            return
        confirmation = self.backup.request_confirmation()
        for held in self.unrequested:
            held.confirmation, held.since_ms = confirmation, now_ms
        self._requested += self.unrequested
        self.unrequested.clear()

    def abandon(self, held: _Held, scripts: list[Command]) -> None:
        """Count `scripts` as abandoned until the backup has confirmed `held`, which has their replies."""

        def deadline_ms() -> int | None:
            if self.backup is None or not held.confirmation:  # the end of this loop iteration requests it
                return _NEVER_MS
            return held.since_ms + self._settings.timeout_ms if held.confirmation > self.backup.confirmed else None

        self._abandoned.add(scripts, deadline_ms)

    def release_confirmed(self) -> None:
        """Release the replies that the backup has confirmed."""
        confirmed = 0 if self.backup is None else self.backup.confirmed
        self.outage = ""
        while self._requested and self._requested[0].confirmation <= confirmed:
            held = self._requested.popleft()
            held.connection.release(held)

    def tick(self, now_ms: int) -> None:
        """Fail the requests whose replies have been held for too long, and the reads that they have paused."""
        if not self._requested or self.backup is None:
            return
        self.outage = f"the node is waiting for its backup: {problem_of(self.backup)}"
        requested, self._requested = self._requested, deque()
        paused = set()
        for held in requested:
            if now_ms - held.since_ms < self._timeout_ms(held):
                self._requested.append(held)
                continue
            if held.connection.reads_paused:
                paused.add(held.connection)
            held.connection.fail(held, self.outage)
        for reads in self._executor.all_ready():
            if reads.connection in paused:
                reads.fail(_failure(self.outage, may_have_written=False))

    def _timeout_ms(self, held: _Held) -> int:
        if held.connection.closed and held.connection.is_plain:  # no transaction of it has yet to publish
            return 0
        return self._settings.session_renewal_ms if held.has_popped else self._settings.timeout_ms

    def fenced(self, reason: str, now_ms: int) -> None:
        """Fail all but the applied writes that may still wait for the successor. Call this repeatedly, in place of `tick`.

        A client with a session has its own timeout. It could not retry here after an error. Of the other clients'
        writes, only pops and scripts wait: a Redis client that times out sends its write again, and the successor would
        apply it twice.
        """
        for held in self.unrequested:
            held.since_ms = now_ms
        for held in self._take_all():
            connection = held.connection
            has_time = connection.has_session or (held.has_popped and now_ms - held.since_ms < self._timeout_ms(held))
            if held.index and has_time and not connection.closed:
                self._requested.append(held)
            else:
                connection.fail(held, reason)

    def settle(self, reason: str, restored: Index) -> None:
        """After `fenced`, answer the remaining writes. The successor has the entries up to `restored`, and no others."""
        for held in self._take_all():
            if held.index <= restored:
                held.connection.release(held)
            else:
                held.connection.fail(held, reason, is_lost=True)

    def fail_all(self, reason: str) -> None:
        """Fail every request whose reply is held."""
        for held in self._take_all():
            held.connection.fail(held, reason)

    def _take_all(self) -> list[_Held]:
        taken = [*self._requested, *self.unrequested]
        self._requested.clear()
        self.unrequested.clear()
        return taken
