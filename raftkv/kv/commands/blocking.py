"""Blocking pops of lists and sorted sets, and the base class of all blocking commands.

The state machine never waits. A logged blocking command is a single *attempt*: it pops from the first non-empty source,
or gives the empty reply that a client gets on timeout or inside a transaction. The router keeps the client waiting and
submits further attempts (`router.frontend.blocked_clients`).
"""

import math
import re
from collections.abc import Callable, Hashable, Sequence
from typing import Annotated, ClassVar, Final, Self

import msgspec
from msgspec import Meta

from raftkv.errors import InvariantBroken
from raftkv.kv.arguments import INT64_MAX
from raftkv.kv.command import Command, Read, Trait, Write
from raftkv.kv.commands.declaration import NO_KEYS, TWO_KEYS, Family
from raftkv.kv.commands.lists import ListMove, ListPop, ListPopFirst, parse_pop_first, parse_side
from raftkv.kv.commands.sorted_sets import POP_LIMIT_NOTE, PopFromFirst, PopMembers, parse_pop_from_first
from raftkv.kv.key_events import EventClass, Events, Outcome
from raftkv.kv.replies import NO_ARRAY, Reply, fail
from raftkv.kv.rows.encoding import LIST, SORTED_SET
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.list import MAX_LIST_STEPS

FAMILY: Final = Family("list")


# The base class, and lists

NOT_A_TIMEOUT: Final = "timeout is not a float or out of range"

_MAX_BYTES: Final = 5 * 1024 - 1
"""The longest number that Redis parses."""
_DECIMAL: Final = re.compile(rb"[+-]?(?:[0-9]++(?:\.[0-9]*+)?|\.[0-9]++)(?:e[+-]?[0-9]++)?", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(
    rb"[+-]?0x(?:[0-9a-f]++(?:\.[0-9a-f]*+)?|\.[0-9a-f]++)(?:p[+-]?[0-9]++)?", re.IGNORECASE
)
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)


class Blocking(Write, frozen=True, array_like=True, gc=False):
    """One attempt of a command whose client may block for `timeout_ms` (0 for no limit).

    `waiting` is set once the client is blocked. A key of the wrong type is then ignored instead of causing an error.
    """

    of: ClassVar[int]
    """The type of value that the command waits for."""
    nothing: ClassVar[Reply] = NO_ARRAY
    """The reply of an attempt that finds nothing."""
    shares: ClassVar[bool] = False
    """Whether the command leaves what it reads for other clients."""
    any_replica: ClassVar[bool] = False
    """Whether `as_read` is correct on a replica that lags, whatever consistency the connection asks for."""
    returns_values: ClassVar[bool] = True
    """Whether its reply may be long, so that an attempt waits while the node has too many unread replies."""

    timeout_ms: Annotated[int, Meta(ge=0, le=INT64_MAX)]
    waiting: bool

    @property
    def sources(self) -> tuple[bytes, ...]:
        """The keys to try, in order."""
        raise InvariantBroken(f"{type(self).__name__} does not implement sources")

    @property
    def group(self) -> Hashable:
        """The consumer group that receives the entries, which does not affect other groups; None for other commands."""
        return None

    def take(self, changes: Changes, key: bytes) -> Reply:
        """Pop from `key`, which is non-empty or has the wrong type."""
        raise InvariantBroken(f"{type(self).__name__} does not implement take()")

    def begin(self) -> Self:
        """Return the first attempt for a client that is allowed to block."""
        return self

    def again(self, reply: Reply) -> Self | None:
        """Return the next attempt if `reply` says that this one found nothing, otherwise None."""
        return msgspec.structs.replace(self, waiting=True) if reply == self.nothing else None

    def as_read(self) -> Read | None:
        """Return an equivalent read if the attempt changes nothing, otherwise None."""
        return None

    def apply(self, changes: Changes) -> Reply:
        for key in self.sources:
            value = changes.value(key)
            if value is not None and (value.type == self.of or not self.waiting):
                return self.take(changes, key)
        return self.nothing


class BlockingPop(Blocking, frozen=True, array_like=True, gc=False, tag=100):
    """BLPOP, BRPOP. Replies with the key and the element."""

    of: ClassVar[int] = LIST
    grows = False
    pops = True

    keys: tuple[bytes, ...]
    left: bool

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.keys

    def take(self, changes: Changes, key: bytes) -> Reply:
        return [key, ListPop(key, self.left).apply(changes)]

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.LIST, "lpop" if self.left else "rpop")

    def logged_name(self) -> str:
        return "BLPOP" if self.left else "BRPOP"


class BlockingMove(Blocking, frozen=True, array_like=True, gc=False, tag=101):
    """BLMOVE, BRPOPLPUSH. Replies with the element."""

    logged_as: ClassVar[str] = "BLMOVE"
    of: ClassVar[int] = LIST
    nothing: ClassVar[Reply] = None
    pops = True

    source: bytes
    destination: bytes
    from_left: bool
    to_left: bool

    @property
    def sources(self) -> tuple[bytes, ...]:
        return (self.source,)

    def take(self, changes: Changes, key: bytes) -> Reply:
        return ListMove(key, self.destination, self.from_left, self.to_left).apply(changes)

    def events(self, outcome: Outcome) -> Events:
        return ListMove(self.source, self.destination, self.from_left, self.to_left).events(outcome)


class BlockingPopFirst(Blocking, frozen=True, array_like=True, gc=False, tag=102):
    """BLMPOP. Replies with the key and a list of up to `count` elements."""

    logged_as: ClassVar[str] = "BLMPOP"
    of: ClassVar[int] = LIST
    grows = False
    pops = True

    keys: tuple[bytes, ...]
    left: bool
    count: Annotated[int, Meta(ge=1, le=INT64_MAX)]

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.keys

    def take(self, changes: Changes, key: bytes) -> Reply:
        return ListPopFirst((key,), self.left, self.count).apply(changes)

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.LIST, "lpop" if self.left else "rpop")


def timeout(data: bytes) -> int:
    """Parse a timeout in seconds into milliseconds, rounded up. As in Redis, one that overflows is reported as
    negative.

    Raises:
        CommandError: `data` is not a number, or is negative.
    """
    text = data.lower()
    if len(data) > _MAX_BYTES:
        fail(NOT_A_TIMEOUT)
    if _DECIMAL.fullmatch(data) or _INFINITY.fullmatch(data):
        seconds = float(text)
    elif _HEXADECIMAL.fullmatch(data):
        try:
            seconds = float.fromhex(text.decode("ascii"))
        except OverflowError:
            seconds = math.inf
    else:
        fail(NOT_A_TIMEOUT)
    if not -0.001 * INT64_MAX < seconds < 0.001 * INT64_MAX or math.ceil(seconds * 1000) < 0:
        fail("timeout is negative")
    return math.ceil(seconds * 1000)


FAMILY.declare(
    "brpoplpush",
    4,
    "write denyoom noscript blocking",
    lambda args: BlockingMove(timeout(args[3]), False, args[1], args[2], False, True),
    "Pop an element from a list, push it to another list and return it, or wait until there is one",
    since="2.2.0",
    keys=TWO_KEYS,
    key_flags="RW access delete, RW insert",
    traits=Trait.RETURNS_VALUES,
    differs="as `BLPOP`",
)


def _parse_pop(left: bool) -> Callable[[Sequence[bytes]], Command]:
    return lambda args: BlockingPop(timeout(args[-1]), False, tuple(args[1:-1]), left)


_ALL_BUT_LAST: Final = (1, -2, 1)
_BLOCKING_NOTE: Final = (
    "a timeout may fire 0.1 s late; clients of one node are served in order, clients of different nodes "
    "in no defined order; if a transaction fills several of the keys, the key named first is popped, "
    "where Redis pops the one filled first"
)

FAMILY.declare(
    "blpop",
    -3,
    "write noscript blocking",
    _parse_pop(True),
    "Remove and get the first element in a list, or wait until there is one",
    since="2.0.0",
    keys=_ALL_BUT_LAST,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=_BLOCKING_NOTE,
)
FAMILY.declare(
    "brpop",
    -3,
    "write noscript blocking",
    _parse_pop(False),
    "Remove and get the last element in a list, or wait until there is one",
    since="2.0.0",
    keys=_ALL_BUT_LAST,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs="as `BLPOP`",
)


def _parse_move(args: Sequence[bytes]) -> Command:
    from_left, to_left = parse_side(args[3]), parse_side(args[4])
    return BlockingMove(timeout(args[5]), False, args[1], args[2], from_left, to_left)


FAMILY.declare(
    "blmove",
    6,
    "write denyoom noscript blocking",
    _parse_move,
    "Pop an element from a list, push it to another list and return it, or wait until there is one",
    since="6.2.0",
    keys=TWO_KEYS,
    key_flags="RW access delete, RW insert",
    traits=Trait.RETURNS_VALUES,
    differs="as `BLPOP`",
)


def _parse_pop_first(args: Sequence[bytes]) -> Command:
    wanted = parse_pop_first(args[2:])
    return BlockingPopFirst(timeout(args[1]), False, wanted.keys, wanted.left, wanted.count)


FAMILY.declare(
    "blmpop",
    -5,
    "write blocking movablekeys",
    _parse_pop_first,
    "Pop elements from a list, or wait until there are any",
    since="7.0.0",
    keys=NO_KEYS,
    counted_keys=2,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=f"as `BLPOP`; pops at most {MAX_LIST_STEPS:,} elements at once, fewer if they are long",
)


# Sorted sets


class BlockingPopMember(Blocking, frozen=True, array_like=True, gc=False, tag=160):
    """BZPOPMIN, and with `backwards` BZPOPMAX. Replies with the key, the member and its score."""

    of: ClassVar[int] = SORTED_SET
    grows = False
    pops = True

    keys: tuple[bytes, ...]
    backwards: bool

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.keys

    def take(self, changes: Changes, key: bytes) -> Reply:
        popped = PopMembers(key, -1, self.backwards).apply(changes)
        return [key, *popped] if isinstance(popped, list) else popped

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.SORTED_SET, "zpopmax" if self.backwards else "zpopmin")

    def logged_name(self) -> str:
        return "BZPOPMAX" if self.backwards else "BZPOPMIN"


class BlockingPopFromFirst(Blocking, frozen=True, array_like=True, gc=False, tag=161):
    """BZMPOP. Replies with the key and up to `count` members with their scores."""

    logged_as: ClassVar[str] = "BZMPOP"
    of: ClassVar[int] = SORTED_SET
    grows = False
    pops = True

    keys: tuple[bytes, ...]
    count: Annotated[int, Meta(ge=1, le=INT64_MAX)]
    backwards: bool

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.keys

    def take(self, changes: Changes, key: bytes) -> Reply:
        return PopFromFirst((key,), self.count, self.backwards).apply(changes)

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.SORTED_SET, "zpopmax" if self.backwards else "zpopmin")


def _parse_pop_member(backwards: bool) -> Callable[[Sequence[bytes]], Command]:
    return lambda args: BlockingPopMember(timeout(args[-1]), False, tuple(args[1:-1]), backwards)


_LIKE_BLPOP: Final = "as `BLPOP`"

FAMILY.declare(
    "bzpopmin",
    -3,
    "write noscript blocking fast",
    _parse_pop_member(False),
    "Remove and return the member with the lowest score, or wait until there is one",
    since="5.0.0",
    group="sorted-set",
    keys=_ALL_BUT_LAST,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=_LIKE_BLPOP,
)
FAMILY.declare(
    "bzpopmax",
    -3,
    "write noscript blocking fast",
    _parse_pop_member(True),
    "Remove and return the member with the highest score, or wait until there is one",
    since="5.0.0",
    group="sorted-set",
    keys=_ALL_BUT_LAST,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=_LIKE_BLPOP,
)


def _parse_pop_from_first(args: Sequence[bytes]) -> Command:
    wanted = parse_pop_from_first(args[2:])
    return BlockingPopFromFirst(timeout(args[1]), False, wanted.keys, wanted.count, wanted.backwards)


FAMILY.declare(
    "bzmpop",
    -5,
    "write blocking movablekeys",
    _parse_pop_from_first,
    "Remove and return members of a sorted set, or wait until there are any",
    since="7.0.0",
    group="sorted-set",
    keys=NO_KEYS,
    counted_keys=2,
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=f"{_LIKE_BLPOP}; {POP_LIMIT_NOTE}",
)
