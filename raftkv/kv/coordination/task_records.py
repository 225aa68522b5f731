"""The stored record of a task. Its changes of state are in `tasks`. All numbers here are machine rules."""

import enum
from typing import Annotated, Final

from msgspec import Meta, Struct, msgpack, structs

from raftkv.errors import StateDamaged
from raftkv.kv.coordination import task_namespaces
from raftkv.kv.coordination.rows import Table
from raftkv.kv.coordination.task_limits import Limit
from raftkv.kv.coordination.task_namespaces import OF_DATABASE, SHARED, Namespace
from raftkv.kv.state.keyspace import Changes, Keyspace

MAX_NAME_BYTES: Final = 200
"""For ids and for the names of queues, tasks and schedules. Their rows stay too short to be charged to the budget, so
an attempt can still be failed after its writes have exhausted that."""
MAX_PRIORITY: Final = 100
MAX_RETRIES: Final = 1_000_000
MAX_DURATION_MS: Final = 10 * 365 * 86_400_000
MIN_KEEP_MS: Final = 1_000

Name = Annotated[bytes, Meta(min_length=1, max_length=MAX_NAME_BYTES)]
Duration = Annotated[int, Meta(ge=0, le=MAX_DURATION_MS)]


class State(enum.IntEnum):
    """Where a task is in its life. From `DONE` on it is finished."""

    SCHEDULED = 0
    QUEUED = 1
    RUNNING = 2
    DONE = 3
    FAILED = 4
    CANCELLED = 5


class Options(Struct, frozen=True, array_like=True, gc=False):
    """What is fixed when a task is enqueued. The worker enforces `timeout_ms`, where 0 means none."""

    queue: Name
    name: Name
    priority: Annotated[int, Meta(ge=-MAX_PRIORITY, le=MAX_PRIORITY)] = 0
    retries: Annotated[int, Meta(ge=0, le=MAX_RETRIES)] = 0
    backoff_ms: Duration = 500
    timeout_ms: Duration = 0
    keep_ms: Annotated[int, Meta(ge=MIN_KEEP_MS, le=MAX_DURATION_MS)] = 86_400_000


class Task(Struct, array_like=True, gc=False):
    """A task without its arguments and outcome. Times are on the log clock.

    Attributes:
        number: drawn when the task is enqueued or retried by hand; see `tasks.position`.
        due_ms: when a scheduled task is queued, or a finished one is forgotten; 0 if that depends on other tasks.
        rank: its level in the lane while it is queued.
        place: its position in the lane while it is queued, and its fence while it runs.
        limit: see `task_limits`.
        database: None in the shared namespace.
        on_wall_clock: whether `due_ms` is a Unix time instead.
        per_ms: how long after a claim its slot is freed; 0 to free it when the attempt ends.
        parents: the length of its list of parents; see `task_dependencies`.
        even_if_failed: whether it runs after a parent that failed or was cancelled.
        waiting_for: the number of its pending edges.
        children: the number of edges that lead from it.
        own_limit: if it is adjustable, the limit and the period with which it was enqueued; see `task_limits`.
    """

    options: Options
    number: int
    created_ms: int
    state: State = State.QUEUED
    changed_ms: int = 0
    due_ms: int = 0
    rank: int = 0
    place: int = 0
    lease: int = 0
    attempts: int = 0
    failures: int = 0
    crashes: int = 0
    limit: Limit | None = None
    database: int | None = None
    on_wall_clock: bool = False
    per_ms: int = 0
    parents: int = 0
    even_if_failed: bool = False
    waiting_for: int = 0
    children: int = 0
    own_limit: tuple[int, int] | None = None

    @property
    def namespace(self) -> Namespace:
        """Where its rows are."""
        return SHARED if self.database is None else OF_DATABASE[self.database]

    @property
    def awaits_parents(self) -> bool:
        """Whether it is scheduled for when its parents have finished, and not for a time."""
        return self.state is State.SCHEDULED and not self.due_ms


TABLE: Final = Table(b"", Task)


def find(keys: Keyspace, task_id: bytes) -> Task | None:
    """The task that the selected database has under this id, if any."""
    for namespace in task_namespaces.visible(keys):
        if (task := TABLE.get(keys, namespace.tasks + task_id)) is not None:
            return task
    return None


def indexed(task: Task | None) -> Task:
    """The task that a lane, an edge, a timer or a lease names."""
    if task is None:
        raise StateDamaged("the state refers to a task that it lacks; restart the node to rebuild its state")
    return task


def store(changes: Changes, task_id: bytes, task: Task) -> None:
    """Write the record. Until it is a parent, a shared task has only the fields of machine version 3, or without a limit
    those of version 2. Any other has those of version 9, unless it is adjustable."""
    is_old = task.database is None and not task.children
    fields = structs.astuple(task)[: (13 if task.limit else 12) if is_old else 21 if task.own_limit else 20]
    changes.put_ordered(task.namespace.tasks + task_id, msgpack.encode(fields))
