"""The client processes. Their workers are written once, as coroutines, and run as threads or as asyncio tasks."""

import asyncio
import inspect
import math
import threading
import time
from contextlib import contextmanager, nullcontext, suppress
from random import Random
from typing import NamedTuple

import raftkv
from raftkv import aio
from raftkv.client.operation import run_blocking
from raftkv.coordination.backend import GRACE_S
from raftkv.errors import LockLost, Refused, Uncertain
from tests.server_sim import log
from tests.server_sim.locks.beliefs import GRANTED, KEPT, REPORTED, RETURNS, TOKENS, Belief, require, simulated
from tests.server_sim.world.scheduler import SCHEDULER, Fiber, Process

SLOTS = {"Lock": 1, "Semaphore": 2, "Election": 1}
TAKEN = "Lock/taken"
"""The operator holds it until the faults have ended, so its waiters wait through all of them."""
ABANDONED = "Lock/abandoned"
"""The operator holds it too, and each wait for it is cancelled."""
WAKING_S = 0.005


class Choice(NamedTuple):
    """An object, with the arguments that it was given."""

    lock: object
    kind: str
    max_hold_s: float | None


async def done(result):
    return await result if inspect.isawaitable(result) else result


class Program(Process):
    """A process with one client, and a worker for each of `uses`. Workers begin new rounds until `end_s`.

    A use is "Lease", or the name of a lock, which begins with its class.
    """

    def __init__(self, name, machine, form, url, ttl_s, uses, end_s, beliefs, seed):
        super().__init__(name, machine)
        self.form, self.ttl_s, self.end_s, self.beliefs = form, ttl_s, end_s, beliefs
        self.recovered_s = -math.inf
        """From when on no fault excuses anything."""
        self.may_expire = False
        """Whether a fault may have kept its renewals from a cluster that was serving."""
        self.loses_releases_until_s = -math.inf
        self.revoked = {}
        """The id that each of its `Lease` objects has last revoked."""
        self.working = len(uses)
        self._url, self._rng = url, Random(f"{name} {seed}")
        self._shared = {}
        Fiber(self, lambda: asyncio.run(self._run_tasks(uses)) if form == "asyncio" else self._run_threads(uses))

    def _run_threads(self, uses):
        self.client = raftkv.connect(self._url)
        for use in uses:
            threading.Thread(target=run_blocking, args=[self._work(use)]).start()

    async def _run_tasks(self, uses):
        self.client = raftkv.connect_async(self._url)
        await asyncio.gather(*map(self._work, uses))
        await asyncio.Event().wait()  # the client stays open, so that it would go on renewing what it has leaked

    async def _work(self, use):
        rng = Random(self._rng.random())
        worker = LeaseWorker(self, rng) if use == "Lease" else LockWorker(self, rng, self._choose(use, rng))
        while SCHEDULER.now_s < self.end_s:
            await worker.sleep(rng.choice([0.02, 0.3, 1]) * rng.random())
            await worker.round()
        self.working -= 1

    def _choose(self, name, rng):
        """Workers may share a lock or a semaphore. An election leads as a whole, so each has its own."""
        kind = name.partition("/")[0]
        if name not in self._shared or kind == "Election" or rng.random() < 0.3:
            max_hold_s = 0.5 * self.ttl_s if len(self._shared) % 3 == 1 else None
            slots = [SLOTS[kind]] * (kind == "Semaphore")
            lock = self.class_of(kind)(self.client, name, *slots, self.ttl_s, max_hold=max_hold_s)
            self._shared[name] = Choice(lock, kind, max_hold_s)
        return self._shared[name]

    def class_of(self, kind):
        return getattr(aio if self.form == "asyncio" else raftkv, kind)


class Worker:
    def __init__(self, program, rng):
        self.program, self.rng, self.beliefs, self.grants = program, rng, program.beliefs, program.beliefs.grants
        self.is_async = program.form == "asyncio"

    def note(self, text):
        log.note(self.program.name, text)

    def reach(self, state):
        self.beliefs.reach(self.program, state)

    async def sleep(self, ttls):
        await done((asyncio if self.is_async else time).sleep(ttls * self.program.ttl_s))

    def impatience(self):
        """Return a context that sometimes cancels its block, at any stage of a call."""
        if self.is_async and self.rng.random() < 0.3:
            return asyncio.timeout(self.rng.choice([0.005, 0.05, 1.0]) * self.rng.random())
        return nullcontext()

    @contextmanager
    def failing(self, call):
        """Let the block be cancelled, or fail during a fault."""
        began_s = SCHEDULER.now_s
        try:
            yield
        except (Refused, Uncertain) as error:
            self.note(f"{call} fails: {error!r:.100}")
            require(began_s < self.program.recovered_s, KEPT, f"{call} has failed with {error!r}")
            self.reach(f"failed {call}")
        except TimeoutError:
            self.note(f"{call} is cancelled")
            self.reach(f"cancelled {call}")

    async def wait_for_loss(self, belief, seconds):
        if self.is_async:
            with suppress(TimeoutError):
                await asyncio.wait_for(belief.lost.wait(), seconds)
        else:
            is_set = belief.lost.wait(seconds)
            require(is_set == belief.lost.is_set(), REPORTED, f"the wait for the loss of {belief} gave {is_set}")
        return simulated(belief.lost.deadline_s)

    async def hold(self, belief):
        """Keep `belief` for a while: until its loss, or regardless of it."""
        ttls, began_s = self.rng.choice([0.02, 0.3, 1.2, 3]) * self.rng.random(), SCHEDULER.now_s
        if self.rng.random() < 0.5:
            await self.sleep(ttls)
        else:
            due_s = max(
                await self.wait_for_loss(belief, ttls * self.program.ttl_s), began_s, self.program.paused_until_s
            )
            require(SCHEDULER.now_s < due_s + WAKING_S, REPORTED, f"the wait for the loss of {belief} has ended late")


class LeaseWorker(Worker):
    """Grants one `Lease` again and again. Its TTL may differ from that of the others in its batches."""

    def __init__(self, program, rng):
        super().__init__(program, rng)
        self.lease = program.class_of("Lease")(program.client, program.ttl_s * rng.choice([1, 1, 2]))

    async def round(self):
        lease, belief = self.lease, None
        with self.failing("grant"):
            async with self.impatience():
                await done(lease.grant())
                belief = Belief(self.program, lease, lease.id, lease.ttl, lease.lost)
        if belief is None:
            return
        self.note(f"has lease {lease.id}")
        self.beliefs.begin(belief)
        for _ in range(2):
            await self.hold(belief)
        while not (lease.remaining or lease.gone.is_set()):  # the renewals must go on until either happens
            require(SCHEDULER.now_s < self.program.recovered_s, REPORTED, f"{belief} is neither renewed nor gone")
            await self.sleep(0.2)
        self.beliefs.end(belief)
        self.note(f"revokes lease {lease.id}")
        self.program.revoked[lease] = lease.id
        with self.failing("revoke"):
            async with self.impatience():
                await done(lease.revoke())
        self.beliefs.let_go.add(lease.id)
        self.beliefs.give_up(self.program, lease.id, self.program.ttl_s)


class LockWorker(Worker):
    """Acquires and releases a lock, a semaphore or an election."""

    def __init__(self, program, rng, choice):
        super().__init__(program, rng)
        self.lock, self.kind, self.max_hold_s = choice
        self._last_lease = 0

    async def round(self):
        if self.lock.name == ABANDONED:
            await self._abandon()
            return
        is_block = self.kind != "Election" and self.rng.random() < 0.4
        if not (belief := await self._acquire(is_block)):
            return
        await (self._stay(belief) if is_block else self._use(belief))
        if is_block:
            await self._maybe_revoke(belief)
        while self.kind == "Election" and self.rng.random() < 0.7 and SCHEDULER.now_s < self.program.end_s:
            if not belief.lost.is_set():
                token = await done(self.lock.campaign(timeout=0)) and self.lock.token
                require(token == belief.token, TOKENS, f"{belief} has campaigned again, and has token {token}")
                break
            self.beliefs.end(belief)
            self.reach("campaign after a loss")
            with self._asking():
                belief = await self._acquire(is_block=False)
            if not belief:
                return
            await self._use(belief)
        self.beliefs.end(belief)
        self.note(f"releases token {belief.token}")
        with self._asking():
            await (self._leave_block(belief) if is_block else self._release())
        if not is_block and self.rng.random() < 0.2:
            await self._write(belief, is_released=True)

    async def _abandon(self):
        if SCHEDULER.now_s >= self.program.end_s:  # the operator is about to release it
            return
        with self._asking(), self.failing("acquire"):
            async with asyncio.timeout(0.2 * self.program.ttl_s * self.rng.random()):
                require(not await self.lock.acquire(), GRANTED, f"{self.program.name} has got the operator's lock")
        await self.sleep(0.1)

    @contextmanager
    def _asking(self):
        """Allow the program one more ticket during the block, and for a moment after it."""
        self.beliefs.asking[self.program, self.lock.name] += 1
        try:
            yield
        finally:
            self.beliefs.asking[self.program, self.lock.name] -= 1
            self.beliefs.give_up(self.program, self.lock.name, self.program.ttl_s)

    async def _acquire(self, is_block):
        lock, program, began_s, is_held = self.lock, self.program, SCHEDULER.now_s, None
        is_patient = lock.name == TAKEN
        timeout_s = (
            None if is_block or is_patient else self.rng.choice([None, 0, 0.3 * program.ttl_s, 2 * program.ttl_s])
        )
        self.note(f"asks for {lock.name} within {timeout_s}")
        with self._asking(), self.failing("acquire"):
            async with nullcontext() if is_patient else self.impatience():
                if is_block:
                    is_held = bool(await done(lock.__aenter__() if self.is_async else lock.__enter__()))
                else:
                    is_held = await done(
                        (lock.campaign if self.kind == "Election" else lock.acquire)(timeout=timeout_s)
                    )
        if timeout_s is not None and self.kind != "Election":  # a campaign may first release a lost grant
            due_s = max(began_s + timeout_s, program.paused_until_s) + 4 * GRACE_S
            require(SCHEDULER.now_s < due_s, RETURNS, f"acquire has exceeded its timeout of {timeout_s} s")
        if is_held is False:
            has_waited = timeout_s is not None and SCHEDULER.now_s >= began_s + timeout_s
            require(has_waited, RETURNS, f"acquire has given up before its timeout of {timeout_s} s")
            self.reach("timeout of a waiter")
        return is_held and self._believe()

    def _believe(self):
        """Asking the object for `lost` would keep its block from raising, so this looks at the grant itself."""
        lock, grant = self.lock, self.lock._own_grant()
        until_s = SCHEDULER.now_s + (self.max_hold_s or math.inf)
        lease = lock._grants[grant].id
        belief = Belief(
            self.program, lock, lease, self.program.ttl_s, grant.lost, lock.token, SLOTS[self.kind], until_s
        )
        self.note(f"holds {lock.name} with token {belief.token} under lease {lease}")
        self.beliefs.begin(belief)
        if lease == self._last_lease:
            self.reach("spare lease")
        self._last_lease = lease
        return belief

    async def _stay(self, belief):
        """Wait for a while. Go on sooner if the grant ends, which the program may or may not have noticed by then."""
        end_s = SCHEDULER.now_s + 2 * self.rng.random() * self.program.ttl_s
        while SCHEDULER.now_s < end_s:
            await self.sleep(0.1)
            if not self.grants.holds(belief.token):
                await self.sleep(self.rng.choice([0, 0.7]))
                return

    async def _use(self, belief):
        await (self.hold(belief) if self.rng.random() < 0.6 else self._stay(belief))
        if self.max_hold_s and self.rng.random() < 0.5:  # it hangs
            await self.sleep(1.5)
        lock = self.lock
        require((lock.token, lock.lost) == (belief.token, belief.lost), TOKENS, f"{belief} has become {lock.token}")
        if SCHEDULER.now_s > belief.until_s:
            self.reach("end of max_hold")
        if self.kind == "Election":
            await self._ask_for_leader()
        else:
            if not self.is_async:
                self._ask_whether_locked(belief)
            self._ask_whether_owned(belief)
        if self.rng.random() < 0.6:
            await self._maybe_revoke(belief)
            await self._write(belief)

    async def _maybe_revoke(self, belief):
        """Act as an operator who revokes the lease just before the next call, so that no renewal has reported that."""
        if self.rng.random() < 0.4:
            self.beliefs.revoked.add(belief.lease)
            with self.failing("revocation"):
                await done(self.program.client.execute("RAFTKV.LEASE.REVOKE", belief.lease))

    async def _write(self, belief, *, is_released=False):
        began_s = SCHEDULER.now_s

        def write(transaction):
            transaction.set(self.lock.name, belief.token)
            return done(None) if self.is_async else None

        with self.failing("transaction"):
            try:
                await done(self.lock.transact(write))
            except LockLost:
                require(not self.grants.holds(belief.token), KEPT, f"a write with {belief} was refused")
                require(is_released or belief.lost.is_set(), REPORTED, f"{belief} was refused, but is not lost")
                self.reach("write with a stale token")
            else:
                require(self.grants.has_held_since(belief.token, began_s), TOKENS, f"{belief} has written too late")

    def _ask_whether_owned(self, belief):
        if self.lock.owned():
            is_known = self.beliefs.must_know_of_end(belief) or SCHEDULER.now_s > belief.until_s
            require(not is_known, REPORTED, f"{belief} has ended, but is still owned")
        else:
            has_ended = not self.grants.holds(belief.token) or SCHEDULER.now_s >= belief.until_s
            require(has_ended, KEPT, f"{belief} holds its lock, but is not owned")
            belief.is_disowned = True

    def _ask_whether_locked(self, belief):
        began_s = SCHEDULER.now_s
        with self.failing("locked"):
            try:
                is_locked = self.lock.locked()
            except LockLost:
                has_ended = not self.grants.holds(belief.token) or SCHEDULER.now_s >= belief.until_s
                require(has_ended and belief.lost.is_set(), KEPT, f"locked() has raised for {belief}")
            else:
                has_held = self.grants.has_held_since(belief.token, began_s) and began_s < belief.until_s
                require(has_held, REPORTED, f"locked() has not raised for {belief}")
                require(is_locked or belief.slots > 1, KEPT, f"{belief} holds a lock that is not locked")

    async def _ask_for_leader(self):
        began_s = SCHEDULER.now_s
        with self.failing("leader"):
            if leader := await done(self.lock.leader()):
                require(self.grants.has_held_since(leader.token, began_s), TOKENS, f"{leader} is not the leader")

    async def _release(self):
        with self.failing("release"):
            async with self.impatience():
                await done(self.lock.resign() if self.kind == "Election" else self.lock.release())

    async def _leave_block(self, belief):
        """A revocation can go unnoticed only if the release gets no answer."""
        has_ended, is_lost, began_s = not self.grants.holds(belief.token), belief.lost.is_set(), SCHEDULER.now_s
        try:
            await done((self.lock.__aexit__ if self.is_async else self.lock.__exit__)(None, None, None))
        except LockLost:
            is_excused = is_lost or belief.lease in self.beliefs.revoked or began_s < self.program.recovered_s
            require(is_excused, KEPT, f"the block of {belief} has raised")
            self.reach("block that raises")
        else:
            may_miss = not is_lost and began_s < max(self.program.recovered_s, self.program.loses_releases_until_s)
            require(not has_ended or may_miss, REPORTED, f"the block of {belief} has ended quietly")
            is_unconfirmed = is_lost and self.grants.holds(belief.token)
            require(not is_unconfirmed, REPORTED, f"the block of {belief} has ended quietly, without its release")
