"""Which cron schedules are still in use (machine version 3).

Workers regularly declare the tasks that they know and their schedules. From that the cluster learns that a schedule was
changed or removed. Firing a schedule is left to `tasks.fire`.

A schedule is forgotten only long after its last time, because its row is what keeps that time from firing twice.

Each namespace has its own schedules. A database that declares any first copies those of the shared namespace, where they
are then forgotten like any that nobody declares.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import task_namespaces
from raftkv.kv.coordination.rows import Table
from raftkv.kv.coordination.task_namespaces import SHARED, Namespace
from raftkv.kv.state.keyspace import ROW_STEPS, Changes

REMOVED_AFTER_MS: Final = 3_600_000
"""A schedule that is neither declared nor fired for this long is forgotten, if a worker knows its task."""
ABANDONED_AFTER_MS: Final = 30 * 86_400_000
"""After this long it is forgotten in any case."""
PAGE: Final = 1_000


class Declaration(Struct, frozen=True, array_like=True):
    """A task that a worker knows, and one of its schedules. That is empty if the task has none."""

    queue: bytes
    name: bytes
    schedule: bytes


class Use(Struct, array_like=True):
    """What is known of a schedule's use. `queue` and `name` are empty until it is declared. Times are on the log clock.

    Attributes:
        declared_ms: when it was last declared, or first found.
        replaced: whether a worker has since declared other schedules of its task, and not this one.
        returned_ms: when it was last declared after being replaced, or 0.
    """

    queue: bytes
    name: bytes
    declared_ms: int
    replaced: bool = False
    returned_ms: int = 0


_USES: Final = Table(b"", Use)


def declare(
    changes: Changes, declarations: Sequence[Declaration], after: bytes
) -> tuple[bytes | None, dict[bytes, int]]:
    """Compare one page of the recorded schedules, those following `after`, with a worker's `declarations`.

    Returns:
        The next `after`, or None at the end; and for each declared schedule that was once replaced, the Unix
        milliseconds of its return. Earlier times were not missed, since the schedule did not exist then.
    """
    own = {each.schedule: each for each in declarations if each.schedule}
    namespace = task_namespaces.selected(changes)
    if namespace is not SHARED and not after:
        _inherit(changes, namespace, own)
        _review(changes, SHARED, declarations, {}, b"")
    return _review(changes, namespace, declarations, own, after)


def _page(changes: Changes, namespace: Namespace, after: bytes) -> list[tuple[bytes, bytes]]:
    """The next schedules, each with its last time."""
    page = list(islice(task_namespaces.rows_of(changes, namespace.schedules, after + b"\0"), PAGE))
    changes.budget.step(2 * ROW_STEPS * len(page))
    return page


def _inherit(changes: Changes, namespace: Namespace, own: dict[bytes, Declaration]) -> None:
    """Copy what the shared namespace knows of schedules, and `namespace` does not."""
    for schedule, last in _page(changes, SHARED, b""):
        use = _USES.get(changes, SHARED.schedule_uses + schedule)
        if changes.row(namespace.schedules + schedule) is None:
            changes.put_ordered(namespace.schedules + schedule, last)
        if changes.row(namespace.schedule_uses + schedule) is None:
            _USES.put(changes, namespace.schedule_uses + schedule, use)
        if schedule in own and not (use and use.name):  # or it would outlast its copy, and be copied again
            declared = Use(own[schedule].queue, own[schedule].name, changes.clock_ms)
            _USES.put(changes, SHARED.schedule_uses + schedule, declared)


def _review(
    changes: Changes,
    namespace: Namespace,
    declarations: Sequence[Declaration],
    own: dict[bytes, Declaration],
    after: bytes,
) -> tuple[bytes | None, dict[bytes, int]]:
    """`declare` for one namespace, in which the schedules `own` are in use."""
    queues, known = {each.queue for each in declarations}, {each.name for each in declarations}
    scheduled = {each.name for each in own.values()}
    page = _page(changes, namespace, after)
    now_ms, returned = changes.clock_ms, {}
    for schedule, last in page:
        use_row = namespace.schedule_uses + schedule
        use = _USES.get(changes, use_row)
        if schedule in own:
            returned_ms = 0 if use is None else now_ms if use.replaced else use.returned_ms
            _USES.put(changes, use_row, Use(own[schedule].queue, own[schedule].name, now_ms, False, returned_ms))
            if returned_ms:
                returned[schedule] = changes.to_wall_time(returned_ms)
        elif use is None:
            _USES.put(changes, use_row, Use(b"", b"", now_ms))
        else:
            removed = use.queue in queues and use.name in known
            idle_ms = now_ms - max(use.declared_ms, changes.to_log_time(int.from_bytes(last)))
            if idle_ms > (REMOVED_AFTER_MS if removed else ABANDONED_AFTER_MS):
                changes.put_row(namespace.schedules + schedule, None)
                _USES.put(changes, use_row, None)
            elif removed and use.name in scheduled and not use.replaced:
                use.replaced = True
                _USES.put(changes, use_row, use)
    return page[-1][0] if len(page) == PAGE else None, returned
