"""A Django program that enqueues its own tasks and checks their results. A worker runs the same module."""

import asyncio
import contextvars
import os
from datetime import timedelta

import django
from django.conf import settings
from django.db import connection
from django.utils import timezone

import raftkv
from raftkv_cli.polling import wait_until

OPTIONS = {"url": os.environ["SAMPLE_URL"], "tasks": {"django_program.fail": {"retries": 1, "backoff": 0}}}
settings.configure(
    TASKS={"default": {"BACKEND": "raftkv.tasks.django.Backend", "QUEUES": ["default", "mail"], "OPTIONS": OPTIONS}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SAMPLE_DB"]}},
)
django.setup()

if django.VERSION < (6,):
    from django_tasks import default_task_backend, exceptions, signals, task
else:
    from django.tasks import default_task_backend, exceptions, signals, task

from asgiref.sync import sync_to_async  # noqa: E402

from raftkv.tasks.django import application  # noqa: E402

finished = []
signals.task_finished.connect(lambda task_result, **_: finished.append(task_result.status), weak=False)


def query_and_break():
    connection.cursor().execute("SELECT 1")
    connection.connection.close()


@task(takes_context=True)
def echo(context, *args, job=None):
    query_and_break()
    return [context.attempt, args, job, finished[-1:]]


@task
async def later():
    await sync_to_async(query_and_break)()
    return "later"


@task
def fail():
    raise KeyError("no luck")


request = contextvars.ContextVar("request", default="none")
default_task_backend.app.on_enqueue(lambda headers: headers.update(request=request.get()))
default_task_backend.app.around_attempt(lambda job: request.set(job.headers["request"]))


@task(takes_context=True)
async def relay(context, is_last=False):
    return context.job.headers if is_last else (await relay.aenqueue(is_last=True)).id


@task(takes_context=True)
def cancel_and_save(context):
    tasks.get(context.job.id).cancel()
    with raftkv.connect(OPTIONS["url"]) as client:
        client.transact(context.job.guard)


tasks = application()


def outcome(result):
    wait_until("the task", lambda: result.refresh() or result.is_finished, 60)
    return result


def main():
    import pytest

    failed = outcome(fail.enqueue())
    assert (failed.status, failed.attempts, failed.errors[0].exception_class) == ("FAILED", 2, KeyError)
    for previous in ("FAILED", "SUCCESSFUL"):  # each attempt breaks its connection
        result = outcome(echo.using(queue_name="mail", priority=5).enqueue(1, (2,), job="x"))
        assert result.return_value == [1, [1, [2]], "x", [previous]]
    found = echo.get_result(result.id)
    assert (found.args, found.kwargs, found.task.queue_name, found.task.priority) == ([1, [2]], {"job": "x"}, "mail", 5)
    assert [outcome(asyncio.run(later.aenqueue())).return_value for _ in range(2)] == ["later"] * 2
    with request.set("17"):
        relayed = relay.enqueue()
    assert outcome(relay.get_result(outcome(relayed).return_value)).return_value == {"request": "17"}
    outcome(cancel_and_save.enqueue())
    assert outcome(echo.enqueue()).return_value[-1] != ["FAILED"]  # Django logs each such signal as an error
    deferred = later.using(run_after=timezone.now() + timedelta(hours=1)).enqueue()
    assert (later.get_result(deferred.id).status, tasks.get(deferred.id).info().state) == ("READY", "scheduled")
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        echo.get_result("unknown")
    for args in ((object(),), ()):
        with pytest.raises(TypeError):
            echo.enqueue(*args, **({} if args else {"unknown": 1}))
