"""`Transaction`: changes that are committed together.

Content is uploaded as it is written. Each change is tried at once on a preview, which raises its errors where they
belong, and all are repeated on the tree as it is at the commit.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Protocol, TypeVar

from raftkv.fs import attempts
from raftkv.fs.content import Upload
from raftkv.fs.draft import Blocked, Draft
from raftkv.fs.journal import wait_for_journal
from raftkv.fs.store import Store

_Result = TypeVar("_Result")


class OpenFile(Protocol):
    """A file that is being written within a transaction."""

    path: str

    def discard(self) -> None:
        """Close the file and delete its content."""


class Change(NamedTuple):
    """An operation, the locations that it reads first, and any content that it commits."""

    apply: Callable[[Draft], object]
    locations: Sequence[str]
    upload: Upload | None = None


def commit_changes(store: Store, changes: Sequence[Change]) -> None:
    """Apply `changes` atomically, and end the leases of their uploads."""

    def apply(draft: Draft) -> None:
        draft.load(location for change in changes for location in change.locations)
        for change in changes:
            change.apply(draft)

    try:
        attempts.run(store, apply, writes=True)
    finally:
        for change in changes:
            if change.upload is not None:
                change.upload.release()


class Transaction:
    """The value of ``fs.transaction``. A nested block joins the outer one."""

    def __init__(self, fs: Any) -> None:
        self.files: set[OpenFile] = set()
        """The files that are open for writing."""
        self._fs = fs
        self._store: Store = fs._store
        self._process = os.getpid()
        self._thread = threading.get_ident()
        self._lock = threading.Lock()
        self._depth = 0
        self._failed = False
        self._changes: list[Change] = []
        self._preview = Draft(self._store, passes_gate=True)

    @property
    def inherited(self) -> bool:
        """Whether the transaction belongs to the parent of this forked process."""
        return self._process != os.getpid()

    def __enter__(self) -> Transaction:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *details: object) -> None:
        self.complete(commit=kind is None)

    def start(self) -> None:
        """Begin to collect changes."""
        self._depth += 1
        self._fs._transactions[self._thread] = self

    def preview(self, operation: Callable[[Draft], _Result]) -> _Result:
        """Run `operation` on the tree with the changes so far."""
        with self._lock:
            while True:
                with suppress(Blocked):
                    return operation(self._preview)
                wait_for_journal(self._store)

    def add(self, change: Change) -> None:
        """Add `change`, unless it fails now."""

        def try_and_add(draft: Draft) -> None:
            change.apply(draft)
            self._changes.append(change)

        self.preview(try_and_add)

    def fail(self) -> None:
        """Prevent the commit, because a part of the transaction was lost."""
        self._failed = True

    def complete(self, commit: bool = True) -> None:
        """Commit or discard everything.

        Raises:
            OSError: A change is no longer possible, or a file has failed or is still open. Nothing was changed.
        """
        self._failed |= not commit
        self._depth -= 1
        if self._depth > 0 or self.inherited:
            return
        self._fs._transactions.pop(self._thread, None)
        problem = "a file or a nested block of the transaction has failed"
        for file in tuple(self.files):
            problem = f"{file.path!r} is still open at the end of the transaction"
            file.discard()
        changes, failed = self._changes, self._failed
        self._changes, self._failed, self._depth = [], False, 0
        self._preview = Draft(self._store, passes_gate=True)
        if not failed:
            commit_changes(self._store, changes)
            return
        for change in changes:
            if change.upload is not None:
                change.upload.release()
        if commit:
            raise OSError(f"{problem}; nothing was changed")
