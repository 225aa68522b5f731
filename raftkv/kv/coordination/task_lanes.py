"""The order in which queued tasks are claimed.

A *lane* holds the queued tasks of one queue that have one name, so a worker never meets a task that it cannot run. A
lane has one *level* per rank, which is first in, first out. The lane's record points at the first row of each level, so
finding the next task visits neither the backlog nor the tombstones of the tasks that were taken.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from raftkv.kv.coordination.rows import TASK_LANES, TASK_ORDER, Table, prefix_end, signal, u64
from raftkv.kv.keyspace import Changes, Keyspace


class Level(Struct, array_like=True):
    """The `count` tasks of one `rank`. The first has the position `head` and the id `first`."""

    rank: int
    count: int
    head: int
    first: bytes


_LANES: Final = Table(TASK_LANES, list[Level])


def lane_of(queue: bytes, name: bytes) -> bytes:
    """The name of a lane, which is no prefix of another."""
    return b"%c%b%c%b" % (len(queue), queue, len(name), name)


def lane_signal(lane: bytes) -> bytes:
    """Raised when the lane gains a task."""
    return signal(b"lane", lane)


def levels(keys: Keyspace, lane: bytes) -> list[Level]:
    """The levels of the lane that hold tasks."""
    return _LANES.get(keys, lane) or []


def _prefix(lane: bytes, rank: int) -> bytes:
    return TASK_ORDER + lane + rank.to_bytes(2, signed=True)


def push(changes: Changes, lane: bytes, rank: int, position: int, task_id: bytes) -> None:
    """Append a task. `position` is higher than all earlier ones."""
    found = levels(changes, lane)
    for level in found:
        if level.rank == rank:
            level.count += 1
            break
    else:
        found.append(Level(rank, 1, position, task_id))
    _LANES.put(changes, lane, found)
    changes.put_ordered(_prefix(lane, rank) + u64(position), task_id)
    changes.pushed[lane_signal(lane)] = None


def remove(changes: Changes, lane: bytes, rank: int, position: int) -> None:
    """Take out a task that `push` added."""
    found, prefix = levels(changes, lane), _prefix(lane, rank)
    level = next(each for each in found if each.rank == rank)
    changes.put_ordered(prefix + u64(position), None)
    level.count -= 1
    if not level.count:
        found.remove(level)
    elif position == level.head:
        row, level.first = next(changes.ordered_rows(prefix + u64(position + 1), prefix_end(prefix)))
        level.head = int.from_bytes(row[len(prefix) :])
    _LANES.put(changes, lane, found or None)
