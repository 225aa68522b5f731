"""Profiles, which make the cost of a claim independent of how many queues and task names a worker serves.

A *profile* is a set of queues and a set of task names. Workers with the same sets share one, and it lasts while one of
their leases does. It has a lane of its own, which holds the first task of each level of each lane that it covers. So a
claim reads one lane, and a blocked worker waits for one signal. In return, a change of a first task updates every
profile that covers it, which is why a queue has few of them.

Workers of all databases share a profile, which has a lane in each namespace. So a profile that was registered before
the databases were separated serves its workers' databases without being registered again.

All numbers here are machine rules.
"""

import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec import Struct, msgpack

from raftkv.kv.coordination import leases, rows, task_lanes, task_namespaces
from raftkv.kv.coordination.rows import Table, prefix_end, u64
from raftkv.kv.coordination.task_namespaces import SHARED, Namespace
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

ID_BYTES: Final = 32
MAX_PER_QUEUE: Final = 8
ATTACHMENT: Final = b"p"
DATABASE_ATTACHMENT: Final = b"d"


class Profile(Struct, array_like=True):
    """`leases` counts the leases that serve it. Its task names are rows of their own."""

    leases: int
    queues: list[bytes]


TABLE: Final = Table(rows.TASK_PROFILES, Profile)
_BY_QUEUE: Final = Table(rows.TASK_QUEUE_PROFILES, list[bytes])
_DATABASES: Final = Table(rows.TASK_PROFILE_DATABASES, dict[int, int])
"""By profile, the number of its leases in each database. Those from before machine version 9 are in none."""


def lane_of(profile_id: bytes) -> bytes:
    """The profile's lane. No queue has an empty name, so this is no lane of a queue."""
    return b"\0p" + profile_id


def serve(changes: Changes, lease_id: int, queues: Sequence[bytes], names: Sequence[bytes]) -> bytes:
    """Have the lease serve the profile of `queues` and `names`, and return its id. Repeating this changes nothing."""
    leases.require(changes, lease_id)
    queues, names = sorted(set(queues)), sorted(set(names))
    profile_id = hashlib.sha256(msgpack.encode((queues, names))).hexdigest()[:ID_BYTES].encode()
    prefix = rows.ATTACHMENTS + u64(lease_id) + ATTACHMENT
    for row, _ in changes.ordered_rows(prefix, prefix_end(prefix)):
        return profile_id if row == prefix + profile_id else fail(f"lease {lease_id} already serves other tasks")
    profile = TABLE.get(changes, profile_id) or _create(changes, profile_id, queues, names)
    profile.leases += 1
    TABLE.put(changes, profile_id, profile)
    leases.attach(changes, lease_id, ATTACHMENT, profile_id)
    if (database := task_namespaces.selected(changes).database) is not None:
        leases.attach(changes, lease_id, DATABASE_ATTACHMENT, bytes([database]) + profile_id)
        _count_lease(changes, profile_id, database, 1)
    return profile_id


def _count_lease(changes: Changes, profile_id: bytes, database: int, difference: int) -> None:
    counts = _DATABASES.get(changes, profile_id) or {}
    counts[database] = counts.get(database, 0) + difference
    _DATABASES.put(changes, profile_id, {each: count for each, count in sorted(counts.items()) if count} or None)


def database_ended(changes: Changes, attached: Sequence[bytes]) -> None:
    """Stop counting an ended lease among those that serve its database."""
    for each in attached:
        _count_lease(changes, each[1:], each[0], -1)


def _create(changes: Changes, profile_id: bytes, queues: list[bytes], names: list[bytes]) -> Profile:
    changes.budget.step(ROW_STEPS * (len(queues) + len(names)))
    for name in names:
        changes.put_ordered(rows.TASK_PROFILE_NAMES + profile_id + name, b"")
    known = set(names)
    in_use = [each for each in task_namespaces.existing(changes) if any(task_namespaces.rows_of(changes, each.counts))]
    for queue in queues:
        others = _BY_QUEUE.get(changes, queue) or []
        if len(others) >= MAX_PER_QUEUE:
            fail(f"a queue is already in {MAX_PER_QUEUE} profiles, which is the limit; use RAFTKV.TASK.CLAIM")
        _BY_QUEUE.put(changes, queue, [*others, profile_id])
        for namespace in in_use:
            _index_backlog(changes, namespace, profile_id, queue, known)
    return Profile(0, queues)


def _index_backlog(changes: Changes, namespace: Namespace, profile_id: bytes, queue: bytes, names: set[bytes]) -> None:
    """Put the first tasks of `queue` with `names` into the lane of a new profile."""
    firsts: list[task_lanes.Level] = []
    for name, levels in task_lanes.in_queue(changes, namespace, queue):
        changes.budget.step(ROW_STEPS)
        firsts += levels if name in names else ()
    for level in firsts:
        changes.budget.step(ROW_STEPS)
        task_lanes.push(changes, namespace, lane_of(profile_id), level.rank, level.head, level.first)


def require(keys: Keyspace, lease_id: int, profile_id: bytes) -> None:
    """Fail the command unless the lease lives and serves the profile."""
    if keys.row(rows.ATTACHMENTS + u64(lease_id) + ATTACHMENT + profile_id) is None:
        leases.require(keys, lease_id)
        fail(f"lease {lease_id} does not serve this profile; send RAFTKV.TASK.SERVE first", "NOLEASE")


def lease_ended(changes: Changes, attached: Sequence[bytes]) -> None:
    """Remove the lease's profile, unless another lease serves it."""
    for profile_id in attached:
        profile = TABLE.get(changes, profile_id) or Profile(1, [])
        profile.leases -= 1
        TABLE.put(changes, profile_id, profile if profile.leases else None)
        if profile.leases:
            continue
        for queue in profile.queues:
            others = [each for each in _BY_QUEUE.get(changes, queue) or () if each != profile_id]
            _BY_QUEUE.put(changes, queue, others or None)
        prefix = rows.TASK_PROFILE_NAMES + profile_id
        for row, _ in list(changes.ordered_rows(prefix, prefix_end(prefix))):
            changes.put_row(row, None)
        for namespace in task_namespaces.existing(changes):
            task_lanes.clear(changes, namespace, lane_of(profile_id))
        changes.pushed[task_lanes.lane_signal(lane_of(profile_id))] = None  # no task will wake its blocked workers


def _covering(keys: Keyspace, queue: bytes, name: bytes) -> list[bytes]:
    """The profiles that have both `queue` and `name`."""
    found = _BY_QUEUE.get(keys, queue) or ()
    return [each for each in found if keys.row(rows.TASK_PROFILE_NAMES + each + name) is not None]


def is_served(keys: Keyspace, namespace: Namespace, queue: bytes, name: bytes) -> bool:
    """Whether a lease that may take tasks of `namespace` has a profile with both `queue` and `name`."""
    for profile_id in _covering(keys, queue, name):
        if namespace is SHARED or namespace.database in (counts := _DATABASES.get(keys, profile_id) or {}):
            return True
        if (profile := TABLE.get(keys, profile_id)) and profile.leases > sum(counts.values()):
            return True
    return False


def push(
    changes: Changes, namespace: Namespace, queue: bytes, name: bytes, rank: int, position: int, task_id: bytes
) -> None:
    """Append a task to its lane, and keep the profiles up to date."""
    if task_lanes.push(changes, namespace, task_lanes.lane_of(queue, name), rank, position, task_id):
        for lane in map(lane_of, _covering(changes, queue, name)):
            task_lanes.push(changes, namespace, lane, rank, position, task_id)


def remove(changes: Changes, namespace: Namespace, queue: bytes, name: bytes, rank: int, position: int) -> None:
    """Take out a task that `push` added."""
    if level := task_lanes.remove(changes, namespace, task_lanes.lane_of(queue, name), rank, position):
        for lane in map(lane_of, _covering(changes, queue, name)):
            task_lanes.remove(changes, namespace, lane, rank, position)
            if level.count:
                task_lanes.push(changes, namespace, lane, rank, level.head, level.first)
