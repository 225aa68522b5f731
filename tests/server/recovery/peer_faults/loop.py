"""An event loop on virtual time, whose tasks belong to processes."""

import asyncio
import contextvars
from concurrent.futures import Future

PROCESS = contextvars.ContextVar("process")


class Loop(asyncio.BaseEventLoop):
    """Time passes only while every task waits. Work for other threads is done at once."""

    def __init__(self):
        super().__init__()
        self._now_s, self._selector = 0.0, self

    def time(self):
        return self._now_s

    def select(self, timeout_s):
        self._now_s += timeout_s
        return []

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass

    def run_in_executor(self, executor, work, *arguments):
        return asyncio.wrap_future(at_once(lambda: work(*arguments)), loop=self)

    def create_task(self, work, *, context=None, **options):
        task = super().create_task(work, context=context, **options)
        if process := (context or contextvars.copy_context()).get(PROCESS):
            process.tasks.append(task)
        return task


def at_once(work, name=""):
    """Stands for `start_in_thread`."""
    future = Future()
    try:
        future.set_result(work())
    except Exception as error:
        future.set_exception(error)
    return future


class Process:
    """The tasks of a node or a command on the machine `host`."""

    def __init__(self, host):
        self.host, self.tasks = host, []

    def spawn(self, work):
        context = contextvars.Context()
        context.run(PROCESS.set, self)
        return asyncio.get_running_loop().create_task(work, context=context)

    def kill(self):
        for task in self.tasks:
            task.cancel()
