"""`Job`: what a running task knows about its attempt."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from raftkv.client.pipeline import CommandQueue


@dataclass(frozen=True)
class Job:
    """One attempt of a task. A task receives it if its first parameter has this type.

    To test a task without a worker, call it with ``raftkv.Job()``.

    Attributes:
        id: The task's id, which is the same in every attempt.
        attempt: The number of this attempt, from 1.
        fence: A number that grows with every attempt. Another system can use it to refuse a stale attempt.
        writes: Takes the client's commands, such as ``job.writes.incr("n")``. They are applied together with the
            result, or not at all, so they return nothing.
    """

    id: str = ""
    attempt: int = 1
    fence: int = 0
    writes: CommandQueue = field(default_factory=CommandQueue, repr=False)


RUNNING: Final[ContextVar[tuple[object, Job] | None]] = ContextVar("raftkv_job", default=None)
"""Inside a task: the source of its application, and its job."""
