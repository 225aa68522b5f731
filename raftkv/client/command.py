"""`Command`, and the descriptor that defines each command method once for all clients, pipelines and transactions.

A command method only builds the command and names its reply type. It does not send anything::

    @method
    def get(self, key: Key) -> Command[bytes | None, str | None]: ...

The two type parameters are the result without and with `decode_responses`. On a subclass of `Blocking` the method
returns that result, on a subclass of `Awaited` a coroutine, and on a `Queue` the queue itself. Type checkers see the
right signature in each case. To add a command group, write a class of such methods and add it to the bases of
`Commands`.
"""

import enum
import functools
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from types import MethodType
from typing import Any, Concatenate, Final, TypeVar, cast, overload

from raftkv.client.replies import Answer
from raftkv.errors import InvalidArguments, InvalidRequest

Value = bytes | bytearray | memoryview | str | int | float
"""A command argument. Numbers are sent in decimal and strings in UTF-8."""
Key = bytes | bytearray | memoryview | str

LONGEST_WAIT_S: Final = 86_400.0
SHORTEST_WAIT_S: Final = 0.001
"""Nodes round a shorter wait down to 0, which means forever."""

Text = TypeVar("Text", bytes, str)
AsBytes = TypeVar("AsBytes")
AsText = TypeVar("AsText")


class Kind(enum.Enum):
    """The effect of a command, which determines whether it may be retried when no reply arrives."""

    READ = "read"
    """Reads keys. Always safe to retry."""
    WRITE = "write"
    """Changes keys. Retried in a session, so that it is applied at most once."""
    BLOCKING = "blocking"
    """A write that may block, so nothing is pipelined after it. Inside a transaction it does not block."""
    NODE = "node"
    """Queries the node itself. Safe to retry, and runs outside any transaction."""
    OTHER = "other"
    """Affects the node or the connection. Never retried unless the node refused it."""
    UNKNOWN = "unknown"
    """Not known yet. The client asks a node once per command name."""

    @property
    def harmless(self) -> bool:
        """Whether the command has no side effect."""
        return self in (Kind.READ, Kind.NODE)

    @property
    def changes_keys(self) -> bool:
        """Whether the command writes keys, and therefore needs a sequence number in a session."""
        return self in (Kind.WRITE, Kind.BLOCKING)

    @property
    def of_keys(self) -> bool:
        """Whether the command reads or writes keys, and can therefore be part of a transaction."""
        return self is Kind.READ or self.changes_keys


@dataclass(frozen=True, slots=True)
class Command[AsBytes, AsText]:
    """A command ready to be sent.

    Attributes:
        args: The command name and its arguments.
        kind: Its effect, which determines how it is retried.
        shape: Converts the reply to the result.
        waits_s: The seconds for which it may block, or 0.
        wait_at: The position in `args` of the blocking timeout.
        wait_in_ms: Whether that argument is in milliseconds instead of seconds.
    """

    args: tuple[bytes, ...]
    kind: Kind
    shape: Callable[[Answer], AsBytes]
    waits_s: float = 0.0
    wait_at: int = 0
    wait_in_ms: bool = False

    @property
    def name(self) -> str:
        """The command name in upper case."""
        return self.args[0].decode("utf-8", "replace").upper()

    def args_within(self, seconds: float) -> tuple[bytes, ...]:
        """Return the arguments with the blocking timeout reduced to at most `seconds`."""
        if not self.waits_s or seconds >= self.waits_s:
            return self.args
        left_s = max(seconds, SHORTEST_WAIT_S)
        return (
            *self.args[: self.wait_at],
            _format_ms(left_s) if self.wait_in_ms else b"%.3f" % left_s,
            *self.args[self.wait_at + 1 :],
        )


class Divisible(Command[AsBytes, AsText]):
    """A command whose arguments are all keys. A sharded cluster gets one part of it for each slot."""

    __slots__ = ()


class FailsWhenFull(Command[AsBytes, AsText]):
    """A write that is not retried if a node refuses it for lack of space. It must be the only command of its call."""

    __slots__ = ()


AnyCommand = Command[Any, Any]


def encode(value: Value) -> bytes:
    """Encode a command argument.

    Raises:
        InvalidRequest: The type is unsupported, or a string is not valid Unicode. A bool is rejected because it would
            not be read back as one.
    """
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"an argument cannot be encoded as UTF-8: {error.reason}; pass it as bytes") from error
    if isinstance(value, bool) or not isinstance(value, int | float | bytearray | memoryview):
        raise InvalidRequest(f"an argument is {type(value).__name__}; it must be bytes, str, int or float")
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    return (float if isinstance(value, float) else int).__repr__(value).encode()  # bypass the repr of IntEnum


def read[AsBytes, AsText](shape: Callable[[Answer], AsBytes], *args: Value) -> Command[AsBytes, AsText]:
    """Build a command that reads keys."""
    return Command(tuple(map(encode, args)), Kind.READ, shape)


def about_node[AsBytes, AsText](shape: Callable[[Answer], AsBytes], *args: Value) -> Command[AsBytes, AsText]:
    """Build a side-effect-free command that queries the node itself."""
    return Command(tuple(map(encode, args)), Kind.NODE, shape)


def write[AsBytes, AsText](shape: Callable[[Answer], AsBytes], *args: Value) -> Command[AsBytes, AsText]:
    """Build a command that writes keys."""
    return Command(tuple(map(encode, args)), Kind.WRITE, shape)


def of_each_key[AsBytes, AsText](
    kind: Kind, shape: Callable[[Answer], AsBytes], name: str, keys: Sequence[Value]
) -> Command[AsBytes, AsText]:
    """Build a command that does the same to each of `keys`, which may be in any slots."""
    args = (name.encode(), *map(encode, keys))
    return Divisible(args, kind, shape) if len(keys) > 1 else Command(args, kind, shape)


def in_milliseconds(ttl: int | timedelta) -> int:
    """Return `ttl` in milliseconds. A `timedelta` is rounded up, because a time of zero would delete the key."""
    return -(-ttl // timedelta(milliseconds=1)) if isinstance(ttl, timedelta) else ttl


def _format_ms(seconds: float) -> bytes:
    return b"%d" % max(int(seconds * 1000), 1)


def waiting_read[AsBytes, AsText](
    shape: Callable[[Answer], AsBytes], waits_s: float, name: Value, option: Value, *args: Value
) -> Command[AsBytes, AsText]:
    """Build a read that blocks for up to `waits_s` seconds, sent in milliseconds after `option`.

    Raises:
        InvalidRequest: `waits_s` is not between 1 ms and one day.
    """
    _check_wait(waits_s)
    return Command(
        (encode(name), encode(option), _format_ms(waits_s), *map(encode, args)), Kind.READ, shape, waits_s, 2, True
    )


def waiting_write[AsBytes, AsText](
    shape: Callable[[Answer], AsBytes], waits_s: float, name: Value, option: Value, *args: Value
) -> Command[AsBytes, AsText]:
    """Like `waiting_read`, but for a write."""
    return replace(waiting_read(shape, waits_s, name, option, *args), kind=Kind.BLOCKING)


def _check_wait(waits_s: float) -> None:
    try:
        in_range = SHORTEST_WAIT_S <= waits_s <= LONGEST_WAIT_S
    except TypeError:
        raise InvalidArguments(f"timeout has type {type(waits_s).__name__}; it must be a number of seconds") from None
    if not in_range:
        raise InvalidRequest(f"timeout is {waits_s}; it must be from {SHORTEST_WAIT_S} to {LONGEST_WAIT_S:g} seconds")


def blocking[AsBytes, AsText](
    shape: Callable[[Answer], AsBytes], waits_s: float, *args: Value
) -> Command[AsBytes, AsText]:
    """Build a write that blocks for up to `waits_s` seconds, sent as its last argument.

    Raises:
        InvalidRequest: `waits_s` is not between 1 ms and one day. Every call has a deadline, so 0 is not allowed.
    """
    _check_wait(waits_s)
    return Command(tuple(map(encode, (*args, waits_s))), Kind.BLOCKING, shape, waits_s, len(args))


def listed[Item](keys: Key | Iterable[Item]) -> list[Key | Item]:
    """Return one key or an iterable of keys as a list, without splitting a string into characters."""
    return [keys] if isinstance(keys, Key) else list(keys)


def all_listed(keys: Iterable[Key | Iterable[Key]]) -> list[Key]:
    """Flatten a mix of keys and iterables of keys."""
    return [name for one in keys for name in listed(one)]


def scan_options(match: Key | None, count: int | None, type: str | None = None) -> list[Value]:
    """Return the MATCH, COUNT and TYPE arguments of a SCAN-family command."""
    options: list[Value] = []
    for name, value in (("MATCH", match), ("COUNT", count), ("TYPE", type)):
        if value is not None:
            options += [name, value]
    return options


class Blocking[Text: (bytes, str)]:
    """Base for objects whose command methods block and return the result."""

    def run(self, command: AnyCommand) -> Any:
        """Send `command` and return its result."""
        raise NotImplementedError


class Awaited[Text: (bytes, str)]:
    """Base for objects whose command methods return a coroutine."""

    async def run(self, command: AnyCommand) -> Any:
        """Send `command` and return its result."""
        raise NotImplementedError


class Queue:
    """Base for objects whose command methods queue the command and return the object itself."""

    def run(self, command: AnyCommand) -> Any:
        """Queue `command`."""
        raise NotImplementedError


_Queue = TypeVar("_Queue", bound=Queue)


class Method[**P, AsBytes, AsText]:
    """Descriptor that passes the command built by a function to its owner's `run`."""

    def __init__(self, build: Callable[Concatenate[Any, P], Command[AsBytes, AsText]]) -> None:
        @functools.wraps(build)
        def call(self: Any, *args: P.args, **kwargs: P.kwargs) -> Any:
            return self.run(build(self, *args, **kwargs))

        self._call = call
        self.__doc__ = build.__doc__

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...

    @overload
    def __get__(self, instance: Blocking[bytes], owner: type) -> Callable[P, AsBytes]: ...

    @overload
    def __get__(self, instance: Blocking[str], owner: type) -> Callable[P, AsText]: ...

    @overload
    def __get__(self, instance: Awaited[bytes], owner: type) -> Callable[P, Coroutine[Any, Any, AsBytes]]: ...

    @overload
    def __get__(self, instance: Awaited[str], owner: type) -> Callable[P, Coroutine[Any, Any, AsText]]: ...

    @overload
    def __get__(self, instance: _Queue, owner: type) -> Callable[P, _Queue]: ...

    def __get__(self, instance: object, owner: type) -> Callable[..., Any]:
        return self._call if instance is None else cast("Callable[..., Any]", MethodType(self._call, instance))


def method[**P, AsBytes, AsText](
    build: Callable[Concatenate[Any, P], Command[AsBytes, AsText]],
) -> Method[P, AsBytes, AsText]:
    """Turn a function that builds a `Command` into a command method."""
    return Method(build)
