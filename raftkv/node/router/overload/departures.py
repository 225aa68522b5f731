"""Follows the clients that wait with a large write, so that the node works for those that are still there.

A client that times out hangs up and resends. Its first write would become a duplicate, and delay all others beyond
their own timeouts. But a client that half-closes to await its replies, as `nc` does, looks the same. So a write whose
client has hung up is dropped only in two cases:

- It has waited for `abandon_ms`, connected clients wait too, and some client has recently been seen to time out.
- It has been *overtaken*, perhaps by its own resend.

Dropping is not enough: the oldest remaining write is always about to time out. So while writes are being dropped and
the queue is longer than the clients' timeouts, the node serves the *newest first*: new writes overtake *stale* ones. A
client that has outlasted those timeouts is *patient*, and is served again.

Invariants:

- After a dropped write, nothing later on its connection takes effect. Admission control refuses the writes, and
  frontend/routes.py the local commands, such as PUBLISH.
- A queued write is overtaken only if its client has been seen to wait without hanging up, or if it has waited
  in its socket. There a hang-up is invisible, because it follows the unread input.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from msgspec import Struct

from raftkv.kv.replies import Failure
from raftkv.node.router.overload.limits import HALF_CLOSE_PARTS, MAX_TIMEOUT_FACTOR, STALE_PARTS

ABANDONED: Final = Failure(
    "OVERLOADED", "the client closed its connection while other writers were waiting; the request did not happen"
)


class _Transaction(Protocol):
    @property
    def items(self) -> object:
        """None outside MULTI."""


class Writer(Protocol):
    """The part of `router.connection.Connection` that is used here. It is documented there."""

    ended: bool
    in_flight: int

    @property
    def transaction(self) -> _Transaction: ...


class ClientSocket(Protocol):
    """The server's side of a connection."""

    input_bytes: int
    """The input that has been read and not submitted."""
    burst_bytes: int
    """The input since the last read that found the connection idle."""
    preceding_bytes: int
    """`burst_bytes` before the latest read."""

    @property
    def is_read(self) -> bool:
        """Whether the server is waiting for input. Otherwise some may be waiting in the socket."""

    def has_hung_up(self) -> bool:
        """Return whether the client has closed its sending side, even if the server has not read that far."""


class _Wait(Struct):
    since_ms: int
    """When the request began to wait, or the connection's previous write was admitted."""
    queued_ms: int | None = None
    """When the connection last queued a write."""
    present: bool = False
    """Whether the client has sent everything, and has been seen to wait for the reply."""
    departed: bool = False
    """Whether it has hung up since, and its timeout has been recorded."""
    was_paused: bool = False
    """Whether it waited in its socket."""
    reading_ms: int = 0
    overtaken: bool = False


class Departures:
    """The waiting writers of one node, by connection id."""

    def __init__(self, abandon_ms: int, connections: Mapping[int, Writer]) -> None:
        self._abandon_ms = abandon_ms
        self._connections = connections
        self._unread: dict[int, _Wait] = {}  # those that wait in their sockets, oldest first
        self._waits: dict[int, _Wait] = {}  # those whose request has been read
        self._admissions_ms: deque[int] = deque()
        self._now_ms = 0
        self._any_present = False
        self._timeouts_ms: tuple[int, int] | None = None  # the shortest and the longest of the recent departures
        self._departed_ms = 0
        self._dropping = False
        self._sockets: dict[int, ClientSocket] = {}
        self.dropped: set[int] = set()
        """The connections whose writes and local commands fail with `ABANDONED`."""
        self.newest_first = False

    def opened(self, sender: int, socket: ClientSocket) -> None:
        """Note the socket of a new connection."""
        self._sockets[sender] = socket

    def socket_of(self, sender: int) -> ClientSocket | None:
        """Return the socket of a connection, if it has one."""
        return self._sockets.get(sender)

    # Requests that wait in their sockets.

    @property
    def unread(self) -> int:
        """The number of clients that wait in their sockets."""
        return len(self._unread)

    def paused(self, sender: int, now_ms: int) -> None:
        """Note that the rest of a long request stays in its socket."""
        self._unread.setdefault(sender, _Wait(now_ms, was_paused=True))

    def was_read(self, sender: int, duration_ms: int) -> None:
        """Note that the node has been waiting for a paused request to arrive. That time is not a wait for the node."""
        if sender in self._unread:
            self._unread[sender].reading_ms += duration_ms

    def overtakes(self, sender: int) -> None:
        """Note that a paused request is read before the older ones, because it is the newest."""
        for other, wait in self._unread.items():
            if other == sender:
                return
            wait.overtaken = True

    def read(self, sender: int) -> None:
        """Note that the long request which a client was sending has ended."""
        wait = self._unread.pop(sender, None)
        if wait is not None:
            wait.since_ms += wait.reading_ms
            self._waits.setdefault(sender, wait).overtaken |= wait.overtaken

    # Writes in the admission queues.

    def queued(self, sender: int, now_ms: int, *, is_first: bool) -> None:
        """Note a write that must pass admission control. It `is_first` if its connection has no other there."""
        wait = self._waits.get(sender)
        if wait is None or (is_first and wait.queued_ms is not None):
            wait = self._waits[sender] = _Wait(now_ms)
        wait.queued_ms, wait.present = now_ms, False

    def admitted(self, sender: int, now_ms: int, *, has_more: bool, set_aside: bool) -> None:
        """Note that a write enters the log. If its connection `has_more`, which may be `set_aside`, their wait restarts."""
        self._admissions_ms.append(now_ms)
        if not has_more:
            self._waits.pop(sender, None)
        elif (wait := self._waits.get(sender)) is not None:
            wait.since_ms, wait.was_paused, wait.overtaken = now_ms, False, set_aside

    def drops(self, sender: int) -> bool:
        """Return whether the connection's writes must be dropped. If so, that is final."""
        wait = self._waits.get(sender)
        if wait is not None and (wait.overtaken or self._delays_others(wait)) and self._end_if_hung_up(sender):
            self._drop(sender)
        return sender in self.dropped

    def overtake_if_stale(self, sender: int, now_ms: int) -> int | None:
        """If newer writes should overtake the connection's, record that and return when it began to wait."""
        wait = self._waits.get(sender)
        if not self.newest_first or wait is None or self._has_more_input(sender):
            return None
        is_stale = now_ms - wait.since_ms > self._shortest_ms // STALE_PARTS
        if not (is_stale and (wait.present or wait.was_paused)):
            return None
        wait.overtaken = True
        return wait.since_ms

    def is_patient(self, waited_ms: int) -> bool:
        """Return whether a client has waited clearly longer than those that timed out."""
        return waited_ms > self._longest_ms + self._longest_ms // 4

    def forget(self, sender: int) -> None:
        """Forget a closed connection. A client that resets its connection after a long wait has timed out too."""
        wait = self._waits.pop(sender, None)
        if wait is not None and wait.present and self._now_ms - wait.since_ms >= self._abandon_ms // 2:
            self._timed_out(wait)
            self._dropping = True
        self._unread.pop(sender, None)
        self._sockets.pop(sender, None)
        self.dropped.discard(sender)

    # The periodic review.

    def tick(self, now_ms: int, is_queued: Callable[[int], bool]) -> bool:
        """Find the clients that have left, and choose the order of service. Return whether `dropped` has grown."""
        self._now_ms = now_ms
        dropped = len(self.dropped)
        for sender in self._review(is_queued):
            self.drops(sender)
        if now_ms - self._departed_ms > 2 * max(self._longest_ms, self._abandon_ms):
            self._dropping, self._timeouts_ms = False, None
        admissions_ms = self._admissions_ms
        while admissions_ms and admissions_ms[0] < now_ms - self._shortest_ms:
            admissions_ms.popleft()
        waiting = len(self._waits) + len(self._unread)
        if not waiting:
            self._dropping = False
        # Overtaking itself causes timeouts, so it must end once arrival order would serve all clients in time.
        self.newest_first = self._dropping and 4 * waiting > 3 * len(admissions_ms)
        return len(self.dropped) > dropped

    def _review(self, is_queued: Callable[[int], bool]) -> list[int]:
        """Update which clients are present, and return those with queued writes that have hung up."""
        hung_up = []
        self._any_present = False
        settled_ms = self._now_ms - self._abandon_ms // HALF_CLOSE_PARTS
        for sender, wait in tuple(self._waits.items()):
            connection = self._connections.get(sender)
            if connection is None or not (connection.in_flight or connection.transaction.items is not None):
                del self._waits[sender]
            elif wait.queued_ms is None:
                continue
            elif not is_queued(sender):  # its writes were shed, or timed out
                del self._waits[sender]
            elif connection.ended:
                self._timed_out(wait)
                hung_up.append(sender)
            elif wait.queued_ms <= settled_ms and not self._has_more_input(sender):
                wait.present = wait.present or not self._end_if_hung_up(sender)
                self._any_present |= wait.present
        return hung_up

    def _delays_others(self, wait: _Wait) -> bool:
        if self._now_ms - wait.since_ms < self._abandon_ms:
            return False
        if self._timeouts_ms is None:  # no client has been seen to time out, so this one has probably half-closed
            return False
        if self._any_present:
            return True
        # Unread clients that came at about the same time may all have half-closed. A much later one is probably there.
        newest = next(reversed(self._unread.values()), wait)
        return newest.since_ms - wait.since_ms >= self._abandon_ms // 2

    def _drop(self, sender: int) -> None:
        self._timed_out(self._waits.pop(sender))
        self.dropped.add(sender)
        self._dropping, self._departed_ms = True, self._now_ms

    def _timed_out(self, wait: _Wait) -> None:
        """Record the timeout of a client that has hung up, if it was seen to wait first."""
        if not wait.present or wait.departed:
            return
        wait.departed = True
        timeout_ms = min(self._now_ms - wait.since_ms, MAX_TIMEOUT_FACTOR * self._abandon_ms)
        shortest_ms, longest_ms = self._timeouts_ms or (timeout_ms, timeout_ms)
        self._timeouts_ms = min(shortest_ms, timeout_ms), max(longest_ms, timeout_ms)
        self._departed_ms = self._now_ms

    @property
    def _shortest_ms(self) -> int:
        return self._timeouts_ms[0] if self._timeouts_ms else self._abandon_ms

    @property
    def _longest_ms(self) -> int:
        return self._timeouts_ms[1] if self._timeouts_ms else self._abandon_ms

    def _has_more_input(self, sender: int) -> bool:
        return sender in self._sockets and self._sockets[sender].input_bytes > 0

    def _end_if_hung_up(self, sender: int) -> bool:
        """Mark the connection as ended if its socket shows a hang-up. Return whether it has ended."""
        connection = self._connections.get(sender)
        if connection is None:  # the node's own write
            return False
        if not connection.ended and sender in self._sockets:
            connection.ended = self._sockets[sender].has_hung_up()
        return connection.ended
