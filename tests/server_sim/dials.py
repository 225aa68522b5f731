"""Checks that a member which is down is dialed at least once in the time for which an empty founder listens.

Otherwise it could found a second cluster. It is enough that it is down: it need not return empty between two dials.
"""

from tests.server_sim.excuses import LOOPBACK_LISTEN_S, NETWORK_LISTEN_S
from tests.server_sim.witnesses import LATE_S, leads_to
from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

LOOKUP_S = 4 * LATE_S


class Dials:
    def __init__(self, hosts):
        self._hosts = hosts
        self._due = {}
        """By a member's process and the address of a host: since when the one has had to dial the other."""

    def check(self, members):
        """Return what is wrong with one of these running members, or None."""
        now_s, before, self._due = SCHEDULER.now_s, self._due, {}
        for host in members:
            for other in self._awaited_by(host):
                key = host.process, (other.address, other.peer_port)
                self._due[key] = max(before.get(key, now_s), tcp.dialed_s.get(key, 0))
                silent_s = now_s - self._due[key]
                if tcp.is_connected(*key):
                    del self._due[key]
                elif silent_s > (LOOPBACK_LISTEN_S if host.is_on_loopback else NETWORK_LISTEN_S + LOOKUP_S):
                    return f"{host.name} has not dialed {other.name}, which is down, for {silent_s:.2f} s"
        return None

    def _awaited_by(self, host):
        """Leave out hosts that have had another address, because a member without a leader may try that one."""
        if host.node.is_running and NETWORK.delay_s <= LATE_S:
            for member in host.directory.configuration.members:
                other = self._hosts.named(member.id)
                if other and not (other.process or other.has_moved) and leads_to(host, member.peer_address, other):
                    yield other
