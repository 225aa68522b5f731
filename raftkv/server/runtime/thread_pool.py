"""A thread pool that keeps working while the interpreter exits, and single threads for which the exit does not wait.

`ThreadPoolExecutor` refuses work once the main thread has ended, but an embedded node must still serve the program's
other threads and its `atexit` handlers. Some Python versions cannot start a thread by then, so all start in advance.
"""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from queue import Empty, SimpleQueue

from raftkv.support.threads import NodeThread


class ThreadPool:
    """Runs jobs in `size` daemon threads, in the order of their submission. A job handles its own exceptions."""

    def __init__(self, size: int, name: str) -> None:
        self._jobs: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._threads = [NodeThread(target=self._work, name=f"{name}_{i}", daemon=True) for i in range(size)]
        for thread in self._threads:
            thread.start()

    def submit(self, job: Callable[[], object]) -> None:
        """Queue `job`."""
        self._jobs.put(job)

    def stop(self, *, drop_queued: bool = False) -> None:
        """Let the threads end after the jobs submitted so far, or with `drop_queued` after the running ones."""
        with suppress(Empty):
            while drop_queued:
                self._jobs.get_nowait()
        for _ in self._threads:
            self._jobs.put(None)

    def join(self) -> None:
        """Wait until the threads have ended after `stop`."""
        for thread in self._threads:
            thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
            del job  # an idle thread must not keep the job's data alive


def start_in_thread[Result](work: Callable[[], Result], name: str) -> Future[Result]:
    """Start `work` in a `NodeThread` for which the exit does not wait. The future of its result cannot be cancelled."""
    future: Future[Result] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    NodeThread(target=run, name=name, daemon=True).start()
    return future
