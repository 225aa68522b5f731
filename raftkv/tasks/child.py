"""A worker's child process, which imports the application and runs one attempt at a time.

It never talks to the cluster about its attempt. It receives an `Attempt` and answers with the command that ends it,
which the supervisor sends. Its first message, an empty one, says that it is ready.
"""

from __future__ import annotations

import asyncio
import contextvars
import ctypes
import inspect
import logging
import multiprocessing
import os
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Final

import msgspec

from raftkv.errors import InvalidArguments
from raftkv.objects.node import Node
from raftkv.objects.run import borrow_nodes
from raftkv.server.settings import Limits
from raftkv.tasks.app import TasksOperations, load
from raftkv.tasks.handle import text
from raftkv.tasks.job import RUNNING, Job

COMPLETE: Final = b"RAFTKV.TASK.COMPLETE"
FAIL: Final = b"RAFTKV.TASK.FAIL"
LOG_FORMAT: Final = "%(asctime)s %(levelname)s %(message)s"

_TRACEBACK_CHARACTERS: Final = 3_000
_SUMMARY_CHARACTERS: Final = 1_000
_PR_SET_PDEATHSIG: Final = 1
_LIMITS: Final = Limits()
_MAX_WORDS: Final = _LIMITS.max_request_arguments - 7
"""The session, the command's name, the id and the fence take the rest."""


class Attempt(msgspec.Struct, frozen=True, array_like=True):
    """An attempt, as a claim returns it."""

    id: bytes
    fence: int
    queue: bytes
    name: bytes
    arguments: bytes
    number: int
    timeout_ms: int

    def ending(self, command: bytes, *words: bytes) -> tuple[bytes, ...]:
        """Return the request that applies `command` to this attempt."""
        return (command, self.id, b"%d" % self.fence, *words)

    def __str__(self) -> str:
        return f"{text(self.name)} ({text(self.id)}), attempt {self.number},"


def main(path: str, work: Connection, sockets: Connection, nodes: Sequence[str]) -> None:
    """Run attempts from `work` until it is closed. The embedded `nodes` run in the supervisor, which answers each name
    on `sockets` with a connection to that node."""
    _follow_supervisor()
    _borrow(nodes, sockets)
    app = load(path)
    if isinstance(app.source, Node) and not app.source.running:
        app.source.start()
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
    decoder, encoder = msgspec.msgpack.Decoder(Attempt), msgspec.msgpack.Encoder()
    process = os.getpid()
    with asyncio.Runner() as runner, suppress(EOFError, ConnectionError):  # one loop, since clients are bound to theirs
        work.send_bytes(b"")
        while True:
            request = contextvars.copy_context().run(_run, app, decoder.decode(work.recv_bytes()), runner)
            if os.getpid() != process:  # the task forked, and its child returned too
                os._exit(0)
            for stream in (sys.stdout, sys.stderr):
                with suppress(OSError, ValueError, AttributeError):
                    stream.flush()
            work.send_bytes(encoder.encode(request))


def _follow_supervisor() -> None:
    """Leave signals to the supervisor, and die with it."""
    supervisor = multiprocessing.parent_process()
    if supervisor is None:
        return
    numbers = (signal.SIGINT, signal.SIGTERM)
    for number in numbers:  # a handler, because programs that a task starts would inherit SIG_IGN
        signal.signal(number, lambda *_: None)
    if sys.platform != "win32":
        os.setsid()  # Ctrl-C does not reach the processes that a task starts, and a timeout kills them too
        os.register_at_fork(after_in_child=lambda: [signal.signal(number, signal.SIG_DFL) for number in numbers])
    if sys.platform == "linux":  # unlike the thread, this works while a task holds the GIL
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)

    def watch() -> None:
        supervisor.join()
        os._exit(1)

    threading.Thread(target=watch, name="raftkv-supervisor", daemon=True).start()


def _borrow(nodes: Sequence[str], sockets: Connection) -> None:
    lock = threading.Lock()

    def connect(name: str) -> socket.socket:
        with lock:
            sockets.send(name)
            found: socket.socket | str = sockets.recv()
        if isinstance(found, str):
            raise ConnectionRefusedError(found)
        return found

    borrow_nodes(nodes, connect)


def _run(app: TasksOperations, attempt: Attempt, runner: asyncio.Runner) -> tuple[bytes, ...]:
    """Run `attempt` and return the request that ends it."""
    job = Job(text(attempt.id), attempt.number, attempt.fence)
    try:
        task = app.registered[text(attempt.name)]
        signature = task.signature()
        args, kwargs = signature.decode_arguments(attempt.arguments)
    except (KeyError, InvalidArguments) as error:  # during a deployment, another worker may have the right code
        return attempt.ending(FAIL, _describe(error))
    RUNNING.set((app.source, job))
    try:
        result = task.function(job, *args, **kwargs) if signature.takes_job else task.function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result = runner.run(result, context=contextvars.copy_context())
        words = [signature.encode_result(result)]
    except BaseException as error:  # SystemExit, too, only fails the attempt
        return attempt.ending(FAIL, _describe(error))
    finally:
        job.writes.end()
    for command in job.writes.take():
        words += (b"%d" % len(command.args), *command.args)
    size = sum(map(len, words))
    if len(words) > _MAX_WORDS or size > _LIMITS.max_entry_bytes:  # a node would close the supervisor's connection
        return attempt.ending(
            FAIL,
            b"the result, writes and follow-up tasks have %d bytes in %d arguments, but the limit is %d bytes in %d "
            b"arguments; split the task" % (size, len(words), _LIMITS.max_entry_bytes, _MAX_WORDS),
        )
    return attempt.ending(COMPLETE, *words)


def _describe(error: BaseException) -> bytes:
    """The exception, followed by the end of its traceback."""
    summary = "".join(traceback.format_exception_only(error)).strip()[:_SUMMARY_CHARACTERS]
    frames = error.__traceback__ and error.__traceback__.tb_next
    if not isinstance(error, InvalidArguments) or RUNNING.get() is not None:
        summary += "\n" + "".join(traceback.format_exception(type(error), error, frames))[-_TRACEBACK_CHARACTERS:]
    return summary.rstrip().encode("utf-8", "replace")
