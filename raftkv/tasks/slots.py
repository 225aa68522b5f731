"""What a worker's supervisor needs of its pool, whose slots are either child processes or threads."""

from collections.abc import Container, Iterator
from multiprocessing.connection import Connection
from time import monotonic
from typing import Final

from raftkv.errors import RaftkvError
from raftkv.tasks.attempt import Attempt

EXIT_S: Final = 2.0
"""The time that a slot gets to end by itself."""


class Slot:
    """Runs one attempt at a time. Only the supervisor's thread uses it."""

    pipes: tuple[Connection, ...] = ()
    """They become readable when it needs `serve`. A slot without pipes wakes the supervisor itself."""

    def __init__(self, *, ready: bool) -> None:
        self.ready = ready
        self.attempt: Attempt | None = None
        self.started_s = 0.0
        """When the attempt started."""
        self.attempts = 0
        self.covers: int | None = None
        """The fence of the attempt for whose commit it waits."""

    @property
    def idle(self) -> bool:
        """Whether it can take an attempt."""
        return self.ready and self.attempt is None

    @property
    def alive(self) -> bool:
        """Whether it has not died."""
        return True

    def has_message(self) -> bool:
        """Return whether `receive` may be called."""
        raise NotImplementedError

    def serve(self, readable: Container[object]) -> bool:
        """Like `has_message`, after a wait for the `pipes`. Raises like `receive`."""
        return self.has_message()

    def start(self, attempt: Attempt) -> None:
        """Hand over `attempt`. Raises `OSError` if the slot has died."""
        self.attempt, self.started_s = attempt, monotonic()

    def receive(self) -> tuple[bytes, ...]:
        """Return the request that ends the attempt, or () once it is ready. Raises `EOFError` or `OSError` if it has died."""
        raise NotImplementedError

    def release_locks(self) -> None:
        """Report that the attempt which it `covers` is over."""
        raise NotImplementedError

    def _end_attempt(self, *, waits: bool) -> None:
        if self.attempt is not None and waits:
            self.ready, self.covers = False, self.attempt.fence
        self.attempt, self.attempts = None, self.attempts + 1


class Slots[Kind: Slot]:
    """A pool of up to `size` slots. Iterating allows changes."""

    unit: str
    """What the slots are, for the log."""
    fate: str
    """What `kill` does to an attempt, for its error."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._slots: list[Kind] = []

    def __iter__(self) -> Iterator[Kind]:
        return iter(tuple(self._slots))

    @property
    def problem(self) -> str | None:
        """Why no slot can run tasks, or None. Any thread may read this."""
        return None

    def received(self, slot: Kind) -> None:
        """Note that `slot` has sent a message."""

    def start_failed(self, reason: str) -> None:
        """Note that a slot has died before it was ready."""
        raise RaftkvError(reason)

    def maintain(self, *, grow: bool) -> None:
        """With `grow`, start the missing slots."""
        raise NotImplementedError

    def kill(self, slot: Kind, grace_s: float = 0.0) -> str:
        """Remove `slot`, and stop its attempt after `grace_s`. Return how it ended."""
        raise NotImplementedError

    def close(self) -> None:
        """End all slots."""
        raise NotImplementedError
