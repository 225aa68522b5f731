"""The position and term of a replicated call. A method may read them, so they must be equal on all replicas.

Raft indexes are unsuitable: one log entry holds many calls, and a restarted program replays calls long after they were
logged.

- A position is the log time of the call in microseconds, or the previous position plus 1 if that is greater. Positions
  increase but are not consecutive. Unlike a call count, they can be computed after a snapshot from release 0.1.0, which
  stores no position.
- A term is the term of the caller's node when the call was made, or 0 for calls made by release 0.1.0.

A record's term and a snapshot's position are appended to the pickle. Unpickling ignores trailing data, so release 0.1.0
still reads both.
"""

from typing import Final

from msgspec import Struct

_NUMBER_BYTES: Final = 8
_MARK: Final = b"#"
"""Marks an appended number. A bare pickle always ends with "."."""


class CallPosition(Struct, frozen=True):
    """A call's position in the order of all calls, and the term in which it was made."""

    index: int
    term: int


def next_index(previous: int, time_ms: int) -> int:
    """Return the position of the call that follows `previous` and was logged at `time_ms`."""
    return max(previous + 1, time_ms * 1000)


def with_number(pickled: bytes, number: int) -> bytes:
    """Return `pickled` with `number` appended."""
    return pickled + number.to_bytes(_NUMBER_BYTES) + _MARK


def appended_number(data: bytes) -> int:
    """Return the number that `with_number` appended to `data`, or 0 if there is none."""
    return int.from_bytes(data[-_NUMBER_BYTES - 1 : -1]) if data.endswith(_MARK) else 0
