"""The leases and locks of the cluster, read from the replica that has applied the most, and their history."""

import math
from dataclasses import dataclass
from functools import cache

from raftkv.kv.coordination import leases, locks, rows, timers
from raftkv.kv.state.keyspace import Keyspace
from tests.server_sim.world.scheduler import SCHEDULER

_table = cache(rows.Table)


@dataclass
class GrantedLease:
    ttl_s: float
    expires_s: float = math.inf
    """When it would expire without a renewal or an outage."""
    ended_s: float = math.inf


@dataclass
class Ticket:
    """A request for the lock `name`. It holds a slot from `granted_s` until `ended_s`."""

    name: str
    lease: int
    granted_s: float = math.inf
    ended_s: float = math.inf


class Grants:
    def __init__(self, hosts):
        self._hosts, self._index = hosts, 0
        self.leases, self.tickets = {}, {}
        """All that have been seen, by id and by token."""
        self.live_leases, self.live_tickets = {}, {}

    def holds(self, token):
        return token in self.live_tickets and self.tickets[token].granted_s < math.inf

    def has_held_since(self, token, since_s):
        """Return whether `token` held its lock at some time from `since_s` on."""
        ticket = self.tickets.get(token)
        return ticket is not None and ticket.granted_s < math.inf and ticket.ended_s >= since_s

    def update(self):
        """Read the state if a replica has applied a new entry, and return whether one has."""
        machines = (host.node.machine for host in self._hosts if host.node)
        machine = max(machines, key=lambda one: one.position.index, default=None)
        if machine is None or machine.position.index <= self._index:
            return False
        self._index, keys = machine.position.index, Keyspace(machine._store, machine.clock_ms)
        self._read_leases(keys)
        self._read_tickets(keys)
        return True

    def _read_leases(self, keys):
        live, now_ms = {}, timers.lease_now(keys)
        for name, lease in _records(keys, rows.LEASES, leases.Lease):
            number = int.from_bytes(name)
            live[number] = self.leases.setdefault(number, GrantedLease(lease.ttl_ms / 1000))
            live[number].expires_s = SCHEDULER.now_s + (lease.deadline_ms - now_ms) / 1000
        self.live_leases = _replacing(self.live_leases, live)

    def _read_tickets(self, keys):
        live = {}
        holders = {token for _, lock in _records(keys, rows.LOCKS, locks.Lock) for token in lock.holders}
        for name, request in _records(keys, rows.LOCK_REQUESTS, locks.Request):
            token = int.from_bytes(name[-8:])
            ticket = live[token] = self.tickets.setdefault(token, Ticket(name[2:-8].decode(), request.lease))
            if token in holders:
                ticket.granted_s = min(ticket.granted_s, SCHEDULER.now_s)
        self.live_tickets = _replacing(self.live_tickets, live)


def _records(keys, prefix, kind):
    table = _table(prefix, kind)
    return [(key[len(prefix) :], table.decode(row)) for key, row in keys.ordered_rows(prefix, rows.prefix_end(prefix))]


def _replacing(earlier, live):
    for key in earlier.keys() - live.keys():
        earlier[key].ended_s = SCHEDULER.now_s
    return live
