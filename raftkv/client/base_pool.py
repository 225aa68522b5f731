"""`BasePool`: the bookkeeping that the blocking and the asyncio pool share.

It knows which connections are idle, borrowed or dedicated, and when a pool is closed, reset or moved to another cluster.
The subclasses wait for a free connection, and perform the effects of the core.
"""

import weakref
from collections.abc import Callable, MutableSet
from contextlib import AbstractContextManager
from typing import Any, ClassVar, NoReturn, Self

from raftkv.client.connection import BaseConnection
from raftkv.client.protocol import CLOSED, ClientProtocol, choose_slot
from raftkv.client.url import Address, Settings
from raftkv.errors import Busy, Unavailable


class BasePool[Connection: BaseConnection]:
    """A pool of connections.

    At most `max_size` ordinary calls run at a time, and the rest wait in FIFO order, after the transactions that have
    begun. Blocking commands do not count towards the limit, so they cannot starve the call that would unblock them.

    Among the idle connections to the wanted node, the most recently used is taken first, which keeps few open under
    light load.
    """

    instances: ClassVar[weakref.WeakSet[Any]]
    """The pools of this class that a forked child must reset."""
    _OTHER_EPOCH: ClassVar[str]
    """Why a transaction or subscription of another epoch cannot continue."""
    lock: AbstractContextManager[object]
    """Guards the core and the connections. Each `begin` replaces it."""
    _idle: list[Connection]
    _busy: MutableSet[Connection]
    """Connections in use by ordinary calls."""
    _waiting: MutableSet[Connection]
    """Connections in use by blocking commands. Their number is not limited."""

    def __init__(self, core: ClientProtocol, max_size: int) -> None:
        self.core = core
        self.connect: Callable[..., Any] | None = None
        """Opens a connection, in place of the way that the settings describe."""
        self.closed = False
        self.is_embedded = False
        """Whether it belongs to an embedded node's own client."""
        self._max_size = max_size
        self._epoch = 0
        self._groups: dict[str, Self] = {}
        """The pools of the other groups. Each has its own limit, so a group that is down cannot starve the others."""
        self._forget_connections()
        self.begin()
        self.instances.add(self)

    # What the subclasses supply.

    def begin(self) -> None:
        """Reset to an empty pool in a new epoch."""
        raise NotImplementedError

    def _new_set(self) -> MutableSet[Connection]:
        """Return an empty set for borrowed connections."""
        raise NotImplementedError

    def _new_connection(self) -> Connection:
        raise NotImplementedError

    def _new_group(self, core: ClientProtocol) -> Self:
        raise NotImplementedError

    def _check_caller(self) -> None:
        """Raise if the calling thread or event loop may not use the pool."""
        raise NotImplementedError

    def _wake_all(self) -> None:
        """Let the calls that wait for a connection see that the pool is closed."""
        raise NotImplementedError

    def _drop_all(self) -> None:
        """Close all connections, also borrowed ones. Any thread may call this."""
        raise NotImplementedError

    # Borrowing.

    def of_group(self, group: str) -> Self:
        """Return the pool for `group`, which is closed with this one."""
        if group == self.core.group:
            return self
        with self.lock:
            if group not in self._groups:
                pool = self._new_group(self.core.of_group(group))
                pool.connect, pool.closed = self.connect, self.closed
                self._groups[group] = pool
            return self._groups[group]

    @property
    def has_room(self) -> bool:
        """Whether a connection is free."""
        return len(self._busy) < self._max_size

    def check(self) -> None:
        """Raise `Unavailable` if the client has been closed."""
        if self.closed:
            raise Unavailable(self.core.ended or CLOSED)

    def check_epoch(self, epoch: int) -> None:
        """Raise `Unavailable` if `epoch` is that of another process or event loop."""
        if epoch != self._epoch:
            raise Unavailable(self._OTHER_EPOCH)

    def begin_transaction(self) -> int:
        """Return the epoch in which a new transaction must stay. Raises `Unavailable` if the client is closed."""
        self._check_caller()
        self.check()
        return self._epoch

    def dedicated(self) -> Connection:
        """Return a long-lived connection that does not count towards the pool size.

        Raises:
            Unavailable: The client is closed.
        """
        with self.lock:
            self.check()
            conn = self._new_connection()
            self._dedicated.add(conn)
            return conn

    def _all_in_use(self, timeout_s: float) -> Busy:
        return Busy(f"all {self._max_size} connections were in use for {timeout_s:g} s; the call did not happen")

    def _borrow(self, target: Address | None, limited: bool) -> Connection:
        """Take an idle connection or create one. A `limited` one counts towards the pool size."""
        idle, self._idle = self._idle, []  # detach the list, so that a signal handler cannot take the same connection
        if idle and target in (None, idle[-1].slot.address):  # the usual choice of `choose_slot`
            conn = idle.pop()
        else:
            room = not idle or len(self._busy) + len(idle) < self._max_size
            position = choose_slot([conn.slot for conn in idle], target, room)
            conn = self._new_connection() if position is None else idle.pop(position)
        self._idle[:0] = idle
        (self._busy if limited else self._waiting).add(conn)
        return conn

    def _make_idle(self, conn: Connection) -> None:
        """Take a borrowed connection back.

        The pool keeps one extra connection for each running blocking command. Otherwise consumers that block in a loop
        would repeat the handshake and open a new session each time.
        """
        self._busy.discard(conn)
        self._waiting.discard(conn)
        self._idle.append(conn)
        while self._idle and (self.closed or len(self._busy) + len(self._idle) > self._max_size + len(self._waiting)):
            self._idle.pop(0).drop()

    # Ending.

    def _connections(self) -> list[Connection]:
        return [*self._idle, *self._busy, *self._waiting, *self._dedicated]

    def _forget_connections(self) -> None:
        self._idle = []
        self._busy, self._waiting = self._new_set(), self._new_set()
        self._dedicated = weakref.WeakSet[Connection]()
        """Connections of subscriptions."""
        self._epoch += 1

    def close(self, failed: bool = False) -> None:
        """Close idle connections now and borrowed ones on return, and end subscriptions.

        If the node `failed`, subscriptions are only disconnected, so that each raises an error to its reader.
        """
        with self.lock:
            self.closed = True
            idle, self._idle = self._idle, []
            dedicated = tuple(self._dedicated)
            self._wake_all()
        for pool in tuple(self._groups.values()):
            pool.close(failed)
        for conn in idle:
            conn.close()
        for conn in dedicated:
            if failed:
                conn.drop()
            else:
                conn.end(self.core.ended or CLOSED)

    def retarget(self, settings: Settings, reason: str, *, refuses: bool = False) -> None:
        """Become the pool of a new client with `settings`, in place, because views and objects refer to this one.

        No connection, session or member list of the former cluster survives. Running calls and subscriptions fail with
        `reason`. If the pool `refuses`, so does every later call.
        """

        def refuse(*_: object) -> NoReturn:
            raise ConnectionRefusedError(reason)

        with self.lock:
            dedicated = tuple(self._dedicated)
            pools: list[BasePool[Connection]] = [self, *self._groups.values()]
            for pool in pools:
                pool.core.ended = pool.core.ended or reason  # a running call must not retry at the former cluster
                for conn in pool._connections():
                    conn.end_slots(reason)
                pool._drop_all()
                if pool is not self:  # a view that is pinned to a group keeps this pool
                    pool.close()
            self.core, self._groups = self.core.with_settings(settings), {}
            self.core.ended, self.connect = (reason, refuse) if refuses else (None, None)
            self.is_embedded = False
            self.begin()
            for conn in dedicated:  # so that a subscription reports `reason` instead of a fork
                conn.epoch = self._epoch
