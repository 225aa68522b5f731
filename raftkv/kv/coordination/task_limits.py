"""Limits on how many tasks with one key run at a time, or start in a period.

A limited task needs a *slot* of its key to be in its lane or to run. Without one it is still queued, but *waits* in a
lane of the key, where no worker looks. So a claim never passes over tasks that may not start. A key belongs to a *scope*,
which is the name of a queue, so applications that share a cluster cannot use up each other's slots. Tasks of any queue
may count in that scope.

From machine version 9, a task that is only queued gives up its slot to one of a higher rank. A task with a period
leaves its slot taken for that long after each claim, whenever the attempt ends, unless it was never started.

From machine version 10, each worker *requests* a limit for a task name, for as long as its lease lasts. Every declaration
of that name, also one without a limit, sets the *declared* limit to the lowest limit and the longest period that are
requested then. An *adjustable* task takes the declared limit, if there is one, in place of its own whenever it asks for a
slot. Its *starts* are recorded, so that a new period applies to their slots too.

Each namespace has its own slots. A task of the shared namespace may belong to any database, so it counts in all of them.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import leases, task_lanes, task_namespaces, timers
from raftkv.kv.coordination.rows import Table, prefix_end, u64
from raftkv.kv.coordination.task_namespaces import SHARED, Namespace, rows_of, with_code
from raftkv.kv.coordination.timers import Clock
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

MAX_LIMIT: Final = 1_000
"""It also bounds how many waiting tasks one change admits. A machine rule."""

TIMER: Final = b"s"
"""It frees a slot. Its name is the namespace, the attempt's fence, the scope after its length, and the key."""

ATTACHMENT: Final = b"s"
"""A request. Its name is its row, which ends with the limit, the period and the lease."""

_LAST_POSITION: Final = 1 << 63


class Limit(Struct, array_like=True, gc=False):
    """The task gets a slot only while fewer than `most` are taken."""

    scope: bytes
    key: bytes
    most: int
    waits: bool = False


class Declared(Struct, array_like=True, gc=False):
    """The limit of a task name."""

    most: int
    per_ms: int


class _Start(Struct, array_like=True, gc=False):
    """A claim of an adjustable task, whose slot is taken until `due_ms`."""

    name: bytes
    claimed_ms: int
    due_ms: int


_DECLARED: Final = Table(b"", Declared)
_STARTS: Final = Table(b"", _Start)


def lane_of(limit: Limit) -> bytes:
    """The lane of the tasks that wait for a slot. No queue has an empty name, so this is no lane of a queue."""
    return b"\0l" + task_lanes.lane_of(limit.scope, limit.key)


def _row(namespace: Namespace, limit: Limit) -> bytes:
    return namespace.slots + task_lanes.lane_of(limit.scope, limit.key)


def _declared_row(namespace: Namespace, scope: bytes, name: bytes) -> bytes:
    return namespace.slots + b"\0d" + task_lanes.lane_of(scope, name)


def _starts_of(namespace: Namespace, limit: Limit) -> bytes:
    return namespace.slots + b"\0s" + task_lanes.lane_of(limit.scope, limit.key)


def declare(changes: Changes, namespace: Namespace, lease_id: int, scope: bytes, name: bytes, limit: Declared) -> bool:
    """Have a lease request `limit`, unless that is 0. Return whether the declared limit of the name has changed."""
    requests = namespace.slots + b"\0r" + task_lanes.lane_of(scope, name)
    own = requests + u64(limit.most) + u64(limit.per_ms) + u64(lease_id)
    if limit.most and changes.row(own) is None:
        leases.attach(changes, lease_id, ATTACHMENT, own)
        changes.put_ordered(own, b"")
    strictest, row = _strictest(changes, requests), _declared_row(namespace, scope, name)
    if strictest == _DECLARED.get(changes, row):
        return False
    _DECLARED.put(changes, row, strictest)
    return True


def _strictest(changes: Changes, requests: bytes) -> Declared | None:
    """Combine the rows under `requests`. Of the many leases that request the same, only one is read."""
    found, start = [], b""
    while (request := next(rows_of(changes, requests, start), None)) is not None:
        changes.budget.step(ROW_STEPS)
        end, _ = request
        if leases.find(changes, int.from_bytes(end[16:])) is None:  # it has expired, but is not removed yet
            start = end + b"\0"
        else:
            found.append(Declared(int.from_bytes(end[:8]), int.from_bytes(end[8:16])))
            start = prefix_end(end[:16])
    return Declared(min(each.most for each in found), max(each.per_ms for each in found)) if found else None


def lease_ended(changes: Changes, requests: Sequence[bytes]) -> None:
    """Remove the requests of a lease. The declared limits stay until the next declaration."""
    for row in requests:
        changes.put_ordered(row, None)


def declared(keys: Keyspace, namespace: Namespace, scope: bytes, name: bytes) -> Declared | None:
    """The limit that is declared for a task name."""
    return _DECLARED.get(keys, _declared_row(namespace, scope, name))


def in_use(keys: Keyspace, namespace: Namespace, scope: bytes, start: bytes) -> Iterator[tuple[bytes, Limit]]:
    """Each key of `scope` that has a taken slot, from the position `start` on, with its position."""
    for position, _ in rows_of(keys, b"%b%c%b" % (namespace.slots, len(scope), scope), start):
        yield position, Limit(scope, position[1:], 0)


def taken(keys: Keyspace, namespace: Namespace, limit: Limit) -> int:
    return int.from_bytes(keys.row(_row(namespace, limit)) or b"")


def has_slot(keys: Keyspace, namespace: Namespace, limit: Limit) -> bool:
    """Whether a task of `namespace` with this limit may take a slot."""
    rivals = task_namespaces.existing(keys)[1:] if namespace is SHARED else (namespace,)
    return taken(keys, SHARED, limit) + max((taken(keys, each, limit) for each in rivals), default=0) < limit.most


def take(changes: Changes, namespace: Namespace, limit: Limit, difference: int) -> None:
    """Change the number of slots in use. A key with none has no row."""
    count = taken(changes, namespace, limit) + difference
    changes.put_ordered(_row(namespace, limit), u64(count) if count else None)


def take_for(changes: Changes, namespace: Namespace, limit: Limit, per_ms: int, fence: int) -> None:
    """Take a slot for the attempt `fence`, until `per_ms` have passed."""
    take(changes, namespace, limit, 1)
    timers.schedule(changes, Clock.LOG, changes.clock_ms + per_ms, TIMER, _timer_name(namespace, limit, fence))


def record_start(changes: Changes, namespace: Namespace, limit: Limit, per_ms: int, fence: int, name: bytes) -> None:
    """Note that `take_for` has taken a slot for an adjustable task."""
    start = _Start(name, changes.clock_ms, changes.clock_ms + per_ms)
    _STARTS.put(changes, _starts_of(namespace, limit) + u64(fence), start)


def apply_periods(changes: Changes, namespace: Namespace, limit: Limit) -> None:
    """Have the slot of each recorded start last for the declared period, counted from its claim."""
    for end, row in list(rows_of(changes, prefix := _starts_of(namespace, limit))):
        start, fence = _STARTS.decode(row), int.from_bytes(end)
        if (current := declared(changes, namespace, limit.scope, start.name)) is None:
            continue
        due_ms, timer = start.claimed_ms + current.per_ms, _timer_name(namespace, limit, fence)
        if due_ms <= changes.clock_ms:
            period_ended(changes, start.due_ms, timer)
        elif due_ms != start.due_ms:
            timers.cancel(changes, Clock.LOG, start.due_ms, TIMER, timer)
            timers.schedule(changes, Clock.LOG, due_ms, TIMER, timer)
            _STARTS.put(changes, prefix + end, _Start(start.name, start.claimed_ms, due_ms))


def free_early(changes: Changes, namespace: Namespace, limit: Limit, due_ms: int, fence: int) -> None:
    """Free the slot that the attempt `fence` has taken until `due_ms`, unless its timer has done so."""
    if (start := _STARTS.get(changes, _starts_of(namespace, limit) + u64(fence))) is not None:
        due_ms = start.due_ms
    if timers.is_set(changes, Clock.LOG, due_ms, TIMER, name := _timer_name(namespace, limit, fence)):
        period_ended(changes, due_ms, name)


def _timer_name(namespace: Namespace, limit: Limit, fence: int) -> bytes:
    return b"%b%b%c%b%b" % (namespace.code, u64(fence), len(limit.scope), limit.scope, limit.key)


def period_ended(changes: Changes, due_ms: int, name: bytes) -> tuple[Namespace, Limit]:
    """Handle a timer: free its slot, and return the namespace, and a limit with the slot's scope and key."""
    timers.cancel(changes, Clock.LOG, due_ms, TIMER, name)
    namespace, limit = with_code(name[0]), Limit(name[10 : 10 + name[9]], name[10 + name[9] :], 0)
    take(changes, namespace, limit, -1)
    if changes.row(start := _starts_of(namespace, limit) + name[1:9]) is not None:
        changes.put_row(start, None)
    return namespace, limit


def _holders(limit: Limit) -> bytes:
    """The lane of the queued tasks that have a slot, newest first. The shared namespace has none."""
    return b"\0h" + task_lanes.lane_of(limit.scope, limit.key)


def add_holder(changes: Changes, namespace: Namespace, limit: Limit, rank: int, position: int, task_id: bytes) -> None:
    """Record that the task at `position` of its own lane has a slot."""
    if namespace is not SHARED:
        task_lanes.push(changes, namespace, _holders(limit), rank, _LAST_POSITION - position, task_id)


def remove_holder(changes: Changes, namespace: Namespace, limit: Limit, rank: int, position: int) -> None:
    """Undo `add_holder`."""
    if namespace is not SHARED:
        task_lanes.remove(changes, namespace, _holders(limit), rank, _LAST_POSITION - position)


def holders(keys: Keyspace, namespace: Namespace, limit: Limit) -> list[bytes]:
    """The ids of the queued tasks that have a slot, newest first within each rank."""
    return [task_id for _, task_id in rows_of(keys, namespace.order + _holders(limit))]


def holder_below(keys: Keyspace, namespace: Namespace, limit: Limit, rank: int) -> bytes | None:
    """The id of the queued task with a slot that would be claimed last, if its rank is below `rank`."""
    lower = [level for level in task_lanes.levels(keys, namespace, _holders(limit)) if level.rank < rank]
    return min(lower, key=lambda level: level.rank).first if lower else None


def first_waiting(keys: Keyspace, namespace: Namespace, limit: Limit) -> bytes | None:
    """The id of the task that is next in line for a slot."""
    levels = task_lanes.levels(keys, namespace, lane_of(limit))
    return max(levels, key=lambda level: level.rank).first if levels else None
