"""`Inventory`: counts the keys, locks, tasks and disk space of a node, when the admin port is asked for them.

Counting visits every lock and touches the disk, so it runs in other threads. At most one count runs at a time, and the
next waits `REST_FACTOR` times as long as the last took. A request waits at most `MAX_WAIT_SECONDS` and then gets the
previous result, so /metrics still answers while the disk hangs.
"""

import asyncio
import heapq
import time
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar, Final

import msgspec
from msgspec import Struct

from raftkv.kv.command import Read
from raftkv.kv.coordination import locks, task_namespaces, task_records, tasks
from raftkv.kv.coordination.rows import LOCKS, Table, prefix_end
from raftkv.kv.replies import Reply
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.state.keyspace import Keyspace
from raftkv.node.replica.replica import Replica
from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.usage import used_bytes
from raftkv.support.polling import wait_for_event
from raftkv.support.text.terminal import printable

MAX_LISTED: Final = 100
"""The most locks, and the most queues, that are listed by name. The totals cover all."""
REST_FACTOR: Final = 10
MAX_WAIT_SECONDS: Final = 0.5
KEYS_REST_FACTOR: Final = 50
"""Counting visits every key, so an open live page may spend only 2% of the node's time on it."""

TASK_STATES: Final = tuple(state.name.lower() for state in task_records.State)

_LOCKS: Final = Table(LOCKS, locks.Lock)


class LockSummary(Struct, frozen=True):
    """A lock that is held. `token` is the fencing token of its latest grant."""

    name: str
    slots: int
    holders: int
    waiters: int
    token: str  # JavaScript would round a number


class QueueSummary(Struct, frozen=True):
    """A queue, with the number of its tasks in each of `TASK_STATES`. Shared tasks count in database 0."""

    name: str
    tasks: list[int]
    database: int


class Coordination(Struct, frozen=True):
    """The totals of all locks and queues, the locks with the most waiters, and the first queues by database and name."""

    held: int
    waiters: int
    queue_count: int
    tasks: list[int]
    locks: list[LockSummary]
    queues: list[QueueSummary]


class DiskUse(Struct, frozen=True):
    """The size of the state's files, the free space beside them, and the size of the whole data directory."""

    store_bytes: int
    free_bytes: int
    used_bytes: int


class DescribeCoordination(Read, frozen=True, array_like=True, gc=False):
    """Replies with an encoded `Coordination`. A node only runs this locally, so it has no tag."""

    slow: ClassVar[bool] = True

    def read(self, keys: Keyspace) -> Reply:
        held = []
        for row, value in keys.ordered_rows(LOCKS, prefix_end(LOCKS)):
            keys.visit()
            held.append((row[len(LOCKS) :], _LOCKS.decode(value)))
        listed = [
            LockSummary(printable(name), lock.slots, len(lock.holders), lock.waiters, str(lock.last_granted))
            for name, lock in heapq.nlargest(MAX_LISTED, held, key=lambda each: each[1].waiters)
        ]
        queue_count, totals = 0, [0] * len(TASK_STATES)
        queues: list[QueueSummary] = []
        for database, namespace in enumerate(task_namespaces.OF_DATABASE):
            for queue, counts in tasks.counts(keys, [namespace] if database else [namespace, task_namespaces.SHARED]):
                keys.visit()
                queue_count += 1
                totals = [total + count for total, count in zip(totals, counts, strict=True)]
                if len(queues) < MAX_LISTED:
                    queues.append(QueueSummary(printable(queue), counts, database))
        waiters = sum(lock.waiters for _, lock in held)
        return msgspec.msgpack.encode(Coordination(len(held), waiters, queue_count, totals, listed, queues))


class CountAllKeys(Read, frozen=True, array_like=True, gc=False):
    """Replies with the number of keys in all databases. A node only runs this locally, so it has no tag."""

    slow: ClassVar[bool] = True

    def read(self, keys: Keyspace) -> Reply:
        count = 0
        for number in range(DATABASES):
            with keys.selected(number):
                count += keys.count() if any(keys.scan(0)) else 0
        return count


class _Count:
    """One kind of count. `start` begins it, and must arrange for `finished` to be called."""

    def __init__(self, start: Callable[[], None], rest_factor: int = REST_FACTOR) -> None:
        self._rest_factor = rest_factor
        self._start = start
        self._idle = asyncio.Event()
        self._idle.set()
        self._began_s = self._next_s = self._result_s = time.monotonic()

    @property
    def age_ms(self) -> int:
        """The time since the last finished count began."""
        return round(1000 * (time.monotonic() - self._result_s))

    def begin(self) -> None:
        if self._idle.is_set() and time.monotonic() >= self._next_s:
            self._idle.clear()
            self._began_s = time.monotonic()
            self._start()

    def finished(self) -> None:
        now_s = time.monotonic()
        self._next_s = now_s + self._rest_factor * min(now_s - self._began_s, 6)
        self._result_s = self._began_s
        self._idle.set()

    async def wait(self) -> None:
        await wait_for_event(self._idle, self._began_s + MAX_WAIT_SECONDS - time.monotonic())


class Inventory:
    """The latest counts of a node. Each is None while it is unknown."""

    def __init__(self, replica: Replica, state: StateDirectory, runtime: EventLoopRuntime, data_dir: Path) -> None:
        self._replica = replica
        self._runtime = runtime
        self.coordination: Coordination | None = None
        self.disk: DiskUse | None = None
        self.keys: int | None = None
        self._counting_keys = _Count(self._count_keys, KEYS_REST_FACTOR)
        self._reading = _Count(self._read)
        self._measuring = _Count(
            lambda: runtime.background(
                lambda: DiskUse(state.size_bytes(), state.free_bytes(), used_bytes(data_dir)), self._measured
            )
        )

    async def refresh(self) -> None:
        """Count again if that is due, and wait briefly for the result."""
        self._runtime.run(self._reading.begin)
        self._runtime.run(self._measuring.begin)
        await self._reading.wait()
        await self._measuring.wait()

    async def refresh_keys(self) -> None:
        """Like `refresh`, for the number of keys, which only the live page needs."""
        self._runtime.run(self._counting_keys.begin)
        await self._counting_keys.wait()

    def ages_ms(self) -> dict[str, int]:
        """Return the age of `keys`, `coordination` and `disk`. A count that takes long is repeated seldom."""
        counts = {"keys": self._counting_keys, "coordination": self._reading, "disk": self._measuring}
        return {name: count.age_ms for name, count in counts.items()}

    def _count_keys(self) -> None:
        if self._replica.ready_to_serve:
            self._replica.read_in_background(CountAllKeys(), self._keys_were_counted)
        else:
            self._keys_were_counted(None)

    def _keys_were_counted(self, reply: Reply) -> None:
        self.keys = reply if isinstance(reply, int) else None
        self._counting_keys.finished()

    def _read(self) -> None:
        if self._replica.ready_to_serve:
            self._replica.read_in_background(DescribeCoordination(), self._was_read)
        else:
            self._was_read(None)

    def _was_read(self, reply: Reply) -> None:
        self.coordination = msgspec.msgpack.decode(reply, type=Coordination) if isinstance(reply, bytes) else None
        self._reading.finished()

    def _measured(self, result: DiskUse | BaseException) -> None:
        self.disk = result if isinstance(result, DiskUse) else None  # the node notices a failing disk by itself
        self._measuring.finished()
