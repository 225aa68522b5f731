"""`Tracking`: invalidates the keys that this node's clients have cached.

Every node applies every entry, so it sees all changes, and tracking adds nothing to the log. A read is followed from
its dispatch, wherever it is then executed: on the state, on an older view, or inside an entry. Its keys enter the table
when its reply is delivered.

Invariants:

- A delivered reply is followed by an invalidation once this node has applied a change of its key.
- If the key may have changed between the read and the delivery, an invalidation follows the reply. One that only
  preceded it would leave that reply in the cache for ever.
- When the changed keys are unknown or too many, all keys are invalidated. An unnecessary invalidation is harmless.
- A node without a tracking client does none of this work.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from typing import Final

from raftkv.kv.acl.check import may_read_key
from raftkv.kv.acl.users import User
from raftkv.kv.changed_keys import changed_keys, expired_keys
from raftkv.kv.sessions import SessionBatchReplies
from raftkv.kv.store import Writes
from raftkv.raft.types import Index
from raftkv.router.connection import Connection
from raftkv.router.feature import Feature
from raftkv.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.router.overload.control import REFUSED
from raftkv.router.replicated.reads import ReadScheduler
from raftkv.router.tracking.outbox import Outbox, cost_of
from raftkv.router.tracking.tables import KeyTable, PrefixTable, UndeliveredReads
from raftkv.router.tracking.tracker import TrackedRead, Tracker, TrackingMode, is_script
from raftkv.router.tracking.watchdog import Watchdog

_ROW_BYTES: Final = 40
"""What examining one row of an entry counts towards `RouterSettings.invalidation_bytes`."""

_Answered = list[tuple[Tracker, range]]
"""The tickets of tracking connections that one entry has answered."""


class Tracking(Feature):
    """The tracking clients of one node.

    Args:
        replica: has the state machine.
        settings: the limits.
        connections: all connections, by id.
        reads: executes the reads that do not enter the log.
        find_user: returns the user of a name.
        wake: asks for a flush soon.
    """

    peer_messages = ()

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        connections: Mapping[int, Connection],
        reads: ReadScheduler,
        find_user: Callable[[bytes], User | None],
        wake: Callable[[], None],
    ) -> None:
        self._replica = replica
        self._budget_bytes = settings.invalidation_bytes
        self._reads = reads
        self._find_user = find_user
        self._wake = wake
        self.is_enabled = settings.emulates_redis
        self.on_first_refusal: Callable[[str], None] = lambda address: None
        """Called with the first client that asks for tracking although it is not enabled."""
        self.trackers: dict[Connection, Tracker] = {}
        self.keys = KeyTable(settings.max_tracking_bytes)
        self.prefixes = PrefixTable()
        self.outbox = Outbox(connections, settings.invalidation_bytes)
        self._undelivered = UndeliveredReads()
        self._watchdog = Watchdog(replica, reads, settings.max_cache_staleness_ms)
        self._answered: dict[Index, _Answered] = {}

    # Connections.

    def start(self, connection: Connection) -> Tracker:
        """Turn tracking on for `connection`."""
        tracker = self.trackers[connection] = Tracker(connection)
        connection.tracks = True
        connection.on_writes_answered = partial(self._writes_answered, tracker)
        self._replica.machine.local.keeps_last_rows = True
        self._replica.machine.local.tracked_scripts = self._undelivered.by_script
        return tracker

    def stop(self, connection: Connection) -> None:
        """Turn tracking off for `connection`, if it is on."""
        tracker = self.trackers.pop(connection, None)
        if tracker is None:
            return
        connection.tracks, connection.on_writes_answered = False, None
        self.keys.forget(tracker)
        self.prefixes.forget(tracker)
        self.outbox.messages.pop(tracker, None)
        for read in list(tracker.reads.values()):
            self._undelivered.remove(read)
        if not self.trackers:
            self._replica.machine.local.keeps_last_rows = False
            self._watchdog.pause()

    def connection_closed(self, connection: Connection) -> None:
        self.stop(connection)

    def limit_keys(self, max_keys: int) -> None:
        """Set `tracking-table-max-keys`."""
        self.keys.max_keys = max_keys
        self._evict()
        self.outbox.push()

    # Requests.

    def dispatched(self, connection: Connection, requests: Sequence[Sequence[bytes]], *, admitted: bool) -> None:
        """Follow the latest `requests` of a tracking connection. Unless they were `admitted`, they read nothing."""
        tracker = self.trackers[connection]
        for ticket, request in enumerate(requests, connection.next_ticket - len(requests)):
            scripts = tracker.cacheable_scripts(request)
            keys = tracker.cacheable_keys(request)
            if tracker.mode is TrackingMode.OPTIN and (request is REFUSED or not admitted):
                tracker.caching = True  # it may have been CLIENT CACHING, whose reply libraries ignore
            if not ((keys or scripts) and admitted):
                continue
            if cost_of(keys) > self._budget_bytes:
                self._undelivered.add(TrackedRead(tracker, ticket, [], is_script(request), outdates_all=True))
            else:
                distinct = [*dict.fromkeys(keys)]
                self._undelivered.add(TrackedRead(tracker, ticket, distinct, is_script(request), scripts=scripts))

    def delivering(self, connection: Connection) -> None:
        """Track the keys of the replies that `Connection.deliverable` has just returned, or invalidate them."""
        tracker = self.trackers[connection]
        for read in self._undelivered.take_delivered(tracker):
            if read.outdates_all:
                self.outbox.add_all(tracker)
                continue
            for key in read.keys:
                if key in read.outdated:
                    self.outbox.add(tracker, [key])
                elif tracker.mode is not TrackingMode.BCAST:
                    self.keys.add(tracker, key)
        self._evict()
        if self.outbox.messages:
            self.outbox.push()

    def _evict(self) -> None:
        for tracker, key in self.keys.evict():
            self.outbox.add(tracker, [key])

    def _writes_answered(self, tracker: Tracker, tickets: range, index: Index) -> None:
        if index:
            self._answered.setdefault(index, []).append((tracker, tickets))

    # Changes.

    def applied(self, index: Index, results: list[SessionBatchReplies], *, changes_all: bool) -> None:
        """Invalidate what the entry `index` has changed. Its `results` have been passed to their connections."""
        local = self._replica.machine.local
        rows, local.last_rows = local.last_rows, {}
        answered = self._answered.get(index, [])
        self._answered.clear()
        if local.last_script_reads:
            self._add_script_reads()
        if not any(result.lookups for result in results):
            self._forget_scripts(answered)
        if changes_all or _ROW_BYTES * len(rows) > self._budget_bytes:
            self._invalidate_all()
        else:
            self._invalidate_rows(rows, self._sole_writer(answered, results))

    def _add_script_reads(self) -> None:
        """Add the keys that the scripts of the latest entry have read to the requests that may have called them."""
        local = self._replica.machine.local
        found, local.last_script_reads = local.last_script_reads, {}
        left_bytes = self._budget_bytes
        callers: list[TrackedRead] = []
        for script, names in found.items():
            keys = list(names)
            cost = cost_of(keys)
            for read in self._undelivered.by_script.get(script, ()):
                callers.append(read)
                if cost > left_bytes:
                    read.outdates_all = True
                else:
                    left_bytes -= cost
                    self._undelivered.add_keys(read, self._followed(read.tracker, keys))
        for read in callers:
            if read.outdates_all or read.tracker.connection.has_reply(read.ticket):
                self._undelivered.end_scripts(read)

    def _followed(self, tracker: Tracker, keys: list[bytes]) -> list[bytes]:
        """Return those of a script's `keys` that `tracker` may hear about. The script may be another user's."""
        if tracker.mode is TrackingMode.BCAST:
            keys = [key for key in keys if key.startswith(tracker.prefixes)]
        return self._readable(tracker.connection, keys)

    def _forget_scripts(self, answered: _Answered) -> None:
        """Do not track the keys of the `answered` scripts, which have read nothing."""
        for tracker, tickets in answered:
            for read in map(tracker.reads.get, tickets):
                # If it is outdated, an earlier entry may have run it.
                if read is not None and read.is_script and not (read.outdated or read.outdates_all):
                    self._undelivered.remove(read)

    def _sole_writer(self, answered: _Answered, results: list[SessionBatchReplies]) -> Tracker | None:
        """Return the NOLOOP client that sent all commands of an entry. Rows do not show who has changed them."""
        if not answered or not answered[0][0].no_loop:
            return None
        writer = answered[0][0]
        own = sum(len(tickets) for tracker, tickets in answered if tracker is writer)
        return writer if own == sum(len(result.replies) for result in results) else None

    def _invalidate_rows(self, rows: Writes, writer: Tracker | None) -> None:
        """Invalidate the keys of an entry's `rows`, but for `writer` only those that have expired."""
        keys = changed_keys(rows)
        expired = () if writer is None else expired_keys(rows, self._replica.machine.clock_ms)
        for key in keys:
            exempt = None if key in expired else writer
            if key in self.keys.trackers:
                for tracker in self.keys.take(key, keep=exempt):
                    self.outbox.add(tracker, [key])
            for read in self._undelivered.by_key.get(key, ()):
                if read.tracker is not exempt and self._may_have_run(read):
                    read.outdated.add(key)
        self._broadcast(keys, writer, expired)
        if self.outbox.messages:
            self._wake()
        else:
            self.outbox.renew()

    def _may_have_run(self, read: TrackedRead) -> bool:
        """Return False only if `read` still waits for its read index, and so will see the current state."""
        connection = read.tracker.connection
        return connection.has_reply(read.ticket) or bool(connection.order.logged_out) or self._reads.executor.uses_views

    def _broadcast(self, keys: list[bytes], writer: Tracker | None, expired: Container[bytes]) -> None:
        for prefix, matching in self.prefixes.matches(keys).items():
            for tracker in self.prefixes.trackers[prefix]:
                if self.outbox.is_full:
                    self.outbox.add_all(tracker)
                    continue
                wanted = [key for key in matching if key in expired] if tracker is writer else matching
                self.outbox.add(tracker, self._readable(tracker.connection, wanted))

    def _readable(self, connection: Connection, keys: list[bytes]) -> list[bytes]:
        """Return the `keys` that the connection's user may read. Even the names of the others are private."""
        if not connection.guarded:
            return keys
        self.outbox.charge(keys)
        user = None if connection.user is None else self._find_user(connection.user)
        return [] if user is None else [key for key in keys if may_read_key(user, key)]

    def _invalidate_all(self) -> None:
        for tracker in self.trackers.values():
            self.keys.forget(tracker)
            self.outbox.add_all(tracker)
            for read in filter(self._may_have_run, tracker.reads.values()):
                read.outdated.update(read.keys)
        self._wake()

    def snapshot_installed(self) -> None:
        for reads in self._undelivered.by_script.values():
            for read in reads:  # the snapshot may have skipped its script, whose keys are then unknown
                read.outdates_all = True
        if self.trackers:
            self._invalidate_all()

    def tick(self, now_ms: int) -> None:
        if self.trackers and self._watchdog.must_flush(now_ms):
            self._invalidate_all()
