"""Fair counting locks. A mutex and an election are locks with one slot, a semaphore has several.

Each request draws a ticket from one counter that all locks share, and slots are granted in ticket order. So the ticket
is the fencing token: it grows with every grant of a lock, also after the lock was idle. A release grants the slot to
the next request in the same log entry and wakes only that one. A request ends with its lease. An idle lock has no rows.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import leases
from raftkv.kv.coordination.rows import LOCK_REQUESTS, LOCKS, Table, counter, increment, prefix_end, signal, u64
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace

MAX_NAME_BYTES: Final = 1 << 10
MAX_VALUE_BYTES: Final = 4 << 10
MAX_SLOTS: Final = 1_000

ATTACHMENT: Final = b"l"
_TICKETS: Final = b"ticket"


class Lock(Struct, array_like=True):
    """`holders` are tickets, oldest first. The `waiters` all have tickets above `last_granted`."""

    slots: int
    holders: list[int]
    waiters: int = 0
    last_granted: int = 0


class Request(Struct, array_like=True):
    """A holder or a waiter. `value` is what it shows to observers, such as the address of an elected leader."""

    lease: int
    value: bytes


_LOCKS: Final = Table(LOCKS, Lock)
_REQUESTS: Final = Table(LOCK_REQUESTS, Request)


def _queue(name: bytes) -> bytes:
    return len(name).to_bytes(2) + name


def find(keys: Keyspace, name: bytes) -> Lock | None:
    """The lock, unless it is idle."""
    return _LOCKS.get(keys, name)


def request(keys: Keyspace, name: bytes, ticket: int) -> Request | None:
    """The request with `ticket`, if it holds the lock or waits for it."""
    return _REQUESTS.get(keys, _queue(name) + u64(ticket))


def position(keys: Keyspace) -> int:
    """A number that grows with every request and release of any lock. A replica with a lower one has not applied them
    all yet."""
    return counter(keys, _TICKETS)


def holds(keys: Keyspace, name: bytes, ticket: int) -> bool:
    """Whether `ticket` holds the lock under a live lease."""
    lock, found = find(keys, name), request(keys, name, ticket)
    return (
        lock is not None and found is not None and ticket in lock.holders and leases.find(keys, found.lease) is not None
    )


def acquire(changes: Changes, name: bytes, slots: int, asked: Request, *, wait: bool) -> tuple[int, bool]:
    """Take a slot or join the queue. Returns the ticket and whether it holds the lock; (0, False) if there is no slot
    and no `wait`."""
    leases.require(changes, asked.lease)
    lock = find(changes, name) or Lock(slots, [])
    if lock.slots != slots:
        fail(f"the lock is in use with {lock.slots} slots, not {slots}")
    granted = len(lock.holders) < slots
    if not (granted or wait):
        return 0, False
    ticket = increment(changes, _TICKETS)
    leases.attach(changes, asked.lease, ATTACHMENT, u64(ticket) + name)
    _REQUESTS.put(changes, _queue(name) + u64(ticket), asked)
    if granted:
        _grant(changes, name, lock, ticket)
    else:
        lock.waiters += 1
    _LOCKS.put(changes, name, lock)
    return ticket, granted


def release(changes: Changes, name: bytes, ticket: int) -> bool:
    """Give up the slot, or the place in the queue. Returns whether `ticket` had one."""
    lock, found = find(changes, name), request(changes, name, ticket)
    if lock is None or found is None:
        return False
    increment(changes, _TICKETS)
    leases.detach(changes, found.lease, ATTACHMENT, u64(ticket) + name)
    _REQUESTS.put(changes, _queue(name) + u64(ticket), None)
    if ticket in lock.holders:
        lock.holders.remove(ticket)
        changes.pushed[holders_signal(name)] = None
        if lock.waiters:
            prefix = LOCK_REQUESTS + _queue(name)
            row, _ = next(changes.ordered_rows(prefix + u64(lock.last_granted + 1), prefix_end(prefix)))
            lock.waiters -= 1
            _grant(changes, name, lock, int.from_bytes(row[len(prefix) :]))
    else:
        lock.waiters -= 1
        changes.pushed[ticket_signal(ticket)] = None
    _LOCKS.put(changes, name, lock if lock.holders else None)
    return True


def _grant(changes: Changes, name: bytes, lock: Lock, ticket: int) -> None:
    lock.holders.append(ticket)
    lock.last_granted = ticket
    changes.pushed[ticket_signal(ticket)] = None
    changes.pushed[holders_signal(name)] = None


def ticket_signal(ticket: int) -> bytes:
    """Raised when the request with `ticket` is granted or ends."""
    return signal(b"ticket", u64(ticket))


def holders_signal(name: bytes) -> bytes:
    """Raised when the holders of the lock change."""
    return signal(b"holders", name)


def lease_ended(changes: Changes, attached: Sequence[bytes]) -> None:
    """End the requests of a lease. The newest go first, so that none of them is granted on the way."""
    for each in reversed(attached):
        release(changes, each[8:], int.from_bytes(each[:8]))
