"""The supervisor's side of a child process.

Children are spawned, not forked: the supervisor has threads, and may have an embedded node and the connections that the
application opened on import.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from time import monotonic
from typing import Final

import msgspec

from raftkv.errors import RaftkvError
from raftkv.objects.run import connect_to_node
from raftkv.tasks import child
from raftkv.tasks.child import Attempt

_CONTEXT: Final = multiprocessing.get_context("spawn")
_requests: Final = msgspec.msgpack.Decoder(tuple[bytes, ...])


class Child:
    """A process that runs the tasks of the application at `path`. `nodes` names the supervisor's embedded nodes."""

    def __init__(self, path: str, nodes: Sequence[str]) -> None:
        self.work, work = _CONTEXT.Pipe()
        self.sockets, sockets = _CONTEXT.Pipe()
        self.ready = False
        self.attempt: Attempt | None = None
        self.started_s = 0.0
        """When the attempt started."""
        self._process = _CONTEXT.Process(target=child.main, args=(path, work, sockets, nodes), name="raftkv-task")
        with work, sockets:
            self._process.start()

    @property
    def alive(self) -> bool:
        """Whether the process runs. Its pipe does not tell, since a process that it forked may keep that open."""
        return self._process.is_alive()

    def start(self, attempt: Attempt) -> None:
        """Hand over `attempt`. Raises `OSError` if the process has died."""
        self.work.send_bytes(msgspec.msgpack.encode(attempt))
        self.attempt, self.started_s = attempt, monotonic()

    def receive(self) -> tuple[bytes, ...]:
        """Return the request that ends the attempt, or () once the process is ready. Raises `EOFError` or `OSError` if
        it has died."""
        data = self.work.recv_bytes()
        self.ready, self.attempt = True, None
        return _requests.decode(data) if data else ()

    def lend_socket(self) -> None:
        """Answer a request for a connection to an embedded node. Raises like `receive`."""
        name = self.sockets.recv()
        try:
            connection = connect_to_node(name)
        except (OSError, RaftkvError) as error:
            self.sockets.send(str(error))
        else:
            with connection:
                self.sockets.send(connection)

    def dismiss(self) -> None:
        """Let an idle process exit by itself."""
        self.work.close()

    def end(self, grace_s: float = 0.0) -> str:
        """Kill the process, and those that it started, after `grace_s`. Return how it ended."""
        self._process.join(grace_s)
        if sys.platform != "win32" and self._process.pid is not None:
            with suppress(OSError):  # it has no group yet, or the group is empty
                os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()
        self._process.join()
        code = self._process.exitcode or 0
        self._process.close()
        self.work.close()
        self.sockets.close()
        return f"exited with code {code}" if code >= 0 else f"was killed by signal {-code} ({signal.strsignal(-code)})"
