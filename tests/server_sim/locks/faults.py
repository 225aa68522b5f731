"""The faults. Each records how long it excuses the programs that it affects."""

import errno
import math
from contextlib import suppress

from raftkv.client.direct import DirectConnection
from raftkv.errors import RaftkvError
from tests.server_sim import log
from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

RECOVERY_S = 2.5
"""How long a program may take after a fault to give up its stalled calls and to reconnect."""
FAILOVER_S = 3
LAGS = 0, 0, 0.05, 0.15, 0.25, 0.3, 0.45, 0.7, 1.2, 3
"""The delays of requests and of replies, in TTLs. A renewal waits a third of a TTL for one node."""
HARMLESS_LAG = 0.03


class Faults:
    """Each public method is a fault. It blocks until the fault has ended."""

    def __init__(self, cluster, programs, beliefs, rng, ttl_s):
        self._cluster, self._programs, self._beliefs, self._rng, self._ttl_s = cluster, programs, beliefs, rng, ttl_s

    def _draw_s(self):
        return self._ttl_s * self._rng.choice([0.4, 1, 2]) * self._rng.uniform(0.7, 1.3)

    def _draw_outage_s(self):
        """It outlasts an election timeout. With a single node it also outlasts a waiter's call."""
        return self._rng.uniform(1.5, 2.5) + 2 * (len(self._cluster.hosts) == 1)

    def _excuse(self, programs, seconds, *, may_expire=True):
        for program in programs:
            program.recovered_s = max(program.recovered_s, SCHEDULER.now_s + seconds + RECOVERY_S)
            program.may_expire |= may_expire

    def _links(self, program):
        """Return the links that carry the requests of `program`, and those that carry its replies."""
        machines = [host.machine for host in self._cluster.hosts]
        return [(program.machine, one) for one in machines], [(one, program.machine) for one in machines]

    def _delay(self, program, lags, share, seconds):
        lags = [round(lag, 3) for lag in lags]
        log.note("fault", f"{share:.0%} of {program.name}'s requests and replies take {lags} TTLs, for {seconds:.2f} s")
        for links, lag in zip(self._links(program), lags, strict=True):
            NETWORK.lags |= {(source, target.address): (share, lag * self._ttl_s) for source, target in links}
        SCHEDULER.block(seconds)
        for links in self._links(program):
            for source, target in links:
                del NETWORK.lags[source, target.address]

    def jitter(self, program):
        """Delay packets so little that nothing is excused."""
        self._delay(program, [HARMLESS_LAG * self._rng.random() for _ in range(2)], 1, self._draw_s())

    def reset(self, program):
        """End the connections, and lose what is on its way. That excuses nothing either."""
        log.note("fault", f"{program.name}'s connections are reset")
        for endpoint in tcp.endpoints_of(program):
            endpoint.fail(errno.ECONNRESET)
            endpoint.other.fail(errno.ECONNRESET)
        SCHEDULER.block(self._ttl_s)

    def lose_releases(self, program):
        """Only releases fail, while renewals go on. That excuses only a block that misses a revocation."""
        seconds = 3 * self._ttl_s
        log.note("fault", f"{program.name}'s releases are lost for {seconds:.2f} s")
        tcp.fatal_words[program], program.loses_releases_until_s = b"LOCK.RELEASE", SCHEDULER.now_s + seconds
        SCHEDULER.block(seconds)
        del tcp.fatal_words[program]

    def _delay_harmfully(self, program, lags, share, seconds):
        self._excuse([program], seconds + sum(lags) * self._ttl_s)
        self._delay(program, lags, share, seconds)

    def delay(self, program):
        self._delay_harmfully(program, self._rng.choices(LAGS, k=2), self._rng.choice([0.3, 1]), self._draw_s())

    def slow_replies(self, program):
        """Renewals are confirmed late, but before the keeper gives up on the node."""
        self._delay_harmfully(program, [0, self._rng.uniform(0.12, 0.3)], 1, 1.2 * self._ttl_s)

    def overdue_replies(self, program):
        """A lease is granted in time, but the lock that it then gets is confirmed after its deadline."""
        self._delay_harmfully(program, [0, self._rng.uniform(0.5, 0.9)], 1, 2 * self._ttl_s)

    def drop(self, program):
        """Lose the requests or the replies. TCP sends them again later, unless the connection has ended."""
        way, seconds = self._rng.randrange(2), self._draw_s()
        log.note("fault", f"{program.name}'s {['requests', 'replies'][way]} are lost for {seconds:.2f} s")
        self._excuse([program], 2 * seconds)
        self._cut(self._links(program)[way], seconds)
        if self._rng.random() < 0.5:
            self.reset(program)

    def _cut(self, links, seconds):
        NETWORK.dropped |= set(links)
        SCHEDULER.block(seconds)
        NETWORK.dropped -= set(links)

    def _await_beliefs(self, program):
        """Return the beliefs of `program`. Wait a moment for it to have a lease and a lock."""
        for _ in range(20):
            own = [one for one in self._beliefs.current if one.program is program and not one.is_lost]
            if {bool(one.token) for one in own if one.until_s == math.inf} == {False, True}:
                break
            SCHEDULER.block(0.05 * self._ttl_s)
        return own

    def pause(self, program):
        """Its leases expire, unless the cluster has no leader meanwhile."""
        self._await_beliefs(program)
        seconds = self._ttl_s * self._rng.uniform(1.1, 1.6)
        self._excuse([program], seconds)
        self._pause(program, seconds)

    def _pause(self, process, seconds):
        log.note("fault", f"{process.name} is paused for {seconds:.2f} s")
        process.paused_until_s = SCHEDULER.now_s + seconds
        SCHEDULER.block(seconds)

    def revoke(self, program):
        """Revoke the leases that are believed in, and any other one, such as a waiter's or a spare."""
        for belief in self._await_beliefs(program):
            self._revoke_one([belief.lease])
        self._revoke_one([one for one in self._beliefs.grants.live_leases if self._beliefs.owners.get(one) is program])

    def _revoke_one(self, leases):
        if leases and (leader := self._cluster.leader()):
            self._beliefs.revoked.add(lease := self._rng.choice(leases))
            log.note("fault", f"lease {lease} is revoked")
            with suppress(RaftkvError), DirectConnection(str(leader.client), timeout_s=1) as connection:
                connection.call("RAFTKV.LEASE.REVOKE", str(lease))

    def restart_leader(self):
        """If it is the only node, no lease may end: time without a leader does not count."""
        if leader := self._cluster.leader():
            seconds = self._draw_outage_s()
            log.note("fault", f"{leader.name} is killed for {seconds:.2f} s")
            self._excuse(self._programs, seconds + FAILOVER_S, may_expire=len(self._cluster.hosts) > 1)
            leader.end_process()
            SCHEDULER.block(seconds)
            leader.start(self._cluster)

    def pause_leader(self):
        if leader := self._cluster.leader():
            self._excuse(self._programs, (seconds := self._draw_outage_s()) + FAILOVER_S)
            self._pause(leader.process, seconds)

    def isolate_leader(self):
        """Its clients still reach it."""
        if leader := self._cluster.leader():
            seconds, others = (
                self._draw_outage_s(),
                [host.machine for host in self._cluster.hosts if host is not leader],
            )
            log.note("fault", f"{leader.name} is cut off from its peers for {seconds:.2f} s")
            self._excuse(self._programs, 2 * seconds + FAILOVER_S)
            self._cut([link for one in others for link in ((one, leader.machine), (leader.machine, one))], seconds)
