"""Keeps the tasks of each database apart (machine version 9).

A *namespace* has its own task ids, lanes, limits, counts and schedules. Each database has one. It goes by the
database's number, so no flush or swap affects it.

Earlier versions did not record a task's database. Their rows are the *shared* namespace, which every database sees
beside its own, so that no task is stranded when the version rises. From then on it gains no task, and it empties as its
tasks are forgotten. So an id is in at most one of the two.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.kv.coordination import rows
from raftkv.kv.coordination.rows import prefix_end
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import Keyspace

_SHARED_CODE: Final = 255


class Namespace:
    """The prefixes of the rows of `database`, or with None of the shared namespace."""

    def __init__(self, database: int | None) -> None:
        self.database = database
        self.code = bytes([_SHARED_CODE if database is None else database])
        """Stands for it in the names of edges and timers."""
        start = ORDERED if database is None else rows.TASK_DATABASES + bytes([database])

        def own(table: bytes) -> bytes:
            return start + table.removeprefix(ORDERED)

        self.tasks = own(rows.TASKS)
        self.arguments = own(rows.TASK_ARGUMENTS)
        self.outcomes = own(rows.TASK_OUTCOMES)
        self.lanes = own(rows.TASK_LANES)
        self.order = own(rows.TASK_ORDER)
        self.counts = own(rows.TASK_COUNTS)
        self.slots = own(rows.TASK_SLOTS)
        self.parents = own(rows.TASK_PARENTS)
        self.edges = own(rows.TASK_EDGES)
        self.schedules = own(rows.TASK_SCHEDULES)
        self.schedule_uses = own(rows.SCHEDULE_USES)


SHARED: Final = Namespace(None)
OF_DATABASE: Final = tuple(Namespace(database) for database in range(DATABASES))
ALL: Final = (SHARED, *OF_DATABASE)


def with_code(code: int) -> Namespace:
    """The namespace whose `code` is this byte."""
    return SHARED if code == _SHARED_CODE else OF_DATABASE[code]


def selected(keys: Keyspace) -> Namespace:
    """The namespace in which the selected database adds tasks."""
    return OF_DATABASE[keys.database] if keys.rules.separates_tasks else SHARED


def visible(keys: Keyspace) -> tuple[Namespace, ...]:
    """The namespaces whose tasks the selected database sees, its own first."""
    own = selected(keys)
    return (SHARED,) if own is SHARED else (own, SHARED)


def existing(keys: Keyspace) -> tuple[Namespace, ...]:
    """All namespaces that the machine version has, the shared one first."""
    return ALL if keys.rules.separates_tasks else (SHARED,)


def search_order(keys: Keyspace) -> Iterator[Namespace]:
    """Like `existing`, but the visible ones first."""
    likely = visible(keys)
    yield from likely
    yield from (each for each in existing(keys) if each not in likely)


def rows_of(keys: Keyspace, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """The rows under `prefix`, in order from `start` on, without it."""
    return ((row[len(prefix) :], value) for row, value in keys.ordered_rows(prefix + start, prefix_end(prefix)))
