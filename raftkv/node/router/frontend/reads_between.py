"""Decides which reads enter the log between two writes of their connection.

Reads wait for earlier writes and writes for earlier reads, so a pipeline that alternates would need one round per
command. A logged read lets the two writes share a round. It is linearizable, because it arrived before its entry was
appended, and its reply is kept for retries like that of a write. There are two rules:

- A *point read* that arrives together with both writes joins their run (`joins_writes`). This works at every
  ack level, and in sharded groups.
- Any short read may be logged as a `ShortRead` (`ReadsBetweenWrites`). The writes may be of any kind
  and in any packet, because a client with one connection for a whole application sends each request by itself.

A `ShortRead` runs once for an estimate and once on each replica. That cost is counted in *elements*. The reads between
two writes are logged if they cost less than their connection's share of a round, which is small when many connections
wait together. A node also has a budget for each entry that it applies, and a connection for the bytes of the requests
(ordering.py). Other reads wait for the write before them.

Nothing here affects a reply. If an estimate is wrong, the read is withdrawn (replicated/logged_reads.py).

Only point reads that arrive together with both writes are logged in sharded groups, at other ack levels or stale read
levels, and while the log is congested or less than 2 MiB of the disk or the quota is left for writes.
"""

from collections.abc import Callable
from itertools import chain, islice
from typing import Final, cast

from raftkv.errors import StorageError
from raftkv.kv.command import Command, Kind, Read, Trait
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.commands.short_read import MAX_ELEMENTS, ShortRead, as_short_read, may_be_limit_error
from raftkv.kv.commands.table import SPECS, names_with
from raftkv.kv.limits.cost_limits import LONG_BYTES, TooSlowForLoop
from raftkv.kv.replies import Reply, reply_bytes
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.state_machine import VISIT_BYTES
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.consistency import Level
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.frontend.local_dispatch import INDEPENDENT
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.replicated.requests import ReplicatedRequests

POINT_READS: Final = names_with(Trait.POINT_READ)
_RETURN_VALUES: Final = names_with(Trait.POINT_READ | Trait.RETURNS_VALUES)

MAX_READS_BETWEEN_WRITES: Final = 16
"""For more consecutive point reads than this, a read index round is cheaper than the log."""

LOOKAHEAD: Final = 64
"""The next write must be among this many requests. More consecutive reads are cheaper outside the log."""

SHORT_ELEMENTS: Final = MAX_ELEMENTS // 2
"""What a read may visit in its estimate. The writes in flight may add as much."""

PAUSE_MS: Final = 1_000
"""A kind of read is not logged for this long after a deferral, which delays all writes of the node. A program that
fills, reads and deletes a temporary key gets a wrong estimate every time."""

PEAK_MS: Final = 1_000
"""How long a peak in the number of waiting connections counts. Otherwise the first connections of each burst would log
their reads, and the others would still need every round."""

ROUND_ELEMENTS: Final = 576
"""About the CPU time of a round on three nodes."""
READ_ELEMENTS: Final = 8
"""The fixed cost of a logged read."""
_BYTES_PER_ELEMENT: Final = 64
"""This much of a reply costs one element."""
_ELEMENTS_PER_SLOW_COMMAND: Final = 512

_NEVER_LOCAL: Final = (Level.LINEARIZABLE, Level.LEASE)
"""At the other levels a read may succeed without a leader, so it must not depend on the log."""

_NONBLOCKING: Final = [spec for spec in SPECS.values() if "blocking" not in spec.flags]
LOGGED_READS: Final = frozenset(
    spec.name.encode()
    for spec in _NONBLOCKING
    if spec.kind is Kind.READ and spec.since and (spec.first_key or spec.counted_keys)
)
"""Redis's reads of named keys."""
_WRITES: Final = frozenset(spec.name.encode() for spec in _NONBLOCKING if spec.kind is Kind.WRITE) | {b"multi"}
_BETWEEN: Final = LOGGED_READS | {name.encode() for name in INDEPENDENT}


def joins_writes(request: list[bytes], read: Command, reads_before: int, size_of: Callable[[Command], int]) -> bool:
    """Return whether `read` may join a run of writes, in which `reads_before` others follow the last write.

    A read of a long value may not: every replica would have to execute it, and it would soon fill the entry.
    """
    name = request[0].lower()
    if name not in POINT_READS or reads_before >= MAX_READS_BETWEEN_WRITES:
        return False
    return name not in _RETURN_VALUES or size_of(read) <= LONG_BYTES


class _Trial(Read, frozen=True, array_like=True, gc=False):
    """Executes `command`, but raises `TooSlowForLoop` beyond `SHORT_ELEMENTS`."""

    command: Read

    def read(self, keys: Keyspace) -> Reply:
        withheld = keys.visits_left - SHORT_ELEMENTS
        keys.limit_visits(SHORT_ELEMENTS)
        try:
            return self.command.read(keys)
        finally:
            keys.limit_visits(keys.visits_left + withheld)  # the machine counts the visits by what is left


class ReadsBetweenWrites:
    """Logs the reads of all connections of a node.

    Args:
        replica: has the state for the estimates.
        settings: the limits.
        requests: knows whether the log has space, and which reads were withdrawn.
        issuer: takes the reads.
        loop_budget: is charged for the estimates.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        requests: ReplicatedRequests,
        issuer: Issuer,
        loop_budget: LoopBudget,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._requests = requests
        self._withdrawals = requests.writes.withdrawals
        self._issuer = issuer
        self._loop_budget = loop_budget
        self._max_bytes = min(settings.short_read_bytes, settings.max_entry_bytes)
        self._index = 0
        """The applied index at which the budget was renewed."""
        self._spent = 0
        self._unpaid = 0
        """The elements that have not been charged to the loop's budget."""
        self._askers: set[int] = set()
        """The connections that have had a read between writes since the renewal."""
        self._sharers = 0
        """The most askers of any entry since `_sharers_ms`: the connections that are expected to share a round."""
        self._sharers_ms = 0

    def may_log(self, connection: Connection, pending: PendingRequests, now_ms: int) -> bool:
        """Return whether the connection's next request, a read that would have to wait, is worth an estimate."""
        machine, ticket = self._replica.machine, connection.next_ticket
        if ticket < connection.order.unlogged_until or connection.order.write_wait() is not None:
            return False
        if machine.machine_version < ShortRead.since_version or machine.shards is not None:
            return False
        if connection.freshness.level not in _NEVER_LOCAL or connection.id in self._withdrawals.held:
            return False
        if not (self._issuer.may_overlap(connection) and self._requests.log_has_space):
            return False
        if ticket >= connection.order.next_write and not _find_next_write(connection, pending):
            return False
        self._count_asker(connection, now_ms)
        return self._pays(READ_ELEMENTS * (connection.order.next_write - ticket))

    def log(self, connection: Connection, pending: PendingRequests, reads: list[Command], now_ms: int) -> int:
        """Issue the connection's next requests, `reads`, if all are accepted. Return how many were issued.

        One read that waits costs the round that the others would save.
        """
        count = connection.order.next_write - connection.next_ticket
        reads = reads[:count]  # a write such as SORT may parse as a read
        sizes = pending.sizes[pending.position : pending.position + len(reads)]
        fits = sum(sizes) <= connection.order.loggable_bytes and max(sizes) <= self._max_bytes
        logged: list[Command] = []
        for read in reads:
            if not (fits and self._accepts(read, count - len(logged), now_ms)):
                connection.order.logging_declined()
                return 0
            logged.append(as_short_read(cast("Read", read), self._max_bytes))
        self._issuer.log_reads(connection, reads, logged, sizes, pending.deadline_ms)
        return len(reads)

    def _count_asker(self, connection: Connection, now_ms: int) -> None:
        """Count `connection` among those that share a round. Renew the budget first if an entry was applied."""
        if self._index != self._replica.applied_index:
            self._index, self._spent = self._replica.applied_index, 0
            if now_ms >= self._sharers_ms + PEAK_MS:
                self._sharers = 0
            self._askers.clear()
        self._askers.add(connection.id)
        if len(self._askers) >= self._sharers:
            self._sharers, self._sharers_ms = len(self._askers), now_ms

    def _pays(self, elements: int) -> bool:
        """Return whether saving one connection a round is worth `elements`, and the budget has as many."""
        return elements * self._sharers <= ROUND_ELEMENTS and self._spent + elements <= self._settings.logged_elements

    def _accepts(self, read: Command, count: int, now_ms: int) -> bool:
        """Return whether to log `read`, if all `count` requests up to the next write are like it. Charge the budgets."""
        deferred_ms = self._withdrawals.deferred_ms.get(type(unwrapped(read)))
        if read.slow or (deferred_ms is not None and now_ms < deferred_ms + PAUSE_MS):
            return False
        elements, is_short = self._estimate(cast("Read", read))
        accepted = is_short and self._pays(elements * count)
        slow_commands, self._unpaid = divmod(self._unpaid + elements, _ELEMENTS_PER_SLOW_COMMAND)
        self._loop_budget.left -= slow_commands
        self._spent += elements if accepted else elements * self._sharers  # so that few estimates are wasted
        return accepted

    def _estimate(self, read: Read) -> tuple[int, bool]:
        """Try `read` on the current state. Return its cost in elements, and whether it is short."""
        machine = self._replica.machine
        local, before = machine.local, machine.read_bytes
        counted = local.lookups, local.misses
        try:
            reply = machine.read(_Trial(read))
        except TooSlowForLoop:
            return SHORT_ELEMENTS, False
        except StorageError as error:
            reply = self._replica.read_failed(error)
        local.lookups, local.misses = counted  # an estimate is neither a hit nor a miss
        size, visits = reply_bytes(reply), (machine.read_bytes - before) // VISIT_BYTES
        elements = READ_ELEMENTS + visits + min(size, self._max_bytes) // _BYTES_PER_ELEMENT
        return elements, size <= self._max_bytes and visits <= MAX_ELEMENTS and not may_be_limit_error(reply)


def _find_next_write(connection: Connection, pending: PendingRequests) -> bool:
    """Return whether a write follows soon and nothing before it has to wait. Report that to the connection's order."""
    waiting = chain.from_iterable(
        each.requests[each.position : each.position + LOOKAHEAD] for each in connection.backlog or [pending]
    )
    first = ticket = connection.next_ticket
    for request in islice(waiting, LOOKAHEAD):
        name = request[0].lower()
        if name in _WRITES and ticket > first:
            connection.order.write_found(ticket)
            return True
        if name not in _BETWEEN and not (connection.tracks and name == b"client"):  # CACHING precedes a cache miss
            return False
        ticket += 1
    connection.order.write_not_found(may_arrive=ticket - first < LOOKAHEAD)
    return False
