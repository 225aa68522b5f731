"""The schedules of `Tasks.schedule`, which are stored in the cluster instead of in the workers' code.

A schedule is one delayed task in the queue of its call. Its arguments hold all that is needed to fire it, so any worker
of that queue can. Its commit enqueues the call, and replaces the schedule by one for the next time.
"""

import functools
import hashlib
import math
from collections.abc import Sequence
from typing import Final
from urllib.parse import quote

import msgspec

from raftkv.client.command import AnyCommand, Value, about_node, encode, read, write
from raftkv.client.replies import as_is, as_time
from raftkv.coordination.backend import Backend
from raftkv.errors import InvalidArguments, InvalidSettings, RaftkvError
from raftkv.tasks.cron import Schedule, call_id
from raftkv.tasks.cron_times import CronTimes
from raftkv.tasks.job import Job
from raftkv.tasks.signature import Signature, has_tags
from raftkv.tasks.tagged_values import require_version
from raftkv.tasks.task import MAX_NAME_BYTES, SCHEDULE_TASK, check_name

_OPTIONS: Final = ("PRIORITY", 100, "RETRIES", 1_000_000)
"""A schedule must outlast any failure, such as that of a hook."""


class Definition(msgspec.Struct, frozen=True):
    """The times and the call of a schedule. `digest` is equal for equal calls, whose `arguments` may differ in order."""

    expression: str
    zone: str
    queue: str
    task: str
    arguments: bytes
    options: list[str]
    digest: str


def fire(job: Job, schedule: Definition, due: int) -> None:
    """Enqueue the call for the Unix time `due`, and the schedule for its next time."""
    # With this id, a time fires once although the schedule is replaced by a program that still saw that time ahead.
    task_id = call_id(due, hashlib.sha256(job.id.encode()).hexdigest()[:16])
    job.writes.add("RAFTKV.TASK.ENQUEUE", task_id, schedule.queue, schedule.task, schedule.arguments, *schedule.options)
    next_s = CronTimes(schedule.expression, schedule.zone).after(max(due, job.now.timestamp()))
    if next_s != math.inf:
        job.writes.add("RAFTKV.TASK.DELETE", job.id, "done")
        job.writes.run(_enqueue(job.id, schedule, next_s))


@functools.cache
def _signature() -> Signature:
    return Signature(SCHEDULE_TASK, fire)


def _enqueue(task_id: str, schedule: Definition, due_s: float) -> AnyCommand:
    payload = _signature().encode_arguments((schedule, int(due_s)), {})
    words = (task_id, schedule.queue, SCHEDULE_TASK, payload, *_OPTIONS, "AT", int(due_s) * 1000)
    return write(as_is, "RAFTKV.TASK.ENQUEUE", *words)


def schedule_id(queue: str, name: str) -> str:
    """Return the id of the schedule `name` of the application with the default queue `queue`.

    A node reads the queue from it, to check the permission to remove an unknown schedule.
    """
    prefix = f"{SCHEDULE_TASK}:{quote(queue, safe='')}:"
    if len(prefix) + len(encode(check_name(name, "the schedule's name"))) > MAX_NAME_BYTES:
        raise InvalidSettings(f"the schedule's id {prefix + name!r} exceeds {MAX_NAME_BYTES} bytes; use a shorter name")
    return prefix + name


async def put(backend: Backend, task_id: str, expression: str, zone: str, call: Schedule) -> None:
    """Store a schedule, unless the cluster has an equal one."""
    task = call.task
    if has_tags(call.payload):
        await require_version(backend)
    schedule = Definition(
        expression, zone, task.given["queue"], task.name, call.payload, task.option_words(), call.name
    )
    now = await backend.run(about_node(as_time, "TIME"))
    command = _enqueue(task_id, schedule, call.after(now.timestamp()))
    # It does not look first, because a restricted user may not ask for an unknown id.
    if not await backend.run(command) and not await _is_stored(backend, task_id, schedule):
        await remove(backend, task_id, command.args)


async def _is_stored(backend: Backend, task_id: str, schedule: Definition) -> bool:
    found = await backend.run(read(as_is, "RAFTKV.TASK.SHOW", task_id))
    if found is None or found[b"state"] not in (b"scheduled", b"queued", b"running"):
        return False
    try:
        stored: Definition = _signature().decode_arguments(found[b"arguments"])[0][0]
    except InvalidArguments:
        return False
    return (stored.digest, stored.options) == (schedule.digest, schedule.options)


async def remove(backend: Backend, task_id: str, *then: Sequence[Value]) -> bool:
    """Delete a schedule in any state, and run the commands `then` in the same transaction. Return whether it existed."""
    deletions = [("RAFTKV.TASK.DELETE", task_id, state) for state in ("cancelled", "failed", "done")]
    commands = [("RAFTKV.TASK.CANCEL", task_id), *deletions, *then]
    words = [word for command in commands for word in (len(command), *command)]
    _, *replies = await backend.run(write(as_is, "RAFTKV.EXEC", 0, *words))
    for reply in replies:
        if isinstance(reply, RaftkvError):
            raise reply
    return 1 in replies[: len(deletions)]
