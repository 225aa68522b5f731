"""`TaskHandle`: the state and the result of an enqueued task."""

from collections.abc import Callable, Mapping
from datetime import UTC
from time import monotonic
from typing import Any, Final, Literal, cast

import msgspec

from raftkv.client.channel import check_not_replaced
from raftkv.client.command import read, write
from raftkv.client.operation import AsyncOperations, BlockingOperations, operation, run_blocking
from raftkv.client.replies import as_is
from raftkv.coordination.backend import POLL_S, RETRY_S, Backend, deadline_after, waiting
from raftkv.coordination.grants import Custodian
from raftkv.errors import InvalidRequest, Refused, ReplyError, TaskCancelled, TaskFailed, Undecodable, UnknownTask
from raftkv.support.dates import datetime
from raftkv.tasks.job import RUNNING, Job
from raftkv.tasks.signature import untyped_arguments
from raftkv.tasks.values import decode_untyped

State = Literal["scheduled", "queued", "running", "done", "failed", "cancelled"]
FINISHED: Final = (b"done", b"failed", b"cancelled")

DecodeResult = Callable[[str, bytes], Any]
"""Decodes a result, given the name of its task."""


class TaskInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What the cluster knows about a task. A list of tasks leaves out `arguments`, `result` and `error`.

    Attributes:
        attempts: How often it was started.
        failures: The attempts that raised, timed out or had a failing write. Each uses up one of the `retries`.
        crashes: The attempts whose process or worker died.
        due: When a scheduled task is queued, or a finished one is forgotten. None while that depends on other tasks.
        waiting_for: How many unfinished parents it waits for.
        error: The error of the last attempt, unless the task is done.
    """

    id: str
    name: str
    queue: str
    state: State
    priority: int
    retries: int
    attempts: int
    failures: int
    crashes: int
    created: datetime
    changed: datetime
    due: datetime | None
    arguments: Any = None
    result: Any = None
    error: str | None = None
    waiting_for: int = 0


def text(data: bytes) -> str:
    """Decode a name or an error, which a client in another language may have written."""
    return data.decode("utf-8", "replace")


def _untyped(payload: bytes | None, decode: Callable[[bytes], Any]) -> Any:
    try:
        return None if payload is None else decode(payload)
    except ValueError, RecursionError, msgspec.DecodeError:
        return payload


def _time(unix_ms: int) -> datetime:
    return datetime.fromtimestamp(min(unix_ms / 1000, 253_402_300_799), UTC)  # the last second of the year 9999


def info_of(reply: Mapping[bytes, Any]) -> TaskInfo:
    """Convert the description of a task in a reply."""
    return TaskInfo(
        id=text(reply[b"id"]),
        name=text(reply[b"name"]),
        queue=text(reply[b"queue"]),
        state=cast("State", text(reply[b"state"])),
        priority=reply[b"priority"],
        retries=reply[b"retries"],
        attempts=reply[b"attempts"],
        failures=reply[b"failures"],
        crashes=reply[b"crashes"],
        created=_time(reply[b"created_ms"]),
        changed=_time(reply[b"changed_ms"]),
        due=_time(reply[b"due_ms"]) if reply[b"due_ms"] else None,
        arguments=_untyped(reply.get(b"arguments"), untyped_arguments),
        result=_untyped(reply.get(b"result"), decode_untyped),
        error=None if reply.get(b"error") is None else text(reply[b"error"]),
        waiting_for=reply.get(b"waiting_for", 0),
    )


class HandleOperations:
    """The methods of both handle classes.

    Attributes:
        id: The task's id.
        created: Whether `enqueue` added the task; False if its id was in use. None if that is not known, as for a task
            that is enqueued in a transaction.
    """

    def __init__(
        self, backend: Backend, task_id: str, decode: DecodeResult, created: bool | None = None, job: Job | None = None
    ) -> None:
        self.id = task_id
        self.created = created
        self._backend = backend
        self._decode = decode
        self._job = job
        """The attempt whose commit enqueues the task."""

    def _unknown(self) -> UnknownTask:
        return UnknownTask(f"there is no task {self.id!r}: it was never enqueued, or it finished and was forgotten")

    async def _run(self, command: Any, limit_s: float = float("inf")) -> Any:
        try:
            return await self._backend.run(command, limit_s)
        except ReplyError as error:
            raise self._unknown() if error.code == "NOTASK" else error from None

    async def _show(self, limit_s: float = float("inf")) -> dict[bytes, Any]:
        found: dict[bytes, Any] | None = await self._run(read(as_is, "RAFTKV.TASK.SHOW", self.id), limit_s)
        if found is None:
            raise self._unknown()
        return found

    @operation
    async def info(self) -> TaskInfo:
        """Return the task's present state. Like the other methods, raises `UnknownTask` if there is no such task."""
        return info_of(await self._show())

    @operation
    async def cancel(self) -> bool:
        """Cancel the task, and return False if it had finished. A running attempt is stopped and commits nothing."""
        return bool(await self._run(write(as_is, "RAFTKV.TASK.CANCEL", self.id)))

    @operation
    async def retry(self) -> bool:
        """Queue a failed, cancelled or scheduled task now, with all its retries. Return False in any other state.

        A task with `after` is checked against its parents again, and returns False while it waits for them.
        """
        return bool(await self._run(write(as_is, "RAFTKV.TASK.RETRY", self.id)))

    async def _finished(self, timeout_s: float | None) -> dict[bytes, Any]:
        begin_s, deadline_s = monotonic(), deadline_after(timeout_s)
        found: dict[bytes, Any] | None = None
        while True:
            left_s = deadline_s - monotonic()
            try:
                if found is None:
                    found = await self._show(max(left_s, POLL_S))
                else:
                    wait = waiting(left_s, 3, "RAFTKV.TASK.WAIT", self.id, found[b"number"])
                    found = await self._run(wait, POLL_S) or found
                    if found[b"state"] not in FINISHED and monotonic() < deadline_s:
                        found = await self._show(POLL_S)  # to a node that was wiped, the wait merely looks early
            except Refused:
                if self._backend.closed or (found is None and monotonic() >= deadline_s):
                    raise
                if self._backend.node is None:
                    check_not_replaced(self._backend.client())
                await self._backend.sleep(RETRY_S)
            if found is not None and found[b"state"] in FINISHED:
                return found
            if found is not None and (custodian := Custodian.current()) is not None:
                custodian.note_unfinished(found, begin_s, deadline_s)
            if monotonic() >= deadline_s:
                hint = "; is a worker running that knows it?" if found and not found[b"attempts"] else ""
                if found and found.get(b"waiting_for"):
                    hint = f"; it waits for {found[b'waiting_for']} of its parents"
                raise TimeoutError(f"the task {self.id} did not finish within {timeout_s:g} s{hint}")
            if timeout_s is None and (custodian := Custodian.current()) is not None:
                custodian.check_wait_for_task(monotonic() - begin_s)

    async def _result(self, timeout_s: float | None) -> Any:
        if (running := RUNNING.get()) is not None and running[1] is self._job:
            raise InvalidRequest(
                "this task is enqueued only when the running one returns; to wait for it, use options(immediate=True)"
            )
        found = await self._finished(timeout_s)
        name = text(found[b"name"])
        if found[b"state"] == b"cancelled":
            raise TaskCancelled(f"the task {name} ({self.id}) was cancelled")
        if found[b"state"] == b"failed":
            when = f"in attempt {found[b'attempts']}" if found[b"attempts"] else "without an attempt"
            raise TaskFailed(f"the task {name} ({self.id}) failed {when}: {text(found[b'error'])}")
        try:
            return self._decode(name, found[b"result"])
        except (ValueError, msgspec.DecodeError) as error:
            raise Undecodable(
                f"the result of {name} ({self.id}) cannot be decoded: {error}", found[b"result"]
            ) from None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id}>"


class TaskHandle[Result](HandleOperations, BlockingOperations):
    """An enqueued task. `id` identifies it, and `created` is False if that id was already in use."""

    def result(self, timeout: float | None = None) -> Result:
        """Wait until the task has finished, also across failovers, and return its result.

        Raises:
            TaskFailed: Its last attempt or a parent failed. The message has the error and its traceback.
            TaskCancelled: It was cancelled.
            TimeoutError: It did not finish within `timeout` seconds. It may still run.
            UnknownTask: It was never enqueued, or has been forgotten.
        """
        return cast("Result", run_blocking(self._result(timeout)))


class AsyncTaskHandle[Result](HandleOperations, AsyncOperations):
    """`TaskHandle` for asyncio."""

    async def result(self, timeout: float | None = None) -> Result:  # noqa: ASYNC109
        """Wait for the task's result. See `TaskHandle.result`."""
        return cast("Result", await self._result(timeout))
