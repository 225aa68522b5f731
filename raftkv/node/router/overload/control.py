"""`OverloadControl`: the router's interface to backpressure, the request memory budget and write admission.

Load causes backpressure: while the budget `is_full`, the server reads little more. A request that has been read is
refused only if waiting would not help, because *idle* clients hold the memory: those that are blocked or leave their
replies unread. A *sheddable* write is refused whenever it does not fit, because its client retries.
"""

from collections.abc import Callable, Container, Mapping
from typing import Final, Protocol

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import Failure
from raftkv.kv.rows.databases import DATABASES
from raftkv.node.router.consistency import Ack, Safety
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.departures import Departures, Writer
from raftkv.node.router.overload.large_writes import WriteAdmission
from raftkv.node.router.overload.limits import (
    BACKLOG_PARTS,
    CONNECTION_BYTES,
    OVERTAKING_BYTES,
    SATURATED_BYTES,
    SATURATED_COMMANDS,
    SMALL_REQUEST_PARTS,
)
from raftkv.node.router.overload.quotas import guaranteed_quota

OVERLOADED: Final = Failure(
    "OVERLOADED",
    "this node has reached its limit on requests in flight (max_bytes_in_flight, or their number); try again later",
)

REFUSED: Final = [b"get", b""]
"""The placeholder for a refused request whose content does not matter."""

_EXEC: Final = [b"exec"]
_WATCH: Final = [b"watch", b""]
_MODE_CHANGES: Final = {
    tuple(words): words
    for words in (
        [b"client", b"reply", b"off"],
        [b"client", b"reply", b"on"],
        [b"client", b"reply", b"skip"],
        [b"discard"],
        [b"multi"],
        [b"quit"],
        [b"reset"],
        *([b"select", b"%d" % number] for number in range(DATABASES)),
    )
}
_MODE_CHANGE_BYTES: Final = 16
"""No request in `_MODE_CHANGES` is longer."""

_NAME_BYTES: Final = 64
"""No command has a longer name."""

_ACKED_EARLY: Final = frozenset((b"mset", b"psetex", b"set", b"setex"))

_READS: Final = frozenset(name.encode() for name, spec in SPECS.items() if spec.kind is Kind.READ)
_UNLOGGED: Final = _READS | {b"publish", b"spublish"}


def is_sheddable(name: bytes, safety: Safety) -> bool:
    """Return whether the command `name` is a write as raftkv's clients send it: in a session, or acknowledged early."""
    name = name[:_NAME_BYTES].lower()
    return name == b"raftkv.once" or (safety.ack is Ack.LEADER and name in _ACKED_EARLY)


def overtakes_backlog(name: bytes, size: int, safety: Safety) -> bool:
    """Return whether the command `name`, of which `size` bytes have arrived, is read on despite a backlog."""
    if is_sheddable(name, safety):
        return True
    return size <= OVERTAKING_BYTES and name[:_NAME_BYTES].lower() in _UNLOGGED


def placeholder_for(request: list[bytes]) -> list[bytes]:
    """Return what to keep in a connection's backlog instead of a refused `request`.

    Placeholders are shared constants, so they take no memory. Requests that change the meaning of later requests, or
    which replies the client expects, are preserved and still take effect. EXEC and WATCH are refused, but must remain
    recognizable, because their refusal ends or aborts a transaction.
    """
    name = request[0][:_MODE_CHANGE_BYTES].lower()
    if name == b"exec":
        return _EXEC
    if name == b"watch":
        return _WATCH
    if len(request) > 3 or sum(map(len, request)) > _MODE_CHANGE_BYTES:
        return REFUSED
    return _MODE_CHANGES.get(tuple(map(bytes.lower, request)), REFUSED)


class ConnectionLoad(Writer, Protocol):
    """The part of `router.connection.Connection` that overload control uses. It is documented there."""

    id: int
    in_flight_bytes: int
    output_full: bool

    @property
    def backlog_bytes(self) -> int: ...

    @property
    def backlog_refused(self) -> bool: ...

    def charge(self, sizes: list[int], total: int) -> None: ...

    def charge_next(self, size: int) -> None: ...

    def shed_backlog(
        self, keep: int, placeholder_for: Callable[[list[bytes]], list[bytes]], refusal: Failure
    ) -> int: ...


class OverloadControl:
    """Decides how much work a node accepts from its clients.

    Args:
        settings: the limits.
        connections: all connections, by id.
        blocked: the connections that are in a blocking command.
        is_delayed: whether the first request in a connection's backlog, such as WAIT, may wait indefinitely.
        wake_in: schedules a router flush after the given number of milliseconds.
    """

    __slots__ = (
        "_blocked",
        "_connections",
        "_idle_bytes",
        "_is_delayed",
        "_scanned",
        "_settings",
        "bytes",
        "commands",
        "departures",
        "writes",
    )

    def __init__(
        self,
        settings: RouterSettings,
        connections: Mapping[int, ConnectionLoad],
        blocked: Container[object],
        is_delayed: Callable[[int], bool],
        wake_in: Callable[[int], None],
    ) -> None:
        self._settings = settings
        self._connections = connections
        self._blocked = blocked
        self._is_delayed = is_delayed
        self._scanned = False
        self._idle_bytes: int | None = None  # counted at most once per tick, because that visits every connection
        self.commands = 0
        """The sum of `in_flight` over all connections."""
        self.bytes = 0
        """The sum of `in_flight_bytes` over all connections."""
        self.departures = Departures(settings.abandon_ms, connections)
        self.writes = WriteAdmission(settings, self.departures, wake_in)
        """Admission control and load shedding for large writes."""

    # Backpressure: what the server may read.

    def request_allowance(self, connection: ConnectionLoad) -> int:
        """Return how many more requests the server may submit for `connection`. At 0 it stops reading the socket.

        A client never has more requests in flight than it leaves to the others, but it may always have one.
        """
        in_flight = connection.in_flight
        if connection.in_flight_bytes >= CONNECTION_BYTES or connection.backlog_refused:
            return 0
        if connection.in_flight_bytes > self._settings.large_write_cost and self.is_full():
            return 0
        free = self._settings.backpressure_commands - self.commands
        allowance = min(self._settings.max_commands_per_connection - in_flight, (free - in_flight) // 2)
        return max(allowance, 0 if in_flight else 1)

    def is_full(self) -> bool:
        """Return whether the requests that make progress hold more of the memory budget than they leave."""
        budget = self._settings.max_bytes
        if 2 * self.bytes <= budget:
            return False
        return self.bytes - self._held_by_idle() > max(budget - self.bytes, budget // SMALL_REQUEST_PARTS)

    def has_backlog(self) -> bool:
        """Return whether enough is in flight to keep the cluster busy, so that long requests can stay in their sockets."""
        enough = self._settings.max_bytes // BACKLOG_PARTS
        return self.bytes > enough and (self.bytes - self._held_by_idle() > enough or self.is_full())

    def is_saturated(self, commands: int, size: int) -> bool:
        """Return whether more writes would only queue, given the admitted writes that are still unanswered."""
        queued_commands, queued_bytes = self.writes.large_backlog
        return commands + queued_commands >= SATURATED_COMMANDS or size + queued_bytes >= SATURATED_BYTES

    # The memory budget: what the node may hold.

    def has_capacity(self, commands: int, size: int, *, sheddable: bool) -> bool:
        """Return whether to accept `commands` more requests of `size` bytes."""
        settings = self._settings
        is_large = self.bytes and size > settings.large_write_cost
        reserve = settings.max_bytes // SMALL_REQUEST_PARTS if is_large else 0
        room = settings.max_bytes - size - reserve
        if self.commands + commands <= settings.max_commands:  # `request_allowance` keeps the server below this
            if self.bytes <= room:
                return True
            if self._held_by_idle() <= max(room, 0):
                return not sheddable
        if self._scanned:  # the scan visits every connection, so it runs at most once per tick
            return False
        self._scanned = True
        self._shed_blocked_backlogs()
        self._idle_bytes = None
        return self.has_capacity(commands, size, sheddable=sheddable)

    def _held_by_idle(self) -> int:
        """Return the memory that idle clients hold."""
        if self._idle_bytes is None:
            self._idle_bytes = sum(
                connection.in_flight_bytes
                for connection in self._connections.values()
                if connection.output_full or connection in self._blocked or self._is_delayed(connection.id)
            )
        return self._idle_bytes

    def charge(self, connection: ConnectionLoad, sizes: list[int], total: int) -> None:
        """Count new requests of `connection` as in flight. They take `sizes` bytes each and `total` together."""
        connection.charge(sizes, total)
        self.commands += len(sizes)
        self.bytes += total

    def charge_next(self, connection: ConnectionLoad, size: int) -> None:
        """Charge `size` more bytes to the request that `connection` dispatches next."""
        connection.charge_next(size)
        self.bytes += size

    def release(self, commands: int, size: int) -> None:
        """Free the budget of requests whose replies have been delivered."""
        self.commands -= commands
        self.bytes -= size

    def forget(self, connection: ConnectionLoad) -> None:
        """Free the budget of a connection that is about to be closed."""
        self.release(connection.in_flight, connection.in_flight_bytes)
        self.writes.forget(connection.id)

    def tick(self, now_ms: int) -> None:
        """Drop abandoned writes, and allow another scan of the connections."""
        self.writes.tick(now_ms)
        self._idle_bytes = None
        self._scanned = False

    def _shed_blocked_backlogs(self) -> None:
        """Refuse the requests pipelined after a BLPOP, WAIT or the like, which could hold their memory forever.

        Only placeholders stay, and the client gets the OVERLOADED errors in order when its wait ends.
        """
        quota = guaranteed_quota(self._settings.max_bytes)
        for connection in self._connections.values():
            delayed = self._is_delayed(connection.id)  # a delayed request is itself the first of the backlog
            if (delayed or connection in self._blocked) and connection.backlog_bytes > quota:
                self.bytes -= connection.shed_backlog(int(delayed), placeholder_for, OVERLOADED)
