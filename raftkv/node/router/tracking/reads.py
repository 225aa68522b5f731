"""`PendingReads`: follows each read from its dispatch until its keys are in the `KeyTable`.

Invariant: a key is `outdated` if it has changed since the read, unless only the reader changed it under NOLOOP. For a
read inside an entry, the entry's accesses (`kv.state.access_log`) show which changes came later.
"""

from collections.abc import Iterable, Mapping
from itertools import takewhile

from raftkv.kv.state.access_log import ANYONE, Access, Author, Writers
from raftkv.node.router.replicated.read_execution import ReadExecutor
from raftkv.node.router.tracking.backlog import cost_of
from raftkv.node.router.tracking.tracker import TrackedRead, Tracker
from raftkv.node.router.write_run import WriteRun


class PendingReads:
    """The pending reads of `trackers`. The limits on requests in flight bound them.

    Indexing keys that cost more than `large_bytes` would take too long, so such a read is compared with each entry.
    """

    def __init__(self, trackers: Mapping[int, Tracker], executor: ReadExecutor, large_bytes: int) -> None:
        self._trackers = trackers
        self._executor = executor
        self._large_bytes = large_bytes
        self.by_key: dict[bytes, dict[TrackedRead, None]] = {}
        self.large: dict[TrackedRead, None] = {}

    def add(self, read: TrackedRead, keys: list[bytes]) -> None:
        """Note that the reply to `read` depends on `keys`."""
        if read not in self.large and cost_of(keys) > self._large_bytes:
            self.remove(read)
            self.large[read] = None
        if read in self.large:
            read.keys |= dict.fromkeys(keys)
            return
        for key in keys:
            read.keys[key] = None
            self.by_key.setdefault(key, {})[read] = None

    def remove(self, read: TrackedRead) -> None:
        """Stop following the keys of `read`."""
        if read in self.large:
            del self.large[read]
            return
        for key in read.keys:
            del self.by_key[key][read]
            if not self.by_key[key]:
                del self.by_key[key]

    def forget(self, tracker: Tracker) -> None:
        """Remove all reads of `tracker`."""
        for read in tracker.reads.values():
            self.remove(read)
        self.large = {read: None for read in self.large if read.tracker is not tracker}

    def forget_delivered(self) -> None:
        """Remove the large reads whose replies have been delivered."""
        self.large = {read: None for read in self.large if read.ticket in read.tracker.reads}

    def take_delivered(self, tracker: Tracker) -> list[TrackedRead]:
        """Return the reads of `tracker` whose replies have just been delivered. The caller must `remove` them."""
        tickets = list(takewhile(tracker.connection.has_delivered, tracker.reads))
        return [tracker.reads.pop(ticket) for ticket in tickets]

    # Entries.

    def authors_of(self, runs: Iterable[WriteRun]) -> dict[int, Author]:
        """Return, by position, the authors of those commands of `runs` that are tracked reads or under NOLOOP."""
        authors: dict[int, Author] = {}
        end = 0
        for run in runs:
            start, end = end, end + run.count
            if (tracker := self._trackers.get(run.sender)) is None:
                continue
            writer = run.sender if tracker.no_loop else ANYONE
            plain = Author(run.sender, writer)
            for ticket, position in enumerate(range(start, end), run.ticket):
                if (read := tracker.reads.get(ticket)) is not None:
                    only_keys = read.keys if read.declared is None and not tracker.no_loop else None
                    authors[position] = Author(run.sender, writer, ticket, only_keys)
                elif tracker.no_loop:
                    authors[position] = plain
        return authors

    def applied(self, accesses: list[Access]) -> Writers:
        """Take the `accesses` of an entry whose replies have not been passed on. Return all its changes."""
        changed: Writers = {}
        executed: list[TrackedRead] = []
        for access in reversed(accesses):
            author = access.author
            tracker = self._trackers.get(author.client)
            if tracker is not None and author.ticket is not None and author.ticket in tracker.reads:
                executed.append(tracker.reads[author.ticket])
                self._executed(executed[-1], access, changed)
            if access.changed:
                changed = _merged(access.changed, changed)
        self._outdate_earlier_reads(changed)
        for read in executed:
            read.has_run = True
        return changed

    def _executed(self, read: TrackedRead, access: Access, later: Writers) -> None:
        """Note that `read` has made `access`, and that its entry has then made the `later` changes."""
        tracker = read.tracker
        if access.changed and not tracker.no_loop:
            read.outdated.update(access.overwritten)
            read.outdated.update(key for key in read.keys if key not in access.read and key in access.changed)
            read.read_again.update(filter(access.read.get, access.overwritten))
        if read.declared is not None and access.read:
            keys = [*access.read, *(key for key in read.declared if key not in access.read)]
            self.add(read, tracker.followed(keys))
        if later:
            for key in read.keys.keys() & later.keys():
                read.outdate(key, later[key])

    def _outdate_earlier_reads(self, changed: Writers) -> None:
        for key in self.by_key.keys() & changed.keys():
            for read in filter(self.has_run, self.by_key[key]):
                read.outdate(key, changed[key])
        for read in filter(self.has_run, self.large):
            for key in read.keys.keys() & changed.keys():
                read.outdate(key, changed[key])

    def has_run(self, read: TrackedRead) -> bool:
        """Return whether the reply to `read` can no longer reflect a change."""
        connection = read.tracker.connection
        return read.has_run or connection.has_reply(read.ticket) or self._executor.uses_view(connection, read.ticket)

    def outdate_all(self) -> None:
        """Note that any key may have changed."""
        undelivered = [read for tracker in self._trackers.values() for read in tracker.reads.values()]
        for read in filter(self.has_run, [*undelivered, *self.large]):
            read.outdated.update(read.keys)
            read.read_again.clear()

    def entries_skipped(self) -> None:
        """Note that a snapshot may hold the result of any read in the log."""
        for tracker in self._trackers.values():
            for read in tracker.reads.values():
                read.has_unknown_keys |= read.declared is not None and not read.has_run
                read.has_run = True
                if read.declared:
                    self.add(read, tracker.followed(read.declared))


def _merged(first: Writers, second: Writers) -> Writers:
    """Return the changes of both, by extending the larger."""
    if len(first) < len(second):
        first, second = second, first
    for key, writer in second.items():
        if first.setdefault(key, writer) != writer:
            first[key] = ANYONE
    return first
