"""The order in which queued tasks are claimed.

A *lane* holds the queued tasks of one queue that have one name, so a worker never meets a task that it cannot run. A
lane has one *level* per rank, which is first in, first out. The lane's record points at the first row of each level, so
finding the next task visits neither the backlog nor the tombstones of the tasks that were taken.

Profiles and limits keep their tasks in lanes too.
"""

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination.rows import Table, prefix_end, signal, u64
from raftkv.kv.coordination.task_namespaces import Namespace, rows_of
from raftkv.kv.state.keyspace import Changes, Keyspace


class Level(Struct, array_like=True):
    """The `count` tasks of one `rank`. The first has the position `head` and the id `first`."""

    rank: int
    count: int
    head: int
    first: bytes


_LANES: Final = Table(b"", list[Level])


def lane_of(queue: bytes, name: bytes) -> bytes:
    """The name of a lane, which is no prefix of another."""
    return b"%c%b%c%b" % (len(queue), queue, len(name), name)


def lane_signal(lane: bytes) -> bytes:
    """Raised when the lane gains a task, in any namespace."""
    return signal(b"lane", lane)


def levels(keys: Keyspace, namespace: Namespace, lane: bytes) -> list[Level]:
    """The levels of the lane that hold tasks."""
    return _LANES.get(keys, namespace.lanes + lane) or []


def in_queue(keys: Keyspace, namespace: Namespace, queue: bytes) -> Iterator[tuple[bytes, list[Level]]]:
    """The task name and the levels of each lane of `queue` that holds tasks."""
    for name, value in rows_of(keys, b"%b%c%b" % (namespace.lanes, len(queue), queue)):
        yield name[1:], _LANES.decode(value)


def _prefix(namespace: Namespace, lane: bytes, rank: int) -> bytes:
    return namespace.order + lane + rank.to_bytes(2, signed=True)


def push(changes: Changes, namespace: Namespace, lane: bytes, rank: int, position: int, task_id: bytes) -> bool:
    """Add a task, and return whether it is the first of its level."""
    found = levels(changes, namespace, lane)
    for level in found:
        if level.rank == rank:
            level.count += 1
            if position < level.head:
                level.head, level.first = position, task_id
            break
    else:
        found.append(level := Level(rank, 1, position, task_id))
    _LANES.put(changes, namespace.lanes + lane, found)
    changes.put_ordered(_prefix(namespace, lane, rank) + u64(position), task_id)
    changes.pushed[lane_signal(lane)] = None
    return level.head == position


def remove(changes: Changes, namespace: Namespace, lane: bytes, rank: int, position: int) -> Level | None:
    """Take out a task that `push` added. If it was the first of its level, return what is left of that."""
    found, prefix = levels(changes, namespace, lane), _prefix(namespace, lane, rank)
    level = next(each for each in found if each.rank == rank)
    changes.put_ordered(prefix + u64(position), None)
    level.count -= 1
    was_first = position == level.head
    if not level.count:
        found.remove(level)
    elif was_first:
        row, level.first = next(changes.ordered_rows(prefix + u64(position + 1), prefix_end(prefix)))
        level.head = int.from_bytes(row[len(prefix) :])
    _LANES.put(changes, namespace.lanes + lane, found or None)
    return level if was_first else None


def clear(changes: Changes, namespace: Namespace, lane: bytes) -> None:
    """Take out all tasks."""
    for level in levels(changes, namespace, lane):
        prefix = _prefix(namespace, lane, level.rank)
        for row, _ in list(changes.ordered_rows(prefix + u64(level.head), prefix_end(prefix))):
            changes.put_ordered(row, None)
    _LANES.put(changes, namespace.lanes + lane, None)
