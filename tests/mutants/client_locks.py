"""Mutants of the client library's leases and locks: one for each rule of the script `locks`."""

import math
import time

from raftkv.coordination import lock
from raftkv.coordination.fenced import Fence
from raftkv.coordination.keeper import KeptLease
from raftkv.coordination.lock import Slots
from raftkv.coordination.lost import AsyncLostEvent
from tests.mutants.server_sim import plant_in_servers
from tests.server_sim.locks import beliefs


@plant_in_servers("lease-lasts-ttl", "locks", finds=beliefs.DEADLINE)
def a_lease_counts_from_the_reply(patch):
    """The client counts a lease's TTL from the reply to its grant or renewal, instead of from the request."""
    renewed = KeptLease._renewed
    patch.setattr(KeptLease, "_renewed", lambda lease, sent_s: renewed(lease, time.monotonic()))


@plant_in_servers("stale-token", "locks", finds=beliefs.GRANTED)
def a_waiter_takes_any_reply_for_its_grant(patch):
    """A waiter whose wait has timed out at the node takes that for its grant."""
    wait = Slots._wait

    async def granted(slots, token, end_s):
        await wait(slots, token, end_s)
        return True

    patch.setattr(Slots, "_wait", granted)


@plant_in_servers("stale-token", "locks", finds=beliefs.EXCLUSIVE)
def an_object_admits_a_successor_beside_its_holder(patch):
    """A shared lock object admits the next holder while the one that has lost its lease has yet to release."""
    patch.setattr(Slots, "_held", lambda slots: isinstance(slots, lock.ElectionOperations) and len(slots._grants))


@plant_in_servers("stale-token", "locks", finds=beliefs.TOKENS)
def a_fenced_transaction_sends_no_check(patch):
    """A lock's transaction does not send its token."""
    fence = Fence.__init__
    patch.setattr(Fence, "__init__", lambda self, name, tokens, lost: fence(self, name, [], lost))


@plant_in_servers("stale-token", "locks", finds=beliefs.REPORTED)
def a_late_renewal_takes_a_loss_back(patch):
    """A renewal that is confirmed after the deadline clears an asyncio holder's `lost`."""
    patch.setattr(AsyncLostEvent, "postpone", lambda event, deadline_s: setattr(event, "deadline_s", deadline_s))


@plant_in_servers("lease-lasts-ttl", "locks", finds=beliefs.KEPT)
def a_renewal_does_not_postpone_the_loss(patch):
    """A holder's `lost` keeps its first deadline, although the lease is renewed."""

    def postpone(event, deadline_s):
        event.deadline_s = min(event.deadline_s, deadline_s)

    patch.setattr(AsyncLostEvent, "postpone", postpone)


@plant_in_servers("lease-ends", "locks", finds=beliefs.FREED)
def a_failed_release_keeps_the_lock(patch):
    """A holder whose release has failed keeps its lease, and so its lock."""
    patch.setattr(KeptLease, "revoke_in_background", lambda lease: None)


@plant_in_servers("fair-lock", "locks", finds=beliefs.RETURNS)
def a_waiter_gives_up_at_once(patch):
    """`acquire` takes every timeout for 0."""
    patch.setattr(lock, "deadline_after", lambda timeout: math.inf if timeout is None else time.monotonic())
