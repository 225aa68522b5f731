"""Command replies: plain values that are the same on every replica and independent of the RESP version.

    value       RESP3              RESP2, where it differs
    None        null               nil bulk string
    int         integer
    bytes       bulk string
    bool        boolean            integer
    float       double             bulk string
    Simple      simple string
    Failure     error
    list        array
    NoArray     null               nil array
    dict        map                flat array
    SetReply    set                array
    Pairs       array of pairs     flat array
    Named       map                array of pairs

Replies are encoded in msgpack, both in the state (stored replies) and between nodes. Types that msgpack cannot
distinguish become an array that starts with a tag: 1 `Simple`, 2 `Failure`, 3 list, 4 dict, 5 `SetReply`, 6 `NoArray`,
7 `Pairs`, 8 `Named`. Maps and pairs are flattened.

`Verbatim`, `Muted` and `Pushes` are produced only by the node that holds the connection, and are never encoded.
"""

from collections.abc import Callable, Collection, Sequence
from itertools import chain
from typing import Any, NoReturn

import msgspec
from msgspec import Struct

from raftkv.errors import ProtocolError


class Simple(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """A simple string, such as OK. Never contains CR or LF."""

    text: str


class Failure(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """An error reply. `code` is its first word (ERR, WRONGTYPE, …) and `message` the rest. Neither
    contains CR or LF."""

    code: str
    message: str


class Verbatim(Struct, frozen=True, gc=False):
    """Human-readable text, such as the reply to INFO: a verbatim string in RESP3, a bulk string in RESP2."""

    text: bytes


class Muted(Struct, frozen=True, gc=False):
    """The absence of a reply, because the client turned replies off with CLIENT REPLY."""


class NoArray(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The nil array."""


class Pushes(Struct, frozen=True):
    """Out-of-band messages, sent unprompted or in place of a reply. Each is a push in RESP3 and an array in RESP2."""

    messages: Sequence[Sequence[Reply]]


class SetReply(Struct, frozen=True):
    """A set. The order of its members is the same on every replica."""

    members: list[Reply]


class Pairs(Struct, frozen=True):
    """An array of pairs in RESP3, a flat array in RESP2. Used for fields with values and members with scores."""

    pairs: list[tuple[Reply, Reply]]


class Named(Struct, frozen=True):
    """A map in RESP3, an array of pairs in RESP2. Used for streams with their entries."""

    pairs: list[tuple[Reply, Reply]]


Reply = (
    None
    | int
    | bytes
    | bool
    | float
    | Simple
    | Failure
    | NoArray
    | Pushes
    | Verbatim
    | Muted
    | list["Reply"]
    | dict["Reply", "Reply"]
    | SetReply
    | Pairs
    | Named
)

OK = Simple("OK")
NO_ARRAY = NoArray()
MUTED = Muted()


class CommandError(Exception):
    """Raised by a command to reply with the error `failure`. The command has no effect."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(f"{failure.code} {failure.message}")
        self.failure = failure


def fail(message: str, code: str = "ERR") -> NoReturn:
    """Raise a `CommandError`."""
    raise CommandError(Failure(code, message))


def reply_bytes(reply: Reply) -> int:
    """Estimate the size of `reply`, in memory and on the wire."""
    if isinstance(reply, bytes):
        return len(reply) + 8
    if type(reply) is int:
        return 9
    if isinstance(reply, list):
        return 8 + sum(map(reply_bytes, reply))
    if isinstance(reply, dict):
        return 8 + sum(map(reply_bytes, reply)) + sum(map(reply_bytes, reply.values()))
    if isinstance(reply, SetReply):
        return reply_bytes(reply.members)
    if isinstance(reply, (Pairs, Named)):
        return 8 + sum(reply_bytes(one) + reply_bytes(other) + 4 for one, other in reply.pairs)
    return 64 if isinstance(reply, (Simple, Failure)) else 9


def data_bytes(reply: Reply) -> int:
    """Return the bytes of the strings in `reply`, plus one for each value nested in it. A machine rule.

    Its encoding is never shorter. A status or an error counts only if it is long, as that of a script may be.
    """
    if type(reply) is bytes:
        return len(reply)
    values: Collection[Any]
    if type(reply) is list:
        values = reply
    elif type(reply) is dict:
        values = [*reply, *reply.values()]
    elif type(reply) is SetReply:
        values = reply.members
    elif type(reply) is Pairs or type(reply) is Named:
        values = [*chain.from_iterable(reply.pairs)]
    else:
        size = len(reply.text) if type(reply) is Simple else len(reply.message) if type(reply) is Failure else 0
        return size if size > _LONG_TEXT else 0
    measure: Callable[[Any], int] = len if {*map(type, values)} == {bytes} else data_bytes
    return len(values) + sum(map(measure, values))


_LONG_TEXT = 1024

_ARRAY = 3
_MAP = 4
_SET = 5
_PAIRS = 7
_NAMED = 8

_PLAIN = frozenset((bytes, int))
_NESTED = frozenset((list, dict, SetReply, Pairs, Named))

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[object])


def encode_replies(replies: Sequence[Reply]) -> bytes:
    """Encode `replies` in msgpack."""
    if _NESTED.isdisjoint(map(type, replies)):
        return _encoder.encode(replies)
    return _encoder.encode([_tagged(reply) if type(reply) in _NESTED else reply for reply in replies])


def encode_one_reply(reply: Reply) -> bytes:
    """Like `encode_replies` for a single reply, in half the time."""
    return _encoder.encode((_tagged(reply) if type(reply) in _NESTED else reply,))


def decode_replies(data: bytes) -> list[Reply]:
    """Decode the result of `encode_replies`.

    Raises:
        ProtocolError: `data` is malformed.
    """
    try:
        return [_untagged(item) for item in _decoder.decode(data)]
    except (msgspec.DecodeError, ValueError, TypeError, IndexError, RecursionError) as error:
        raise ProtocolError(f"encoded replies cannot be read: {error}") from error


def _tagged(reply: Reply) -> object:
    if type(reply) is list:
        return [_ARRAY, *(reply if _NESTED.isdisjoint(map(type, reply)) else map(_tagged, reply))]
    if type(reply) is dict:
        halves = [*chain.from_iterable(reply.items())]
        return [_MAP, *(halves if _NESTED.isdisjoint(map(type, halves)) else map(_tagged, halves))]
    if type(reply) is SetReply:
        return [_SET, *map(_tagged, reply.members)]
    if type(reply) is Pairs:
        return [_PAIRS, *(_tagged(half) for pair in reply.pairs for half in pair)]
    if type(reply) is Named:
        return [_NAMED, *(_tagged(half) for pair in reply.pairs for half in pair)]
    return reply


def _untagged(item: object) -> Reply:
    if item is None or isinstance(item, (bool, int, float, bytes)):
        return item
    if not isinstance(item, list):
        raise TypeError(f"a reply cannot be {type(item).__name__}")
    if item and item[0] == _ARRAY:
        return [each if type(each) in _PLAIN else _untagged(each) for each in item[1:]]
    match item:
        case [1, str(text)]:
            return Simple(text)
        case [2, str(code), str(message)]:
            return Failure(code, message)
        case [4, *halves] if len(halves) % 2 == 0:
            plain = [_untagged(half) for half in halves]
            return dict(zip(plain[::2], plain[1::2], strict=True))
        case [5, *items]:
            return SetReply([_untagged(each) for each in items])
        case [6]:
            return NO_ARRAY
        case [7, *halves] if len(halves) % 2 == 0:
            plain = [_untagged(half) for half in halves]
            return Pairs(list(zip(plain[::2], plain[1::2], strict=True)))
        case [8, *halves] if len(halves) % 2 == 0:
            plain = [_untagged(half) for half in halves]
            return Named(list(zip(plain[::2], plain[1::2], strict=True)))
        case _:
            raise ValueError("an array in a reply has no valid type tag")
