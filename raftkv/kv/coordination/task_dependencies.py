"""Tasks that wait for other tasks (machine version 9). `tasks` changes their states.

A *child* has a list of its *parents*, and an *edge* from each. An edge is *pending* while its parent is unfinished. A task
that finishes or is retried only sets a timer, which updates its edges in bounded steps. So edges may lag, and a child is
decided only after `review` has read all its parents again.

Invariants:

- A task's `waiting_for` is the number of its pending edges, and `children` that of the edges that lead from it.
- A task is not forgotten while an edge leads from it. A child's edges last until it is done or forgotten.
- Edges are made only when the child is enqueued, and only from tasks that exist then. So there are no cycles, and a
  parent without an edge is unknown even if its id is used later.

All numbers here are machine rules.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.kv.coordination import timers
from raftkv.kv.coordination.rows import Table
from raftkv.kv.coordination.task_namespaces import SHARED, Namespace, rows_of, with_code
from raftkv.kv.coordination.task_records import TABLE, State, Task, find, indexed, store
from raftkv.kv.coordination.timers import Clock
from raftkv.kv.state.keyspace import ROW_STEPS, Changes

MAX_PARENTS: Final = 10_000
EDGES_PER_TIMER: Final = 1_000
"""A timer continues in a later batch once it has handled this many edges, counting all those of a child that it decides."""

TIMER: Final = b"c"
"""Its name is the parent's namespace and id, and the child to continue with."""

_PENDING: Final = b"p"
_PARENTS: Final = Table(b"", list[bytes])


def charge(changes: Changes, parents: int) -> None:
    """Charge a command for visiting this many parents."""
    if parents:
        changes.budget.step(3 * ROW_STEPS * parents)


def _edges_from(namespace: Namespace, parent_id: bytes) -> bytes:
    return b"%b%c%b" % (namespace.edges, len(parent_id), parent_id)


def _edge(namespace: Namespace, parent_id: bytes, child_id: bytes, child: Task) -> bytes:
    return _edges_from(namespace, parent_id) + child.namespace.code + child_id


def link(changes: Changes, child_id: bytes, child: Task, parent_ids: Sequence[bytes]) -> None:
    """Give a new task its parents. If one is unknown, only that one is listed."""
    charge(changes, len(parent_ids))
    found = {parent_id: find(changes, parent_id) for parent_id in parent_ids}
    unknown = [parent_id for parent_id, parent in found.items() if parent is None]
    for parent_id, parent in found.items():
        if parent is not None and not unknown:
            changes.put_ordered(_edge(parent.namespace, parent_id, child_id, child), b"")
            parent.children += 1
            store(changes, parent_id, parent)
    listed = unknown[:1] or [*found]
    _PARENTS.put(changes, child.namespace.parents + child_id, listed)
    child.parents = len(listed)


def _parents(changes: Changes, child_id: bytes, child: Task) -> Iterator[tuple[bytes, bytes, Task | None]]:
    """The id, the edge's row and the record of each parent. An unknown one has no record."""
    for parent_id in (child.parents and _PARENTS.get(changes, child.namespace.parents + child_id)) or ():
        for namespace in (child.namespace, SHARED):
            if changes.row(edge := _edge(namespace, parent_id, child_id, child)) is not None:
                yield parent_id, edge, indexed(TABLE.get(changes, namespace.tasks + parent_id))
                break
        else:
            yield parent_id, b"", None


def review(changes: Changes, child_id: bytes, child: Task) -> bytes | None:
    """Update the child's edges and `waiting_for`. Return the error with which it fails unless it waits, if any."""
    child.waiting_for, error = 0, None
    for parent_id, edge, parent in _parents(changes, child_id, child):
        if parent is None:
            return (
                b"its parent %b was unknown when it was enqueued; enqueue parents first, or raise their keep"
                % parent_id
            )
        is_pending = parent.state < State.DONE
        changes.put_row(edge, _PENDING if is_pending else b"")  # even if unchanged: changed rows bound a batch's timers
        child.waiting_for += is_pending
        if error is None and parent.state > State.DONE and not child.even_if_failed:
            error = b"its parent %b %b" % (parent_id, b"failed" if parent.state is State.FAILED else b"was cancelled")
    return error


def unlink(changes: Changes, child_id: bytes, child: Task) -> Iterator[tuple[bytes, Task]]:
    """Remove the child's edges and its list, and yield each parent. The caller stores them."""
    for parent_id, edge, parent in _parents(changes, child_id, child):
        if parent is not None:
            changes.put_row(edge, None)
            parent.children -= 1
            yield parent_id, parent
    if child.parents:
        changes.put_row(child.namespace.parents + child_id, None)
        child.parents = child.waiting_for = 0


def notify_children(changes: Changes, task_id: bytes, task: Task, start: bytes = b"") -> None:
    """Have the edges from a task updated in a later batch, from the child `start` on."""
    if task.children:
        name = b"%b%c%b%b" % (task.namespace.code, len(task_id), task_id, start)
        timers.schedule(changes, Clock.LOG, changes.clock_ms + 1, TIMER, name)


def updated_children(changes: Changes, due_ms: int, name: bytes) -> Iterator[tuple[bytes, Task]]:
    """Handle a timer: update some edges from its task, and yield their children. The caller stores them."""
    timers.cancel(changes, Clock.LOG, due_ms, TIMER, name)
    namespace, parent_id, start = with_code(name[0]), name[2 : 2 + name[1]], name[2 + name[1] :]
    if (parent := TABLE.get(changes, namespace.tasks + parent_id)) is None:
        return
    prefix, is_pending, handled = _edges_from(namespace, parent_id), parent.state < State.DONE, 0
    for end, flag in rows_of(changes, prefix, start):
        if handled >= EDGES_PER_TIMER:
            notify_children(changes, parent_id, parent, end)
            return
        child = indexed(TABLE.get(changes, with_code(end[0]).tasks + end[1:]))
        changes.put_row(prefix + end, _PENDING if is_pending else b"")
        child.waiting_for += is_pending - (flag == _PENDING)
        handled += 1 if child.waiting_for else child.parents
        yield end[1:], child
