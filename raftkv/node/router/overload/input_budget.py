"""Limits the memory of buffered input, by leaving the rest of long requests in their sockets.

A client that has sent part of a long request is *paused* while the buffered input exceeds the budget, or the router has
a backlog. Paused clients resume in the order in which their requests began. Some requests *overtake* the backlog:
writes that the router sheds instead, and requests that do not enter the log.

A small part of the budget is an *express lane*, through which paused requests reach the router early: those that are
much smaller than the oldest, or the newest while clients are timing out (departures.py).

Invariants:

- A short request is never paused. A request's length is unknown until its socket has been read, so each connection may
  hold one socket read beyond the budget.
- Half-read requests cannot deadlock or starve: one has an overdraft (waiting_queue.py). During a
  backlog, the overdraft passes on only when the router would take more from that client.
- Only the first long request of a pipeline is read early for being the newest. So a resent pipeline cannot finish
  before the abandoned one has been read.
- A client is evicted only if it has stopped sending in the middle of a request, while the budget is exceeded.
"""

from collections.abc import Callable
from itertools import chain, islice
from typing import Protocol

from msgspec import Struct

from raftkv.node.router.overload.departures import Departures
from raftkv.node.router.overload.limits import (
    EXPRESS_PARTS,
    IDLE_SWEEPS,
    RESUMED_AT_ONCE,
    RESUMED_PER_ITERATION,
    SHORT_BYTES,
    SWEEP_MS,
)
from raftkv.node.router.overload.waiting_queue import WaitingQueue


class Router(Protocol):
    """The part of the router that the budget uses."""

    @property
    def departures(self) -> Departures:
        """Follows the clients that wait."""

    def has_backlog(self) -> bool:
        """Return whether the submitted requests take so much memory that long ones should stay in their sockets."""


class Client(Protocol):
    """The part of `ClientConnection` that the budget uses. It is documented there."""

    id: int
    input_bytes: int

    @property
    def is_read(self) -> bool: ...

    @property
    def is_backed_up(self) -> bool: ...

    def watch_next_request(self) -> Callable[[], bool]: ...

    def update_reading(self) -> None: ...

    def evict(self) -> None: ...


class _LongRequest(Struct):
    """An incomplete long request."""

    size: int
    """An estimate of its full size."""
    is_first: bool
    """Whether no other long request directly precedes it."""
    active: tuple[int, int]
    """The client's buffered bytes and the sweep, when it was last active."""
    express_bytes: int = 0
    """The size up to which it is read in the express lane."""


class InputBudget:
    """The buffered input of all clients of a node.

    Args:
        max_bytes: the budget.
        router: returns the router, which is constructed later.
        now_ms: the router's clock.
        short_bytes: the size up to which a request is short. The simulator lowers it.
    """

    def __init__(
        self, max_bytes: int, router: Callable[[], Router], now_ms: Callable[[], int], short_bytes: int = SHORT_BYTES
    ) -> None:
        self.short_bytes = short_bytes
        self._max_bytes = max_bytes
        self._router = router
        self._now_ms = now_ms
        self._bytes = 0
        self._sweeps = 0
        self._queue: WaitingQueue[Client, _LongRequest] = WaitingQueue()
        self._overdraft_size = 0  # of the latest request that had the overdraft
        self._pipelining: set[Client] = set()  # those that have had buffered input ever since a long request
        self._express: dict[Client, tuple[int, Callable[[], bool]]] = {}
        """The requests in the express lane: their size, and whether they are still unanswered."""
        self._express_is_current = True  # no paused request can have qualified since the last search
        self.paused: set[Client] = set()
        self.stopping = False
        """Whether the router refuses all new requests, so that none needs to wait for its backlog."""

    def charge(self, client: Client, size: int) -> None:
        """Record that `client` has `size` bytes of buffered input."""
        self._bytes += size - client.input_bytes
        client.input_bytes = size
        if not size:
            self._pipelining.discard(client)

    def may_buffer(self, client: Client) -> bool:
        """Return whether `client` may buffer more unparsed input: never more than it leaves for the others."""
        return client.input_bytes < self._max_bytes - self._bytes

    def must_wait(self, client: Client, *, overtakes: bool) -> bool:
        """Return whether a long request of `client` would be paused now."""
        if client is self._queue.overdraft:
            return False
        if overtakes:
            return self._bytes > self._max_bytes
        if client not in self._queue.clients and (self.paused or self._router().departures.newest_first):
            return True
        return self._is_exhausted()

    def schedules(self, client: Client, missing_bytes: int) -> bool:
        """Return whether the budget decides when `client` is read. A wait in the read throttle would undo that order."""
        request = self._queue.clients.get(client)
        if request is None:  # it may be about to be paused
            return missing_bytes > self.short_bytes and client.is_read and self._router().departures.newest_first
        return request.express_bytes > 0 or (client in self.paused and not client.is_read)

    def held_back(self, client: Client) -> None:
        """Note that `client` is not read for now, because it is paused or throttled."""
        request = self._queue.clients.get(client)
        if request is not None and request.is_first:
            self._router().departures.paused(client.id, self._now_ms())

    def grew(self, client: Client, size: int, *, overtakes: bool) -> bool:
        """Note that more of a long request of about `size` bytes has arrived. Return whether its client is paused."""
        must_wait = self.must_wait(client, overtakes=overtakes)
        request = self._queue.clients.get(client)
        if request is None:
            request = _LongRequest(size, client not in self._pipelining, (client.input_bytes, self._sweeps))
            self._queue.clients[client] = request
        request.size = size
        if must_wait and size > request.express_bytes:
            self._pause(client)
        return client in self.paused

    def completed(self, client: Client) -> None:
        """Note that the request that `client` was sending has ended."""
        if client not in self._queue.clients:
            return
        is_unanswered = client.watch_next_request()
        self._queue.leave(client, lambda: is_unanswered() and client.is_backed_up and self._has_backlog())
        self.paused.discard(client)
        self._pipelining.add(client)
        self._router().departures.read(client.id)

    def forget(self, client: Client) -> None:
        """Free the memory of a client whose input has been discarded."""
        self.completed(client)
        self.charge(client, 0)
        self._express.pop(client, None)

    def resume(self) -> bool:
        """Resume some paused clients, and return whether there were any. Call this once per loop iteration."""
        queue = self._queue
        if queue.overdraft is not None and queue.overdraft.is_backed_up:  # it may be blocked for good
            self._pause(queue.overdraft)
            queue.revoke()
        waiting = len(self.paused)
        enough = self._router().departures.newest_first and len(queue.clients) - waiting > RESUMED_AT_ONCE
        if not (enough or self._is_exhausted()):
            paused = (client for client in queue.clients if client in self.paused)
            for client in list(islice(paused, RESUMED_PER_ITERATION)):
                self._resume(client)
        elif (oldest := queue.grant(self._can_resume)) is not None:
            self._overdraft_size = queue.clients[oldest].size
            self._express_is_current = False
            self._resume(oldest)
        self._fill_express_lane()
        return len(self.paused) < waiting

    def sweep(self) -> None:
        """Evict the clients that have stopped sending, if the budget is exceeded. Call this every `SWEEP_MS`."""
        self._sweeps += 1
        self._express_is_current = False
        for client, request in tuple(self._queue.clients.items()):
            if client.is_read:
                self._router().departures.was_read(client.id, SWEEP_MS)
            size, sweep = request.active
            if not client.is_read or client.input_bytes >= size + self.short_bytes:
                request.active = client.input_bytes, self._sweeps
            elif self._sweeps - sweep >= IDLE_SWEEPS:
                self._leave_express_lane(client)
                if self._bytes > self._max_bytes:
                    client.evict()
                elif client is self._queue.overdraft:
                    self._queue.revoke()

    def _pause(self, client: Client) -> None:
        self.paused.add(client)
        self._leave_express_lane(client)
        self._express_is_current = False
        self.held_back(client)

    def _can_resume(self, client: Client) -> bool:
        return client in self.paused and not client.is_backed_up

    def _resume(self, client: Client) -> None:
        self.paused.remove(client)
        client.update_reading()

    def _fill_express_lane(self) -> None:
        """Resume one more request if the lane has room."""
        for client, (_, is_unanswered) in tuple(self._express.items()):
            if not is_unanswered():
                del self._express[client]
                self._express_is_current = False
        used = sum(size for size, _ in self._express.values())
        if self._express_is_current or used >= self._max_bytes // EXPRESS_PARTS:
            return
        chosen = self._choose_express()
        if chosen is None:
            self._express_is_current = True
            return
        request = self._queue.clients[chosen]
        request.express_bytes = 2 * request.size  # the size is only an estimate
        self._express[chosen] = request.size, chosen.watch_next_request()
        self._resume(chosen)

    def _choose_express(self) -> Client | None:
        requests, departures = self._queue.clients, self._router().departures

        def is_ready(client: Client) -> bool:
            return client not in self._express and self._can_resume(client)

        smaller = [client for client, request in requests.items() if 2 * request.size <= self._overdraft_size]
        if not departures.newest_first:
            # Requests of about one size keep their order, because one may be the resend of another.
            return min(filter(is_ready, smaller), key=lambda client: requests[client].size.bit_length(), default=None)
        for client in chain(reversed(smaller), reversed(requests)):
            if requests[client].is_first and is_ready(client):
                departures.overtakes(client.id)
                return client
        return None

    def _leave_express_lane(self, client: Client) -> None:
        """Take the client's incomplete request out of the lane, if it is there."""
        request = self._queue.clients[client]
        if request.express_bytes:
            request.express_bytes = 0
            self._express.pop(client, None)

    def _has_backlog(self) -> bool:
        return not self.stopping and self._router().has_backlog()

    def _is_exhausted(self) -> bool:
        return self._bytes > self._max_bytes or self._has_backlog()
