"""Makes several requests to a location at once, because each spends most of its time waiting for the network.

The threads are daemons, unlike those of `ThreadPoolExecutor`, so a request that hangs does not keep a process alive.
"""

from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from raftkv.backup.stores.location import Location
from raftkv.support.threads import NodeThread

THREADS = 8
_ITEMS_PER_THREAD: Final = 8
"""Fewer do not repay a new connection, which a store such as FTP needs for each thread."""


class _NotConnected(Exception):
    """A thread has got no connection of its own, so the caller makes the request."""


def in_parallel[Item, Result](
    location: Location, request: Callable[[Location, Item], Result], items: Sequence[Item]
) -> Generator[Result]:
    """Yield the result of `request` for each of `items`, in order. At most two for each thread wait in memory."""
    threads = min(THREADS, len(items) // (1 if str(location).startswith("s3://") else _ITEMS_PER_THREAD))
    if threads < 2:
        yield from (request(location, item) for item in items)
        return
    jobs: SimpleQueue[tuple[Item, Future[Result]] | None] = SimpleQueue()
    pending: deque[tuple[Item, Future[Result]]] = deque()

    def work() -> None:
        try:
            own = location.for_thread()
        except Exception:  # the server may limit connections; any other fault shows in the caller's own request
            own = None
        for item, future in iter(jobs.get, None):
            if future.set_running_or_notify_cancel():
                try:
                    if own is None:
                        raise _NotConnected
                    future.set_result(request(own, item))
                except Exception as error:
                    future.set_exception(error)

    def next_result() -> Result:
        item, future = pending.popleft()
        with suppress(_NotConnected):
            return future.result()
        return request(location, item)

    try:
        for _ in range(threads):
            NodeThread(target=work, name="raftkv-backup-request", daemon=True).start()
        for item in items:
            pending.append((item, Future()))
            jobs.put(pending[-1])
            if len(pending) == 2 * threads:
                yield next_result()
        while pending:
            yield next_result()
    finally:
        for _, future in pending:
            future.cancel()
        for _ in range(threads):
            jobs.put(None)
