"""`Tracking`: invalidates the keys that this node's clients have cached.

Every node applies every entry, so it sees all changes, and tracking adds nothing to the log. A read is followed from
its dispatch, wherever it is then executed: on the state, on an older view, or inside an entry. Its keys enter the table
when its reply is delivered.

Invariants:

- A delivered reply is followed by an invalidation once this node has applied a change of its key.
- If the key may have changed between the read and the delivery, an invalidation follows the reply. One that only
  preceded it would leave that reply in the cache for ever.
- Programs act on each invalidation, so a client gets only those that Redis would send. docs/reference/redis.md lists the
  exceptions. When the changes are unknown, it gets the null invalidation and the names of its tracked keys.
- Invalidations leave before this node's reply to the writer. A client whose keys wait for a later slice gets the null.
- A node without a tracking client does none of this work.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from raftkv.kv.acl.check import may_read_key
from raftkv.kv.acl.users import User
from raftkv.kv.batch import SessionBatch
from raftkv.kv.state.access_log import Writers
from raftkv.node.router.connection import Connection
from raftkv.node.router.feature import Feature
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.node.router.overload.control import REFUSED
from raftkv.node.router.replicated.requests import ReplicatedRequests
from raftkv.node.router.tracking.backlog import KEY_BYTES, Backlog, Steps, cost_of
from raftkv.node.router.tracking.outbox import Outbox
from raftkv.node.router.tracking.reads import PendingReads
from raftkv.node.router.tracking.tables import KeyTable, PrefixTable
from raftkv.node.router.tracking.tracker import TrackedRead, Tracker, TrackingMode
from raftkv.node.router.tracking.watchdog import Watchdog
from raftkv.node.router.write_run import WriteRun

_KEYS_PER_STEP: Final = 1024
_MATCH_BYTES: Final = 8
"""What comparing a key with the prefixes counts towards a slice."""


class Tracking(Feature):
    """The tracking clients of one node.

    Args:
        replica: has the state machine.
        settings: the limits.
        connections: all connections, by id.
        requests: executes the reads and writes.
        find_user: returns the user of a name.
        wake: asks for a flush soon.
    """

    peer_messages = ()

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        connections: Mapping[int, Connection],
        requests: ReplicatedRequests,
        find_user: Callable[[bytes], User | None],
        wake: Callable[[], None],
    ) -> None:
        self._replica = replica
        self._max_backlog_bytes = settings.max_tracking_bytes
        self._writes = requests.writes
        self._find_user = find_user
        self._wake = wake
        self.is_enabled = settings.emulates_redis
        self.on_first_refusal: Callable[[str], None] = lambda address: None
        """Called with the first client that asks for tracking although it is not enabled."""
        self.trackers: dict[int, Tracker] = {}
        """By connection id."""
        self.keys = KeyTable(settings.max_tracking_bytes)
        self.prefixes = PrefixTable()
        self.outbox = Outbox(connections)
        self.backlog = Backlog(settings.invalidation_bytes)
        self._pending = PendingReads(self.trackers, requests.reads.executor, settings.invalidation_bytes)
        self._watchdog = Watchdog(replica, requests.reads, settings.max_cache_staleness_ms)

    # Connections.

    def start(self, connection: Connection) -> Tracker:
        """Turn tracking on for `connection`."""
        tracker = self.trackers[connection.id] = Tracker(connection)
        connection.tracks = True
        self._replica.machine.local.keeps_accesses = True
        self._writes.on_batch = self._note_authors
        return tracker

    def stop(self, connection: Connection) -> None:
        """Turn tracking off for `connection`, if it is on."""
        tracker = self.trackers.pop(connection.id, None)
        if tracker is None:
            return
        connection.tracks = False
        self.keys.forget(tracker)
        self.prefixes.forget(tracker)
        self.outbox.messages.pop(tracker, None)
        self._pending.forget(tracker)
        if not self.trackers:
            local = self._replica.machine.local
            local.keeps_accesses, local.authors = False, {}
            self._writes.on_batch = None
            self.backlog.clear()
            self._watchdog.pause()

    def connection_closed(self, connection: Connection) -> None:
        self.stop(connection)

    def limit_keys(self, max_keys: int) -> None:
        """Set `tracking-table-max-keys`."""
        self.keys.max_keys = max_keys
        self._evict()
        self.outbox.push(list(self.outbox.messages))

    # Requests.

    def dispatched(self, connection: Connection, requests: Sequence[Sequence[bytes]], *, admitted: bool) -> None:
        """Follow the latest `requests` of a tracking connection. Unless they were `admitted`, they read nothing."""
        tracker = self.trackers[connection.id]
        for ticket, request in enumerate(requests, connection.next_ticket - len(requests)):
            keys = tracker.cacheable_keys(request)
            if tracker.mode is TrackingMode.OPTIN and (request is REFUSED or not admitted):
                tracker.caching = True  # it may have been CLIENT CACHING, whose reply libraries ignore
            if keys is not None and admitted:
                read = tracker.reads[ticket] = TrackedRead(tracker, ticket, keys.declared)
                self._pending.add(read, keys.read)

    def _note_authors(self, batch: SessionBatch, runs: list[WriteRun]) -> None:
        """Give the state machine the authors of a new `batch`, and keep those of the batches that are in flight."""
        local = self._replica.machine.local
        authors = {
            (session, first): known
            for (session, first), known in local.authors.items()
            if session == batch.session and batch.floor < first < batch.first
        }
        if new := self._pending.authors_of(runs):
            authors[batch.session, batch.first] = new
        local.authors = authors

    def delivering(self, connection: Connection) -> None:
        """Track the keys of the replies that `Connection.deliverable` has just returned, or invalidate them."""
        tracker = self.trackers[connection.id]
        outdated: list[bytes] = []
        for read in self._pending.take_delivered(tracker):
            if read.has_unknown_keys:
                self.outbox.add_all(tracker)
            if read in self._pending.large:
                read.has_run = True
                self._invalidate_ahead(read, read.outdated)
                self.backlog.add(self._track_in_steps(read), read.keys)
                self._wake()
            else:
                self._pending.remove(read)
                outdated += self._track(read, read.keys)
        if outdated:
            self.outbox.add_missing(tracker, outdated)
        if evicted := self._evict():
            self.outbox.push(evicted)
        if tracker in self.outbox.messages:
            self.outbox.push([tracker])

    def _track(self, read: TrackedRead, keys: Iterable[bytes]) -> list[bytes]:
        """Put the current ones among the `keys` of `read` into the table, and return the outdated ones."""
        if not read.tracker.prefixes:
            for key in keys:
                if key not in read.outdated or key in read.read_again:
                    self.keys.add(read.tracker, key)
        return [key for key in keys if key in read.outdated] if read.outdated else []

    def _track_in_steps(self, read: TrackedRead) -> Steps:
        for keys in _in_parts(read.keys):
            if read not in self._pending.large:  # its client has stopped tracking
                return
            outdated = self._track(read, keys)
            self.outbox.add_missing(read.tracker, [key for key in outdated if key not in read.named])
            self._evict()
            yield cost_of(keys)
        self._pending.large.pop(read, None)

    def _invalidate_ahead(self, read: TrackedRead, keys: set[bytes]) -> None:
        """Invalidate outdated `keys` of a large, delivered `read`, which its slices may not have reached."""
        if self.backlog.fits_first_slice(keys):
            self.outbox.add_missing(read.tracker, sorted(keys - read.named))
            read.named |= keys
        else:
            self.outbox.add_all(read.tracker)

    def _evict(self) -> dict[Tracker, None]:
        """Invalidate the keys that exceed the table's limits, and return their trackers."""
        trackers: dict[Tracker, None] = {}
        for tracker, key in self.keys.evict():
            self.outbox.add(tracker, [key])
            trackers[tracker] = None
        return trackers

    def resume(self) -> list[Connection]:
        """Run a slice of the backlog. Return the connections that have invalidations, which the caller must deliver."""
        if self.backlog.size_bytes > self._max_backlog_bytes:
            self._drop_backlog()
        if self.backlog.jobs:
            self.backlog.resume()
            self._wake()
        # The others are left to `delivering`, where one invalidation can also cover the replies that it follows.
        receivers = self.outbox.push([tracker for tracker in self.outbox.messages if tracker.redirect])
        return receivers + [tracker.connection for tracker in self.outbox.messages]

    # Changes.

    def applied(self, *, changes_all: bool) -> None:
        """Invalidate what the latest entry has changed. Its replies have not been passed to their connections yet."""
        local = self._replica.machine.local
        accesses, local.last_accesses = local.last_accesses, []
        changed = self._pending.applied(accesses)
        if not self.outbox.messages:
            self.backlog.renew()
        if changes_all and local.last_flushed:
            self._flush()
        elif changes_all:
            self._invalidate_all()
        if cached := {key: changed[key] for key in filter(self.keys.trackers.__contains__, changed)}:
            self._start_invalidating(cached)
        if changed and self.prefixes.items:
            self._start_broadcast(changed)
        for read in self._pending.large:
            if read.tracker.connection.has_delivered(read.ticket) and (keys := changed.keys() & read.outdated):
                self._invalidate_ahead(read, keys)
        if self.outbox.messages or self.backlog.jobs:
            self._wake()

    def _start_invalidating(self, cached: Writers) -> None:
        steps = self._invalidate(cached)
        if not self.backlog.fits_first_slice(cached):
            self.backlog.add(steps, cached)
        elif self.backlog.run(steps, cached):
            return
        for tracker in self.trackers.values():
            self._cover_late_keys(tracker, tracker.cached.keys() & cached.keys(), cached)

    def _start_broadcast(self, changed: Writers) -> None:
        if self.backlog.run(self._broadcast(changed), changed):
            return
        for prefix, matching in self.prefixes.matches(list(changed)).items():
            for tracker in self.prefixes.trackers[prefix]:
                self._cover_late_keys(tracker, matching, changed)

    def _cover_late_keys(self, tracker: Tracker, keys: Iterable[bytes], writers: Writers) -> None:
        """Send the null if `tracker` must hear of any of `keys`, which may be named only after the writer's reply."""
        if any(writers[key] != tracker.connection.id for key in keys):
            self.outbox.add_all(tracker)

    def _invalidate(self, changed: Writers) -> Steps:
        for key, writer in changed.items():
            trackers = self.keys.take(key, writer)
            for tracker in trackers:
                self.outbox.add(tracker, [key])
            yield (KEY_BYTES + len(key)) * (len(trackers) or 1)

    def _broadcast(self, changed: Writers) -> Steps:
        for keys in _in_parts(changed):
            for prefix, matching in self.prefixes.matches(keys).items():
                cost = cost_of(matching)
                for tracker in list(self.prefixes.trackers.get(prefix, ())):
                    if tracker.prefixes:  # otherwise it has stopped tracking since the last step
                        self.outbox.add(tracker, self._wanted(tracker, matching, changed))
                    yield cost
            yield len(keys) * _MATCH_BYTES

    def _wanted(self, tracker: Tracker, keys: list[bytes], writers: Writers) -> list[bytes]:
        """Return the `keys` to broadcast to `tracker`. Even the name of a key that its user may not read is private."""
        connection = tracker.connection
        if tracker.no_loop:
            keys = [key for key in keys if writers[key] != connection.id]
        if not connection.guarded:
            return keys
        user = None if connection.user is None else self._find_user(connection.user)
        return [] if user is None else [key for key in keys if may_read_key(user, key)]

    def _send_nulls(self) -> None:
        for tracker in self.trackers.values():
            self.outbox.add_all(tracker)
        self._pending.outdate_all()
        self._wake()

    def _flush(self) -> None:
        """Empty all caches after FLUSHDB or FLUSHALL. As in Redis, that names no keys."""
        self._send_nulls()
        for tracker in self.trackers.values():
            self.keys.forget(tracker)

    def _invalidate_all(self) -> None:
        """Empty all caches because the changes are unknown, even those of libraries that ignore the null."""
        self._send_nulls()
        for tracker in self.trackers.values():
            if keys := list(tracker.cached):
                self.backlog.add(self._name_in_bulk(tracker, keys), keys)

    def _name_in_bulk(self, tracker: Tracker, keys: list[bytes]) -> Steps:
        for part in _in_parts(keys):
            self.outbox.add_after_null(tracker, self.keys.take_keys(tracker, part))
            yield cost_of(part)

    def _drop_backlog(self) -> None:
        self.backlog.clear()
        self._pending.forget_delivered()
        self._invalidate_all()

    def snapshot_installed(self) -> None:
        if self.trackers:
            self._pending.entries_skipped()
            self._invalidate_all()

    def tick(self, now_ms: int) -> None:
        if self.trackers and self._watchdog.must_flush(now_ms):
            self._invalidate_all()
        if self.backlog.jobs and self.backlog.is_overdue(now_ms, self._watchdog.max_delay_ms):
            self._send_nulls()


def _in_parts(keys: Iterable[bytes]) -> Iterator[list[bytes]]:
    rest = iter(keys)
    while part := list(islice(rest, _KEYS_PER_STEP)):
        yield part
