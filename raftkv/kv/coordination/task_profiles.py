"""Profiles, which make the cost of a claim independent of how many queues and task names a worker serves.

A *profile* is a set of queues and a set of task names. Workers with the same sets share one, and it lasts while one of
their leases does. It has a lane of its own, which holds the first task of each level of each lane that it covers. So a
claim reads one lane, and a blocked worker waits for one signal. In return, a change of a first task updates every
profile that covers it, which is why a queue has few of them.

All numbers here are machine rules.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

from msgspec import Struct, msgpack

from raftkv.kv.coordination import leases, rows, task_lanes
from raftkv.kv.coordination.rows import Table, prefix_end, u64
from raftkv.kv.keyspace import ROW_STEPS, Changes, Keyspace
from raftkv.kv.replies import fail

ID_BYTES: Final = 32
MAX_PER_QUEUE: Final = 8
ATTACHMENT: Final = b"p"


class Profile(Struct, array_like=True):
    """`leases` counts the leases that serve it. Its task names are rows of their own."""

    leases: int
    queues: list[bytes]


TABLE: Final = Table(rows.TASK_PROFILES, Profile)
_BY_QUEUE: Final = Table(rows.TASK_QUEUE_PROFILES, list[bytes])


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
    return profile_id


def _create(changes: Changes, profile_id: bytes, queues: list[bytes], names: list[bytes]) -> Profile:
    changes.budget.step(ROW_STEPS * (len(queues) + len(names)))
    for name in names:
        changes.put_ordered(rows.TASK_PROFILE_NAMES + profile_id + name, b"")
    known = set(names)
    for queue in queues:
        others = _BY_QUEUE.get(changes, queue) or []
        if len(others) >= MAX_PER_QUEUE:
            fail(f"a queue is already in {MAX_PER_QUEUE} profiles, which is the limit; use RAFTKV.TASK.CLAIM")
        _BY_QUEUE.put(changes, queue, [*others, profile_id])
        for name, levels in task_lanes.in_queue(changes, queue):
            for level in levels if name in known else ():
                changes.budget.step(ROW_STEPS)
                task_lanes.push(changes, lane_of(profile_id), level.rank, level.head, level.first)
    return Profile(0, queues)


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
        task_lanes.clear(changes, lane_of(profile_id))


def _covering(keys: Keyspace, queue: bytes, name: bytes) -> list[bytes]:
    """The lanes of the profiles that have both `queue` and `name`."""
    found = _BY_QUEUE.get(keys, queue) or ()
    return [lane_of(each) for each in found if keys.row(rows.TASK_PROFILE_NAMES + each + name) is not None]


def is_served(keys: Keyspace, queue: bytes, name: bytes) -> bool:
    """Whether a profile has both `queue` and `name`."""
    return bool(_covering(keys, queue, name))


def push(changes: Changes, queue: bytes, name: bytes, rank: int, position: int, task_id: bytes) -> None:
    """Append a task to its lane, and keep the profiles up to date."""
    if task_lanes.push(changes, task_lanes.lane_of(queue, name), rank, position, task_id):
        for lane in _covering(changes, queue, name):
            task_lanes.push(changes, lane, rank, position, task_id)


def remove(changes: Changes, queue: bytes, name: bytes, rank: int, position: int) -> None:
    """Take out a task that `push` added."""
    if level := task_lanes.remove(changes, task_lanes.lane_of(queue, name), rank, position):
        for lane in _covering(changes, queue, name):
            task_lanes.remove(changes, lane, rank, position)
            if level.count:
                task_lanes.push(changes, lane, rank, level.head, level.first)
