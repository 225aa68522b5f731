"""`Batch`: commits the files of one `pipe`, `put` or `copy` several at a time.

Invariant: the resulting tree and the error are those of one commit for each change, in order. So a batch that fails is
repeated change by change, and readers need not see its changes together.

A batch takes as many files as keep its draft narrow and its commit in one write. It does not change ``epoch``.
"""

from typing import Self

from raftkv.errors import ReplyError
from raftkv.fs import journal
from raftkv.fs.draft import NARROW_KEYS
from raftkv.fs.paths import lineage
from raftkv.fs.store import Store
from raftkv.fs.transaction import Change, commit_changes


class Batch:
    """Collects changes until the end of its ``with`` block. A change that raises one of `ignored` is skipped."""

    def __init__(self, store: Store, ignored: tuple[type[OSError], ...] = ()) -> None:
        self._store, self._ignored = store, ignored
        self._changes: list[Change] = []
        self._locations: set[str] = set()
        self._size_bytes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *details: object) -> None:
        if kind is None or issubclass(kind, Exception):  # the files before the one that has failed
            self.commit()

    def add(self, change: Change) -> None:
        """Add `change`. First commit the earlier ones, unless all together stay a narrow draft and one write."""
        locations = {above for location in change.locations for above in lineage(location)}
        size_bytes = 0 if change.upload is None else change.upload.size
        watched = len(self._locations | locations) + len(self._changes) + 1  # each may replace a blob
        if watched > NARROW_KEYS or self._size_bytes + size_bytes > journal.STEP_BYTES * 3 // 4:
            try:
                self.commit()
            except BaseException:
                if change.upload is not None:
                    change.upload.release()
                raise
        self._changes.append(change)
        self._locations |= locations
        self._size_bytes += size_bytes

    def commit(self) -> None:
        """Commit the changes so far."""
        changes, self._changes, self._locations, self._size_bytes = self._changes, [], set(), 0
        if len(changes) > 1:
            try:
                commit_changes(self._store, changes, are_independent=True)
            except OSError, ReplyError:
                pass
            else:
                return
        for change in changes:
            try:
                commit_changes(self._store, [change])
            except self._ignored:
                continue
