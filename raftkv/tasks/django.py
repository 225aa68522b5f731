"""A backend for `django.tasks` (Django 6), and for its backport, the package django-tasks::

    TASKS = {"default": {"BACKEND": "raftkv.tasks.django.Backend", "OPTIONS": {"url": "raftkv://localhost:7001"}}}

Each Django task is a raftkv task whose name is its module path. ``raftkv worker raftkv.tasks.django:tasks`` runs them.
The backport is used if it is in ``INSTALLED_APPS``, or if Django has no tasks of its own.

With Django 5.2, install the backport with ``pip install django-tasks``. A task's queue and priority come from Django's
``@task``. ``raftkv_task(export).options(id=…)`` gives a call the options that Django lacks. With
``takes_context=True``, ``context.job`` is the attempt's `raftkv.Job`. A backend's ``app`` is its `raftkv.Tasks`, on
which you register hooks.

A worker serves all ``QUEUES``, or every queue if that list is empty. The worker imports the ``tasks`` module of each
installed app. If a queued task is defined in another module, the worker imports that module within seconds. Before and
after each attempt, the worker closes database connections that are broken or older than ``CONN_MAX_AGE``.

These things differ from other backends:

- Database writes are not part of a task's commit, so they may happen more than once. Key them by ``context.job.id``.
- ``enqueue`` does not wait for a database transaction. Inside a task, the call waits for that task's commit, and its
  result cannot be refreshed before then.
- A result has only its last error, and is ``READY`` while it waits for a retry. A cancelled task is ``FAILED``.
- ``worker_ids`` has an empty string for each attempt. ``started_at`` and ``last_attempted_at`` are known only while the
  task runs.
- The worker sends ``task_started`` and ``task_finished`` for each attempt, before the attempt's commit. An attempt
  that ends with `raftkv.TaskLost` sends no ``task_finished``.
"""

import asyncio
import builtins
import inspect
import os
import re
import socket
import traceback
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final

import django
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules, import_string

from raftkv.errors import InvalidSettings, TaskLost, UnknownTask
from raftkv.support.dates import datetime
from raftkv.tasks.app import Tasks
from raftkv.tasks.control import Postponed
from raftkv.tasks.handle import TaskInfo
from raftkv.tasks.job import Job
from raftkv.tasks.task import Task

__all__ = ["Backend", "application", "raftkv_task"]

_IS_BACKPORT: Final = django.VERSION < (6,) or any(
    each.partition(".")[0] == "django_tasks" for each in settings.INSTALLED_APPS
)
_PACKAGE: Final = "django_tasks" if _IS_BACKPORT else "django.tasks"
_api: Final[Any] = import_module(_PACKAGE)
_base: Final[Any] = import_module(f"{_PACKAGE}.base")
_signals: Final[Any] = import_module(f"{_PACKAGE}.signals")
_exceptions: Final[Any] = import_module(f"{_PACKAGE}.exceptions")
_BaseBackend: Any = import_string(f"{_PACKAGE}.backends.base.BaseTaskBackend")
_TaskContext: Any = _api.TaskContext
_as_json: Final = import_string(f"{'django_tasks.utils' if _IS_BACKPORT else 'django.utils.json'}.normalize_json")

_STATUS: Final = {"scheduled": "READY", "queued": "READY", "running": "RUNNING", "done": "SUCCESSFUL"}
_applications: Final[dict[tuple[str, str], Tasks]] = {}
"""By alias and URL. Django makes a backend for each thread, and they share one of these."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Context(_TaskContext):  # type: ignore[misc]
    """What a task with ``takes_context=True`` receives. `job` is its `raftkv.Job`."""

    job: Job


class Backend(_BaseBackend):  # type: ignore[misc]
    """Runs Django's tasks on raftkv workers.

    ``OPTIONS`` has the cluster's ``url``, and any options of `raftkv.Tasks.task` for all tasks. Under ``tasks``, it may
    have further ones for each module path.
    """

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._defaults = dict(self.options)
        url, self._by_path = self._defaults.pop("url", None), self._defaults.pop("tasks", {})
        if not isinstance(url, str):
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS'] needs a 'url', such as 'raftkv://localhost:7001'")
        if (alias, url) not in _applications:
            app = Tasks(url, queue=min(self.queues, default="default"))
            app.queues = sorted(self.queues) or app.queues
            app.any_queue, app.importer = not self.queues, self._import_task
            _applications.setdefault((alias, url), app)
        self.app = _applications[alias, url]

    def _import_task(self, path: str, queue: str) -> None:
        if "__main__" in path.split("."):
            raise ImportError("importing a main module would run its program; define the task in another module")
        task = import_string(path)
        if not isinstance(task, _base.Task):
            raise TypeError(f"{path} is not a Django task")
        self.validate_task(task.using(queue_name=queue, backend=self.alias))

    def validate_task(self, task: Any) -> None:
        """Check `task`, and make it known to workers. Django calls this wherever a task is defined."""
        super().validate_task(task)
        path = task.module_path
        if path not in self.app.registered:
            options = {**self._defaults, **self._by_path.get(path, {})}
            options |= {"queue": task.queue_name, "priority": int(task.priority)}
            try:
                self.app.task(name=path, **options)(self._function(task))
            except InvalidSettings as error:
                if path not in self.app.registered:  # otherwise another thread was first
                    raise ImproperlyConfigured(f"the task {path} cannot use TASKS[{self.alias!r}]: {error}") from error

    def enqueue(self, task: Any, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        """Enqueue a call, and return its ``TaskResult``."""
        _check_call(task, args, kwargs)
        args, kwargs = _as_json(args), _as_json(kwargs)
        handle = raftkv_task(task).enqueue(*args, **kwargs)
        result = self._result(task, handle.id, "READY", args, kwargs, enqueued_at=timezone.now())
        _signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the ``TaskResult`` with this id. The cluster keeps only the last error and the last change's time."""
        try:
            info = self.app.get(result_id).info()
            task = import_string(info.name).using(queue_name=info.queue, priority=info.priority, backend=self.alias)
        except (UnknownTask, InvalidSettings, ImportError) as error:
            raise _exceptions.TaskResultDoesNotExist(result_id) from error
        status, changed = _STATUS.get(info.state, "FAILED"), _django_time(info.changed)
        result = self._result(
            task,
            info.id,
            status,
            info.arguments.get("args", []),
            info.arguments.get("kwargs", {}),
            enqueued_at=_django_time(info.created),
            started_at=changed if status == "RUNNING" and info.attempts == 1 else None,
            last_attempted_at=changed if status == "RUNNING" else None,
            finished_at=changed if status in ("SUCCESSFUL", "FAILED") else None,
            errors=_errors(info),
            worker_ids=[""] * info.attempts,
        )
        _update(result, _return_value=info.result)
        return result

    def _result(self, task: Any, task_id: str, status: str, args: object, kwargs: object, **known: object) -> Any:
        fields: dict[str, Any] = dict.fromkeys(("enqueued_at", "started_at", "last_attempted_at", "finished_at"))
        fields |= {"errors": [], "worker_ids": [], "status": _api.TaskResultStatus(status), **known}
        return _api.TaskResult(task=task, id=task_id, args=args, kwargs=kwargs, backend=self.alias, **fields)

    def _function(self, task: Any) -> Callable[..., Any]:
        """Return the function that workers run for `task`."""

        def run(_raftkv_job: Job, /, *args: Any, **kwargs: Any) -> Any:
            try:
                _check_call(task, args, kwargs)
            except TypeError as error:
                raise Postponed(f"{task.module_path}(): the stored arguments do not fit: {error}") from None
            return self._attempt(task, _raftkv_job, args, kwargs)

        return run

    def _attempt(self, task: Any, job: Job, args: Sequence[object], kwargs: Mapping[str, object]) -> Any:
        now, workers = timezone.now(), [*[""] * (job.attempt - 1), f"{socket.gethostname()}:{os.getpid()}"]
        result = self._result(
            task, job.id, "RUNNING", args, kwargs, started_at=now, last_attempted_at=now, worker_ids=workers
        )
        _signals.task_started.send(type(self), task_result=result)
        try:
            # Django's `task.call` would run a coroutine in another thread, where it outlives its soft timeout.
            value = task.func(*[Context(task_result=result, job=job)] * task.takes_context, *args, **kwargs)
            value = _as_json(asyncio.run(value) if inspect.iscoroutine(value) else value)
        except Postponed:
            raise
        except BaseException as error:
            if BaseExceptionGroup("", [error]).subgroup(TaskLost):  # Django would log it as the task's failure
                raise
            path = f"{type(error).__module__}.{type(error).__qualname__}"
            result.errors.append(_base.TaskError(exception_class_path=path, traceback=traceback.format_exc()))
            self._finish(result, "FAILED")
            raise
        _update(result, _return_value=value)
        self._finish(result, "SUCCESSFUL")
        return value

    def _finish(self, result: Any, status: str) -> None:
        _update(result, status=_api.TaskResultStatus(status), finished_at=timezone.now())
        _signals.task_finished.send(type(self), task_result=result)


def _check_call(task: Any, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
    """Raise `TypeError` unless the task's function takes these arguments."""
    # Annotations may name types that only type checkers import.
    signature = inspect.signature(task.func, annotation_format=Format.STRING)
    signature.bind(*[None] * task.takes_context, *args, **kwargs)


def _update(result: Any, **fields: object) -> None:
    """A ``TaskResult`` is frozen, and backends are expected to change it like this."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _django_time(time: datetime) -> datetime:
    return time if settings.USE_TZ else timezone.make_naive(time)


def _errors(info: TaskInfo) -> list[Any]:
    """An error's text starts with the exception's class, unless the attempt ended in another way."""
    if info.state == "cancelled":
        return [_base.TaskError(exception_class_path="raftkv.TaskCancelled", traceback="the task was cancelled")]
    if info.error is None or not (info.failures or info.crashes):
        return []
    found = re.match(r"([\w.]+)(?::|\n|$)", info.error)
    name = found[1] if found else ""
    path = name if "." in name else f"builtins.{name}" if hasattr(builtins, name) else "raftkv.TaskFailed"
    return [_base.TaskError(exception_class_path=path, traceback=info.error)]


def _backend(alias: str) -> Backend:
    backend = _api.task_backends[alias]
    if not isinstance(backend, Backend):
        raise InvalidSettings(f"TASKS[{alias!r}] has the backend {type(backend).__name__}, not {__name__}.Backend")
    return backend


def raftkv_task(task: Any) -> Task[..., Any]:
    """Return the `raftkv.tasks.Task` of a Django task, for `raftkv.Tasks.cron` and for options that Django lacks."""
    backend, at = _backend(task.backend), task.run_after
    backend.validate_task(task)
    found: Any = backend.app.registered[task.module_path]
    at = timezone.make_aware(at) if at is not None and timezone.is_naive(at) else at
    native: Task[..., Any] = found.options(queue=task.queue_name, priority=int(task.priority), at=at)
    return native


def application(alias: str = "default") -> Tasks:
    """Set Django up, import the ``tasks`` module of each installed app, and return the `raftkv.Tasks` of a backend.

    Call it in the module that ``raftkv worker`` is given, not while Django imports its apps.
    """
    if not apps.ready:
        django.setup()
    autodiscover_modules("tasks")
    return _backend(alias).app


def __getattr__(name: str) -> Tasks:
    """Provide ``tasks``, the default backend's application, to ``raftkv worker``."""
    if name != "tasks":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return application()
