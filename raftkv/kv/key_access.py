"""How a command names the keys that it touches, for access control and COMMAND GETKEYS.

Most commands have their keys at fixed positions. Any other declares a `KeyFinder`. Key patterns also cover the names of
coordination objects: registry keys, lock names and queue names.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from msgspec import Struct

READ: Final = 1
WRITE: Final = 2
READ_WRITE: Final = READ | WRITE

Request = Sequence[bytes]


class Keys(Struct, frozen=True):
    """The key `start`, or with `end` all keys in start <= key < end. An empty `end` is no bound."""

    start: bytes
    access: int
    end: bytes | None = None


def every_key(access: int) -> Keys:
    """Return the range of all keys."""
    return Keys(b"", access, b"")


class Owners(Protocol):
    """Finds out what the ids in a request refer to."""

    def queue_of(self, task_id: bytes, fence: int | None) -> bytes | None:
        """Return the queue of the attempt `fence`, or else of the request's database's task, or None if it is unknown."""

    def queues_of(self, profile_id: bytes) -> Sequence[bytes] | None:
        """Return the queues of a worker's profile, or None if the profile is unknown."""

    def owns_lease(self, user: bytes, lease: int) -> bool:
        """Return whether the lease was granted to `user`, or has ended."""


class KeyQuery(Struct, frozen=True, gc=False):
    """What a `KeyFinder` is given.

    Attributes:
        request: has the right number of arguments, but may be invalid otherwise.
        access: the access that the command declares for its first key.
        user: who makes the request.
        owners: looks up ids. Without it, or if an id is unknown, the id may refer to any key.
    """

    request: Request
    access: int
    user: bytes
    owners: Owners | None


KeyFinder = Callable[[KeyQuery], list[Keys]]
