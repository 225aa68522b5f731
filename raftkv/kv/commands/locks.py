"""Commands on fenced locks, which also serve as semaphores and elections.

::

    RAFTKV.LOCK.ACQUIRE name lease [SLOTS n] [VALUE v] [NOWAIT]   [token, granted]; with NOWAIT nil if it is taken
    RAFTKV.LOCK.WAIT name token timeout_ms                        1 once granted; nil after the timeout; LOCKLOST
    RAFTKV.LOCK.RELEASE name token                                1 if the token held it or waited, else 0
    RAFTKV.LOCK.CHECK name token                                  OK, or LOCKLOST, which aborts the transaction around it
    RAFTKV.LOCK.HOLDERS name                                      [cursor, waiters, [[token, lease, value] ...]]
    RAFTKV.LOCK.OBSERVE name cursor token timeout_ms              as HOLDERS, once the oldest holder is not `token`

A timeout of 0 means none, and OBSERVE takes token 0 for an idle lock.
ACQUIRE never blocks: it joins the queue. OBSERVE takes the cursor of the previous reply, so that a lagging node
never reports an older holder.
"""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final, NoReturn

from msgspec import Meta

from raftkv.kv.command import Command, Read, Write
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.leases import lease_id
from raftkv.kv.commands.local_wait import LocalWait, Natural, bounded, number, options
from raftkv.kv.coordination import locks
from raftkv.kv.key_access import KeyQuery, Keys
from raftkv.kv.replies import NO_ARRAY, OK, Reply, fail
from raftkv.kv.state.keyspace import Changes, Keyspace

FAMILY: Final = Family(COORDINATION)


Name = Annotated[bytes, Meta(max_length=locks.MAX_NAME_BYTES)]


def _lost(token: int) -> NoReturn:
    fail(f"token {token} does not hold the lock: it was released, or its lease has ended", "LOCKLOST")


class AcquireLock(Write, frozen=True, array_like=True, gc=False, tag=320):
    """RAFTKV.LOCK.ACQUIRE."""

    since_version: ClassVar[int] = 2
    grows = False

    name: Name
    lease: Natural
    slots: Annotated[int, Meta(ge=1, le=locks.MAX_SLOTS)]
    value: bytes
    wait: bool

    def apply(self, changes: Changes) -> Reply:
        token, granted = locks.acquire(
            changes, self.name, self.slots, locks.Request(self.lease, self.value), wait=self.wait
        )
        return [token, int(granted)] if token else NO_ARRAY


class ReleaseLock(Write, frozen=True, array_like=True, gc=False, tag=321):
    """RAFTKV.LOCK.RELEASE."""

    since_version: ClassVar[int] = 2
    grows = False

    name: Name
    token: Natural

    def apply(self, changes: Changes) -> Reply:
        return int(locks.release(changes, self.name, self.token))


class CheckLock(Read, frozen=True, array_like=True, gc=False, tag=322):
    """RAFTKV.LOCK.CHECK."""

    since_version: ClassVar[int] = 2
    guard: ClassVar[bool] = True

    name: Name
    token: Natural

    def read(self, keys: Keyspace) -> Reply:
        return OK if locks.holds(keys, self.name, self.token) else _lost(self.token)


class LockHolders(Read, frozen=True, array_like=True, gc=False, tag=323):
    """RAFTKV.LOCK.HOLDERS."""

    since_version: ClassVar[int] = 2

    name: Name

    def read(self, keys: Keyspace) -> Reply:
        lock = locks.find(keys, self.name) or locks.Lock(1, [])
        holders: list[Reply] = []
        for token in lock.holders:
            if (request := locks.request(keys, self.name, token)) is not None:
                keys.visit(len(request.value))
                holders.append([token, request.lease, request.value])
        return [locks.position(keys), lock.waiters, holders]


class LockGranted(Read, frozen=True, array_like=True, gc=False):
    """One attempt of RAFTKV.LOCK.WAIT."""

    name: bytes
    token: int

    def read(self, keys: Keyspace) -> Reply:
        if locks.holds(keys, self.name, self.token):
            return 1
        if locks.position(keys) >= self.token and locks.request(keys, self.name, self.token) is None:
            _lost(self.token)
        return NO_ARRAY  # it waits, or this replica has not applied its request yet


class WaitForLock(LocalWait, frozen=True, array_like=True, gc=False, tag=324):
    """RAFTKV.LOCK.WAIT."""

    returns_values: ClassVar[bool] = False

    name: Name
    token: Natural

    @property
    def sources(self) -> tuple[bytes, ...]:
        return (locks.ticket_signal(self.token),)

    def as_read(self) -> Read:
        return LockGranted(self.name, self.token)


class HolderChanged(Read, frozen=True, array_like=True, gc=False):
    """One attempt of RAFTKV.LOCK.OBSERVE."""

    name: bytes
    cursor: int
    token: int

    def read(self, keys: Keyspace) -> Reply:
        lock = locks.find(keys, self.name)
        if locks.position(keys) < self.cursor or (lock.holders[0] if lock else 0) == self.token:
            return NO_ARRAY
        return LockHolders(self.name).read(keys)


class ObserveLock(LocalWait, frozen=True, array_like=True, gc=False, tag=325):
    """RAFTKV.LOCK.OBSERVE."""

    returns_values: ClassVar[bool] = False

    name: Name
    cursor: Natural
    token: Natural

    @property
    def sources(self) -> tuple[bytes, ...]:
        return (locks.holders_signal(self.name),)

    def as_read(self) -> Read:
        return HolderChanged(self.name, self.cursor, self.token)


def _name(data: bytes) -> bytes:
    return bounded(data, "the lock name", locks.MAX_NAME_BYTES)


def _held(args: Sequence[bytes]) -> tuple[bytes, int]:
    return _name(args[1]), number(args[2], "the token", 1)


def _timeout(data: bytes) -> int:
    return number(data, "the timeout in milliseconds")


def _lock_name(query: KeyQuery) -> list[Keys]:
    return [Keys(query.request[1], query.access)]


FAMILY.declare(
    "raftkv.lock.release",
    3,
    "write fast",
    lambda args: ReleaseLock(*_held(args)),
    "Release a lock, or leave its queue",
    key_flags="RW update",
    find_keys=_lock_name,
)
FAMILY.declare(
    "raftkv.lock.check",
    3,
    "readonly fast guard",
    lambda args: CheckLock(*_held(args)),
    "Abort the transaction unless a token holds its lock",
    find_keys=_lock_name,
)
FAMILY.declare(
    "raftkv.lock.holders",
    2,
    "readonly",
    lambda args: LockHolders(_name(args[1])),
    "Get the holders of a lock",
    find_keys=_lock_name,
)


def _parse_acquire(args: Sequence[bytes]) -> Command:
    given = options(args[3:], flags=(b"NOWAIT",), valued=(b"SLOTS", b"VALUE"))
    slots = number(given.get(b"SLOTS", b"1"), "SLOTS", 1, locks.MAX_SLOTS)
    value = bounded(given.get(b"VALUE", b""), "the lock value", locks.MAX_VALUE_BYTES)
    return AcquireLock(_name(args[1]), lease_id(args[2]), slots, value, b"NOWAIT" not in given)


FAMILY.declare(
    "raftkv.lock.acquire",
    -3,
    "write denyoom fast",
    _parse_acquire,
    "Take a lock under a lease, or join its queue",
    key_flags="RW update",
    find_keys=_lock_name,
)


def _parse_wait(args: Sequence[bytes]) -> Command:
    return WaitForLock(_timeout(args[3]), False, *_held(args))


FAMILY.declare(
    "raftkv.lock.wait",
    4,
    "readonly blocking no_multi",
    _parse_wait,
    "Wait until a queued request holds its lock",
    find_keys=_lock_name,
)


def _parse_observe(args: Sequence[bytes]) -> Command:
    return ObserveLock(
        _timeout(args[4]), False, _name(args[1]), number(args[2], "the cursor"), number(args[3], "the token")
    )


FAMILY.declare(
    "raftkv.lock.observe",
    5,
    "readonly blocking no_multi",
    _parse_observe,
    "Wait until a lock has another holder",
    find_keys=_lock_name,
)
