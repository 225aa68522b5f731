"""What the programs believe that they hold, and the rules that compare it with what the cluster has granted.

Time alone only ends beliefs. So checking after each step of a program, and after each log entry, checks every instant.
"""

import math
import time
from collections import Counter
from dataclasses import dataclass

from tests.server_sim import log
from tests.server_sim.checker import Violation
from tests.server_sim.world.scheduler import SCHEDULER

GRANTED = "belief-is-granted"
"""A program that has not been told of a loss has its lease and its slot, unless an operator has revoked the lease."""
DEADLINE = "deadline-precedes-expiry"
"""A local deadline precedes the time at which the cluster may end the lease, also if the clocks differ by `DRIFT`."""
EXCLUSIVE = "holders-fit-slots"
"""A lock has no more believers than slots, and an object no more holders."""
TOKENS = "tokens-are-granted"
"""A program gets a token that the cluster has granted to it, higher than the earlier ones. A stale one writes nothing."""
REPORTED = "loss-is-reported"
"""`lost`, `gone`, `owned`, `locked` and the end of a block report a loss in time, and `lost` stays set."""
KEPT = "no-loss-without-fault"
"""Without a fault no call fails, no lease ends, and no loss is reported."""
FREED = "given-up-is-freed"
"""The cluster soon ends whatever a program has released, revoked or stopped waiting for."""
RETURNS = "calls-return"
"""A call keeps its timeout, and every waiter is served once the faults have ended."""

DRIFT = 0.01
ROUNDING_S = 0.002
"""The log's clock counts whole milliseconds."""
NOTICE = 0.6
"""The share of a TTL in which a program without faults learns of a loss. Its deadline alone would take two thirds."""
RESERVE = 0.25
"""The share of a TTL that such a program always has left, so that a short fault would cost it nothing."""
CLEANUP = 0.4
"""The share of a TTL in which such a program frees what it has given up. An expiry would take two thirds."""


def require(condition, rule, text):
    if not condition:
        raise Violation(rule, text)


def simulated(monotonic_s):
    """Convert a time on a program's clock to the scheduler's."""
    return monotonic_s - time.monotonic() + SCHEDULER.now_s


@dataclass(eq=False)
class Belief:
    """A program's lease, or with a `token` its grant of a lock, from the return of its call until it lets go."""

    program: object
    held: object
    """The `Lease`, `Lock`, `Semaphore` or `Election`."""
    lease: int
    ttl_s: float
    lost: object
    token: int = 0
    slots: int = 0
    until_s: float = math.inf
    """The end of `max_hold`."""
    is_lost: bool = False
    is_disowned: bool = False
    """Whether `owned` has reported its end, after which it takes no slot of its object."""
    deadline_s: float = -math.inf

    def __str__(self):
        return f"{self.program.name}'s " + f"token {self.token} under " * bool(self.token) + f"lease {self.lease}"


class Beliefs:
    def __init__(self, grants):
        self.grants, self.current = grants, []
        self.revoked = set()
        """The leases that an operator has asked the cluster to revoke."""
        self.let_go = set()
        """The leases that their own programs have revoked."""
        self.owners = {}
        """The program of each lease."""
        self.asking = Counter()
        """The running calls of `acquire`, by program and name."""
        self._given_up = []
        """The program, the name of the lock or the id of the lease, and by when the cluster must have ended it."""
        self._tokens, self._reached = set(), set()

    def reach(self, program, state):
        """Log that the run has reached a state in which a fault of the client would show."""
        if (text := f"{program.form}: {state}") not in self._reached:
            self._reached.add(text)
            log.note("reached", text)

    def begin(self, belief):
        if belief.token:
            self._check_token(belief)
            same = [one for one in self.current if one.held is belief.held and not one.is_disowned]
            holders = [one for one in same if one.until_s > SCHEDULER.now_s + ROUNDING_S]
            rivals = [one for one in self.current if one.token and one.held.name == belief.held.name]
            if len(rivals) >= belief.slots:
                self.reach(belief.program, "successor beside a former holder")
            require(len(holders) < belief.slots, EXCLUSIVE, f"{belief} is one too many for its object")
            require(not belief.lost.is_set(), GRANTED, f"{belief} was returned after its deadline")
        self.current.append(belief)
        self._check(belief)

    def _check_token(self, belief):
        require(belief.token not in self._tokens, TOKENS, f"{belief} has been returned before")
        self._tokens.add(belief.token)
        if belief.lease not in self.revoked:
            ticket, name = self.grants.tickets.get(belief.token), belief.held.name
            is_own = ticket and (ticket.name, ticket.lease) == (name, belief.lease)
            require(is_own and self.grants.holds(belief.token), GRANTED, f"{belief} does not hold {name}: {ticket}")
            for token, other in self.grants.tickets.items():
                is_earlier = other.name == name and other.granted_s < ticket.granted_s
                require(not is_earlier or token < belief.token, TOKENS, f"{belief} was granted after token {token}")

    def end(self, belief):
        """Note that the program is about to let go."""
        self._check(belief)
        self.current.remove(belief)

    def give_up(self, program, what, ttl_s):
        """Note that a call has ended after which the program no longer wants the lock or lease `what`."""
        self._given_up.append((program, what, SCHEDULER.now_s + CLEANUP * ttl_s))

    def ended_s(self, belief):
        """Return when the cluster ended it, or infinity. A ticket that began and ended within one step was never seen."""
        record = self.grants.tickets.get(belief.token) if belief.token else self.grants.leases[belief.lease]
        return record.ended_s if record else self.grants.leases[belief.lease].ended_s

    def must_know_of_end(self, belief):
        return SCHEDULER.now_s > max(self.ended_s(belief), belief.program.recovered_s) + NOTICE * belief.ttl_s

    def check_place_kept(self, program, name):
        """Check a program that has asked for the lock `name` once."""
        leases = [one.lease for one in self.grants.tickets.values() if one.name == name]
        own = [lease for lease in leases if self.owners.get(lease) is program]
        has_lost_place = not self.revoked.issuperset(own[:-1])
        require(program.may_expire or not has_lost_place, KEPT, f"{program.name} has lost its place in the queue")
        if own[1:]:
            self.reach(program, "waiter that queues again")
        if own and not program.may_expire:
            self.reach(program, "waiter during an outage")

    def after_step(self, process):
        is_program = hasattr(process, "form")
        has_changed = not is_program and self.grants.update()
        if is_program:
            self._check_revoked(process)
        believers = Counter()
        for belief in self.current:
            if has_changed or belief.program is process:
                self._check(belief)
                if belief.token and not belief.is_lost and belief.lease not in self.revoked:
                    believers[belief.held.name] += 1
                    require(believers[belief.held.name] <= belief.slots, EXCLUSIVE, f"{belief} is one too many")
        if has_changed:
            self._check_freed()

    def _check_revoked(self, program):
        for lease, number in program.revoked.items():
            if lease.id == number:
                name, is_live = f"{program.name}'s lease {number}", number in self.grants.live_leases
                require(lease.lost.is_set() and not lease.remaining, REPORTED, f"{name} is believed in after revoke()")
                require(
                    not (is_live and lease.gone.is_set()), REPORTED, f"{name} is called gone, but the cluster has it"
                )

    def _check(self, belief):
        was_lost, belief.is_lost = belief.is_lost, belief.lost.is_set()
        require(belief.is_lost or not was_lost, REPORTED, f"the loss of {belief} was taken back")
        if belief.token:
            deadline_s = -math.inf if belief.is_lost else simulated(belief.lost.deadline_s)
        else:
            deadline_s = SCHEDULER.now_s + left_s if (left_s := belief.held.remaining) else -math.inf
            if not belief.is_lost:
                deadline_s = max(deadline_s, simulated(belief.lost.deadline_s))
            is_gone, has_ended = belief.held.gone.is_set(), belief.lease not in self.grants.live_leases
            require(has_ended or not is_gone, REPORTED, f"{belief} is called gone, but the cluster has it")
            require(is_gone or not self.must_know_of_end(belief), REPORTED, f"{belief} has ended, but is not gone")
            require(deadline_s == -math.inf or not is_gone, REPORTED, f"{belief} is gone, but has time left")
        if deadline_s > -math.inf:
            self._check_believed(belief, deadline_s)
        if belief.lease not in self.revoked and SCHEDULER.now_s < belief.until_s:
            self._check_kept(belief, is_new=belief.is_lost and not was_lost)

    def _check_believed(self, belief, deadline_s):
        now_s, lease = SCHEDULER.now_s, self.grants.leases[belief.lease]
        has_ended = self.ended_s(belief) < math.inf
        require(not has_ended or belief.lease in self.revoked, GRANTED, f"{belief} has ended, but is still believed in")
        require(not self.must_know_of_end(belief), REPORTED, f"{belief} was revoked, but is still believed in")
        require(now_s < belief.until_s + ROUNDING_S, REPORTED, f"{belief} is still believed in after max_hold")
        require(lease.ttl_s == belief.ttl_s, DEADLINE, f"{belief} has a TTL of {lease.ttl_s} s, not {belief.ttl_s} s")
        expires_s = lease.ended_s + lease.ttl_s if has_ended and lease.ended_s < math.inf else lease.expires_s
        require(
            deadline_s + DRIFT * lease.ttl_s <= expires_s + ROUNDING_S,
            DEADLINE,
            f"{belief} is relied on until {deadline_s:.3f}, but may expire at {expires_s:.3f}",
        )
        if now_s > belief.program.recovered_s and belief.lease not in self.revoked and belief.until_s == math.inf:
            require(deadline_s > now_s + RESERVE * lease.ttl_s, KEPT, f"{belief} is not renewed in time")
        if deadline_s > belief.deadline_s + ROUNDING_S and deadline_s < min(now_s + 0.9 * lease.ttl_s, belief.until_s):
            self.reach(belief.program, "late grant" if belief.deadline_s == -math.inf else "late renewal")
        if belief.is_lost:
            self.reach(belief.program, "renewal after the deadline")
        if has_ended:
            self.reach(belief.program, "belief in a revoked lease")
        belief.deadline_s = deadline_s

    def _check_kept(self, belief, *, is_new):
        program, ended_s = belief.program, self.ended_s(belief)
        if is_new:
            lost_s = min(SCHEDULER.now_s, simulated(belief.lost.deadline_s))
            require(lost_s < program.recovered_s, KEPT, f"{belief} is reported lost")
        if ended_s < math.inf:
            require(ended_s < program.recovered_s and program.may_expire, KEPT, f"{belief} has ended")
            self.reach(program, f"expiry of a {'lock' if belief.token else 'lease'} in use")

    def _check_freed(self):
        now_s = SCHEDULER.now_s
        self._given_up = [one for one in self._given_up if now_s < max(one[2], one[0].recovered_s)]
        wanted = self.asking + Counter((program, what) for program, what, _ in self._given_up)
        for belief in self.current:
            if belief.token and now_s < belief.until_s + CLEANUP * belief.ttl_s:
                wanted[belief.program, belief.held.name] += 1
        kept = [
            (self.owners[one.lease], one.name) for one in self.grants.live_tickets.values() if one.lease in self.owners
        ]
        kept += [(self.owners[lease], lease) for lease in self.let_go.intersection(self.grants.live_leases)]
        for program, what in Counter(kept) - wanted:
            require(now_s < program.recovered_s, FREED, f"{program.name} has given up {what}, but the cluster keeps it")
