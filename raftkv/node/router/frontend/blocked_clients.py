"""Blocking commands (BLPOP, XREAD BLOCK and the like), from the first attempt to the reply.

Nothing blocks in the log. An *attempt* is an ordinary write that returns an element if there is one. If it finds
nothing, the client is *parked* in a queue for each of its keys, and its later requests are not dispatched. When this
node applies an entry that adds elements to a key, the first parked popper of that key makes another attempt, and so do
all parked readers (XREAD). Each consumer group has its own queue, because an entry delivered to one group is still
there for the others.

Invariants:

- No wake-up is lost. A client is parked while the entry of its failed attempt is applied, so every later push finds it.
  While one popper of a key has an attempt in flight, no other is woken, because that attempt follows the push in the
  log. If the attempt ends in any way except finding nothing, the next popper is woken, since there may be more
  elements. After a snapshot install, one popper of each key and all readers are woken.
- An attempt that is refused because other woken clients used up the entry's cost budget is retried, up to 100 times.
- A client keeps its queue position until it is answered, however often it loses the element to another, so none
  starves. There is no order between nodes.
- An element is never delivered twice, and a command gets one reply: attempts belong to this node's write session, so
  each is applied once whichever node leads. A timeout waits for the attempt in flight, and an element wins over the
  timeout.
- A command in a client session (RAFTKV.ONCE) ends with a final attempt that uses up its sequence number, whatever it
  finds. The exception is a refusal, after which the client can continue to wait at another node. Such a client also
  queues for its session, because an attempt by its previous node may still pop an element for it. The wait is over once
  the sequence number has been used elsewhere.
- Each attempt has the request timeout, unless it is a pop that was sent (replicated/pops.py). The whole wait has the
  client's timeout. A parked command counts as a request in flight, including the memory of its queue entries.
- A stream (RAFTKV.REGISTRY.STREAM) pushes what an attempt finds, and stays parked. If its client has too many unread
  replies, the push becomes the reply instead. So a slow client is neither buffered for nor disconnected.
  The same happens with `take_over`, because only replies wait for the backup.

If a client disconnects during an attempt, the element may be popped and lost, as in Redis. Waking several poppers at
once would save rounds, but an outage could then lose an element for each of them.

Timeouts use the node's monotonic clock. A parked client gets an error if its node loses its state, or knows no leader for
a request timeout. XREAD BLOCK is logged too, so it misses no later entry; `$` means the last entry at the first attempt.
"""

import heapq
import itertools
from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.kv.command import Command
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.registry import RegistryStream
from raftkv.kv.commands.sessions import ENDED, Once
from raftkv.kv.commands.table import decode_logged, encode_commands
from raftkv.kv.replies import NO_ARRAY, Failure, Pushes, Reply
from raftkv.kv.rows.encoding import SORTED_SET
from raftkv.kv.versions.v1_rules import is_budget_refusal
from raftkv.node.router.backup.held_replies import HoldingConnection
from raftkv.node.router.connection import Connection
from raftkv.raft.types import Index

UNBLOCKED: Final = Failure("UNBLOCKED", "client unblocked via CLIENT UNBLOCK")

QueueKey = bytes | tuple[bytes, Hashable]
"""The target of a queue: a key; a key and a consumer group; or a key and None for sorted sets. Sorted sets have their
own queue, so that a client that waits for another type at the same key cannot block them. So does each database other than
0 (`BlockingIn`)."""

Watched = Mapping[bytes, Callable[[], None]]
"""In-process callbacks, by key, for when the key may have gained elements. The owner may add keys from any thread."""

QUEUE_ENTRY_BYTES: Final = 448
"""The approximate memory of one queue entry beyond the key's bytes, if it is the only entry of its queue."""

_MIN_STALE_DEADLINES: Final = 64

_MAX_REFUSALS: Final = 100
"""How many consecutive attempts may be refused because other commands used up the entry's cost budget."""


def blocking_in(command: Command) -> Blocking | None:
    """Return `command` if it is blocking, or the blocking command inside a RAFTKV.ONCE; otherwise None."""
    if isinstance(command, Blocking):
        return command
    if type(command) is Once and command.waits:
        [command] = decode_logged(command.command)
        return command if isinstance(command, Blocking) else None
    return None


def queue_entries(command: Blocking) -> int:
    """Return how many table entries a client takes while it is parked for `command`."""
    return len(command.sources) * (1 if _queues_by_key(command) else 2)


def _queues_by_key(command: Blocking) -> bool:
    return command.group is None and (command.shares or command.of != SORTED_SET)


class Waiter:
    """One blocking command in progress. It is the `ReplyTarget` of its attempts.

    `once` is its RAFTKV.ONCE wrapper, if it has one. `trying` is set while an attempt is due or in flight. `end` is the
    reply to give if that attempt finds nothing; with None the client keeps waiting.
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
        """Consecutive attempts refused because the entry's cost budget was used up."""
        self.parked = False
        """Whether it is in the queues. It stays there during later attempts."""

    def attempt(self) -> Command:
        """Return the command to log for the next attempt."""
        if self.once is None:
            return self.command
        self._last = self.end is not None
        return msgspec.structs.replace(self.once, command=encode_commands([self.command]), waits=not self._last)

    @property
    def may_end(self) -> bool:
        """Whether `end` may be the reply now, without a final attempt to use up the session's sequence number."""
        return self._last or (isinstance(self.end, Failure) and self.end is not UNBLOCKED)

    @property
    def closed(self) -> bool:
        """Whether the client has disconnected."""
        return self.connection.closed

    @property
    def timed_out(self) -> bool:
        """Whether the attempt timed out."""
        return self.connection.timed_out

    @timed_out.setter
    def timed_out(self, value: bool) -> None:
        self.connection.timed_out = value

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Take the reply to an attempt."""
        self._owner.attempt_ended(self, replies[0], index)


class BlockedClients:
    """The blocked clients of one node.

    While `refusal` is set, it is the reply to every command that would have to wait.
    """

    def __init__(self) -> None:
        self.refusal: Failure | None = None
        self.watched: Watched = {}
        self.waiters: dict[Connection, Waiter] = {}
        """The blocking command of each connection that has one, parked or not."""
        self._queues: dict[QueueKey, OrderedDict[Waiter, None]] = {}
        """The queues of poppers, in arrival order."""
        self._groups: dict[bytes, dict[QueueKey, None]] = {}
        """For each key, the queues of its consumer groups and of its sorted-set poppers."""
        self._readers: dict[QueueKey, OrderedDict[Waiter, None]] = {}
        """The clients that read a key without removing anything."""
        self._trying: Counter[QueueKey] = Counter()
        """How many poppers of each queue have an attempt due or in flight."""
        self.woken: list[Waiter] = []
        """The waiters whose next attempt is due. Some may have disconnected since."""
        self._deadlines: list[tuple[int, int, Waiter]] = []
        self._numbers = itertools.count()
        self._parked: dict[Waiter, None] = {}
        self.held_bytes = 0
        """The memory charged for all waiters."""

    @property
    def waiting(self) -> int:
        """The number of parked clients."""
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
        """Register the blocking `command`, which is `request` or wrapped in it. The caller makes the first attempt.

        The request has `size` bytes, and is charged `held_bytes` until it is answered.
        """
        deadline_ms = now_ms + command.timeout_ms if command.timeout_ms else None
        self.waiters[connection] = waiter = Waiter(
            self, connection, ticket, request, command.begin(), size, held_bytes, deadline_ms
        )
        self.held_bytes += held_bytes
        return waiter

    # Wake-ups and attempts.

    def pushed(self, keys: Sequence[bytes] | None) -> None:
        """Wake the waiters of `keys`, which gained elements or lost their stream in an applied entry. None means any
        key."""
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
        """Wake the waiters of all keys, because a snapshot has skipped entries."""
        for notify in tuple(self.watched.values()):
            notify()
        self._wake_first(self._queues)
        self.pushed([key for key in self._readers if isinstance(key, bytes)])

    def take_woken(self) -> list[Waiter]:
        """Remove and return the waiters whose attempt is due.

        Closing connections are left out. They are closed in this flush, which wakes the next in their queues.
        """
        woken, self.woken = self.woken, []
        return [waiter for waiter in woken if waiter.parked and not waiter.connection.closing]

    def attempt_ended(self, waiter: Waiter, reply: Reply, index: Index) -> None:
        """Handle the reply to an attempt. `index` is the entry that applied it, or 0."""
        if type(reply) is Pushes and isinstance(waiter.command, RegistryStream):
            reply = self._stream(waiter, waiter.command, reply)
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
            nothing = False  # another client may get what is there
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
    def _stream(waiter: Waiter, stream: RegistryStream, pushes: Pushes) -> Reply:
        """Deliver a stream's page, and return what remains as the reply to its attempt."""
        waiter.command, due = stream.after_push(pushes)
        if due and (waiter.connection.output_full or type(waiter.connection) is HoldingConnection):
            return list(pushes.messages[0][1:])
        if due:
            waiter.connection.push(pushes)
        return stream.nothing

    @staticmethod
    def _should_retry(waiter: Waiter, reply: Reply) -> bool:
        """Return whether to repeat an attempt that the cost budget refused. In a session its number is used up."""
        waiter.refused = waiter.refused + 1 if is_budget_refusal(reply) else 0
        return 0 < waiter.refused <= _MAX_REFUSALS and waiter.parked and waiter.end is None and waiter.once is None

    def _park(self, waiter: Waiter) -> None:
        """Add `waiter` to the end of its queues."""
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
        """Wake the first popper of each queue, unless one of that queue is already trying."""
        for queue_key in queue_keys:
            if queue_key in self._queues and not self._trying[queue_key]:
                self._wake(next(iter(self._queues[queue_key])))

    def _wake(self, waiter: Waiter) -> None:
        waiter.trying = True
        self._count(waiter, 1)
        self.woken.append(waiter)

    def _count(self, waiter: Waiter, difference: int) -> None:
        """Adjust the number of trying poppers in the queues of `waiter`."""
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
        """Remove `waiter` from its queues."""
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

    def _leave_group(self, queue_key: tuple[bytes, Hashable]) -> None:
        """Unregister a queue that has become empty."""
        groups = self._groups[queue_key[0]]
        del groups[queue_key]
        if not groups:
            del self._groups[queue_key[0]]

    # Ending a wait without an element.

    def expire(self, now_ms: int) -> None:
        """End the waits whose timeout has passed."""
        while self._deadlines and self._deadlines[0][0] <= now_ms:
            _, _, waiter = heapq.heappop(self._deadlines)
            if waiter.parked:
                self._end(waiter, NO_ARRAY)

    def unblock(self, connection: Connection, *, error: bool) -> bool:
        """Execute CLIENT UNBLOCK, and return whether the connection was blocked."""
        waiter = self.waiters.get(connection)
        if waiter is None:
            return False
        self._end(waiter, UNBLOCKED if error else NO_ARRAY)
        return True

    def end_all(self, failure: Failure) -> None:
        """End all waits with `failure`."""
        for waiter in tuple(self._parked):
            self._end(waiter, failure)

    def _end(self, waiter: Waiter, reply: Reply) -> None:
        """Answer `reply`: now, or once the attempt in flight or the session's final attempt has found nothing."""
        waiter.end = reply
        if waiter.trying:
            return
        if waiter.may_end:
            self._answer(waiter, reply)
        else:
            self._wake(waiter)

    def client_ended(self, connection: Connection) -> None:
        """Handle a half-close. Like Redis, treat a blocked client as disconnected."""
        connection.ended = True
        waiter = self.waiters.get(connection)
        if waiter is not None and not waiter.trying:
            connection.closing = True
            connection.mark_dirty()

    def forget(self, connection: Connection) -> None:
        """Remove a closed connection. If it was trying to pop, wake the next popper: its attempt may never be sent."""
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
