"""The supervisor's side of a child process, and of the guard.

Children are spawned, not forked: the supervisor has threads, and may have an embedded node and the connections that the
application opened on import.
"""

import math
import multiprocessing
import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Container, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from time import monotonic
from typing import Final

import msgspec

from raftkv.embedded.run import connect_to_node
from raftkv.errors import RaftkvError
from raftkv.support.interpreter import child_command
from raftkv.tasks import child, guard
from raftkv.tasks.attempt import Attempt, AttemptEnd
from raftkv.tasks.slots import Slot

_CONTEXT: Final = multiprocessing.get_context("spawn")
_STALL_S: Final = 10
"""How long a child may stop in the middle of a message before it counts as dead."""
_outcomes: Final = msgspec.msgpack.Decoder(AttemptEnd)


class Guard:
    """Keeps the guard process running and informed. Windows has none."""

    def __init__(self) -> None:
        self._children: set[bytes] = set()
        self._process: subprocess.Popen[bytes] | None = None

    def ensure(self) -> None:
        """Start the process unless it runs. Raises `OSError` if that fails."""
        if sys.platform == "win32" or (self._process is not None and self._process.poll() is None):
            return
        self.close()
        command = child_command(guard.__name__, "-I", "-S", guard.__file__)
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)
        for each in self._children:
            self._send(b"+", each)

    def add(self, pid: int, mark: str) -> None:
        """Have a child's programs killed when the worker ends."""
        self._children.add(entry := f"{pid} {mark}".encode())
        self._send(b"+", entry)

    def remove(self, pid: int, mark: str) -> None:
        """Have them killed now."""
        self._children.discard(entry := f"{pid} {mark}".encode())
        self._send(b"-", entry)

    def _send(self, sign: bytes, entry: bytes) -> None:
        if self._process is not None and self._process.stdin is not None:
            with suppress(OSError):  # it has died, and `ensure` replaces it
                self._process.stdin.write(b"%b %b\n" % (sign, entry))

    def close(self) -> None:
        """Let the process finish its work and exit."""
        if self._process is not None:
            with suppress(subprocess.TimeoutExpired):
                self._process.communicate(timeout=_STALL_S)
            self._process = None


def _limit_stalls(pipe: Connection) -> None:
    """Keep a child that is stopped in the middle of a message from blocking the supervisor."""
    if sys.platform != "win32":
        connection = socket.socket(fileno=pipe.fileno())
        try:
            connection.setblocking(True)  # whatever default timeout the application has set
            for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
                connection.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", _STALL_S, 0))
        finally:
            connection.detach()


class Child(Slot):
    """A process that runs the tasks of the application at `path`. See `child.main` for the arguments.

    Raises:
        OSError: The process cannot be started.
    """

    def __init__(self, path: str, nodes: Sequence[str], guard: Guard, *, measure: bool) -> None:
        super().__init__(ready=False)
        self.work, work = _CONTEXT.Pipe()
        self.sockets, sockets = _CONTEXT.Pipe()
        self.pipes, self.memory_bytes = (self.work, self.sockets), 0
        self.exit_s = math.inf
        """Once it is dismissed, the time by which it must have exited."""
        self._guard, self._mark = guard, os.urandom(8).hex()
        arguments = (path, work, sockets, nodes, self._mark, measure)
        self._process = _CONTEXT.Process(target=child.main, args=arguments, name="raftkv-task")
        with work, sockets:
            _limit_stalls(self.work)
            self._process.start()
        self.pid = self._process.pid or 0
        guard.add(self.pid, self._mark)

    @property
    def alive(self) -> bool:
        """Whether the process runs. Its pipe does not tell, since a process that it forked may keep that open."""
        return self._process.is_alive()

    def has_message(self) -> bool:
        return self.work.poll()

    def serve(self, readable: Container[object]) -> bool:
        if self.work not in readable and self.sockets in readable:
            self._lend_socket()
        return self.work in readable

    def start(self, attempt: Attempt) -> None:
        self.work.send_bytes(msgspec.msgpack.encode(attempt))
        super().start(attempt)

    def receive(self) -> tuple[bytes, ...]:
        data = self.work.recv_bytes()
        if self.attempt is None and not data:
            self.ready = True
            return ()
        try:
            outcome = _outcomes.decode(data)
        except msgspec.DecodeError:  # the task has written to the pipe
            raise EOFError from None
        self._end_attempt(waits=outcome.waits)
        self.memory_bytes = outcome.memory_bytes
        return outcome.request

    def release_locks(self) -> None:
        self.covers = None
        with suppress(OSError):  # its death is noticed elsewhere
            self.work.send_bytes(b"")

    def _lend_socket(self) -> None:
        """Answer a request for a connection to an embedded node. Raises like `receive`."""
        name = self.sockets.recv()
        try:
            connection = connect_to_node(name)
        except (OSError, RaftkvError) as error:
            self.sockets.send(str(error))
        else:
            with connection:
                self.sockets.send(connection)

    def dismiss(self, grace_s: float) -> None:
        """Let an idle process exit by itself within `grace_s`."""
        self.exit_s = monotonic() + grace_s
        self.work.close()

    def end(self, grace_s: float = 0.0) -> str:
        """Kill the process, and those that it started, after `grace_s`. Return how it ended."""
        self._process.join(grace_s)
        if sys.platform != "win32":
            with suppress(OSError):  # it has no group yet, or the group is empty
                os.killpg(self.pid, signal.SIGKILL)
        self._process.kill()
        self._guard.remove(self.pid, self._mark)
        self._process.join()
        code = self._process.exitcode or 0
        self._process.close()
        self.work.close()
        self.sockets.close()
        return f"exited with code {code}" if code >= 0 else f"was killed by signal {-code} ({signal.strsignal(-code)})"
