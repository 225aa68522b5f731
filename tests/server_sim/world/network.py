"""Machines, the links between them, and host names. `tcp` sends its packets over these links."""

import socket

from tests.server_sim.world.scheduler import SCHEDULER

LOOPBACK_DELAY_S = 0.0001
LAN_DELAY_S = 0.001
NAME_SERVER_TIMEOUT_S = 10


class Machine:
    """A machine with one address. Without an address it is off, and packets to it vanish."""

    def __init__(self, address=None):
        self.address = address


class Network:
    def __init__(self):
        self.machines = []
        self.dropped = set()
        """The pairs of machines of which the first cannot reach the second."""
        self.delay_s = LAN_DELAY_S
        """The longest time that a packet takes to another machine."""
        self.names = {}
        """The address of each host name."""
        self.has_name_server = True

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
        return longest_s * (0.3 + 0.7 * SCHEDULER.rng.random())

    def resolve(self, host):
        """Return the address of `host`, or raise as the system's resolver does. Blocks."""
        if not self.has_name_server:
            SCHEDULER.block(NAME_SERVER_TIMEOUT_S)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        SCHEDULER.block(2 * self.delay_s * SCHEDULER.rng.random())
        if host not in self.names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.names[host]


NETWORK = Network()
