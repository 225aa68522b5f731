"""Finds the nodes that a starting node must meet before it leads.

A *witness* runs with the cluster's data, has a working link to the node from its start on, and one of the two has the
other's address. This depends only on the environment, and never on whether a dial was made in time.
"""

from typing import NamedTuple

from tests.server_sim.directories import Directory
from tests.server_sim.internals import Position
from tests.server_sim.ledger import member_named
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

WATCH_S = 4.0
"""A node that qualifies for this long stays a witness. It is longer than any node listens."""
LATE_S = 0.03
"""With a longer delay for each packet, the network counts as late."""


class Witness(NamedTuple):
    """A witness as it was last seen. It `has_leader` if it has had one all the time.

    It `dials_often` if the node is one of its voters. A stopped standby is dialed too seldom to be heard in time.
    """

    host: object
    name: str
    directory: Directory
    last: Position
    configuration: object
    has_leader: bool
    is_asked: bool
    dials_often: bool


class Witnesses:
    """The witnesses of the start of `process`, which begins now. For a restored backup, those of any cluster count."""

    def __init__(self, process, hosts, ledger):
        self._process, self._ledger, directory = process, ledger, process.host.directory
        self._own_configuration = directory.last.index and directory.configuration
        self._found = dict.fromkeys(one.process for one in hosts if one.process not in (None, process))
        self.update()

    def __iter__(self):
        return iter(self._found.values())

    def able_to_dial(self):
        """Leave out those that dial seldom, or whose connection to a former address of the node has not timed out yet."""
        host, now_s = self._process.host, SCHEDULER.now_s
        since = ((one, process.peers.get(host.name, now_s + 1)) for process, one in self._found.items())
        return [one for one, since_s in since if one.dials_often and host.address_at(since_s) == host.address]

    def update(self):
        if self._found and SCHEDULER.now_s <= self._process.started_s + WATCH_S:
            found = ((process, self._look_at(process, before)) for process, before in self._found.items())
            self._found = {process: witness for process, witness in found if witness}

    def _look_at(self, process, before):
        host, other = self._process.host, process.host
        if not (other.process is process and runs_with_data(other) and has_link(host, other)):
            return None
        directory, is_asked = other.directory, self._asks(other)
        if self._ledger.is_ours(directory):
            qualifies = is_asked or has_address(other, directory.configuration, host)
        else:
            qualifies = is_asked and host.directory.is_backup
        has_leader = bool(other.node.leader) and (before is None or before.has_leader)
        dials_often = host.name in directory.configuration.voters
        facts = directory, directory.last, directory.configuration, has_leader, is_asked, dials_often
        return Witness(other, other.name, *facts) if qualifies else None

    def _asks(self, other):
        """Return whether the starting node contacts `other` by itself."""
        host, own = self._process.host, self._own_configuration
        return (
            is_contact(self._process, other)
            if host.directory.is_backup
            else bool(own) and has_address(host, own, other)
        )


def runs_with_data(host):
    node = host.node
    return bool(node and node.is_running and host.directory.last.index)


def is_contact(process, other):
    """Return whether the settings of `process` have an address of `other`."""
    settings = process.settings
    return any(
        leads_to(process.host, one, other) for one in (settings.get("join"), *settings.get("cluster", {}).values())
    )


def has_address(host, configuration, other):
    """Return whether `host` reaches `other` at the address that `configuration` has for it."""
    member = member_named(configuration, other.name)
    return bool(member) and leads_to(host, member.peer_address, other)


def leads_to(host, peer_address, other):
    name, _, port = (peer_address or "").partition(":")
    return port == str(other.peer_port) and NETWORK.address_of(name, host.machine) == other.address


def has_link(one, other):
    """Return whether each reaches the address that the other advertises, without delay."""
    if one.machine is other.machine:
        return True
    pairs = {(one.machine, other.machine), (other.machine, one.machine)}
    resolves = leads_to(one, other.peer, other) and leads_to(other, one.peer, one)
    return NETWORK.delay_s <= LATE_S and not pairs & NETWORK.dropped and resolves
