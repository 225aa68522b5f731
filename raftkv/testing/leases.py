"""Ends a lease as if its holder had stopped, and has the holders in this process notice at once."""

from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final

from raftkv.client import Client
from raftkv.coordination import keeper
from raftkv.coordination.lease import LeaseOperations
from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.support.polling import poll
from raftkv.testing.member import CLEANUP_SECONDS

_POLL_SECONDS: Final = 0.002


def lease_id(client: Client[bytes], given: object) -> int:
    """Return the id of a `Lease`, an id itself, or the lease of the oldest holder of the lock with this name."""
    if isinstance(given, LeaseOperations):
        return given.id
    if isinstance(given, int) and not isinstance(given, bool):
        return given
    if not isinstance(given, str | bytes):
        raise InvalidSettings(f"end_lease takes a Lease, its id or the name of a lock, not {given!r:.80}")
    _, _, holders = client.execute("RAFTKV.LOCK.HOLDERS", given)
    if not holders:
        raise InvalidRequest(f"the lock {given!r} is not held, so it has no lease to end")
    return int(holders[0][1])


def wake_holders(ended: int) -> None:
    """Have this process renew its leases with the id `ended` now. Another cluster's lease with that id just goes on.

    Only blocking holders are awaited, because the caller may be blocking the event loop of the others.
    """
    with keeper._lock:
        keepers: dict[Any, keeper._Keeper] = dict(keeper._keepers)
        held = [(loop, kept.leases[ended]) for (_, loop), kept in keepers.items() if ended in kept.leases]
    for loop, lease in held:
        if loop is None:
            deadline_s = lease.deadline_s
            _renew_now(lease)
            poll(partial(_is_answered, lease, deadline_s), CLEANUP_SECONDS, _POLL_SECONDS)
        else:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(_renew_now, lease)


def _renew_now(lease: keeper.KeptLease) -> None:
    with keeper._lock:
        lease._schedule(monotonic())


def _is_answered(lease: keeper.KeptLease, deadline_s: float) -> bool:
    with keeper._lock:
        return lease.ended or lease.deadline_s != deadline_s
