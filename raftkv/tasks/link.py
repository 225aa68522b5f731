"""A worker's calls to the cluster. The supervisor's run on background threads, so an outage never delays a timeout."""

import socket
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import Any, Final, cast

from raftkv.client import Client
from raftkv.client.options import DEFAULT_VIEW
from raftkv.client.source import AsyncSource, Source, portable_of
from raftkv.coordination.backend import ThreadBackend
from raftkv.embedded.node import Node
from raftkv.tasks.threads import TaskThread

_WAKE_BYTES: Final = 4096
_CONNECTIONS: Final = 4


class OwnClient:
    """A blocking client for `source`, opened on first use. The application's pool may be small, or bound to a loop."""

    def __init__(self, source: Source | AsyncSource) -> None:
        self.source = source
        self._opened: Client[bytes] | None = None

    def client(self) -> Client[bytes]:
        """Return the client. Raises `Unavailable` if the source is a node that has stopped."""
        if isinstance(self.source, Node):
            return self.source.client.reading("linearizable")
        if self._opened is None:
            portable = replace(portable_of(self.source), view=DEFAULT_VIEW)
            self._opened = cast("Client[bytes]", portable.open(max_connections=_CONNECTIONS))
        return self._opened

    @cached_property
    def backend(self) -> ThreadBackend:
        """A backend that uses the client."""
        return ThreadBackend(self.source if isinstance(self.source, Node) else self.client(), "Tasks")

    def close(self) -> None:
        """Close the client, unless it is a node's."""
        if self._opened is not None:
            self._opened.close()


class Mailbox:
    """Callbacks for the supervisor's thread. `reader` is readable while there are some."""

    def __init__(self) -> None:
        self.reader, self._writer = socket.socketpair()
        self.reader.setblocking(False)
        self._writer.setblocking(False)
        self._callbacks: deque[Callable[[], None]] = deque()

    def post(self, callback: Callable[[], None]) -> None:
        """Add `callback`. Any thread or signal handler may call this."""
        self._callbacks.append(callback)
        with suppress(OSError):  # full, so the supervisor will wake anyway; or closed
            self._writer.send(b"\0")

    def deliver(self) -> None:
        """Run the callbacks."""
        with suppress(BlockingIOError):
            self.reader.recv(_WAKE_BYTES)
        while self._callbacks:
            self._callbacks.popleft()()

    def close(self) -> None:
        """Release the sockets."""
        self.reader.close()
        self._writer.close()


class Link:
    """A thread that makes one call at a time, and posts its outcome to `mailbox`."""

    def __init__(self, mailbox: Mailbox, name: str) -> None:
        self.busy = False
        self._mailbox, self._thread = mailbox, TaskThread(name)

    def call(self, work: Callable[[], Any], then: Callable[[Any], None]) -> None:
        """Run `work`. The supervisor's thread then calls `then` with its result or its exception."""
        self.busy = True
        self._thread.submit(work).add_done_callback(lambda done: self._mailbox.post(partial(self._finish, then, done)))

    def close(self) -> None:
        """End the thread after its calls."""
        self._thread.close()

    def _finish(self, then: Callable[[Any], None], done: Future[Any]) -> None:
        self.busy = False
        then(done.exception() or done.result())
