"""The threads on which a node's progress depends, and which therefore must never wait for a cluster.

The program's code can run in them, because the garbage collector calls finalizers in any thread.
"""

from __future__ import annotations

import signal
import sys
import threading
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
