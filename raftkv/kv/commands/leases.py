"""Commands on leases.

::

    RAFTKV.LEASE.GRANT ttl_ms       the id of a new lease; the node adds OWNER name for a user other than the default
    RAFTKV.LEASE.RENEW id [id ...]  for each lease its TTL in milliseconds, which starts again; 0 if it is gone
    RAFTKV.LEASE.REVOKE id          1 if the lease existed, else 0; its keys, locks and tasks end with it
    RAFTKV.LEASE.TTL id             the remaining milliseconds, to within half a second; nil if it is gone
"""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import Meta

from raftkv.kv.arguments import parse_integer
from raftkv.kv.command import Command, Read, Write
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.local_wait import Natural, bounded, number, options
from raftkv.kv.coordination import expiry, leases, timers
from raftkv.kv.key_access import KeyQuery, Keys, every_key
from raftkv.kv.replies import Reply, fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

FAMILY: Final = Family(COORDINATION)


MAX_RENEWALS: Final = 1_000
_MAX_OWNER_BYTES: Final = 256
_ROWS_PER_ATTACHMENT: Final = 4


class GrantLease(Write, frozen=True, array_like=True, gc=False, tag=300):
    """RAFTKV.LEASE.GRANT."""

    since_version: ClassVar[int] = 2
    grows = False

    ttl_ms: Annotated[int, Meta(ge=leases.MIN_TTL_MS, le=leases.MAX_TTL_MS)]
    owner: bytes = b""

    def apply(self, changes: Changes) -> Reply:
        return leases.grant(changes, self.ttl_ms, self.owner)


class RenewLeases(Write, frozen=True, array_like=True, gc=False, tag=301):
    """RAFTKV.LEASE.RENEW."""

    since_version: ClassVar[int] = 2
    grows = False

    ids: Annotated[tuple[Natural, ...], Meta(max_length=MAX_RENEWALS)]

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(_ROWS_PER_ATTACHMENT * ROW_STEPS * len(self.ids))
        return [leases.renew(changes, lease_id) for lease_id in self.ids]


class RevokeLease(Write, frozen=True, array_like=True, gc=False, tag=302):
    """RAFTKV.LEASE.REVOKE."""

    since_version: ClassVar[int] = 2
    grows = False

    id: Natural

    def apply(self, changes: Changes) -> Reply:
        lease = leases.find(changes, self.id)
        if lease is None:
            return 0
        changes.budget.step(2 * ROW_STEPS * lease.attachments)
        expiry.end_lease(changes, self.id)
        return 1


class LeaseTtl(Read, frozen=True, array_like=True, gc=False, tag=303):
    """RAFTKV.LEASE.TTL."""

    since_version: ClassVar[int] = 2

    id: Natural

    def read(self, keys: Keyspace) -> Reply:
        lease = leases.find(keys, self.id)
        return None if lease is None else lease.deadline_ms - timers.lease_now(keys)


def lease_id(data: bytes) -> int:
    """The lease id in `data`."""
    return number(data, "the lease id", 1)


def keys_unless_own_lease(query: KeyQuery) -> list[Keys]:
    """Find the keys of a command on the lease in its first argument. Another user's lease may hold any key."""
    lease = max(parse_integer(query.request[1]) or 0, 0)
    return [] if query.owners is not None and query.owners.owns_lease(query.user, lease) else [every_key(query.access)]


FAMILY.declare(
    "raftkv.lease.revoke",
    2,
    "write",
    lambda args: RevokeLease(lease_id(args[1])),
    "End a lease and what is attached to it",
    key_flags="RW update",
    find_keys=keys_unless_own_lease,
)


def _no_keys(query: KeyQuery) -> list[Keys]:
    return []


FAMILY.declare(
    "raftkv.lease.ttl",
    2,
    "readonly fast",
    lambda args: LeaseTtl(lease_id(args[1])),
    "Get the remaining time of a lease",
    find_keys=_no_keys,
)


def _parse_grant(args: Sequence[bytes]) -> Command:
    owner = bounded(options(args[2:], valued=(b"OWNER",)).get(b"OWNER", b""), "the owner", _MAX_OWNER_BYTES)
    return GrantLease(number(args[1], "the TTL in milliseconds", leases.MIN_TTL_MS, leases.MAX_TTL_MS), owner)


FAMILY.declare("raftkv.lease.grant", -2, "write fast", _parse_grant, "Create a lease", find_keys=_no_keys)


def _parse_renew(args: Sequence[bytes]) -> Command:
    if len(args) - 1 > MAX_RENEWALS:
        fail(f"one command renews at most {MAX_RENEWALS} leases")
    return RenewLeases(tuple(map(lease_id, args[1:])))


FAMILY.declare(
    "raftkv.lease.renew", -2, "write fast", _parse_renew, "Restart the time to live of leases", find_keys=_no_keys
)
