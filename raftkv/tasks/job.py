"""`Job`: what a running task knows about its attempt."""

import os
import threading
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC
from typing import Any, Final, cast

from raftkv.client.base_transaction import BaseTransaction
from raftkv.client.command import AnyCommand, read
from raftkv.client.pipeline import AtomicQueue, DeferredWrites, Participant
from raftkv.client.replies import as_done
from raftkv.coordination.grants import Custodian, holds_grant
from raftkv.errors import InvalidRequest
from raftkv.support.dates import datetime


class JobWrites(DeferredWrites):
    """The commands that commit with an attempt. A thread or coroutine may outlive that, so late ones are refused."""

    def __init__(self, client: Callable[[], object] | None = None) -> None:
        super().__init__()
        self._client = client
        self._lock = threading.Lock()
        self._process = os.getpid()

    @property
    def inherited(self) -> bool:
        """Whether this is a copy in a forked process, which commits nothing."""
        return self._process != os.getpid()

    def since(self, count: int) -> list[AnyCommand]:
        """Return the commands after the first `count`."""
        return self._commands[count:]

    def run(self, command: AnyCommand) -> Any:
        """Queue `command` and return self. Raises `InvalidRequest` once the attempt has ended, or after a fork."""
        if self.inherited:
            raise InvalidRequest(
                f"{command.name} cannot commit with the task, because this process was forked from the task's; return "
                "the data to the task, or use the client"
            )
        if self._client is not None and self._is_open and Custodian.current() is None and holds_grant():
            raise InvalidRequest(
                f"this thread holds a lock, which cannot cover the commit of {command.name}, because the thread lacks "
                "the task's context; start it with asyncio.to_thread or contextvars.copy_context().run"
            )
        with self._lock:
            if not self._is_open:
                raise InvalidRequest(
                    f"the task has already ended, so {command.name} cannot commit with it; wait for background work "
                    "before returning, or have that work use the client and options(immediate=True)"
                )
            return super().run(command)

    def _committer(self) -> Any:
        return None if self._client is None else self._client()

    def _join(self, create: Callable[[AtomicQueue], Participant]) -> Participant:
        if self.inherited:
            raise InvalidRequest(
                "an object cannot commit with the task, because this process was forked from the task's"
            )
        with self._lock:
            if not self._is_open:
                raise InvalidRequest("the task has already ended; wait for background work before returning")
            return super()._join(create)

    def end(self) -> None:
        """Refuse further commands."""
        with self._lock:
            self._is_open = False
        if self._participant is not None and not self.inherited:
            self._participant.end()


@dataclass(frozen=True)
class Job:
    """One attempt of a task. A task receives it if its first parameter has this type.

    To test a task without a worker, call it with ``raftkv.Job()``. Its `writes` are then dropped.

    Attributes:
        id: The task's id, which is the same in every attempt.
        attempt: The number of this attempt, from 1, plus its reruns after conflicts at this worker.
        fence: A number that grows with every attempt. Another system can use it to refuse a stale attempt.
        writes: Takes the client's commands, such as ``job.writes.incr("n")``. They are applied together with the
            result, or not at all, so they return nothing. If one command fails, none is applied, and the attempt fails.
            Objects join them with ``using(job.writes)``. Using `writes` raises in a forked process, and after the task
            has ended.
        name: The task's name.
        headers: The text that the hooks of `Tasks.on_enqueue` have added to the call. Every attempt gets the same.

    **Conflicts.** If something that the task has read through ``using(job.writes)`` changes before the commit, the
    whole task is queued again at once, without using a retry. A worker does that up to 100 times for one attempt, and
    the next conflict fails the attempt.

    **Locks.** If a task adds to `writes` or enqueues a task while it holds a lock, the lock stays held after its
    ``with`` block, until the task has committed. So return soon after the block. If the lock is lost before the commit,
    the attempt fails and commits nothing. The same holds for semaphores and elections, in any of the task's threads.

    - The task can take the lock again, but its reads do not see its own `writes`, except through ``using``. So the
      attempt fails if it then replaces such a write with SET, HSET or the like. A lock's own transaction writes at
      once.
    - A task that keeps a lock and waits for another task's result could block that other task. So after 30 seconds,
      ``result()`` without a timeout raises `InvalidRequest` if anyone is waiting for the lock.
    - Two tasks that keep locks could deadlock, so take several locks in the order of their names. Suppose that a task
      keeps lock A and wants lock B, while others wait for A. The task waits 30 to 60 seconds for B, or 1 to 2 seconds
      if B's name sorts before A's, and then starts over without using a retry. A task with ``retries=0`` fails instead
      of starting over, and gives up after the short wait only if it really is in a deadlock. A ``timeout`` of your own
      replaces these waits.
    - A lock in another cluster is kept too, but can only be checked just before the commit.
    """

    id: str = ""
    attempt: int = 1
    fence: int = 0
    writes: JobWrites = field(default_factory=JobWrites, repr=False)
    name: str = ""
    headers: dict[str, str] = field(default_factory=dict, repr=False, compare=False)

    @property
    def now(self) -> datetime:
        """The cluster's time in UTC, as from `Client.now`. Each use asks a node. Without a worker, it is the local time."""
        client = self.writes._committer()
        return datetime.now(UTC) if client is None else cast("datetime", client.now())

    def guard(self, transaction: AtomicQueue) -> None:
        """Let `transaction` commit only while this attempt is the task's current one. Use it to save progress::

            with client.transaction() as t:
                job.guard(t)
                progress.using(t).set(job.id, step)

        Otherwise the end of the block, or ``transact``, raises `TaskLost` and writes nothing. Let that exception end
        the task: the worker does not count or log it as a failure, because the attempt is already over.

        Call it anywhere inside the block of a client's or a lock's transaction, blocking or asyncio, without ``await``.
        The guard takes no round trip, and adds nothing to ``results``. Without a worker, it checks nothing.

        - Only the transaction's queued commands and views are guarded. Writes through ``t.now``, and plain writes
          through a client or an object, take effect even after the attempt is over.
        - The client must belong to the task's cluster, and its user needs access to the task's queue. Once the task
          has been deleted, or has ended in another database, a user without access to all keys gets ``NOPERM`` instead of
          `TaskLost`.
        - In a sharded cluster, the keys need the hash tag ``{raftkv}``. Otherwise the error is ``CROSSSLOT``.

        Raises:
            InvalidRequest: `transaction` is no transaction, or its block is not running.
        """
        if transaction is self.writes:  # they commit only with this attempt anyway
            return
        if not isinstance(transaction, BaseTransaction):
            raise InvalidRequest(f"guard takes a client's or a lock's transaction, not {type(transaction).__name__}")
        if not transaction._is_open:
            raise InvalidRequest("the transaction has ended or has not begun; call guard inside its block")
        if self.writes._client is not None:
            transaction._guards.append(read(as_done, "RAFTKV.TASK.CHECK", self.id, self.fence))


RUNNING: Final[ContextVar[tuple[object, Job] | None]] = ContextVar("raftkv_job", default=None)
"""Inside a task: the source of its application, and its job."""
