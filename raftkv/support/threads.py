"""The threads on which a node's progress depends, and which therefore must never wait for a cluster.

The program's code can run in them, because the garbage collector calls finalizers in any thread.
"""

import atexit
import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.errors import InvalidRequest


class _Current(threading.local):
    serves_node = False
    """True in a `NodeThread`."""
    reads_locally = False
    """True while a thread of the embedding program reads a node's store. It then takes none of the store's locks,
    because a signal handler may interrupt it and wait for the node."""


current: Final = _Current()


class NodeThread(threading.Thread):
    """A thread of a node. A closed socket or pipe raises an error in it, whatever the program does about SIGPIPE."""

    def run(self) -> None:
        current.serves_node = True
        if sys.platform != "win32":
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGPIPE})
        super().run()


def check_may_wait() -> None:
    """Raise `InvalidRequest` if a node depends on the calling thread."""
    if current.serves_node:
        raise InvalidRequest(
            "a finalizer made this call while it interrupted an embedded node, which would wait for itself; "
            "the call did not happen. Leave it to another thread"
        )


_delaying: Final[dict[threading.Event, int]] = {}
"""For each running `delaying_exit` block: an event that its end sets, and its process."""


@contextmanager
def delaying_exit() -> Iterator[None]:
    """Make the exit wait for this block, even in a daemon thread.

    Use it for a long call into OpenSSL, whose exit handler frees what that call uses.
    """
    _delaying[ended := threading.Event()] = os.getpid()
    try:
        yield
    finally:
        del _delaying[ended]
        ended.set()


@atexit.register
def wait_before_exit() -> None:
    """Wait for the running `delaying_exit` blocks."""
    for ended, process in _delaying.copy().items():
        if process == os.getpid():
            ended.wait()
