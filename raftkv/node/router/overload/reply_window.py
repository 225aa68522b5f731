"""Backpressure for writes that reply with stored values: pops, GETDEL, EXEC and the like.

A read can be postponed until its client has drained its output. A pop cannot: once it is applied, its reply is the only
copy of the element and must be kept until the client reads it. So the node limits how many such writes of one
connection are in flight. The size of a reply is known only afterwards, so the limit starts small and follows the
largest reply of the last window, like TCP's slow start.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.command import Trait
from raftkv.kv.commands.table import names_with
from raftkv.kv.replies import Reply, reply_bytes
from raftkv.node.router.overload.limits import INITIAL_WRITES, MAX_WRITES, WINDOW_GROWTH

_RETURN_VALUES: Final = names_with(Trait.RETURNS_VALUES) - names_with(Trait.POINT_READ)
_SESSION_PREFIX: Final = 4
"""The arguments of RAFTKV.ONCE, with its name, that precede the wrapped command."""


def returns_values(request: Sequence[bytes]) -> bool:
    """Return whether `request` is a write whose reply may carry stored values."""
    name, start = request[0].lower(), 0
    if name == b"raftkv.once" and len(request) > _SESSION_PREFIX:
        name, start = request[_SESSION_PREFIX].lower(), _SESSION_PREFIX
    if name == b"set":
        return len(request) > start + 3 and b"get" in map(bytes.lower, request[start + 3 :])
    return name in _RETURN_VALUES


class ReplyWindow:
    """The value-returning writes that one connection has in flight.

    Args:
        max_bytes: the size that the replies of one window should stay below.
    """

    __slots__ = ("_largest_bytes", "_limit", "_max_bytes", "full", "in_flight", "used")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._limit = INITIAL_WRITES
        self._largest_bytes = 1
        self.in_flight = 0
        self.full = False
        """Whether no more writes may be issued until those in flight are all answered."""
        self.used = False
        """Whether the reply to such a write may still be in the node."""

    def add(self) -> None:
        """Count one more write as in flight."""
        self.in_flight += 1
        self.full = self.in_flight >= self._limit
        self.used = True

    def answered(self, replies: list[Reply], *, last: bool) -> None:
        """Measure `replies`. With `last`, the connection has no write in flight any more, and a new window begins."""
        self._largest_bytes = max(self._largest_bytes, *map(reply_bytes, replies))
        if last:
            self._limit = max(min(self._max_bytes // self._largest_bytes, self._limit * WINDOW_GROWTH, MAX_WRITES), 1)
            self._largest_bytes = 1
            self.in_flight = 0
            self.full = False
