"""The exceptions that decide how an attempt ends. A task raises them, except for `SoftTimeout`, which it receives."""

from datetime import timedelta

from raftkv.tasks.task import milliseconds


class Retry(Exception):
    """Raise this in a task to run it again after `delay` seconds, or after its backoff: ``raise raftkv.Retry(30)``.

    Like any failed attempt it uses up one of the task's `retries`, and the task fails if none is left.
    """

    def __init__(self, delay: float | timedelta | None = None) -> None:
        super().__init__(*(() if delay is None else (delay,)))
        self.delay_ms = None if delay is None else milliseconds("delay", delay)


class Fail(Exception):
    """Raise this in a task to fail it now, although it has retries left: ``raise raftkv.Fail("no such user")``."""


class SoftTimeout(BaseException):
    """Raised in a task that has run for its `soft_timeout`. Like `KeyboardInterrupt`, it passes ``except Exception``."""


class Deadlock(BaseException):
    """Fails a task that must give up the locks that it keeps, and has no retries."""


class Postponed(BaseException):
    """This worker cannot run the task now. The task is given back, and the attempt does not count."""
