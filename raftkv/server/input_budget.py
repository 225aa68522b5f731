"""Limits the memory of buffered input, by leaving the rest of long requests in their sockets.

A client that has sent part of a long request is *paused* while the buffered input exceeds the budget, or the router has
a backlog. Paused clients resume in the order in which their requests began. Some requests *overtake* the backlog:
writes that the router sheds instead, and requests that do not enter the log.

Invariants:

- A short request is never paused. A request's length is unknown until its socket has been read, so each connection may
  hold one socket read beyond the budget.
- Half-read requests cannot deadlock or starve. One client at a time has an *overdraft*, and is read regardless. During
  a backlog, the overdraft passes on only when the router would take more from that client.
- A client is evicted only if it has stopped sending in the middle of a request, while the budget is exceeded.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final, Protocol

SHORT_BYTES: Final = 64 << 10
"""An incomplete request of up to this size is short."""

IDLE_SWEEPS: Final = 5
"""A client has stopped sending if this many sweeps pass before `SHORT_BYTES` more have arrived."""

_RESUMED_PER_ITERATION: Final = 4
"""If all paused clients resumed at once, the memory would fill with halves of requests."""


class Client(Protocol):
    """The part of `ClientConnection` that the budget uses. It is documented there."""

    input_bytes: int

    @property
    def is_read(self) -> bool: ...

    @property
    def is_backed_up(self) -> bool: ...

    def update_reading(self) -> None: ...

    def evict(self) -> None: ...


class InputBudget:
    """The buffered input of all clients of a node.

    Args:
        max_bytes: the budget.
        has_backlog: whether the router wants no more long requests for now.
    """

    def __init__(self, max_bytes: int, has_backlog: Callable[[], bool]) -> None:
        self._max_bytes = max_bytes
        self._has_backlog = has_backlog
        self._bytes = 0
        self._sweeps = 0
        self._arriving: dict[Client, tuple[int, int]] = {}
        """The clients with an incomplete long request, oldest first, with their bytes and sweep when last active."""
        self._overdraft: Client | None = None
        self._unanswered: Client | None = None
        """The client whose overdraft has ended, while its request may be in flight."""
        self.paused: set[Client] = set()

    def charge(self, client: Client, size: int) -> None:
        """Record that `client` has `size` bytes of buffered input."""
        self._bytes += size - client.input_bytes
        client.input_bytes = size

    def may_buffer(self, client: Client) -> bool:
        """Return whether `client` may buffer more unparsed input: never more than it leaves for the others."""
        return client.input_bytes < self._max_bytes - self._bytes

    def must_wait(self, client: Client, *, overtakes: bool) -> bool:
        """Return whether a long request of `client` would be paused now."""
        if client is self._overdraft:
            return False
        if overtakes:
            return self._bytes > self._max_bytes
        return self._is_exhausted() or (bool(self.paused) and client not in self._arriving)

    def grew(self, client: Client, *, overtakes: bool) -> bool:
        """Note that more of a long request has arrived. Return whether its client has been paused."""
        if self.must_wait(client, overtakes=overtakes):
            self.paused.add(client)
        self._arriving.setdefault(client, (client.input_bytes, self._sweeps))
        return client in self.paused

    def completed(self, client: Client) -> None:
        """Note that the request that `client` was sending has ended."""
        if self._arriving.pop(client, None) is not None:
            self.paused.discard(client)
            if client is self._overdraft:
                self._overdraft, self._unanswered = None, client

    def forget(self, client: Client) -> None:
        """Free the memory of a client whose input has been discarded."""
        self.charge(client, 0)
        self.completed(client)
        if client is self._unanswered:
            self._unanswered = None

    def resume(self) -> bool:
        """Resume some paused clients, and return whether there were any. Call this once per loop iteration."""
        if self._overdraft is not None and self._overdraft.is_backed_up:  # it may be blocked for good
            self.paused.add(self._overdraft)
            self._overdraft = None
        if self._unanswered is not None and not (self._unanswered.is_backed_up and self._has_backlog()):
            self._unanswered = None
        paused = (client for client in self._arriving if client in self.paused)
        resumed: list[Client] = []
        if not self._is_exhausted():
            resumed += islice(paused, _RESUMED_PER_ITERATION)
        elif self._overdraft is None and self._unanswered is None:
            resumed += islice((client for client in paused if not client.is_backed_up), 1)
            self._overdraft = resumed[0] if resumed else None
        for client in resumed:
            self.paused.remove(client)
            client.update_reading()
        return bool(resumed)

    def sweep(self) -> None:
        """Evict the clients that have stopped sending, if the budget is exceeded. Call this every second."""
        self._sweeps += 1
        for client, (size, sweep) in tuple(self._arriving.items()):
            if not client.is_read or client.input_bytes >= size + SHORT_BYTES:
                self._arriving[client] = client.input_bytes, self._sweeps
            elif self._sweeps - sweep >= IDLE_SWEEPS:
                if self._bytes > self._max_bytes:
                    client.evict()
                elif client is self._overdraft:
                    self._overdraft = None

    def _is_exhausted(self) -> bool:
        return self._bytes > self._max_bytes or self._has_backlog()
