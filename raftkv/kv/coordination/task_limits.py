"""Limits on how many tasks with one key run at a time.

A limited task needs a *slot* of its key to be in its lane or to run. Without one it is still queued, but *waits* in a
lane of the key, where no worker looks. So a claim never passes over tasks that may not start. A key belongs to a *scope*,
which is the name of a queue, so applications that share a cluster cannot use up each other's slots. Tasks of any queue
may count in that scope.

Each namespace has its own slots. A task of the shared namespace may belong to any database, so it counts in all of them.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import task_lanes, task_namespaces
from raftkv.kv.coordination.rows import u64
from raftkv.kv.coordination.task_namespaces import SHARED, Namespace
from raftkv.kv.keyspace import Changes, Keyspace

MAX_LIMIT: Final = 1_000
"""It also bounds how many waiting tasks one change admits. A machine rule."""


class Limit(Struct, array_like=True, gc=False):
    """The task gets a slot only while fewer than `most` are taken."""

    scope: bytes
    key: bytes
    most: int
    waits: bool = False


def lane_of(limit: Limit) -> bytes:
    """The lane of the tasks that wait for a slot. No queue has an empty name, so this is no lane of a queue."""
    return b"\0l" + task_lanes.lane_of(limit.scope, limit.key)


def _row(namespace: Namespace, limit: Limit) -> bytes:
    return namespace.slots + task_lanes.lane_of(limit.scope, limit.key)


def _taken(keys: Keyspace, namespace: Namespace, limit: Limit) -> int:
    return int.from_bytes(keys.row(_row(namespace, limit)) or b"")


def has_slot(keys: Keyspace, namespace: Namespace, limit: Limit) -> bool:
    """Whether a task of `namespace` with this limit may take a slot."""
    rivals = task_namespaces.existing(keys)[1:] if namespace is SHARED else (namespace,)
    return _taken(keys, SHARED, limit) + max((_taken(keys, each, limit) for each in rivals), default=0) < limit.most


def take(changes: Changes, namespace: Namespace, limit: Limit, difference: int) -> None:
    """Change the number of slots in use. A key with none has no row."""
    count = _taken(changes, namespace, limit) + difference
    changes.put_row(_row(namespace, limit), u64(count) if count else None)


def first_waiting(keys: Keyspace, namespace: Namespace, limit: Limit) -> bytes | None:
    """The id of the task that is next in line for a slot."""
    levels = task_lanes.levels(keys, namespace, lane_of(limit))
    return max(levels, key=lambda level: level.rank).first if levels else None
