"""Client sessions: sequence numbers that let nodes deduplicate retried writes (Raft thesis, section 6.3).

A session belongs to a pool slot, not to a socket, so it survives failover to another node.

Invariants:
- A sequence number identifies one command. It is reused only after every node that received it has refused it.
- If a command's outcome stays unknown, its session is abandoned and the next write opens a new one.
- Each session ID is opened at most once, so a delayed request cannot revive an expired session.
"""

from collections.abc import Callable
from typing import Final

from raftkv.client.replies import encode_request

SESSION_BYTES = 16
ONCE: Final = b"RAFTKV.ONCE"
PLACEHOLDER: Final = "raftkv.placeholder"
"""Deliberately not a command. In a session it consumes a sequence number, and the cached reply is an error naming it."""


class Session:
    """A session ID and its sequence numbers. `opened` is true once a node has confirmed the session.

    Args:
        draw: Returns the given number of random bytes.
    """

    def __init__(self, draw: Callable[[int], bytes]) -> None:
        self._draw = draw
        self.opened = False
        self._name = b""
        self._next = 1
        self.renew()

    @property
    def name(self) -> bytes:
        """The session ID: 32 hexadecimal digits."""
        return self._name

    def renew(self) -> None:
        """Abandon the session with any writes still in flight, and switch to a new, unopened ID."""
        self._name = self._draw(SESSION_BYTES).hex().encode()
        self.opened = False
        self._next = 1

    def number(self) -> int:
        """Allocate the next sequence number."""
        number = self._next
        self._next += 1
        return number

    def release_from(self, number: int) -> None:
        """Release `number` and all higher numbers. The caller guarantees that they were not applied and cannot be."""
        self._next = min(self._next, number)

    def opening(self) -> bytes:
        """Return the request that opens the session."""
        return encode_request((b"RAFTKV.SESSION", self._name))

    def withdrawal(self, args: tuple[bytes, ...]) -> bytes:
        """Return two requests that end the wait of the blocking write `args`, which has the newest sequence number.

        The first uses up that number, unless the write has. The second repeats the write, which wakes its other waits.
        """
        number = self._next - 1
        return self.once(number, number - 1, (PLACEHOLDER.encode(),)) + self.once(number, number - 1, args)

    def once(self, number: int, floor: int, args: tuple[bytes, ...]) -> bytes:
        """Return the RAFTKV.ONCE request that wraps a command.

        Args:
            number: The command's sequence number.
            floor: The highest number up to which all replies have been received.
            args: The command name and its arguments.
        """
        return encode_request((ONCE, self._name, b"%d" % number, b"%d" % floor, *args))
