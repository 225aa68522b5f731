"""`Handoff`: carries a request to a node in the same process, and its reply back, without the socket's system calls.

A handoff belongs to one socket, and carries the bytes that the socket would. So logins, limits, sessions and retries
work as they do there. `server.clients.in_process` is the node's end, and `client.pool` the caller's.

Invariants:

- It carries one request at a time, and only while the socket has none. The node answers it exactly once.
- A caller that stops waiting closes both, so a late reply never answers another request.
- Neither end takes a lock, because a signal handler may interrupt the caller.
"""

import socket
import weakref
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Final

MAX_REQUEST_BYTES: Final = 64 << 10
"""A longer request takes the socket, which the node can read at its own pace."""


class Handoff:
    """Both ends of a handoff."""

    __slots__ = ("answers", "is_open", "send")

    send: Callable[[bytes], object]
    """Passes a request to the node's event loop. The node closes the handoff before it closes that loop."""

    def __init__(self) -> None:
        self.is_open = False
        """Whether the node takes requests here. If so, its end of the socket is open and has sent no push."""
        self.answers: SimpleQueue[bytes | None] = SimpleQueue()
        """What `exchange` returns."""

    def exchange(self, request: bytes, timeout_s: float) -> bytes | None:
        """Pass `request` to the node, and return its reply.

        Returns:
            An empty string if the outcome must be read from the socket. None if the node has not taken the request.

        Raises:
            TimeoutError: The node has not answered. The caller must close the handoff and the socket.
        """
        try:
            self.send(request)
            return self.answers.get(True, timeout_s)
        except Empty:
            raise TimeoutError from None
        except RuntimeError:
            if self.is_open:  # a signal handler raised it, and not a closed loop
                raise
            return b""

    def close(self) -> None:
        """Take no more requests, and send a waiting caller to the socket, which is ending. Any thread may call this."""
        self.is_open = False
        self.answers.put(b"")


handoffs: Final[weakref.WeakKeyDictionary[socket.socket, Handoff]] = weakref.WeakKeyDictionary()
"""The handoff of each in-process socket, until a client takes it."""
