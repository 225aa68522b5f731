"""The state of one client connection: its requests, their replies, and the order in which the replies are delivered.

This is the only record of a client's requests. The server keeps the socket, the parser and the buffers, and reads
`in_flight`, `output_full`, `has_overdraft` and `safety` from here.

Invariants:

- Every request gets exactly one reply, and replies are delivered in request order. A reply that is ready early, such as
  an error, waits for the replies before it.
- A push (a published message or a MONITOR line) is delivered after the replies that were ready when it arrived, and
  before those that were not. Pushes keep their order, and never overtake the confirmation of a SUBSCRIBE.

A request is *dispatched* when it gets a reply slot. The number of that slot is the request's *ticket*.
The state that decides when the next request may start is in ordering.py.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from operator import attrgetter, itemgetter
from typing import Final, cast

from msgspec import Struct

from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.command import Kind
from raftkv.kv.replies import MUTED, Failure, Pushes, Reply, Simple
from raftkv.node.router.consistency import LINEARIZABLE, QUORUM, Level
from raftkv.node.router.counters import CommandCounters
from raftkv.node.router.ordering import RequestOrder
from raftkv.node.router.overload.reply_window import ReplyWindow
from raftkv.node.router.stats import Arrival
from raftkv.node.router.transaction_state import ClientTransaction
from raftkv.raft.types import Index, Term

MAX_NAME_BYTES: Final = 4096
"""The longest name of a connection or a library. A connection stores four, which no other limit covers."""


class _Pending:
    """Marks a reply slot that is still empty. None cannot, because it is a valid reply."""

    __slots__ = ()


_PENDING: Final = cast(Reply, _Pending())


UNFINISHED: Final = cast(Reply, _Pending())
"""The result of a conversion that must be called again in a later loop iteration (`Connection.convert_next`)."""


class FastRequest(Struct, eq=False, gc=False):
    """A connection's only request, while it is on the fast path (frontend/fast_path.py)."""

    counters: CommandCounters
    arrived_ms: int
    is_write: bool
    arguments: Sequence[bytes]
    reply: Reply = _PENDING


class PendingRequests(Struct, eq=False):
    """Requests that arrived together. They stay in the connection's backlog until all have been dispatched."""

    requests: list[list[bytes]]
    sizes: list[int]
    deadline_ms: int
    position: int
    """The first request that has not been dispatched."""
    refusal: Failure | None
    """If set, the reply to the reads and writes among them. Local commands are still executed."""

    # The state of one attempt to dispatch them (frontend/checks.py).
    permitted: int = 0
    """The connection's user may make the requests before this position."""
    too_new: Failure | None = None
    """The error for the request at `position`, if the cluster's machine version does not know it."""
    progressed: bool = False
    """Whether a request has been dispatched."""


class OpenReads(Struct, gc=False):
    """Reads whose replies have not all been delivered. They are checked again if the user changes (users/open_reads.py)."""

    last_ticket: int
    requests: Sequence[Sequence[bytes]] | dict[int, Sequence[bytes]]
    """Consecutive reads or, by their position in its reply, the reads of one transaction."""
    kinds: Sequence[Kind] = ()
    """If given, the kind of each request, because some are writes among or after reads."""


_LAST_TICKET: Final = attrgetter("last_ticket")


class Connection:
    """One client connection.

    Args:
        connection_id: the id that CLIENT ID reports.
        address: the client's address.
        dirty: the router's list of connections that have replies to deliver or requests to dispatch.
        fast_replies: the fast path's list of connections whose reply is ready.
        transaction: the state of MULTI and WATCH.
        reply_window: limits the writes in flight that reply with stored values.
    """

    __slots__ = (
        "_base",
        "_conversions",
        "_dirty",
        "_fast_replies",
        "_is_dirty",
        "_sizes",
        "_slots",
        "address",
        "announced_library",
        "arrivals",
        "at_sentinel",
        "backlog",
        "blocking_request",
        "closed",
        "closing",
        "command",
        "converting",
        "database",
        "ended",
        "fast_path_ok",
        "fast_request",
        "freshness",
        "guarded",
        "has_asked_map",
        "has_overdraft",
        "has_xinfo",
        "held_since_ms",
        "id",
        "in_flight",
        "in_flight_bytes",
        "is_native",
        "is_own_client",
        "is_pipelining",
        "library",
        "library_version",
        "logged_index",
        "logged_term",
        "lost_term",
        "muted",
        "name",
        "open_reads",
        "order",
        "output_full",
        "protocol",
        "pushes",
        "read_bytes",
        "reads_paused",
        "reply_window",
        "safety",
        "subscribed",
        "timed_out",
        "tracks",
        "transaction",
        "uncertain_at",
        "user",
        "written_index",
    )

    def __init__(
        self,
        connection_id: int,
        address: str,
        dirty: list[Connection],
        fast_replies: list[Connection],
        transaction: ClientTransaction,
        reply_window: ReplyWindow,
    ) -> None:
        # Identity, and the options that the client has set.
        self.id = connection_id
        self.address = address
        self.at_sentinel = False  # it came to the Sentinel address
        self.user: bytes | None = DEFAULT  # None until the client has logged in
        self.guarded = False  # its requests are checked against its user's permissions
        self.is_own_client = False  # it has sent RAFTKV.SHARDS, with which raftkv's clients name themselves after HELLO
        self.has_asked_map = False  # it knows about slots, and so follows redirects
        self.is_native = False  # it has sent a RAFTKV.* command, so a follower does not redirect it to the leader
        self.protocol = 2
        self.name = b""
        self.library = self.library_version = b""
        self.announced_library = b""  # like `library`, but also set by a CLIENT SETINFO that was refused
        self.command = b""  # the name of the latest command
        self.database = 0
        self.freshness = LINEARIZABLE
        self.safety = QUORUM
        self.muted = 0  # CLIENT REPLY: how many of the next replies to suppress; -1 for all
        self.subscribed = False
        self.tracks = False  # CLIENT TRACKING is on
        self.transaction = transaction

        # Lifecycle.
        self.ended = False  # the client has closed its sending side
        self.closing = False  # the next delivery closes the connection
        self.closed = False

        # The client's own writes, for read-your-writes and WAIT.
        self.written_index: Index = 0  # the entry of the newest write that was acknowledged after it was applied
        self.logged_index: Index = 0  # the entry of the newest write acknowledged early, under RAFTKV.ACK leader
        self.logged_term: Term = 0
        self.lost_term: Term = 0  # `logged_term`, if that term ended before the entry was applied; WAIT clears it
        self.uncertain_at: Index = -1  # `newest_write` when a write was answered UNCERTAIN; WAIT clears it

        self._init_requests(dirty, fast_replies, reply_window)

    def _init_requests(
        self, dirty: list[Connection], fast_replies: list[Connection], reply_window: ReplyWindow
    ) -> None:
        # Requests in progress.
        self.order = RequestOrder(reply_window)
        self.in_flight = 0  # submitted, and the reply not yet delivered
        self.in_flight_bytes = 0  # the memory that they are charged
        self.is_pipelining = False  # the latest request off the fast path was not the only one in flight
        self.backlog: list[PendingRequests] = []
        self.arrivals: deque[Arrival] = deque()  # for the command statistics
        self.pushes: list[tuple[int, Pushes | Simple]] = []  # each with the ticket that it precedes
        self.open_reads: list[OpenReads] = []
        self.blocking_request: Sequence[bytes] = ()  # the latest blocking command, checked again if the user changes
        self.has_xinfo = False  # under `emulate_redis`, a reply in flight may need the newer fields of XINFO
        self.converting = False  # a conversion is `UNFINISHED`, so later conversions, replies and requests wait
        self.timed_out = False  # the last request timed out, so the backlog's deadlines are not renewed
        self._slots: list[Reply] = []  # one for each dispatched request in flight
        self._base = 0  # the ticket of the first slot
        self._sizes: list[int] = []  # the memory charged for each request in flight
        self._conversions: dict[int, list[Callable[[Reply], Reply]]] = {}  # by ticket; see `convert_next`
        self._dirty = dirty
        self._is_dirty = False

        # The fast path. A fast request counts in `in_flight`, but has no slot and is not in `order`.
        self.fast_request: FastRequest | None = None
        self.fast_path_ok = False  # caches `check_fast_path` until `leave_fast_path`
        self._fast_replies = fast_replies

        # Backpressure.
        self.output_full = False  # the client has too many unread replies, so nothing is dispatched or read for it
        self.reads_paused = False  # too many of its replies wait for the backup (backup/held_replies.py)
        self.has_overdraft = False  # its transaction may exceed the memory budgets, because others wait for its end
        self.held_since_ms: int | None = None  # since when its next request has waited in the socket
        self.reply_window = reply_window
        self.read_bytes = 0  # read for this client in the last loop iteration that served it

    @property
    def readonly(self) -> bool:
        """Whether the client accepts local reads, as after READONLY."""
        return self.freshness.level is Level.LOCAL

    @property
    def is_at_socket(self) -> bool:
        """Whether the client uses a Unix socket. No TCP client has the port 0."""
        return self.address.endswith(":0")

    @property
    def may_be_native(self) -> bool:
        """Whether the client is raftkv's own, or uses its commands. `is_native` misses those of the fast path."""
        return self.is_own_client or self.is_native or self.command.lower().startswith(b"raftkv.")

    def announce_library(self, name: bytes) -> None:
        """Note the name in a CLIENT SETINFO LIB-NAME, whether or not that succeeds."""
        self.announced_library = name[:MAX_NAME_BYTES]

    @property
    def next_database(self) -> int:
        """The database of the next request, which a SELECT after MULTI may have chosen."""
        return self.database if self.transaction.database is None else self.transaction.database

    @property
    def newest_write(self) -> Index:
        """The index that the state must have applied to contain all acknowledged writes of this client."""
        return max(self.written_index, self.logged_index)

    @property
    def last_write_uncertain(self) -> bool:
        """Whether the outcome of the newest write is unknown."""
        return self.uncertain_at == self.newest_write

    def forget_lost(self, applied: Index, term: Term) -> None:
        """Stop waiting for `logged_index` if the state has applied an entry of a later term.

        An entry that only an earlier leader had was then either applied already or never will be.
        """
        if self.logged_index > applied and self.logged_term < term:
            self.logged_index = 0

    @property
    def delivered(self) -> bool:
        """Whether the reply to every dispatched request, and every push, has been delivered."""
        return not (self._slots or self.pushes)

    @property
    def has_writes_in_flight(self) -> bool:
        """Whether a request of the general path is in the log, and unanswered."""
        return bool(self.order.logged_out)

    @property
    def is_plain(self) -> bool:
        """Whether nothing but reads and writes can be in flight, at the default ack level."""
        return self.safety is QUORUM and not (self._conversions or self.order.confirmations)

    def reset(self) -> None:
        """Restore the default options, for RESET. Requests in flight are not affected."""
        self.is_native = False
        self.protocol = 2
        self.name = b""
        self.database = 0
        self.freshness = LINEARIZABLE
        self.safety = QUORUM
        self.muted = max(self.muted, 0)  # after CLIENT REPLY SKIP, the reply to RESET is the one to suppress
        self.transaction.abandon()

    # The fast path.

    def check_fast_path(self) -> bool:
        """Return whether nothing is in flight and no special mode is on. The result is cached in `fast_path_ok`."""
        self.fast_path_ok = not (
            self.in_flight
            or self.pushes
            or self.output_full
            or self.ended
            or self.closing
            or self.closed
            or self.subscribed
            or self.tracks
            or self.muted
            or self.guarded
            or self.at_sentinel
            or self.transaction.items is not None
            or self.safety is not QUORUM
        )
        return self.fast_path_ok

    def leave_fast_path(self) -> None:
        """Give the fast request, if any, an ordinary reply slot. Call this before any other use of the connection."""
        self.fast_path_ok = False
        request, self.fast_request = self.fast_request, None
        if request is None:
            return
        self._sizes.append(self.in_flight_bytes)
        self.arrivals.append(Arrival(request.counters, 1, request.arrived_ms, [request.arguments]))
        self._slots.append(request.reply)
        if not request.is_write:
            self.open_reads.append(OpenReads(self._base, [request.arguments]))
        if request.reply is not _PENDING:
            self.mark_dirty()
        else:
            self.order.left_fast_path(sum(map(len, request.arguments)), is_write=request.is_write)

    # Memory accounting. `OverloadControl` calls these, and keeps the totals of the node.

    def charge(self, sizes: list[int], total: int) -> None:
        """Count new requests as in flight. They take `sizes` bytes each and `total` bytes together."""
        self._sizes += sizes
        self.in_flight = len(self._sizes)
        self.in_flight_bytes += total

    def charge_next(self, size: int) -> None:
        """Charge `size` more bytes to the request that is dispatched next."""
        self._sizes[len(self._slots)] += size
        self.in_flight_bytes += size

    @property
    def backlog_bytes(self) -> int:
        """The memory charged for the requests that have not been dispatched."""
        return sum(self._sizes[len(self._slots) :]) if self.backlog else 0

    @property
    def backlog_refused(self) -> bool:
        """Whether the newest requests in the backlog have been refused for overload."""
        return bool(self.backlog) and self.backlog[-1].refusal is not None

    def shed_backlog(self, keep: int, placeholder_for: Callable[[list[bytes]], list[bytes]], refusal: Failure) -> int:
        """Refuse the backlog except its first `keep` requests, keep only placeholders, and return the bytes freed."""
        head = self.backlog[0]
        kept = slice(head.position, head.position + keep)
        shed = [placeholder_for(one) for pending in self.backlog for one in pending.requests[pending.position :]][keep:]
        self.backlog[:] = [
            PendingRequests(head.requests[kept], head.sizes[kept], head.deadline_ms, 0, head.refusal),
            PendingRequests(shed, [0] * len(shed), head.deadline_ms, 0, refusal),
        ]
        for arrival in self.arrivals:
            arrival.requests = ()
        begin = len(self._slots) + keep
        size = sum(self._sizes[begin:])
        self._sizes[begin:] = [0] * (len(self._sizes) - begin)
        self.in_flight_bytes -= size
        return size

    # Dispatching.

    def mark_dirty(self) -> None:
        """Have the router's next `flush` deliver this connection's replies and dispatch its backlog."""
        if not self._is_dirty:
            self._is_dirty = True
            self._dirty.append(self)

    def clear_dirty(self) -> None:
        """Let the next `mark_dirty` queue the connection again."""
        self._is_dirty = False

    @property
    def next_ticket(self) -> int:
        """The ticket of the request that is dispatched next."""
        return self._base + len(self._slots)

    @property
    def next_arrival_ticket(self) -> int:
        """The ticket of the request that arrives next."""
        return self._base + len(self._sizes)

    @property
    def first_undelivered(self) -> int:
        """The ticket of the oldest request whose reply `deliverable` has not returned."""
        return self._base

    @property
    def first_unanswered(self) -> int:
        """The ticket of the oldest dispatched request without a reply. There must be one."""
        return self._base + self._slots.index(_PENDING)

    def replies_sent(self) -> None:
        """Note that every request has been answered and the replies have left the node, with any popped values."""
        self.reply_window.used = False

    def has_delivered(self, ticket: int) -> bool:
        """Return whether the reply to the request with `ticket` has been delivered."""
        return ticket < self._base

    def has_reply(self, ticket: int) -> bool:
        """Return whether the request with `ticket`, whose reply has not been delivered, has been answered."""
        return self._slots[ticket - self._base] is not _PENDING

    def holds_reply(self, reply: Reply) -> bool:
        """Return whether this very `reply` waits to be delivered."""
        return any(slot is reply for slot in self._slots)

    def reserve(self, count: int) -> int:
        """Reserve `count` reply slots, and return the first ticket. The caller reports the requests to `order`."""
        slots = self._slots
        ticket = self._base + len(slots)
        if count == 1:
            slots.append(_PENDING)
        else:
            slots += [_PENDING] * count
        return ticket

    def convert_next(self, convert: Callable[[Reply], Reply]) -> None:
        """Pass the reply to the next dispatched request through `convert` before it is delivered."""
        self.convert(self.next_ticket, convert)

    def convert(self, ticket: int, convert: Callable[[Reply], Reply]) -> None:
        """Pass the undelivered reply with `ticket` through `convert`, after its earlier conversions."""
        self._conversions.setdefault(ticket, []).append(convert)

    def reply(self, reply: Reply) -> None:
        """Dispatch the next request and answer it at once."""
        self._slots.append(reply)
        self.mark_dirty()

    # Replies.

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Store the replies to consecutive writes from `ticket` on. `index` is the entry that applied them, or 0."""
        if index > self.written_index:
            self.written_index = index
        elif not index:
            self.order.end_cover()
            if isinstance(replies[-1], Failure) and replies[-1].code == "UNCERTAIN":
                self.uncertain_at = self.newest_write
        if self.fast_request is not None:
            self.fast_request.reply, self.timed_out = replies[0], False
            self._fast_replies.append(self)
            return
        Connection.logged_answered(self, ticket, replies)  # an override would hold the replies a second time

    def logged_answered(self, ticket: int, replies: list[Reply]) -> None:
        """Like `writes_answered`, but without a record for WAIT and read-your-writes. It also serves logged reads."""
        self.order.logged_answered(len(replies))
        if self.reply_window.in_flight:
            self.reply_window.answered(replies, last=not self.order.logged_out)
        self._fill(ticket, replies)

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        """Store the replies to consecutive reads from `ticket` on."""
        if self.fast_request is not None:
            self.fast_request.reply, self.timed_out = replies[0], False
            self._fast_replies.append(self)
            return
        self.order.reads_answered(len(replies))
        self._fill(ticket, replies)

    def _fill(self, ticket: int, replies: list[Reply]) -> None:
        self.timed_out = False
        if not self.closed or self._conversions:
            start = ticket - self._base
            self._slots[start : start + len(replies)] = replies
            self.mark_dirty()

    def push(self, pushes: Pushes | Simple) -> None:
        """Queue a message that answers no request."""
        if self.closing or self.closed:
            return
        self.leave_fast_path()
        slots = self._slots
        overtakes = not (self.order.idle or self.order.confirmations)
        ticket = self._base + (slots.index(_PENDING) if overtakes else len(slots))
        self.pushes.append((max(ticket, self.pushes[-1][0]) if self.pushes else ticket, pushes))
        self.mark_dirty()

    def take_pushes(self, replies: list[Reply]) -> int:
        """Insert the due pushes into `replies`, which `deliverable` has just returned. Return their number."""
        due = bisect_right(self.pushes, self._base, key=itemgetter(0)) if self.order.reads_out else len(self.pushes)
        pushes, self.pushes = self.pushes[:due], self.pushes[due:]
        first = self._base - len(replies)
        for inserted, (ticket, each) in enumerate(pushes):
            replies.insert(ticket - first + inserted, each)
        return len(pushes)

    def run_conversions(self) -> None:
        """Convert the replies that have arrived (see `convert_next`).

        Call this before dispatching a request that depends on them. Never call it while an entry is being applied,
        because a conversion may execute commands.
        """
        if not self._conversions:
            return
        self.converting = False
        for ticket in sorted(self._conversions):
            if ticket not in self._conversions or (reply := self._slots[ticket - self._base]) is _PENDING:
                continue
            steps = self._conversions.pop(ticket)  # one may close the connection, which runs those of other replies
            while steps:
                if (reply := steps[0](reply)) is UNFINISHED:
                    self._conversions[ticket], self.converting = steps, True
                    return
                self._slots[ticket - self._base] = reply
                del steps[0]

    def deliverable(self) -> tuple[list[Reply], int]:
        """Remove and return the replies that may be delivered now, with the memory charged for their requests."""
        if self._conversions:
            self.run_conversions()
        slots = self._slots
        unanswered = self.order.logged_out or self.order.reads_out
        if unanswered or self.converting:
            count = slots.index(_PENDING) if unanswered else len(slots)
            if self.converting:
                count = min(count, min(self._conversions) - self._base)
            self._slots = slots[count:]
            slots = slots[:count]
        else:
            count = len(slots)
            self._slots = []
        self._base += count
        if self.open_reads:
            del self.open_reads[: bisect_left(self.open_reads, self._base, key=_LAST_TICKET)]
        size = sum(self._sizes[:count])
        del self._sizes[:count]
        self.in_flight -= count
        self.in_flight_bytes -= size
        return slots, size

    def mute(self, replies: list[Reply]) -> list[Reply]:
        """Replace the suppressed replies with `MUTED`. Pub/sub messages are never suppressed, as in Redis."""
        unwanted = len(replies) if self.muted < 0 else min(self.muted, len(replies))
        if self.muted > 0:
            self.muted -= unwanted
        return [reply if isinstance(reply, Pushes) else MUTED for reply in replies[:unwanted]] + replies[unwanted:]

    def close_soon(self) -> None:
        """Have the next flush close the connection, after the replies that are ready."""
        self.closing = True
        self.mark_dirty()

    def close(self) -> None:
        """Stop dispatching and delivering.

        Conversions still run, because a transaction's PUBLISH commands are executed when its reply is converted.
        """
        self.closed = True
        self.transaction.abandon()
        self.run_conversions()
        self.backlog.clear()
        self.arrivals.clear()
        self.open_reads.clear()
        self._slots = [
            reply if ticket in self._conversions else _PENDING for ticket, reply in enumerate(self._slots, self._base)
        ]
        self.pushes.clear()
        self._sizes.clear()
        self.in_flight = self.in_flight_bytes = 0


Handler = Callable[[Connection, Sequence[bytes]], Reply]
"""Executes a local command. It gets the arguments after the command and subcommand names, with the arity checked."""
