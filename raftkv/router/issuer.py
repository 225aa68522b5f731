"""What becomes of a request that has been taken up: a write goes to the node's session, a read to its state, a blocking pop in line.

How new the state must be that is read, and how many must have what is written before the client hears of it, is the connection's to say
(`guarantees`). `OverloadControl` is how much all clients together may have asked for and not been answered.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.deferral import is_unconditional
from raftkv.kv.replies import Failure
from raftkv.router.blocked_clients import WAITING_KEY_BYTES, BlockedClients, Waiter, queue_entries
from raftkv.router.connection import Connection, PendingRequests
from raftkv.router.consistency import Ack
from raftkv.router.delayed_replies import DelayedReplies
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.quotas import guaranteed_quota, within_quota
from raftkv.router.reads import NO_LOCAL_READ, ReadRun, ReadScheduler
from raftkv.router.writes.ack_levels import AckedByAll, AckedByLeader, ReplicationWaits
from raftkv.router.writes.session import ReplyTarget, WriteRun, WriteSession

OVERLOADED: Final = Failure("OVERLOADED", "this node holds as many requests as it may; wait and try again")

REFUSED: Final = [b"get", b""]
"""Stands in the place of a request that was refused while it would have had to wait, and of which nothing needs to be known."""

_EXEC: Final = [b"exec"]
_WATCH: Final = [b"watch", b""]
_FREE: Final = {
    tuple(words): words
    for words in (
        [b"client", b"reply", b"off"],
        [b"client", b"reply", b"on"],
        [b"client", b"reply", b"skip"],
        [b"discard"],
        [b"multi"],
        [b"quit"],
        [b"reset"],
    )
}
_FREE_BYTES: Final = 16
"""None of them has more."""

_KEPT_PART: Final = 32
"""One in so many parts of the room is not for bulk."""

_GREEDY: Final = Failure("OVERLOADED", "the blocking command exceeds the per-client memory quota; block on fewer keys")


def placeholder_for(request: list[bytes]) -> list[bytes]:
    """What is kept of `request`, which has to wait and finds no room.

    It is one of few lists that all clients share. Some requests say how those behind them are to be understood, or which replies the client
    will read: these are kept, and take no room either. An EXEC or WATCH is refused, and has to be known all the same.
    """
    name = request[0][:_FREE_BYTES].lower()
    if name == b"exec":
        return _EXEC
    if name == b"watch":
        return _WATCH
    if len(request) > 3 or sum(map(len, request)) > _FREE_BYTES:
        return REFUSED
    return _FREE.get(tuple(map(bytes.lower, request)), REFUSED)


class OverloadControl:
    """The requests that a node holds for all its clients, within the bounds of its settings.

    What a client has asked for behind a request that may wait for ever could take the room for as long. So when none is left, only the
    places of that are kept (`placeholder_for`): it did not happen, and the client is told so when its turn comes.

    Args:
        settings: the bounds.
        connections: the clients.
        postponed: tells which of them wait without being in line.
    """

    __slots__ = ("_connections", "_postponed", "_settings", "bytes", "commands", "relieved")

    def __init__(
        self, settings: RouterSettings, connections: Mapping[int, Connection], postponed: DelayedReplies
    ) -> None:
        self._settings = settings
        self._connections = connections
        self._postponed = postponed
        self.commands = 0
        self.bytes = 0
        self.relieved = False
        """Whether room was made just now: it takes a look at every client, and is worth that only now and then."""

    def has(self, commands: int, size: int) -> bool:
        """Whether there is room for so many more requests of so many bytes. The last of it is kept for those who ask for little."""
        settings = self._settings
        kept = settings.max_bytes // _KEPT_PART if self.bytes and size > settings.large_write_cost else 0
        if self.commands + commands <= settings.max_commands and self.bytes + size + kept <= settings.max_bytes:
            return True
        if self.relieved:
            return False
        self.relieved = True
        self._shed_blocked_backlogs()
        return self.has(commands, size)

    def _shed_blocked_backlogs(self) -> None:
        """Keep little behind requests that may wait for ever."""
        share = guaranteed_quota(self._settings.max_bytes)
        for connection in self._connections.values():
            held = self._postponed.holds(
                connection.id
            )  # then that request is still the first of those that wait for their turn
            if connection.chunks and (held or connection.waiter is not None) and connection.waiting_bytes > share:
                self.take(0, -_let_go(connection, int(held)))

    def take(self, commands: int, size: int) -> None:
        """They are held from now on; with negative numbers, no longer."""
        self.commands += commands
        self.bytes += size

    def leave(self, connection: Connection) -> None:
        """A client is gone, with all that he had not been answered."""
        commands, size = connection.held
        self.take(-commands, -size)


def _let_go(connection: Connection, first: int) -> int:
    """Keep only the places of the requests that wait for their turn, but for the `first` ones; how many bytes that are less."""
    chunk = connection.chunks[0]
    begin, end = chunk.position, chunk.position + first
    places = [placeholder_for(request) for each in connection.chunks for request in each.requests[each.position :]][
        first:
    ]
    kept = PendingRequests(chunk.requests[begin:end], chunk.sizes[begin:end], chunk.deadline_ms, 0, chunk.refusal)
    connection.chunks[:] = [kept, PendingRequests(places, [0] * len(places), chunk.deadline_ms, 0, OVERLOADED)]
    return connection.shrink_waiting(first)


class Issuer:
    """Hands over what has been taken up.

    Args:
        settings: the bounds.
        room: what is held already.
        writes: the session of this node's writes.
        reads: the reads that wait.
        line: the blocking pops that wait.
        everywhere: the writes that wait until all have them.
    """

    def __init__(
        self,
        settings: RouterSettings,
        room: OverloadControl,
        writes: WriteSession,
        reads: ReadScheduler,
        line: BlockedClients,
        everywhere: ReplicationWaits,
    ) -> None:
        self._settings = settings
        self._room = room
        self._writes = writes
        self._reads = reads
        self._line = line
        self._everywhere = everywhere

    def write(self, connection: Connection, commands: list[Command], sizes: list[int], deadline_ms: int) -> None:
        """Consecutive writes of `sizes` bytes."""
        limit = self._settings.max_entry_bytes
        if max(sizes) <= limit:
            ticket = connection.expect_writes(len(commands))
            run = WriteRun(self._asker(connection, ticket, commands, deadline_ms), ticket, len(commands), deadline_ms)
            self._writes.add(connection.id, run, commands, sizes)
            return
        for command, one in zip(commands, sizes, strict=True):
            if one <= limit:
                self.write(connection, [command], [one], deadline_ms)
            else:
                connection.reply(_too_large(one, limit))

    def _asker(self, connection: Connection, ticket: int, commands: list[Command], deadline_ms: int) -> ReplyTarget:
        """Who is told what became of writes: the connection, or who answers for it earlier or later."""
        ack, ms = connection.safety.ack, connection.safety.ms
        if ack is Ack.QUORUM:
            return connection
        if ack is Ack.ALL:
            most_ms = self._settings.timeout_ms
            reads = frozenset([number for number, command in enumerate(commands, ticket) if command.kind is Kind.READ])
            return AckedByAll(self._everywhere, connection, deadline_ms - most_ms + min(ms or most_ms, most_ms), reads)
        return AckedByLeader(connection) if all(map(is_unconditional, commands)) else connection

    def write_queued(self, connection: Connection, command: Command, size: int, deadline_ms: int) -> None:
        """A transaction, whose size counts until it is answered."""
        connection.grow_next(size)
        self._room.take(0, size)
        connection.reply_window.add()
        self.write(connection, [command], [size], deadline_ms)

    def block(
        self, connection: Connection, asked: Command, command: Blocking, size: int, deadline_ms: int, now_ms: int
    ) -> None:
        """A blocking pop, `command` in `asked`: nothing behind it is taken up before it is answered."""
        limit = self._settings.max_entry_bytes
        if size > limit:
            connection.reply(_too_large(size, limit))
            return
        waiting = WAITING_KEY_BYTES * (queue_entries(command) + (asked is not command))
        if not self._room.has(0, waiting):
            connection.reply(OVERLOADED)
            return
        if not within_quota(
            size + waiting, self._line.held_bytes, self._settings.max_bytes // 2
        ):  # the other half is for requests that end
            connection.reply(_GREEDY)
            return
        connection.grow_next(waiting)
        self._room.take(0, waiting)
        connection.reply_window.add()
        ticket = connection.expect_writes(1)
        self.attempt(self._line.begin(connection, ticket, asked, command, size, size + waiting, now_ms), deadline_ms)

    def attempt(self, waiter: Waiter, deadline_ms: int) -> None:
        """A blocking pop tries (again). An attempt that takes nothing away is no matter of the log where the client asks for no more than
        the state of this node, and has no write before it under way: nothing is applied between what it finds there and its place in
        line."""
        look = waiter.command.as_read()
        if look is not None and waiter.once is None and waiter.connection.writes_out == 1:
            reply = self._reads.here(waiter.connection, look, deadline_ms - self._settings.timeout_ms)
            if reply is not NO_LOCAL_READ:
                waiter.writes_answered(waiter.ticket, [reply], 0)
                return
        self._writes.add(
            waiter.connection.id, WriteRun(waiter, waiter.ticket, 1, deadline_ms), [waiter.attempt()], [waiter.size]
        )

    def read(self, connection: Connection, commands: list[Command], deadline_ms: int) -> None:
        """Consecutive reads."""
        ticket = connection.expect_reads(len(commands))
        before = connection.last_reads
        reads = ReadRun(
            connection,
            ticket,
            commands,
            deadline_ms,
            connection.freshness,
            None if before is None or before.over else before,
        )
        connection.last_reads = reads
        self._reads.add(reads, deadline_ms - self._settings.timeout_ms)


def _too_large(size: int, limit: int) -> Failure:
    return Failure("ERR", f"the command has {size} bytes; max_entry_bytes is {limit}")
