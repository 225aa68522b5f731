"""The tasks and schedules of an application, and access to the tasks in its cluster.

This is all that a worker needs of an application. `raftkv.tasks.app` adds the methods that start a worker.
"""

import builtins
import importlib
import inspect
import math
import sys
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from itertools import accumulate
from typing import Any, Final, NoReturn, TypeVar, get_args

from raftkv.client.command import AnyCommand, Value, read, write
from raftkv.client.operation import operation
from raftkv.client.replies import as_is
from raftkv.coordination.backend import AsyncSource, Coordinated, Source
from raftkv.errors import InvalidRequest, InvalidSettings, ReplyError
from raftkv.tasks import stored_schedules
from raftkv.tasks.cron import Schedule
from raftkv.tasks.handle import State, TaskInfo, info_of, text
from raftkv.tasks.job import Job
from raftkv.tasks.task import SCHEDULE_TASK, DefinitionOptions, TaskBase, check_name, check_options, check_together
from raftkv.tasks.values import ValueCodec

_PAGE: Final = 200
_PARENTS_PER_TRANSACTION: Final = 20_000
"""Retrying or deleting a task visits its parents, which counts towards the cost limit of a transaction."""

_StartHook = TypeVar("_StartHook", bound=Callable[[], object])
_EnqueueHook = TypeVar("_EnqueueHook", bound=Callable[[dict[str, str]], object])
_AttemptHook = TypeVar("_AttemptHook", bound=Callable[[Job], Iterator[object] | AbstractContextManager[object]])


class TasksOperations(Coordinated):
    """The methods of both `Tasks` classes."""

    def __init__(self, source: Source | AsyncSource, *, queue: str = "default") -> None:
        super().__init__(source)
        self.source = source
        self.queue = check_name(queue, "queue")
        self.registered: dict[str, TaskBase] = {}
        self.schedules: list[Schedule] = []
        self.queues = [self.queue]
        """The queues that a worker serves by default, besides those that tasks and schedules name."""
        self.any_queue = False
        """Whether a worker by default also serves every other queue that has calls of its tasks."""
        self.importer: Callable[[str, str], None] | None = None
        """Registers the task with a given name and queue, in an application whose task names are module paths."""
        self.start_hooks: list[Callable[[], object]] = []
        self.enqueue_hooks: list[Callable[[dict[str, str]], object]] = []
        self.attempt_hooks: list[Callable[[Job], Any]] = []

    def __reduce__(self) -> NoReturn:
        raise InvalidRequest("a task application cannot be pickled; import its module in the other process")

    def find(self, name: str, queue: str) -> TaskBase:
        """Return the task `name` for a call in `queue`, importing it if necessary. Raises `LookupError`."""
        if name not in self.registered and self.importer is not None:
            try:
                self.importer(name, queue)
            except (Exception, SystemExit) as error:
                raise LookupError(f"this worker cannot import the task: {error!r}") from error
        if name not in self.registered:
            raise LookupError("this worker's code does not have the task")
        return self.registered[name]

    def _served(self, queues: Sequence[str]) -> builtins.list[str]:
        """Return the queues of a worker that was given `queues`. Raise if one is invalid, or a task is unusable."""
        tasks = (*self.registered.values(), *(schedule.task for schedule in self.schedules))
        for task in tasks:
            task.signature()
        named = (
            [queues] if isinstance(queues, str) else queues or (*self.queues, *(each.given["queue"] for each in tasks))
        )
        return [*dict.fromkeys(check_name(queue, "a queue") for queue in named)]

    def _decorate(self, kind: type[TaskBase], function: object, name: str | None, options: DefinitionOptions) -> Any:
        given = check_together({"queue": self.queue, **check_options(options, DefinitionOptions)})
        if (given.get("soft_timeout") or 0) >= (given.get("timeout") or math.inf):
            raise InvalidSettings("soft_timeout must be less than timeout, or the attempt is killed first")

        def register(function: Any) -> TaskBase:
            if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
                raise InvalidSettings(f"a task must be a function that returns its result, not {function!r}")
            called = check_name(getattr(function, "__name__", None) if name is None else name, "the task's name")
            if given.get("soft_timeout") and sys.platform == "win32" and not inspect.iscoroutinefunction(function):
                raise InvalidSettings("on Windows, only an `async def` task can have a soft_timeout")
            if called in self.registered or called == SCHEDULE_TASK:
                raise InvalidSettings(f"there is already a task called {called}; give one of them another name=")
            task = kind(self._backend, self.source, function, called, given, self.queue, self.enqueue_hooks)
            self.registered[called] = task
            return task

        return register if function is None else register(function)

    def on_start(self, hook: _StartHook) -> _StartHook:
        """Decorate a function, or an ``async def``, that each of a worker's processes calls before its first task.

        If it raises, that process exits. So does the worker, unless another of its processes has started before.
        `Tasks.worker` calls it once, and raises its exception.
        """
        if not callable(hook):
            raise InvalidSettings(f"a hook must be a function, not {hook!r}")
        self.start_hooks.append(hook)
        return hook

    def on_enqueue(self, hook: _EnqueueHook) -> _EnqueueHook:
        """Decorate a function that adds text, such as a request id, to a dict. The task gets that as ``job.headers``.

        Each `Task.enqueue` of this application calls the hooks in order, in the caller's context, with one new dict.
        Their results are ignored. If a hook raises, `enqueue` raises that exception and sends nothing.

        - Names and values are `str`, and may take 64 KiB together. They also count towards the 1 MiB of the arguments.
        - Headers are stored with the call, so every retry has them, including one by hand. They do not affect the
          call's id. If that id is in use, the existing task keeps its own headers.
        - A task that another task enqueues inherits no headers. The hooks run again, in that attempt's context, so
          restore the context with `around_attempt`.
        - The calls of `cron` and `schedule` belong to no request. They run no hook, and have no headers.
        - A worker of raftkv 3.0 does not start a call that has headers. The call waits for a newer worker, and uses no
          retry.
        """
        deferred = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
        if not callable(hook) or any(is_kind(hook) for is_kind in deferred):
            raise InvalidSettings(f"a hook on enqueue must be a function without `async` or `yield`, not {hook!r}")
        self.enqueue_hooks.append(hook)
        return hook

    def around_attempt(self, hook: _AttemptHook) -> _AttemptHook:
        """Decorate a generator that takes the `Job` and yields once, where the task runs and its exception is raised.

        A function that returns a context manager works too. The first hook is the outermost. An exception of a hook
        fails the attempt, and a hook cannot suppress the task's.

        The hooks end before the commit, so the attempt may still fail afterwards.
        """
        if not callable(hook) or inspect.iscoroutinefunction(hook) or inspect.isasyncgenfunction(hook):
            raise InvalidSettings(f"a hook around attempts must be a function without `async`, not {hook!r}")
        self.attempt_hooks.append(contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook)
        return hook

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

        Expressions follow Debian's ``crontab(5)``, as in ``*/15 9-17 * * MON-FRI``. Names such as ``@daily`` work too,
        except ``@reboot``. If neither day field starts with ``*``, a day needs to match only one of the two. raftkv
        adds these forms:

        - ``*/10 * * * * *``, with six fields, fires every 10 seconds.
        - ``0 0 L * *`` fires on the last day of the month, and ``LW`` is the month's last weekday.
        - ``0 0 * * 1#2`` fires on the second Monday of the month, and ``5L`` is the last Friday.

        A time that daylight saving skips fires right after the change, and a time that is repeated fires once. But if
        the hour or the minute starts with ``*``, the schedule fires whenever the clock shows a match, and so keeps its
        interval. Give all workers the same release of tzdata. Otherwise, a time whose offset differs between their
        releases fires at both instants.

        The runs of a schedule may overlap. A new or changed schedule starts with its next time, even if you change the
        schedule back. So the workers that know a task should agree on its schedules, or have none. The cluster forgets
        a schedule once no worker has had the schedule for an hour and a running worker knows its task, or otherwise
        after 30 days. The schedule then counts as new.

        Args:
            expression: Minute, hour, day of the month, month and day of the week. A sixth field, in front, is seconds.
            task: A task of this application, possibly with `Task.options`.
            zone: The time zone, such as ``Europe/Berlin``. Its rules are those of tzdata, unless the system's are newer.
            args: The task's positional arguments.
            kwargs: Its keyword arguments.

        Raises:
            InvalidSettings: The expression, the zone or the task is invalid.
            InvalidArguments: The arguments do not fit the task.
        """
        self.schedules.append(Schedule(expression, zone, self._own(task), args, kwargs or {}))

    def _own(self, task: TaskBase) -> TaskBase:
        if not isinstance(task, TaskBase) or task.name not in self.registered:
            raise InvalidSettings(f"{task!r} is not a task of this application; decorate it with @tasks.task")
        return task

    @operation
    async def schedule(
        self,
        name: str,
        expression: str,
        task: TaskBase,
        *,
        zone: str = "UTC",
        args: Sequence[object] = (),
        kwargs: Mapping[str, object] | None = None,
    ) -> None:
        """Like `cron`, but store the schedule in the cluster under `name`, until `unschedule`.

        It replaces another schedule with that name; repeating a call changes nothing. If the task, its queue, its
        arguments and the times are the same, a time that is due still fires, with the new options. It takes effect at
        once, also inside a task. The other arguments and the errors are those of `cron`.

        The schedule is stored as a delayed task called ``raftkv.schedule``, in the queue of its call. Its id is
        ``raftkv.schedule:QUEUE:NAME``, with the default queue of this `Tasks`. Any worker of the call's queue fires the
        schedule within a second, even if that worker is busy, and outside the hooks. Retrying that task fires the next
        time early, and cancelling that task ends the schedule.
        """
        call = Schedule(expression, zone, self._own(task), args, kwargs or {})
        await stored_schedules.put(
            self._backend, stored_schedules.schedule_id(self.queue, name), expression, zone, call
        )

    @operation
    async def unschedule(self, name: str) -> bool:
        """Remove a schedule that `schedule` has made, and return whether it existed. Calls that are enqueued stay.

        It takes effect at once, also inside a task.
        """
        return await stored_schedules.remove(self._backend, stored_schedules.schedule_id(self.queue, name))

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
        found: list[TaskInfo] = []
        cursor: Value | None = after
        while cursor is not None and len(found) < limit:
            cursor, page = await self._page(cursor, min(limit - len(found), _PAGE), state, queue, name)
            found += map(info_of, page)
        return found

    async def _page(self, after: Value, count: int, state: State | None, queue: str | None, name: str | None) -> Any:
        filters: builtins.list[Value] = []
        for word, value in (("STATE", state), ("QUEUE", queue), ("NAME", name)):
            filters += () if value is None else (word, value)
        request: AnyCommand = read(as_is, "RAFTKV.TASK.LIST", "AFTER", after, "COUNT", count, *filters)
        cursor, page = await self._backend.run(request)
        if after == "" and cursor is not None and not page and state is not None and await self._has_none(state):
            return None, page  # a search for failed tasks would otherwise visit the whole backlog
        return cursor, page

    async def _has_none(self, state: State) -> bool:
        """Return whether the counts show that no task is in `state`."""
        try:
            counts = await self._counts()
        except ReplyError:  # a user who may only list
            return False
        return not any(row.get(state, 1) for row in counts.values())

    @operation
    async def retry_all(self, *, queue: str | None = None, name: str | None = None) -> int:
        """Queue the failed tasks again, with all their retries, and return their number.

        This is not atomic: after an error, some have been retried.
        """
        return await self._change_all("failed", queue, name, "RAFTKV.TASK.RETRY")

    @operation
    async def purge(self, state: State, *, queue: str | None = None, name: str | None = None) -> int:
        """Delete the tasks that are in `state`, with their results and ids, and return their number.

        This is not atomic: a task that leaves the state meanwhile stays, and one that enters it may. Schedules stay
        unless `name` is ``raftkv.schedule``. A parent that a child still needs stays as finished or cancelled.

        Raises:
            InvalidSettings: `state` is ``running``, or is no state.
        """
        if state == "running" or state not in get_args(State):
            raise InvalidSettings(f"cannot purge {state!r} tasks; give any state but 'running', and cancel those first")
        return await self._change_all(state, queue, name, "RAFTKV.TASK.DELETE", state)

    async def _change_all(self, state: State, queue: str | None, name: str | None, command: str, *more: Value) -> int:
        """Apply `command` to each matching task, in transactions of up to a page. Return how many it changed."""
        changed = 0
        cursor: Value | None = ""
        while cursor is not None:
            cursor, page = await self._page(cursor, _PAGE, state, queue, name)
            if name is None and command == "RAFTKV.TASK.DELETE":
                page = [task for task in page if text(task[b"name"]) != SCHEDULE_TASK]
            while page:
                count = bisect_right([*accumulate(task.get(b"parents", 0) for task in page)], _PARENTS_PER_TRANSACTION)
                part, page = page[:count], page[count:]
                words = [word for task in part for word in (2 + len(more), command, task[b"id"], *more)]
                changed += (await self._backend.run(write(as_is, "RAFTKV.EXEC", 0, *words))).count(1)
        return changed

    @operation
    async def counts(self) -> dict[str, dict[str, int]]:
        """Return the number of tasks by queue and state: ``tasks.counts()["default"]["queued"]``."""
        return await self._counts()

    async def _counts(self) -> dict[str, dict[str, int]]:
        found = await self._backend.run(read(as_is, "RAFTKV.TASK.COUNTS"))
        return {text(queue): {text(state): count for state, count in row.items()} for queue, row in found.items()}

    def _decode(self, name: str, payload: bytes) -> Any:
        task = self.registered.get(name)
        return ValueCodec(Any).decode(payload) if task is None else task.signature().decode_result(payload)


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
    if not found.registered and found.importer is None:
        raise InvalidSettings(f"{path} has no tasks; the module must import everything that uses @tasks.task")
    found._served(())
    return found
