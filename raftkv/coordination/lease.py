"""`Lease`: a sign of life that is renewed in the background, and whose end removes what is attached to it."""

import asyncio
import threading
from datetime import timedelta
from time import monotonic
from typing import Self

from raftkv.client.operation import operation
from raftkv.coordination import keeper
from raftkv.coordination.backend import Asynchronous, AsyncSource, Coordinated, Source, Threaded
from raftkv.coordination.keeper import DEFAULT_TTL_S, KeptLease, check_ttl
from raftkv.errors import InvalidRequest


class LeaseOperations(Coordinated):
    """The methods of both `Lease` classes."""

    def __init__(self, source: Source | AsyncSource, ttl: float | timedelta = DEFAULT_TTL_S) -> None:
        super().__init__(source)
        self._ttl_s = check_ttl(ttl)
        self._kept: KeptLease | None = None
        self._lost = self._backend.lost_event()
        self._gone = self._backend.event()

    @property
    def id(self) -> int:
        """The number that the cluster gave the lease. Raises `InvalidRequest` before the grant."""
        if self._kept is None:
            raise InvalidRequest("the lease has not been granted yet: use a with block, or call grant()")
        return self._kept.id

    @property
    def ttl(self) -> float:
        """The seconds for which the lease outlasts its last renewal."""
        return self._ttl_s

    @property
    def remaining(self) -> float:
        """The seconds until the local deadline, or 0. Unlike `lost`, it recovers when a late renewal succeeds."""
        return 0.0 if self._kept is None else max(self._kept.deadline_s - monotonic(), 0.0)

    @operation
    async def grant(self) -> None:
        """Create the lease in the cluster and start renewing it. A ``with`` block does this on entry.

        After the lease has ended, this grants a new one, with a new `id` and new events.

        Raises:
            InvalidRequest: The lease is already granted.
        """
        lost, gone = self._lost, self._gone
        if self._kept is not None:
            if not (self._kept.ended or self._kept.inherited):
                raise InvalidRequest(f"lease {self.id} is already granted; use either grant() or a with block")
            lost, gone = self._backend.lost_event(), self._backend.event()
        kept = await keeper.grant(self._backend, self._ttl_s, gone)
        kept.report_to(lost)
        self._kept, self._lost, self._gone = kept, lost, gone

    @operation
    async def revoke(self) -> None:
        """End the lease and remove what is attached to it. A ``with`` block does this on exit.

        It raises no error. If the cluster is unreachable, `gone` stays unset and the revocation is repeated in the
        background. In a forked child it does nothing.
        """
        if self._kept is not None:
            await self._kept.revoke()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._kept.id if self._kept else 'not granted'}, ttl={self._ttl_s:g}>"


class Lease(LeaseOperations, Threaded):
    """A lease that is renewed in the background for the duration of a ``with`` block::

        with raftkv.Lease(source, ttl=5) as lease:
            registry.put("services/web/a", b"10.0.0.1:80", lease=lease)

    When it is revoked or expires, the cluster deletes the keys that are attached to it. One thread renews all the
    leases of a client, each after a third of its TTL.

    A lease's time passes only while the cluster has a leader, and an election does not reset that time. A leader that
    is paused and then continues uses up to one second of the TTL, so a TTL below 2 seconds may not survive such a
    pause. After a restore of the cluster, `lost` is set.

    Args:
        source: A client, an embedded node or a URL.
        ttl: The seconds for which the lease outlasts its last renewal, at least 0.1.

    Raises:
        InvalidSettings: An argument is invalid.
    """

    @property
    def lost(self) -> threading.Event:
        """Set once the lease may have ended: no renewal was confirmed within the TTL, or it is `gone`. It stays set."""
        return self._lost  # type: ignore[return-value]

    @property
    def gone(self) -> threading.Event:
        """Set once the cluster has confirmed that the lease has ended. Renewals continue until then."""
        gone: threading.Event = self._gone
        return gone

    def __enter__(self) -> Self:
        self.grant()
        return self

    def __exit__(self, *exception: object) -> None:
        self.revoke()


class AsyncLease(LeaseOperations, Asynchronous):
    """`raftkv.Lease` for an ``async with`` block. A task renews it, so an event loop that is blocked loses it."""

    @property
    def lost(self) -> asyncio.Event:
        """Set once the lease may have ended. See `raftkv.Lease.lost`."""
        return self._lost  # type: ignore[return-value]

    @property
    def gone(self) -> asyncio.Event:
        """Set once the cluster has confirmed that the lease has ended."""
        gone: asyncio.Event = self._gone
        return gone

    async def __aenter__(self) -> Self:
        await self.grant()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.revoke()
