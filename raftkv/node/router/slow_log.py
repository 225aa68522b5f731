"""`SlowLog`: the latest requests that took long, for SLOWLOG.

On an overloaded node every request is slow, so recording one is a single append. Secrets are redacted and the reply is
built only when the log is read (frontend/commands/slowlog.py).
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

MAX_ARGUMENTS: Final = 32
MAX_ARGUMENT_BYTES: Final = 128
"""An entry shows at most this many arguments and this much of each, as in Redis."""
DEFAULT_THRESHOLD_US: Final = 10_000
DEFAULT_LENGTH: Final = 128

_NEVER_MS: Final = 1 << 62

SlowRequest = tuple[Sequence[bytes], int, int, str, bytes]
"""The request, the monotonic time of its reply and its duration in milliseconds, and the client's address and name."""


class SlowLog:
    """The slow requests of one node. `CommandStatistics` appends to `entries` and counts them in `recorded`."""

    def __init__(self) -> None:
        self.entries: deque[SlowRequest] = deque()
        self.recorded = 0
        """The number of requests ever recorded, which is the id of the next."""
        self.configure(DEFAULT_THRESHOLD_US, DEFAULT_LENGTH)

    def configure(self, threshold_us: int, length: int) -> None:
        """Keep the latest `length` requests that take at least `threshold_us`. A negative threshold records none."""
        self.threshold_ms = _NEVER_MS if threshold_us < 0 else -(-threshold_us // 1000)
        self.length = length
        self.entries = deque(self.entries, maxlen=length)


class _Abbreviated(tuple[bytes, ...]):
    """A request that must not be abbreviated again, or it would misstate what was left out."""

    __slots__ = ()


def abbreviated(request: Sequence[bytes]) -> Sequence[bytes]:
    """Return `request` without what exceeds the limits of an entry."""
    if type(request) is _Abbreviated:
        return request
    shown = [
        argument
        if len(argument) <= MAX_ARGUMENT_BYTES
        else b"%b... (%d more bytes)" % (argument[:MAX_ARGUMENT_BYTES], len(argument) - MAX_ARGUMENT_BYTES)
        for argument in request[:MAX_ARGUMENTS]
    ]
    if len(shown) < len(request):
        shown[-1] = b"... (%d more arguments)" % (len(request) - len(shown) + 1)
    return _Abbreviated(shown)
