"""What happens when a lease ends or a timer fires.

`fire_timers` runs before the commands of a batch. It does a bounded amount of work; the leader proposes further
batches until nothing is due. Handlers never fail and charge no budget, since there is no client to refuse.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.kv.coordination import (
    hash_feeds,
    leases,
    locks,
    registry,
    task_dependencies,
    task_limits,
    task_profiles,
    tasks,
    timers,
)
from raftkv.kv.state.keyspace import Changes

MAX_ROWS_PER_BATCH: Final = 5_000
"""No further timer fires in a batch once this many rows have changed, beyond its debt. A machine rule."""

_ATTACHMENTS: Final[dict[bytes, Callable[[Changes, Sequence[bytes]], None]]] = {
    registry.ATTACHMENT: registry.lease_ended,
    locks.ATTACHMENT: locks.lease_ended,
    tasks.ATTACHMENT: tasks.lease_ended,
    task_limits.ATTACHMENT: task_limits.lease_ended,
    task_profiles.ATTACHMENT: task_profiles.lease_ended,
    task_profiles.DATABASE_ATTACHMENT: task_profiles.database_ended,
}


def end_lease(changes: Changes, lease_id: int) -> None:
    """Remove a lease and everything attached to it."""
    for kind, names in leases.remove(changes, lease_id).items():
        _ATTACHMENTS[kind](changes, names)


_TIMERS: Final[dict[bytes, Callable[[Changes, int, bytes], None]]] = {
    leases.TIMER: lambda changes, due_ms, name: end_lease(changes, int.from_bytes(name)),
    tasks.SHARED_TIMER: tasks.shared_timer_fired,
    tasks.TIMER: tasks.timer_fired,
    task_dependencies.TIMER: tasks.parent_timer_fired,
    task_limits.TIMER: tasks.slot_timer_fired,
    hash_feeds.TIMER: hash_feeds.timer_fired,
}
"""By kind, the handler of a timer. It gets the deadline and the name, and cancels the timer."""


def fire_timers(changes: Changes) -> None:
    """Fire the timers that are due."""
    limit = len(changes.rows) + MAX_ROWS_PER_BATCH + changes.debt.rows
    for clock in timers.Clock:
        for due_ms, kind, name in timers.due(changes, clock):
            _TIMERS[kind](changes, due_ms, name)
            if len(changes.rows) >= limit:
                changes.has_backlog = True
                return
