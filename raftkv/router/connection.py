"""The state of one client connection: what it asked for, what was answered, and in which order the two leave.

What always holds: every request gets exactly one reply, and replies leave in the order of the requests. A request that is
answered out of turn (an error, a refusal) waits here for those before it. What the client is told without having asked leaves in the
order in which it came, between the replies: after all that were there when it came, and before those that were not. Nothing here
decides; the router does.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, cast

from msgspec import Struct

from raftkv.kv.replies import MUTED, Failure, Pushes, Reply, Simple
from raftkv.raft.types import Index, Term
from raftkv.router.commands.stats import Asked
from raftkv.router.consistency import LINEARIZABLE, QUORUM, Level
from raftkv.router.overload.reply_window import ReplyWindow
from raftkv.router.pipeline_batching import REWRITTEN_BYTES

if TYPE_CHECKING:
    from raftkv.router.blocked_clients import Waiter
    from raftkv.router.commands.stats import Tally
    from raftkv.router.commands.transactions import ClientTransaction
    from raftkv.router.reads import ReadRun


class _Pending:
    """The place of a reply that is not there yet."""

    __slots__ = ()


_PENDING: Final = cast(Reply, _Pending())


class FastRequest(Struct, eq=False, gc=False):
    """What is known of the only request of a connection (see `lone.py`): how many bytes it is `held` for, where and since when it is
    counted, and whether it `writes`. `reply` is there once it has been made."""

    held: int
    tally: Tally
    came_ms: int
    writes: bool
    reply: Reply = _PENDING


class PendingRequests:
    """Requests that arrived together and wait for their turn. `position` is the first one that has not been taken up.

    With `refusal`, nothing of them is taken up but what concerns the connection or the node.
    """

    __slots__ = ("deadline_ms", "position", "refusal", "requests", "sizes")

    def __init__(
        self,
        requests: list[list[bytes]],
        sizes: list[int],
        deadline_ms: int,
        position: int,
        refusal: Failure | None,
    ) -> None:
        self.requests = requests
        self.sizes = sizes
        self.deadline_ms = deadline_ms
        self.position = position
        self.refusal = refusal


class Connection:
    """One client.

    `chunks` are requests that wait for their turn; `writes_out` and `reads_out` count those that were taken up and not answered; at most
    one of the two is not zero. `held_back` says that a request waits for replies to leave, `full` that so many wait for the client to take
    them that nothing more is taken up or read for him. `rewritten_bytes` are those of long strings that the writes under way write anew.
    `changed` collects the connections that have replies to deliver or may take up more, `answered` those whose `lone` request has one.
    `gave_up` says that the last of what was taken up was not answered in its time: then what waits behind it has no more time than it had
    when it came. `written` is the entry of the newest write that was answered, `logged` the same of those that were acknowledged by this
    node alone, when it led in `logged_term`; `lost_term` is that term when the leadership was over before they were known to be committed,
    and WAIT has not told so yet. `doubtful_after` is what `newest` was when the outcome of a write was not known, until WAIT has told.
    `freshness` and `safety` are what it asks for of its reads and writes, `muted` how many of the replies
    that leave next are not wanted (-1: all of them), `command` what was asked for last. `transaction` is what it has watched and queued,
    `asked` where the requests that have no reply delivered will be counted. `lone` is a request that came while nothing else was under way:
    until `leave_fast_path` it is in none of these counts and lists, and `idle` and `delivered` do not know of it. `plain` says that `look` has
    found nothing unusual, and that only such requests have come since: whatever else is done for a client begins with `leave_fast_path`.
    `subscribed` says that it listens to a channel, `waiter` what it waits for in a blocking pop, and `ended` that the client will ask
    nothing more. `read_bytes` were read for him in the last turn in which any were.
    """

    __slots__ = (
        "_answered",
        "_base",
        "_changed",
        "_conversions",
        "_is_changed",
        "_sizes",
        "_slots",
        "address",
        "asked",
        "chunks",
        "closed",
        "closing",
        "command",
        "doubtful_after",
        "ended",
        "freshness",
        "gave_up",
        "held_back",
        "id",
        "last_reads",
        "library",
        "library_version",
        "logged",
        "logged_term",
        "lone",
        "lost_term",
        "muted",
        "name",
        "output_full",
        "plain",
        "protocol",
        "pushes",
        "read_bytes",
        "reads_out",
        "reply_window",
        "rewritten_bytes",
        "safety",
        "subscribed",
        "transaction",
        "waiter",
        "writes_out",
        "written",
    )

    def __init__(
        self,
        connection_id: int,
        address: str,
        changed: list[Connection],
        answered: list[Connection],
        transaction: ClientTransaction,
        reply_window: ReplyWindow,
    ) -> None:
        self.id = connection_id
        self.address = address
        self.protocol = 2
        self.name = b""
        self.library = b""
        self.library_version = b""
        self.command = b""
        self.freshness = LINEARIZABLE
        self.safety = QUORUM
        self.muted = 0
        self.written: Index = 0
        self.doubtful_after: Index = -1
        self.logged: Index = 0
        self.logged_term: Term = 0
        self.lost_term: Term = 0
        self.closing = False
        self.closed = False
        self.held_back = False
        self.output_full = False
        self.rewritten_bytes = 0
        self.gave_up = False
        self.subscribed = False
        self.ended = False
        self.waiter: Waiter | None = None
        self.chunks: list[PendingRequests] = []
        self.asked: deque[Asked] = deque()
        self.writes_out = 0
        self.reads_out = 0
        self.read_bytes = 0
        self.last_reads: ReadRun | None = None
        self.lone: FastRequest | None = None
        self.plain = False
        self.transaction = transaction
        self.reply_window = reply_window
        self._conversions: dict[int, Callable[[Reply], Reply]] = {}
        """By the number of its request, what makes the client's reply of the one that comes."""
        self._changed = changed
        self._answered = answered
        self._is_changed = False
        self._slots: list[Reply] = []
        self._base = 0
        self._sizes: list[int] = []
        self.pushes: list[tuple[int, Pushes | Simple]] = []

    @property
    def readonly(self) -> bool:
        """Whether it takes the state of this node as it is."""
        return self.freshness.level is Level.LOCAL

    @property
    def newest(self) -> Index:
        """The entry that the state must have to hold all that the client was told that he has written."""
        return max(self.written, self.logged)

    @property
    def in_doubt(self) -> bool:
        """Whether the outcome of the newest write is not known."""
        return self.doubtful_after == self.newest

    def forget_lost(self, applied: Index, term: Term) -> None:
        """The state has come to the entry `applied`, of `term`. So what an earlier leader alone had was applied before that, or never will
        be: nobody needs to wait for its index."""
        if self.logged > applied and self.logged_term < term:
            self.logged = 0

    @property
    def idle(self) -> bool:
        """Whether everything taken up has been answered."""
        return not (self.writes_out or self.reads_out)

    @property
    def may_write(self) -> bool:
        """A write waits until the reads before it are answered, so that none of them sees it, and behind costly writes until these are."""
        return not (
            self.reads_out or (self.writes_out and (self.rewritten_bytes >= REWRITTEN_BYTES or self.reply_window.full))
        )

    @property
    def may_read(self) -> bool:
        """A read waits until the writes before it are answered, so that it sees them; a local one also until the reads are."""
        return not (self.writes_out or (self.readonly and self.reads_out))

    def reset(self) -> None:
        """Be as at the beginning, but for what was asked and is not answered."""
        self.protocol = 2
        self.name = b""
        self.freshness = LINEARIZABLE
        self.safety = QUORUM
        self.muted = max(self.muted, 0)  # after CLIENT REPLY SKIP, the reply to RESET is the one that is left out
        self.abandon_transaction()

    def look(self) -> bool:
        """Whether nothing is under way, and it has asked for nothing that makes it other than most. `plain` keeps the answer."""
        self.plain = not (
            self._sizes
            or self.pushes
            or self.lone is not None
            or self.output_full
            or self.closing
            or self.closed
            or self.subscribed
            or self.muted
            or self.transaction.items is not None
            or self.safety is not QUORUM
        )
        return self.plain

    @property
    def next_ticket(self) -> int:
        """The number of the request that is taken up next."""
        return self._base + len(self._slots)

    def leave_fast_path(self) -> None:
        """Something else comes: what is under way alone has its place in the order from now on, as all that comes together."""
        self.plain = False
        lone, self.lone = self.lone, None
        if lone is None:
            return
        self._sizes.append(lone.held)
        self.asked.append(Asked(lone.tally, 1, lone.came_ms))
        self._slots.append(lone.reply)
        if lone.reply is not _PENDING:
            self.touch()
        elif lone.writes:
            self.writes_out = 1
            self.rewritten_bytes = 0
        else:
            self.reads_out = 1

    def hold(self, sizes: list[int]) -> None:
        """Requests of `sizes` bytes have arrived; `deliver` tells when they are done with."""
        self._sizes += sizes

    @property
    def delivered(self) -> bool:
        """Whether everything taken up has been answered and has left."""
        return not (self._slots or self.pushes)

    @property
    def held(self) -> tuple[int, int]:
        """How many requests have no reply delivered, and their bytes."""
        if self.lone is not None:
            return 1, self.lone.held
        return len(self._sizes), sum(self._sizes)

    @property
    def waiting_bytes(self) -> int:
        """The bytes of the requests that have not been taken up."""
        return sum(self._sizes[len(self._slots) :])

    def shrink_waiting(self, first: int) -> int:
        """The requests that have not been taken up are nothing but their places from now on, but for the `first` ones. Returns the bytes
        that they had."""
        begin = len(self._slots) + first
        size = sum(self._sizes[begin:])
        self._sizes[begin:] = [0] * (len(self._sizes) - begin)
        return size

    def touch(self) -> None:
        """Note that there is something to deliver or to take up."""
        if not self._is_changed:
            self._is_changed = True
            self._changed.append(self)

    def touched(self) -> None:
        """The note has been read."""
        self._is_changed = False

    def expect_writes(self, count: int) -> int:
        """Take up `count` writes, whose replies come later; the number of the first is returned."""
        self.writes_out += count
        return self._expect(count)

    def expect_reads(self, count: int) -> int:
        """The same for reads."""
        self.reads_out += count
        return self._expect(count)

    def _expect(self, count: int) -> int:
        slots = self._slots
        ticket = self._base + len(slots)
        if count == 1:
            slots.append(_PENDING)
        else:
            slots += [_PENDING] * count
        return ticket

    def convert_next(self, convert: Callable[[Reply], Reply]) -> None:
        """The request that is taken up next is answered what `convert` makes of the reply that will come. See `settle`."""
        self._conversions[self._base + len(self._slots)] = convert

    def grow_next(self, size: int) -> None:
        """The request that is taken up next stands for `size` bytes more than came with it."""
        self._sizes[len(self._slots)] += size

    def abandon_transaction(self) -> None:
        """Leave MULTI, and watch nothing any more."""
        self.transaction.abandon()

    def reply(self, reply: Reply) -> None:
        """Take up a request and answer it."""
        self._slots.append(reply)
        self.touch()

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """The replies to consecutive writes, the first of which is request `ticket`; the entry `index` brought them, or 0."""
        if index > self.written:
            self.written = index
        elif not index and isinstance(replies[-1], Failure) and replies[-1].code == "UNCERTAIN":
            self.doubtful_after = self.newest
        if self.lone is not None:
            self.lone_answered(self.lone, replies[0])
            return
        self.writes_out -= len(replies)
        if self.reply_window.in_flight:
            self.reply_window.answered(replies, last=not self.writes_out)
        self._fill(ticket, replies)

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        """The replies to consecutive reads, the first of which is request `ticket`."""
        if self.lone is not None:
            self.lone_answered(self.lone, replies[0])
            return
        self.reads_out -= len(replies)
        self._fill(ticket, replies)

    def lone_answered(self, lone: FastRequest, reply: Reply) -> None:
        """The reply to `lone`, its only request."""
        self.gave_up = False
        lone.reply = reply
        self._answered.append(self)

    def _fill(self, ticket: int, replies: list[Reply]) -> None:
        self.gave_up = False
        if not self.closed or self._conversions:
            start = ticket - self._base
            self._slots[start : start + len(replies)] = replies
            self.touch()

    def push(self, pushes: Pushes | Simple) -> None:
        """Tell the client something that he has not asked for."""
        if self.closing or self.closed:
            return
        self.leave_fast_path()
        slots = self._slots
        place = slots.index(_PENDING) if self.writes_out or self.reads_out else len(slots)
        self.pushes.append((self._base + place, pushes))
        self.touch()

    def take_pushes(self, replies: list[Reply]) -> int:
        """Put what was pushed in its places among `replies`, which `deliverable` has just taken out; how many there are."""
        pushes, self.pushes = self.pushes, []
        first = self._base - len(replies)
        for inserted, (ticket, each) in enumerate(pushes):
            replies.insert(ticket - first + inserted, each)
        return len(pushes)

    def settle(self) -> None:
        """Convert the replies that have come, before anything is taken up that depends on them. Never while an entry is applied."""
        for ticket in list(self._conversions):
            reply = self._slots[ticket - self._base]
            if reply is not _PENDING:
                self._slots[ticket - self._base] = self._conversions.pop(ticket)(reply)

    def deliverable(self) -> tuple[list[Reply], int]:
        """Take out the replies that may leave now, and say how many bytes their requests had."""
        if self._conversions:
            self.settle()
        slots = self._slots
        if self.writes_out or self.reads_out:
            count = slots.index(_PENDING)
            self._slots = slots[count:]
            slots = slots[:count]
        else:
            count = len(slots)
            self._slots = []
        self._base += count
        sizes = self._sizes
        if count == len(sizes):
            self._sizes = []
        else:
            sizes = sizes[:count]
            del self._sizes[:count]
        return self._mute(slots) if self.muted else slots, sum(sizes)

    def _mute(self, replies: list[Reply]) -> list[Reply]:
        """What leaves in the place of `replies`, some of which are not wanted. Messages of channels always are, as in Redis."""
        unwanted = len(replies) if self.muted < 0 else min(self.muted, len(replies))
        if self.muted > 0:
            self.muted -= unwanted
        return [reply if isinstance(reply, Pushes) else MUTED for reply in replies[:unwanted]] + replies[unwanted:]

    def close(self) -> None:
        """The client is gone, or is being disconnected: nothing more is taken up or delivered. Replies are still converted: what is done
        for others with that of a transaction is part of it."""
        self.closed = True
        self.abandon_transaction()
        self.settle()
        self.chunks.clear()
        self.asked.clear()
        self._slots = [_PENDING] * len(self._slots) if self._conversions else []
        self.pushes.clear()
        self._sizes.clear()


Handler = Callable[[Connection, Sequence[bytes]], Reply]
"""Executes a command of a node for a connection. The arguments are those behind the name, or both names; how many there are has been
checked against the table."""
