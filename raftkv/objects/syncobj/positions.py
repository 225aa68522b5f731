"""The position and the term of a replicated call, which its method may read and which must therefore be equal on all replicas.

A node's Raft indexes cannot serve: one log entry holds many calls, and a restarted program replays calls long after they were logged.

- A position is the log's clock at the call, in microseconds, or one more than the previous position if that is greater. Positions increase
  but are not consecutive. Unlike a count of calls, they can be computed after a checkpoint of release 0.1.0, which stores no position.
- A term is the one that the caller's node was in when the call was made, and 0 for calls that release 0.1.0 made.

The term of a record and the position of a checkpoint are appended to its pickle. Unpickling ignores what follows a pickle, so release 0.1.0
still reads both.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

_NUMBER_BYTES: Final = 8
_MARK: Final = b"#"
"""Follows an appended number. A pickle ends with a full stop."""


class CallPosition(Struct, frozen=True):
    """Where a call stands in the order of all calls, and the term in which it was made."""

    index: int
    term: int


def next_index(previous: int, time_ms: int) -> int:
    """The position of the call that follows `previous` at `time_ms` of the log's clock."""
    return max(previous + 1, time_ms * 1000)


def with_number(pickled: bytes, number: int) -> bytes:
    """`pickled`, followed by `number`."""
    return pickled + number.to_bytes(_NUMBER_BYTES) + _MARK


def appended_number(data: bytes) -> int:
    """The number that `with_number` appended to `data`; 0 if there is none."""
    return int.from_bytes(data[-_NUMBER_BYTES - 1 : -1]) if data.endswith(_MARK) else 0
