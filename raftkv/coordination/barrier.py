"""`Barrier`: processes wait for each other. It is built on the registry, under ``raftkv/barriers/NAME/``.

=================  =====================================================================================================
``open/party/ID``  one key for each waiting party, under the lease ID. A party that dies stops counting.
``open/gate``      exists while parties wait. Releasing a group and withdrawing both compare and change it, so a party
                   that has timed out is never counted. The cluster deletes it if the last party dies.
``passed``         the lease ids of the group that was released last, written in the revision that deletes their keys
=================  =====================================================================================================

Each party checks for a full group after it has arrived. A party whose key is deleted without its id in ``passed``
arrives again, and so does one whose cluster was restored.
"""

import math
from datetime import timedelta
from time import monotonic
from typing import Final
from urllib.parse import quote

from raftkv.client.channel import check_not_replaced, epoch_of
from raftkv.client.command import read
from raftkv.client.operation import operation
from raftkv.client.replies import as_list
from raftkv.coordination import keeper, records
from raftkv.coordination.backend import (
    GRACE_S,
    RETRY_S,
    Asynchronous,
    AsyncSource,
    Coordinated,
    Source,
    Threaded,
    deadline_after,
    limit_until,
)
from raftkv.coordination.keeper import DEFAULT_TTL_S, check_ttl
from raftkv.coordination.lock import name_bytes
from raftkv.coordination.records import Delete, Entry, If, Put, Step
from raftkv.coordination.registry import EventCursor, read_range, run_transaction
from raftkv.coordination.unique_id import UniqueIdCheck
from raftkv.errors import HistoryCompacted, InvalidRequest, InvalidSettings, LeaseExpired, Refused

MAX_PARTIES: Final = 1_000


class BarrierOperations(Coordinated):
    """The methods of both `Barrier` classes."""

    def __init__(
        self, source: Source | AsyncSource, name: str, parties: int, ttl: float | timedelta = DEFAULT_TTL_S
    ) -> None:
        super().__init__(source)
        if type(parties) is not int or not 1 <= parties <= MAX_PARTIES:
            raise InvalidSettings(f"parties is {parties!r}; it must be an integer from 1 to {MAX_PARTIES}")
        root = f"raftkv/barriers/{quote(name_bytes(name), safe='')}/"
        self._open, self._gate, self._passed = root + "open/", root + "open/gate", root + "passed"
        self._name = name
        self._parties = parties
        self._ttl_s = check_ttl(ttl)

    @operation
    async def wait(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109
        """Wait until `parties` callers are waiting, and return True. The barrier can then be used again.

        After `timeout` seconds, withdraw and return False. The others keep waiting. After an error or a cancellation
        the caller withdraws too, but the others may have passed.

        Raises:
            InvalidRequest: Others are waiting with a different number of parties.
        """
        end_s = deadline_after(timeout)
        while True:
            lease = await keeper.grant(self._backend, self._ttl_s, self._backend.event(), limit_until(end_s))
            try:
                if await self._attend(lease.id, end_s):
                    return True
            except LeaseExpired:
                pass  # arrive again under a new lease
            finally:
                await lease.revoke(GRACE_S)
            if monotonic() >= end_s:
                return False

    async def _attend(self, lease_id: int, end_s: float) -> bool:
        """Arrive, and return whether the party has passed once its key is gone."""
        key = f"{self._open}party/{lease_id:020}"
        arrive = Put(key, str(self._parties), lease_id)
        no_gate = If(self._gate, "version", "==", 0)
        unique_id = UniqueIdCheck(self._backend)
        arrival = await run_transaction(self._backend, [no_gate], [arrive, Put(self._gate, b"")], [arrive])
        epoch = epoch_of(self._backend.client())
        await self._release_groups(lease_id)
        cursor = EventCursor(records.bounds(key, None, exact=True), arrival.revision)
        while True:
            overdue = monotonic() >= end_s
            if overdue and await self._withdraw(key):
                return False
            try:
                deleted = await self._deletion(cursor, key, math.inf if overdue else end_s - monotonic())
            except HistoryCompacted:
                if unique_id.has_changed() or epoch_of(self._backend.client()) != epoch:
                    return False
                raise HistoryCompacted(
                    f"it is unknown whether this party has passed the barrier {self._name!r}: it was paused for too long"
                ) from None
            except Refused:
                if overdue:
                    raise
                self._backend.check()
                check_not_replaced(self._backend.client())
                await self._backend.sleep(RETRY_S)
                continue
            if unique_id.has_changed():
                return False
            if deleted is not None:
                return deleted > 0 and await self._has_passed(lease_id, deleted)

    async def _deletion(self, cursor: EventCursor, key: str, wait_s: float) -> int | None:
        """Wait for the deletion of `key` and return its revision, or 0 if the cluster has lost the key without one."""
        if reply := await self._backend.run(cursor.request(wait_s)):
            return next((event.revision for event in cursor.advance(reply)), None)
        revision, _, found = await self._backend.run(read(as_list, "RAFTKV.REGISTRY.RANGE", key))
        while not found and cursor.since < revision:
            for event in cursor.advance(await self._backend.run(cursor.history())):
                return event.revision
        return None if found else 0

    async def _waiting(self) -> tuple[If, list[Entry]]:
        """Return the condition that the gate is unchanged, and the waiting parties."""
        entries = await read_range(self._backend, *records.bounds(self._open, None, exact=False))
        gate = sum(entry.mod_revision for entry in entries if entry.key == self._gate)
        return If(self._gate, "mod_revision", "==", gate), [entry for entry in entries if entry.key != self._gate]

    def _removal(self, leaving: list[Entry], waiting: list[Entry]) -> list[Step]:
        """Return the steps that remove `leaving`, which are consecutive among `waiting`, and change the gate."""
        if len(leaving) == len(waiting):
            return [Delete(self._open, prefix=True)]
        return [Delete(leaving[0].key, end=leaving[-1].key + "\0"), Put(self._gate, b"")]

    async def _release_groups(self, lease_id: int) -> None:
        while True:
            unchanged, waiting = await self._waiting()
            counts = [int(entry.value) for entry in sorted(waiting, key=lambda entry: entry.create_revision)]
            if counts and counts[0] != self._parties:
                raise InvalidRequest(f"barrier {self._name!r} is in use with {counts[0]} parties, not {self._parties}")
            if counts.count(self._parties) < self._parties:
                return
            if len(set(counts)) > 1:
                await self._backend.sleep(RETRY_S)  # a party with the wrong number is about to leave
                continue
            group = waiting[: self._parties]
            passed = Put(self._passed, " ".join(str(entry.lease) for entry in group), lease_id)
            await run_transaction(self._backend, [unchanged], [*self._removal(group, waiting), passed])

    async def _withdraw(self, key: str) -> bool:
        """Remove the party's key. Return False if it is already gone."""
        while True:
            unchanged, waiting = await self._waiting()
            own = [entry for entry in waiting if entry.key == key]
            if not own or await run_transaction(self._backend, [unchanged], self._removal(own, waiting)):
                return bool(own)

    async def _has_passed(self, lease_id: int, revision: int) -> bool:
        _, rows = await self._backend.run(read(as_list, "RAFTKV.REGISTRY.HISTORY", revision - 1, self._passed))
        events = map(records.event_of, rows)
        return any(event.revision == revision and b"%d" % lease_id in event.value.split() for event in events)


class Barrier(BarrierOperations, Threaded):
    """A meeting point for a fixed number of processes or threads::

        raftkv.Barrier(source, "loaded", parties=3).wait()

    Args:
        source: A client, an embedded node or a URL.
        name: The name under which the parties find it.
        parties: How many callers of `wait` pass together, at most 1,000.
        ttl: A party that dies while it waits stops counting within this many seconds.

    Raises:
        InvalidSettings: An argument is invalid.
    """


class AsyncBarrier(BarrierOperations, Asynchronous):
    """`raftkv.Barrier` for asyncio."""
