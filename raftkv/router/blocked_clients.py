"""Clients that wait for an element: blocking pops, from the first attempt to the answer.

A blocking pop is a write like any other that takes an element if there is one; so is a read of streams, which takes nothing away. When
it is answered that there is none, its connection is *parked*: nothing that the client asks behind it is taken up. When an entry that this
node applies says that one of the keys has gained elements, the first one here that waits to pop from that key tries again, through the
log, and so do all who only read. Those who read streams for a consumer group stand in a line of their own for each group, as what is given
to one group is not gone for others.

What always holds:

- No wake-up is lost. An attempt that finds nothing parks while its entry is applied, so that a key which gains elements in a later entry
  meets a waiter. A key whose waiter is trying needs nobody else who pops: that attempt comes behind the push in the log. When it ends in
  any other way than by finding nothing, the next one tries, for there may be more. When entries were skipped, one waiter of each key
  tries, and every reader.
- Who has waited is not refused for what others cost who were woken with him: he tries again, some hundred times at most.
- A waiter keeps its place until it is answered, however often somebody else takes the element: nobody starves. Between nodes there is no
  order.
- An element that was taken is never given twice, and one answer is given: an attempt is a write of this node's session, which is applied
  once whoever leads. While one is under way, the end of the waiting waits for its outcome, and an element goes before that end.
- A pop that is numbered in its client's session (`kv.commands.sessions`) ends with an attempt that uses the number up, whatever it finds,
  unless it ends with a refusal: then the client goes on waiting at another node. He stands in line for his session, too, since an attempt
  of the node that he was connected to before may take an element for him. Where the number was used up elsewhere, his waiting is over.
- An attempt has the deadline of a request; being parked has the deadline that the client asked for, and counts among the requests held,
  with what its places in line take.

An attempt of a client that is gone is what it is: the element may be taken, and nobody gets it.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.kv.command import Command
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.sessions import ENDED, Once
from raftkv.kv.commands.table import decode_logged, encode_commands
from raftkv.kv.encoding import SORTED_SET
from raftkv.kv.replies import NO_ARRAY, Failure, Reply
from raftkv.kv.v1_rules import is_budget_refusal
from raftkv.raft.types import Index
from raftkv.router.connection import Connection

UNBLOCKED: Final = Failure("UNBLOCKED", "client unblocked via CLIENT UNBLOCK")

QueueKey = bytes | tuple[bytes, bytes | None]
"""What a line is for: a key; a key and a consumer group; or a key and None, for who waits for a sorted set there: whoever waits for another
type must not stand before him."""

Watched = Mapping[bytes, Callable[[], None]]
"""Who is told when elements may have come to a key, besides those who stand in line. Who holds it may add to it, in any thread."""

QUEUE_ENTRY_BYTES: Final = 448
"""About what a place in the line for a key takes beyond the key, where nobody else waits for it."""

_MIN_STALE_DEADLINES: Final = 64

_MAX_REFUSALS: Final = 100
"""So often in a row an attempt may be refused for what others cost."""


def blocking_in(command: Command) -> Blocking | None:
    """What a client may wait for who asks for `command`, also in a session; None when he waits for nothing."""
    if isinstance(command, Blocking):
        return command
    if type(command) is Once and command.waits:
        [command] = decode_logged(command.command)
        return command if isinstance(command, Blocking) else None
    return None


def queue_entries(command: Blocking) -> int:
    """How many entries of a table its client takes while he waits in line."""
    return len(command.sources) * (1 if _queues_by_key(command) else 2)


def _queues_by_key(command: Blocking) -> bool:
    return command.group is None and (command.shares or command.of != SORTED_SET)


class Waiter:
    """One blocking pop of a connection, in the place of the connection where its attempts are answered.

    `once` is its place in the client's session, if it has one. `end` is what it will be answered if the attempt that is under way finds
    nothing; None: it goes on waiting.
    """

    __slots__ = (
        "_last",
        "_owner",
        "command",
        "connection",
        "deadline_ms",
        "end",
        "held_bytes",
        "once",
        "parked",
        "queue_keys",
        "refused",
        "size",
        "ticket",
        "trying",
    )

    def __init__(
        self,
        owner: BlockedClients,
        connection: Connection,
        ticket: int,
        request: Command,
        command: Blocking,
        size: int,
        held_bytes: int,
        deadline_ms: int | None,
    ) -> None:
        self._owner = owner
        self.once = request if isinstance(request, Once) else None
        self.queue_keys: tuple[QueueKey, ...] = (
            command.sources if _queues_by_key(command) else tuple((key, command.group) for key in command.sources)
        )
        if self.once is not None:
            self.queue_keys = (*self.queue_keys, self.once.session)
        self._last = self.once is None
        self.connection = connection
        self.ticket = ticket
        self.command = command
        self.size = size
        self.held_bytes = held_bytes
        self.deadline_ms = deadline_ms
        self.end: Reply = None
        self.trying = True
        self.refused = 0
        """How often in a row an attempt was refused for what others cost."""
        self.parked = False
        """Whether it stands in line, which it does also while it tries again."""

    def attempt(self) -> Command:
        """What the log is to hold of the next attempt."""
        if self.once is None:
            return self.command
        self._last = self.end is not None
        return msgspec.structs.replace(self.once, command=encode_commands([self.command]), waits=not self._last)

    @property
    def may_end(self) -> bool:
        """Whether it may be answered `end`, its last attempt having found nothing."""
        return self._last or (isinstance(self.end, Failure) and self.end is not UNBLOCKED)

    @property
    def closed(self) -> bool:
        """Whether nobody wants the answer."""
        return self.connection.closed

    @property
    def timed_out(self) -> bool:
        """Whether the attempt was not answered in its time."""
        return self.connection.timed_out

    @timed_out.setter
    def timed_out(self, value: bool) -> None:
        self.connection.timed_out = value

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """The attempt has come to an end."""
        self._owner.attempt_ended(self, replies[0], index)


class BlockedClients:
    """All who wait at this node.

    `refusal` is what those are told who would wait from now on; None while they may.
    """

    def __init__(self) -> None:
        self.refusal: Failure | None = None
        self.watched: Watched = {}
        self.waiters: dict[Connection, Waiter] = {}
        """The blocking command of each connection that has one, parked or not."""
        self._queues: dict[QueueKey, OrderedDict[Waiter, None]] = {}
        """Who would take elements away, in order."""
        self._groups: dict[bytes, dict[QueueKey, None]] = {}
        """By key, the lines of consumer groups."""
        self._readers: dict[QueueKey, OrderedDict[Waiter, None]] = {}
        """Who would take nothing, but look at the elements of a key."""
        self._trying: Counter[QueueKey] = Counter()
        """How many in a line are trying."""
        self.woken: list[Waiter] = []
        """Who is to try again, or was and has gone."""
        self._deadlines: list[tuple[int, int, Waiter]] = []
        self._numbers = itertools.count()
        self._parked: dict[Waiter, None] = {}
        self.held_bytes = 0
        """What all who are waiting, or about to, take here."""

    @property
    def waiting(self) -> int:
        """How many stand in line."""
        return len(self._parked)

    def is_parked(self, connection: Connection) -> bool:
        """Return whether `connection` is waiting in a queue."""
        return self.waiters.get(connection) in self._parked

    def begin(
        self,
        connection: Connection,
        ticket: int,
        request: Command,
        command: Blocking,
        size: int,
        held_bytes: int,
        now_ms: int,
    ) -> Waiter:
        """A client asks for an element, with `command` in `request`: the first attempt is for the caller to make. `ticket` is the request, of
        `size` bytes, which takes `held_bytes` until it is answered."""
        deadline_ms = now_ms + command.timeout_ms if command.timeout_ms else None
        self.waiters[connection] = waiter = Waiter(
            self, connection, ticket, request, command.begin(), size, held_bytes, deadline_ms
        )
        self.held_bytes += held_bytes
        return waiter

    # What happens to those who wait.

    def pushed(self, keys: Sequence[bytes] | None) -> None:
        """An entry has been applied in which these keys gained elements, or in which streams are gone from there; None: it may be any."""
        if keys is None:
            self.skipped()
            return
        if self.watched:
            for key in keys:
                if key in self.watched:
                    self.watched[key]()
        if self._queues or self._readers:
            for key in keys:
                self._wake_first((key, *self._groups.get(key, ())))
                for waiter in tuple(self._readers.get(key, ())):
                    if not waiter.trying:
                        self._wake(waiter)

    def skipped(self) -> None:
        """Entries were skipped: any key may have gained elements."""
        for notify in tuple(self.watched.values()):
            notify()
        self._wake_first(self._queues)
        self.pushed([key for key in self._readers if isinstance(key, bytes)])

    def take_woken(self) -> list[Waiter]:
        """Who is to try again now. Whose client has ended is gone before this turn is, and then the next one tries."""
        woken, self.woken = self.woken, []
        return [waiter for waiter in woken if waiter.parked and not waiter.connection.closing]

    def attempt_ended(self, waiter: Waiter, reply: Reply, index: Index) -> None:
        """An attempt of `waiter` was answered `reply`, by the state machine in the entry `index`, or because it could not be made (0)."""
        if self._should_retry(waiter, reply):
            self.woken.append(waiter)
            return
        tried_again, waiter.trying = waiter.parked, False
        following = waiter.command.again(reply)
        if isinstance(reply, Failure) and reply.code == ENDED.code:
            reply = waiter.command.nothing
        nothing = following is not None
        if tried_again:
            self._count(waiter, -1)
        if waiter.closed:
            nothing = False  # whatever there is, somebody else may get it
        elif following is None:
            self._answer(waiter, reply, index)
        else:
            waiter.command = following
            if not tried_again:
                self._park(waiter)
            if waiter.end is not None or self.refusal is not None:
                self._end(waiter, self.refusal if waiter.end is None else waiter.end)
            elif waiter.connection.ended:
                self.client_ended(waiter.connection)
        if not nothing and tried_again and not waiter.command.shares:
            self._wake_first(waiter.queue_keys)

    @staticmethod
    def _should_retry(waiter: Waiter, reply: Reply) -> bool:
        """Whether the attempt is as if it had not been made. In a session its number is used up."""
        waiter.refused = waiter.refused + 1 if is_budget_refusal(reply) else 0
        return 0 < waiter.refused <= _MAX_REFUSALS and waiter.parked and waiter.end is None and waiter.once is None

    def _park(self, waiter: Waiter) -> None:
        """Stand in line."""
        waiter.parked = True
        self._parked[waiter] = None
        queues = self._queues_of(waiter)
        for queue_key in waiter.queue_keys:
            queues.setdefault(queue_key, OrderedDict())[waiter] = None
            if isinstance(queue_key, tuple):
                self._groups.setdefault(queue_key[0], {})[queue_key] = None
        if waiter.deadline_ms is not None:
            heapq.heappush(self._deadlines, (waiter.deadline_ms, next(self._numbers), waiter))

    def _queues_of(self, waiter: Waiter) -> dict[QueueKey, OrderedDict[Waiter, None]]:
        return self._readers if waiter.command.shares else self._queues

    def _wake_first(self, queue_keys: Iterable[QueueKey]) -> None:
        """In each of these lines the first one tries, unless somebody does."""
        for queue_key in queue_keys:
            if queue_key in self._queues and not self._trying[queue_key]:
                self._wake(next(iter(self._queues[queue_key])))

    def _wake(self, waiter: Waiter) -> None:
        waiter.trying = True
        self._count(waiter, 1)
        self.woken.append(waiter)

    def _count(self, waiter: Waiter, difference: int) -> None:
        """One more, or one less, is trying of those who take elements away."""
        if waiter.command.shares:
            return
        for queue_key in dict.fromkeys(waiter.queue_keys):
            self._trying[queue_key] += difference
            if not self._trying[queue_key]:
                del self._trying[queue_key]

    def _answer(self, waiter: Waiter, reply: Reply, index: Index = 0) -> None:
        self._leave(waiter)
        self.held_bytes -= waiter.held_bytes
        self.waiters.pop(waiter.connection, None)
        waiter.connection.writes_answered(waiter.ticket, [reply], index)

    def _leave(self, waiter: Waiter) -> None:
        """Stand in line no longer."""
        if not waiter.parked:
            return
        waiter.parked = False
        del self._parked[waiter]
        queues = self._queues_of(waiter)
        for queue_key in dict.fromkeys(waiter.queue_keys):
            queue = queues[queue_key]
            del queue[waiter]
            if not queue:
                del queues[queue_key]
                if isinstance(queue_key, tuple):
                    self._leave_group(queue_key)
        if len(self._deadlines) > 2 * len(self._parked) + _MIN_STALE_DEADLINES:
            self._deadlines = [each for each in self._deadlines if each[2].parked]
            heapq.heapify(self._deadlines)

    def _leave_group(self, queue_key: tuple[bytes, bytes | None]) -> None:
        """Nobody is in this line any more."""
        groups = self._groups[queue_key[0]]
        del groups[queue_key]
        if not groups:
            del self._groups[queue_key[0]]

    # How waiting ends without an element.

    def expire(self, now_ms: int) -> None:
        """Answer those whose time is over."""
        while self._deadlines and self._deadlines[0][0] <= now_ms:
            _, _, waiter = heapq.heappop(self._deadlines)
            if waiter.parked:
                self._end(waiter, NO_ARRAY)

    def unblock(self, connection: Connection, *, error: bool) -> bool:
        """CLIENT UNBLOCK; whether the connection was waiting."""
        waiter = self.waiters.get(connection)
        if waiter is None:
            return False
        self._end(waiter, UNBLOCKED if error else NO_ARRAY)
        return True

    def end_all(self, failure: Failure) -> None:
        """Nobody can wait here at present."""
        for waiter in tuple(self._parked):
            self._end(waiter, failure)

    def _end(self, waiter: Waiter, reply: Reply) -> None:
        """Answer `reply`, now or when the attempt that is under way, or that it takes, has found nothing."""
        waiter.end = reply
        if waiter.trying:
            return
        if waiter.may_end:
            self._answer(waiter, reply)
        else:
            self._wake(waiter)

    def client_ended(self, connection: Connection) -> None:
        """The client will ask nothing more. Redis takes him for gone, and so he waits for nothing."""
        connection.ended = True
        waiter = self.waiters.get(connection)
        if waiter is not None and not waiter.trying:
            connection.closing = True
            connection.mark_dirty()

    def forget(self, connection: Connection) -> None:
        """The connection is closed. If it was trying to pop, the next one does: its attempt may never be made."""
        waiter = self.waiters.pop(connection, None)
        if waiter is None:
            return
        self.held_bytes -= waiter.held_bytes
        tried_again = waiter.parked and waiter.trying
        if tried_again:
            self._count(waiter, -1)
        self._leave(waiter)
        if tried_again and not waiter.command.shares:
            self._wake_first(waiter.queue_keys)
