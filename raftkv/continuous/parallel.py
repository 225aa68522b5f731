"""Makes several requests to a location at once, because each spends most of its time waiting for the network.

The threads are daemons, unlike those of `ThreadPoolExecutor`, so a request that hangs does not keep a process alive.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Final, TypeVar

from raftkv.backup.location import Location, reported
from raftkv.threads import NodeThread

THREADS = 8
"""OpenSSH begins to refuse connections when 10 log in at once."""
_ITEMS_PER_THREAD: Final = 8
"""Fewer do not repay a new connection. The threads of an S3 client share its connections."""

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def in_parallel(
    location: Location, request: Callable[[Location, _Item], _Result], items: Sequence[_Item]
) -> Generator[_Result, None, None]:
    """Yield the result of `request` for each of `items`, in order. At most two for each thread wait in memory."""
    threads = min(THREADS, len(items) // (1 if str(location).startswith("s3://") else _ITEMS_PER_THREAD))
    if threads < 2:
        yield from (request(location, item) for item in items)
        return
    jobs: SimpleQueue[tuple[_Item, Future[_Result]] | None] = SimpleQueue()
    pending: deque[Future[_Result]] = deque()

    def work() -> None:
        own = None
        for item, future in iter(jobs.get, None):
            if future.set_running_or_notify_cancel():
                try:
                    with reported(location, "open"):
                        own = own or location.for_thread()
                    future.set_result(request(own, item))
                except Exception as error:
                    future.set_exception(error)

    try:
        for _ in range(threads):
            NodeThread(target=work, name="raftkv-backup-request", daemon=True).start()
        for item in items:
            pending.append(Future())
            jobs.put((item, pending[-1]))
            if len(pending) == 2 * threads:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
    finally:
        for future in pending:
            future.cancel()
        for _ in range(threads):
            jobs.put(None)
