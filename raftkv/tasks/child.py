"""A worker's child process, which imports the application and runs one attempt at a time.

It receives an `Attempt` and answers with an `AttemptEnd`, whose request the supervisor sends. If it holds locks for that
request, it releases them once the supervisor sends an empty message. It also waits for that message if the task read
through views, because its next task could otherwise conflict with this commit. An empty message of its own says that it
is ready: at its start, and after such a wait.
"""

import asyncio
import ctypes
import logging
import multiprocessing
import os
import signal
import socket
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Final

import msgspec

from raftkv.embedded.node import Node
from raftkv.embedded.run import borrow_nodes
from raftkv.support.resources import resident_bytes
from raftkv.tasks.attempt import Attempt, AttemptEnd
from raftkv.tasks.conflicts import has_read_check
from raftkv.tasks.execution import Executor
from raftkv.tasks.guard import MARK_VARIABLE
from raftkv.tasks.operations import load

LOG_FORMAT: Final = "%(asctime)s %(levelname)s %(message)s"

_PR_SET_PDEATHSIG: Final = 1


def main(path: str, work: Connection, sockets: Connection, nodes: Sequence[str], mark: str, measure: bool) -> None:
    """Run attempts from `work` until it is closed.

    Args:
        path: Where the application is imported from.
        work: The pipe to the supervisor.
        sockets: The supervisor answers the name of an embedded node on it with a connection to that node.
        nodes: The embedded nodes that run in the supervisor.
        mark: Identifies the programs that this process starts; see `raftkv.tasks.guard`.
        measure: Whether to report the resident memory after each attempt.
    """
    os.environ[MARK_VARIABLE] = mark
    _follow_supervisor()
    _borrow(nodes, sockets)
    app = load(path)
    if isinstance(app.source, Node) and not app.source.running:
        app.source.start()
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
    decoder, encoder = msgspec.msgpack.Decoder(Attempt), msgspec.msgpack.Encoder()
    with asyncio.Runner() as runner:  # one loop, since clients are bound to theirs
        executor = Executor(app, runner)
        executor.start()
        with suppress(EOFError, ConnectionError):
            work.send_bytes(b"")
            while True:
                request, locks = executor.run(decoder.decode(work.recv_bytes()))
                for stream in (sys.stdout, sys.stderr):
                    with suppress(OSError, ValueError, AttributeError):
                        stream.flush()
                waits = locks is not None or has_read_check(request)
                work.send_bytes(encoder.encode(AttemptEnd(request, waits, resident_bytes() if measure else 0)))
                if waits:
                    runner.run(asyncio.to_thread(work.recv_bytes))  # the loop renews the leases of asyncio locks
                    if locks is not None:
                        locks.release()
                    work.send_bytes(b"")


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
