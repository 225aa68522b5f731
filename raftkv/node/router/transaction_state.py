"""A connection's watched keys and the commands queued after MULTI. frontend/transactions.py acts on this state."""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.command import ConnectionCommand, Read, Write
from raftkv.kv.replies import Failure, Simple
from raftkv.node.router.counters import CommandCounters
from raftkv.node.router.overload.limits import ARGUMENT_BYTES

QUEUED: Final = Simple("QUEUED")

ITEM_BYTES: Final = 16
"""The most that a queued command or a watched key takes in a log entry beyond its arguments."""

WATCH_BYTES: Final = 160
"""The memory that a watched key takes beyond its own bytes."""

Item = Read | Write | ConnectionCommand | Simple | Failure
"""A queued command, or the reply that EXEC gives in its place."""

OTHER_SETS: Final = 2
"""A typical command other than GET and SET takes at least as long as this many short SETs. Costs that depend on the
stored data are limited separately (`kv.limits.cost_limits`)."""


def sets_in(request: Sequence[bytes]) -> int:
    """Estimate the time to apply a request, as a number of short SETs."""
    return max(1 if request[0].lower() in (b"get", b"set") else OTHER_SETS, len(request) // 4)


class TransactionTotals:
    """The commands queued by all connections of a node, and the memory taken by them and by watched keys."""

    __slots__ = ("commands", "held_bytes", "now_ms")

    def __init__(self) -> None:
        self.commands = 0
        self.held_bytes = 0
        self.now_ms = 0
        """The time of the last tick."""


class ClientTransaction:
    """The watched keys and queued commands of one connection."""

    __slots__ = (
        "_totals",
        "_watched_bytes",
        "aborted",
        "active_ms",
        "counters",
        "database",
        "epoch",
        "executing",
        "held_bytes",
        "items",
        "reads",
        "sets",
        "size",
        "slots",
        "uncounted",
        "watch_lost",
        "watched",
        "watched_size",
    )

    def __init__(self, totals: TransactionTotals) -> None:
        self._totals = totals
        self.size = 0
        """The bytes that the queued commands and watched keys will take in a log entry."""
        self.held_bytes = 0
        """The memory that they take now."""
        self.active_ms = 0
        """When that last changed, or the client was last seen to wait for the node."""
        self.items: list[Item] | None = None
        """None outside MULTI."""
        self.counters: list[CommandCounters] = []
        """The statistics of each of `items`."""
        self.executing: dict[int, list[CommandCounters]] = {}
        """The `counters` of each EXEC whose reply has not been delivered, by its ticket."""
        self.uncounted = 0
        """The number of `QUEUED` replies that have not been delivered. The statistics must skip them."""
        self.reads: dict[int, Sequence[bytes]] = {}
        """The requests of the reads among them, by position."""
        self.sets = 0
        """The estimated time to apply `items`, as a number of short SETs."""
        self.aborted = False
        """Whether a request after MULTI was refused, so that EXEC will fail."""
        self.database: int | None = None
        """The database of the last queued SELECT, if there is one."""
        self.slots: tuple[int, ...] = ()
        """In a sharded cluster, the slot of the queued commands; two of their slots if they differ."""
        self.watched: dict[int, dict[bytes, int]] = {}
        """The revision of each watched key, by database and key."""
        self.watched_size = 0
        """Their part of `size`."""
        self._watched_bytes = 0
        self.watch_lost = False
        """Whether a WATCH failed, so that the revisions of its keys are unknown."""
        self.epoch = 0
        """Incremented by `abandon`, so that the late reply to an earlier WATCH is ignored."""

    @property
    def queued(self) -> int:
        """The number of queued commands; -1 outside MULTI, as in CLIENT LIST."""
        return -1 if self.items is None else len(self.items)

    def begin(self) -> None:
        """Enter MULTI."""
        self.items = []

    def queue(self, item: Item, request: Sequence[bytes], size: int, *, logged: bool = True) -> None:
        """Keep `item` until EXEC. Its `request` has `size` bytes. Unless it is `logged`, it takes no room in the entry."""
        if self.items is None:
            raise TypeError("nothing is queued outside of MULTI")
        if isinstance(item, Read):
            self.reads[len(self.items)] = request
        self.items.append(item)
        self._totals.commands += 1
        self.sets += sets_in(request)
        self._charge(size + ITEM_BYTES if logged else 0, size + ARGUMENT_BYTES * len(request))

    def use_slot(self, slot: int) -> None:
        """Note that a queued command uses `slot`."""
        if slot not in self.slots:
            self.slots = (*self.slots[:1], slot)

    def request_refused(self, name: bytes) -> None:
        """Note that the command `name`, in lower case, was refused. A transaction must not run without it."""
        if name == b"exec":
            self.abandon()
        elif self.items is not None:
            self.abort()
        elif name == b"watch":
            self.watch_lost = True

    def abort(self) -> None:
        """Make EXEC fail, and free the queued commands."""
        if self.items is not None:
            self.aborted = True
            self._drop_items()

    def watch(self, database: int, revisions: dict[bytes, int]) -> None:
        """Watch keys of `database` at the given revisions. A key that is watched already keeps its older revision.

        This takes over `revisions`, which may hold a million keys.
        """
        known = self.watched.get(database)
        if known is None:
            self.watched[database] = revisions
        else:
            for key in known.keys() & revisions.keys():
                del revisions[key]
            known.update(revisions)
        key_bytes = sum(map(len, revisions))
        size, held_bytes = key_bytes + ITEM_BYTES * len(revisions), key_bytes + WATCH_BYTES * len(revisions)
        self.watched_size += size
        self._watched_bytes += held_bytes
        self._charge(size, held_bytes)

    def abandon(self) -> None:
        """Leave MULTI and unwatch all keys."""
        self._drop_items()
        self._charge(-self.size, -self.held_bytes)
        self.items = None
        self.aborted = False
        self.database = None
        self.slots = ()
        self.watched = {}
        self.watched_size = self._watched_bytes = 0
        self.watch_lost = False
        self.epoch += 1

    def _charge(self, size: int, held_bytes: int) -> None:
        self.active_ms = self._totals.now_ms
        self.size += size
        self.held_bytes += held_bytes
        self._totals.held_bytes += held_bytes

    def _drop_items(self) -> None:
        if self.items:
            self._totals.commands -= len(self.items)
            self._charge(self.watched_size - self.size, self._watched_bytes - self.held_bytes)
            self.items = []
            self.counters = []
            self.reads = {}
            self.sets = 0
