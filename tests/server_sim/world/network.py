"""Machines, the links between them, and host names. `tcp` sends its packets over these links."""

import math
import socket

from tests.server_sim.world.scheduler import SCHEDULER, current_process

LOOPBACK_DELAY_S = 0.0001
LAN_DELAY_S = 0.001
NAME_SERVER_TIMEOUT_S = 10


class Machine:
    """A machine with one address. Without an address it is off, and packets to it vanish."""

    def __init__(self, address=None):
        self.address = address
        self.faulty_s = -math.inf
        """The last time at which a packet to or from it could be lost or late."""

    def switch_on(self, address):
        if address != self.address:
            self.address, self.faulty_s = address, SCHEDULER.now_s


class Network:
    def __init__(self):
        self.machines = []
        self.dropped = set()
        """The pairs of machines of which the first cannot reach the second."""
        self.delay_s = LAN_DELAY_S
        """The longest time that a packet takes to another machine."""
        self.lags = {}
        """By machine and address: the share of the packets between them that are late, and by how many seconds."""
        self.names = {}
        """The address of each host name."""
        self.services = {}
        """The addresses of each name that has any number of them."""
        self.hidden = set()
        """The pairs of a machine and a host name that it cannot resolve."""
        self.has_name_server = True
        self._stalled_until_s = -math.inf
        """When the last lookup that got no answer ends."""

    def add_machine(self, address=None):
        self.machines.append(Machine(address))
        return self.machines[-1]

    def route(self, source, address):
        """Return the machine that a packet from `source` to `address` reaches, or None."""
        for machine in self.machines:
            if machine.address == address:
                return machine if source.address and (source, machine) not in self.dropped else None
        return None

    def draw_delay_s(self, source, address):
        longest_s = LOOPBACK_DELAY_S if source.address == address else self.delay_s
        share, lag_s = self.lags.get((source, address), (0, 0))
        is_late = share and SCHEDULER.rng.random() < share
        return longest_s * (0.3 + 0.7 * SCHEDULER.rng.random()) + lag_s * is_late

    def heal(self, names):
        """End all faults, and give the host names their addresses in `names`."""
        is_late = self.delay_s != LAN_DELAY_S or not self.has_name_server
        if self.dropped or self.hidden or is_late or not names.items() <= self.names.items():
            for machine in self.machines:
                machine.faulty_s = max(SCHEDULER.now_s, self._stalled_until_s)
        self.dropped, self.hidden, self.delay_s, self.has_name_server = set(), set(), LAN_DELAY_S, True
        self.names |= names

    def address_of(self, host, machine):
        """Return the address that `machine` is sure to get for `host` at once, or None."""
        if host[:1].isdigit():
            return host
        answers = self.has_name_server and SCHEDULER.now_s > self._stalled_until_s
        return self.names.get(host) if answers and (machine, host) not in self.hidden else None

    def resolve(self, host):
        """Return the addresses of `host`, or raise as the system's resolver does. Blocks."""
        if not self.has_name_server:
            self._stalled_until_s = SCHEDULER.now_s + NAME_SERVER_TIMEOUT_S
            SCHEDULER.block(NAME_SERVER_TIMEOUT_S)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        SCHEDULER.block(2 * self.delay_s * SCHEDULER.rng.random())
        if addresses := self.services.get(host):
            return sorted(addresses, key=lambda address: address != current_process().machine.address)
        if host not in self.names or (current_process().machine, host) in self.hidden:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [self.names[host]]


NETWORK = Network()
