"""Leases: a deadline on the lease clock that its holder renews, and the things that end with it.

A lease is gone for every command from its deadline on, even if `expiry` has not removed it yet.
"""

from typing import Final

from msgspec import Struct

from raftkv.kv.coordination import timers
from raftkv.kv.coordination.rows import ATTACHMENTS, LEASES, Table, counter, increment, prefix_end, u64
from raftkv.kv.coordination.timers import Clock
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace

MIN_TTL_MS: Final = 100
MAX_TTL_MS: Final = 365 * 86_400_000
MAX_ATTACHMENTS: Final = 10_000
"""A lease ends within one log entry, together with everything attached to it."""

TIMER: Final = b"e"


class Lease(Struct, array_like=True):
    """`deadline_ms` is on the lease clock. `owner` is the user that it was granted to, if that one is restricted."""

    ttl_ms: int
    deadline_ms: int
    attachments: int = 0
    owner: bytes = b""


_TABLE: Final = Table(LEASES, Lease)


def grant(changes: Changes, ttl_ms: int, owner: bytes = b"") -> int:
    """Create a lease and return its id."""
    lease_id = increment(changes, b"lease")
    lease = Lease(ttl_ms, timers.lease_now(changes) + ttl_ms, 0, owner)
    timers.schedule(changes, Clock.LEASE, lease.deadline_ms, TIMER, u64(lease_id))
    _TABLE.put(changes, u64(lease_id), lease)
    return lease_id


def last_id(keys: Keyspace) -> int:
    """The id of the newest lease, or 0."""
    return counter(keys, b"lease")


def find(keys: Keyspace, lease_id: int) -> Lease | None:
    """The lease, unless it has expired, was revoked or never existed."""
    lease = _TABLE.get(keys, u64(lease_id))
    return lease if lease is not None and lease.deadline_ms > timers.lease_now(keys) else None


def require(keys: Keyspace, lease_id: int) -> Lease:
    """As `find`, but fail the command with NOLEASE if there is no such lease."""
    return find(keys, lease_id) or fail(f"lease {lease_id} has expired or does not exist", "NOLEASE")


def renew(changes: Changes, lease_id: int) -> int:
    """Restart the lease's TTL and return it; 0 if the lease is gone."""
    name, now_ms = u64(lease_id), timers.lease_now(changes)
    lease = _TABLE.get(changes, name)
    if lease is None or lease.deadline_ms <= now_ms:
        return 0
    old_ms, lease.deadline_ms = lease.deadline_ms, now_ms + lease.ttl_ms
    timers.postpone(changes, old_ms, lease.deadline_ms, TIMER, name)
    _TABLE.put(changes, name, lease)
    return lease.ttl_ms


def attach(changes: Changes, lease_id: int, kind: bytes, name: bytes) -> None:
    """Have something end with the lease. `kind` is one byte, which selects its handler in `expiry`; `name` is passed to
    that."""
    lease = require(changes, lease_id)
    if lease.attachments >= MAX_ATTACHMENTS:
        fail(f"lease {lease_id} already holds {MAX_ATTACHMENTS} keys, locks and tasks, which is the limit")
    lease.attachments += 1
    _TABLE.put(changes, u64(lease_id), lease)
    changes.put_ordered(ATTACHMENTS + u64(lease_id) + kind + name, b"")


def detach(changes: Changes, lease_id: int, kind: bytes, name: bytes) -> None:
    """Undo `attach`. Does nothing once the lease has been removed."""
    lease = _TABLE.get(changes, u64(lease_id))
    if lease is not None:
        lease.attachments -= 1
        _TABLE.put(changes, u64(lease_id), lease)
        changes.put_ordered(ATTACHMENTS + u64(lease_id) + kind + name, None)


def remove(changes: Changes, lease_id: int) -> dict[bytes, list[bytes]]:
    """Remove the lease, expired or not. Returns the names of its attachments by kind, for the caller to end."""
    lease = _TABLE.get(changes, u64(lease_id))
    attached: dict[bytes, list[bytes]] = {}
    if lease is None:
        return attached
    prefix = ATTACHMENTS + u64(lease_id)
    if lease.attachments:
        for row, _ in list(changes.ordered_rows(prefix, prefix_end(prefix))):
            changes.put_ordered(row, None)
            attached.setdefault(row[len(prefix) : len(prefix) + 1], []).append(row[len(prefix) + 1 :])
    timers.cancel(changes, Clock.LEASE, lease.deadline_ms, TIMER, u64(lease_id))
    _TABLE.put(changes, u64(lease_id), None)
    return attached
