"""`Tasks`: the tasks and schedules of an application, and access to the tasks in its cluster."""

from __future__ import annotations

import builtins
import importlib
import inspect
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Concatenate, Final, ParamSpec, Protocol, TypeVar, Unpack, overload

import msgspec

from raftkv.client.command import Value, read
from raftkv.client.operation import operation
from raftkv.client.replies import as_is
from raftkv.coordination.backend import Asynchronous, AsyncSource, Coordinated, Source, Threaded
from raftkv.errors import InvalidSettings
from raftkv.tasks.cron import Schedule
from raftkv.tasks.handle import AsyncTaskHandle, State, TaskHandle, TaskInfo, info_of, text
from raftkv.tasks.job import Job
from raftkv.tasks.task import AsyncTask, Task, TaskBase, TaskOptions, check_name, check_options

_PAGE: Final = 200

_P = ParamSpec("_P")
_R = TypeVar("_R")


class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[Concatenate[Job, _P], Coroutine[Any, Any, _R]], /) -> Task[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[Concatenate[Job, _P], _R], /) -> Task[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[_P, Coroutine[Any, Any, _R]], /) -> Task[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[_P, _R], /) -> Task[_P, _R]: ...


class _AsyncDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[Concatenate[Job, _P], Coroutine[Any, Any, _R]], /) -> AsyncTask[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[Concatenate[Job, _P], _R], /) -> AsyncTask[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[_P, Coroutine[Any, Any, _R]], /) -> AsyncTask[_P, _R]: ...
    @overload
    def __call__(self, function: Callable[_P, _R], /) -> AsyncTask[_P, _R]: ...


class TasksOperations(Coordinated):
    """The methods of both `Tasks` classes."""

    def __init__(self, source: Source | AsyncSource, *, queue: str = "default") -> None:
        super().__init__(source)
        self.source = source
        self.queue = check_name(queue, "queue")
        self.registered: dict[str, TaskBase] = {}
        self.schedules: list[Schedule] = []

    def _decorate(self, kind: type[TaskBase], function: object, name: str | None, options: TaskOptions) -> Any:
        given = {"queue": self.queue, **check_options(options, TaskOptions)}

        def register(function: Any) -> TaskBase:
            if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise InvalidSettings(f"a task must be a function that returns its result, not {function!r}")
            called = check_name(getattr(function, "__name__", None) if name is None else name, "the task's name")
            if called in self.registered:
                raise InvalidSettings(f"there is already a task called {called}; give one of them another name=")
            self.registered[called] = task = kind(self._backend, self.source, function, called, given)
            return task

        return register if function is None else register(function)

    def cron(
        self,
        expression: str,
        task: TaskBase,
        *,
        zone: str = "UTC",
        args: Sequence[object] = (),
        kwargs: Mapping[str, object] | None = None,
    ) -> None:
        """Have the workers enqueue `task` at the times of a cron expression, once each however many workers run.

        If no worker ran at some of the times, the last of those is fired when one starts.

        Args:
            expression: Minute, hour, day of the month, month and day of the week. A sixth field, in front, is seconds.
            task: A task of this application, possibly with `Task.options`.
            zone: The time zone, such as ``Europe/Berlin``.
            args: The task's positional arguments.
            kwargs: Its keyword arguments.

        Raises:
            InvalidSettings: The expression, the zone or the task is invalid.
            InvalidArguments: The arguments do not fit the task.
        """
        if not isinstance(task, TaskBase) or task.name not in self.registered:
            raise InvalidSettings(f"{task!r} is not a task of this application; decorate it with @tasks.task")
        self.schedules.append(Schedule(expression, zone, task, args, kwargs or {}))

    @operation
    async def list(
        self,
        *,
        state: State | None = None,
        queue: str | None = None,
        name: str | None = None,
        after: str = "",
        limit: int = 100,
    ) -> builtins.list[TaskInfo]:
        """Return up to `limit` matching tasks in the order of their ids, which for generated ids is oldest first.

        To get the next page, pass the last id as `after`.
        """
        filters: list[Value] = []
        for word, value in (("STATE", state), ("QUEUE", queue), ("NAME", name)):
            filters += () if value is None else (word, value)
        found: list[TaskInfo] = []
        cursor: Value | None = after
        while cursor is not None and len(found) < limit:
            count = min(limit - len(found), _PAGE)
            cursor, page = await self._backend.run(
                read(as_is, "RAFTKV.TASK.LIST", "AFTER", cursor, "COUNT", count, *filters)
            )
            found += map(info_of, page)
        return found

    @operation
    async def counts(self) -> dict[str, dict[str, int]]:
        """Return the number of tasks by queue and state: ``tasks.counts()["default"]["queued"]``."""
        found = await self._backend.run(read(as_is, "RAFTKV.TASK.COUNTS"))
        return {text(queue): {text(state): count for state, count in row.items()} for queue, row in found.items()}

    def _decode(self, name: str, payload: bytes) -> Any:
        task = self.registered.get(name)
        return msgspec.msgpack.decode(payload) if task is None else task.signature().decode_result(payload)


class Tasks(TasksOperations, Threaded):
    """An application's tasks, which ``raftkv worker`` runs. A task runs at least once and commits once::

        tasks = raftkv.Tasks("raftkv://localhost:7001")

        @tasks.task(retries=5, timeout=600)
        def resize(job: raftkv.Job, photo: str) -> int:
            job.writes.incr("resized")
            return 3

        resize.enqueue("a.jpg").result(timeout=30)

    Args:
        source: A client, an embedded node or a URL.
        queue: The queue of the tasks that name no other. Applications that share a cluster use different queues.

    Raises:
        InvalidSettings: An argument is invalid.
    """

    @overload
    def task(self, function: Callable[..., Any], /) -> Task[..., Any]: ...
    @overload
    def task(self, /, *, name: str | None = None, **options: Unpack[TaskOptions]) -> _Decorator: ...
    def task(self, function: object = None, /, *, name: str | None = None, **options: Unpack[TaskOptions]) -> Any:
        """Decorate a function, or an ``async def``, as a `Task`. Its first parameter may be a `Job`.

        Args:
            name: The name by which workers know it. The default is the function's name.
            queue: Its queue.
            priority: From -100 to 100; higher runs first. The default is 0.
            retries: How often it runs again after it raised or timed out. The default is 0.
            backoff: Seconds before the first retry, 0.5 by default. They double each time, up to 10 minutes.
            timeout: Seconds after which an attempt is killed and fails. The default is no limit.
            keep: Seconds for which its result and id are kept once it has finished. The default is a day.

        Raises:
            InvalidSettings: An option is invalid, or the name is in use.
        """
        return self._decorate(Task, function, name, options)

    def get(self, task_id: str) -> TaskHandle[Any]:
        """Return a handle on the task with this id, without asking the cluster."""
        return TaskHandle(self._backend, check_name(task_id, "the id"), self._decode)


class AsyncTasks(TasksOperations, Asynchronous):
    """`raftkv.Tasks` for asyncio: ``await (await resize.enqueue("a.jpg")).result()``. The same worker runs it."""

    @overload
    def task(self, function: Callable[..., Any], /) -> AsyncTask[..., Any]: ...
    @overload
    def task(self, /, *, name: str | None = None, **options: Unpack[TaskOptions]) -> _AsyncDecorator: ...
    def task(self, function: object = None, /, *, name: str | None = None, **options: Unpack[TaskOptions]) -> Any:
        """Decorate a function as an `AsyncTask`. See `raftkv.Tasks.task`."""
        return self._decorate(AsyncTask, function, name, options)

    def get(self, task_id: str) -> AsyncTaskHandle[Any]:
        """Return a handle on the task with this id, without asking the cluster."""
        return AsyncTaskHandle(self._backend, check_name(task_id, "the id"), self._decode)


def load(path: str) -> TasksOperations:
    """Import the application at `path`, which is ``module:attribute``, or ``module`` for the attribute ``tasks``.

    Raises:
        InvalidSettings: There is no such module, or the attribute is not a `Tasks` with usable tasks.
    """
    module, _, attribute = path.partition(":")
    if not all(part.isidentifier() for part in module.split(".")) or module.endswith(".py"):
        raise InvalidSettings(f"{path!r} is not MODULE:NAME; for the variable `tasks` in app.py, write app:tasks")
    try:
        found: object = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        raise InvalidSettings(f"there is no module {module} in the current directory or on the Python path") from None
    for part in (attribute or "tasks").split("."):
        found = getattr(found, part, None)
    if not isinstance(found, TasksOperations):
        raise InvalidSettings(f"the module {module} has no raftkv.Tasks called {attribute or 'tasks'}")
    if not found.registered:
        raise InvalidSettings(f"{path} has no tasks; the module must import everything that uses @tasks.task")
    for task in found.registered.values():
        task.signature()
    return found
