"""Finds the members that a starting node must meet before it leads.

A *witness* runs with the cluster's data, has a working link to the node from its start on, and one of the two has the
other's address. This depends only on the environment, and never on whether a dial was made in time.
"""

from tests.server_sim.ledger import member_named
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

WATCH_S = 4.0
"""A member that qualifies for this long stays a witness. It is longer than any node listens."""
LATE_S = 0.03
"""With a longer delay for each packet, the network counts as late."""


class Witnesses:
    """The witnesses of the start of `host` that begins now."""

    def __init__(self, host, hosts, ledger):
        self._host, self._ledger, self._end_s = host, ledger, SCHEDULER.now_s + WATCH_S
        self._own_configuration = host.directory.last.index and host.directory.configuration
        self._processes = [other.process for other in hosts if other is not host and other.process]
        self._led = list(self._processes)
        self._records = {}
        self.update()

    def update(self):
        if SCHEDULER.now_s <= self._end_s:
            self._processes = [process for process in self._processes if self._qualifies(process)]
            self._led = [one for one in self._led if one in self._processes and one.host.node.leader]
            self._records = {
                one.name: (one.host.directory.last, one.host.node.configuration) for one in self._processes
            }

    def all(self):
        return [process.name for process in self._processes]

    def with_leader(self, *, asked=False):
        """With `asked`, leave out those that the starting node does not contact by itself."""
        return [process.name for process in self._led if not asked or self._asks(process.host)]

    def newer_than(self, position):
        """Return the configuration of each witness whose log is newer than `position`."""
        return {name: configuration for name, (last, configuration) in self._records.items() if last > position}

    def _qualifies(self, process):
        host, other = self._host, process.host
        node = other.process is process and other.node
        if not (node and node.is_running and other.directory.last.index and self._ledger.is_ours(other.directory)):
            return False
        return _has_link(host, other) and (_has_address(node.configuration, host) or self._asks(other))

    def _asks(self, other):
        """Return whether the starting node contacts `other` by itself."""
        host = self._host
        if host.directory.is_backup:
            contacts = [host.settings.get("join"), *host.settings.get("cluster", {}).values()]
            return other.peer in contacts and _resolves(other)
        own = self._own_configuration
        return bool(own) and _has_address(own, other) and _resolves(host)  # the other must dial back


def _has_address(configuration, host):
    member = member_named(configuration, host.name)
    return bool(member) and member.peer_address == host.peer and _resolves(host)


def _resolves(host):
    return not host.host_name or (NETWORK.has_name_server and NETWORK.names.get(host.host_name) == host.address)


def _has_link(one, other):
    if one.machine is other.machine:
        return True
    pairs = {(one.machine, other.machine), (other.machine, one.machine)}
    return NETWORK.delay_s <= LATE_S and not pairs & NETWORK.dropped and _resolves(one) and _resolves(other)
