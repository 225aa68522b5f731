"""`Transaction`: changes that are committed together.

Content is uploaded as it is written. Each change is tried at once on a preview, which raises its errors where they
belong, and all are repeated on the tree as it is at the commit. Reads see the preview's changes.

A transaction belongs to the context that entered it: a thread or an asyncio task, and whatever copies its context, as
`asyncio.to_thread` does. Only the native threads of a library have no context to copy; see `Transactions.current`.
Any other thread may or may not be working for the transaction, so it cannot write through that instance meanwhile.
`Transaction.fs` needs none of these rules: whatever goes through it belongs to the transaction.
"""

import errno
import inspect
import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from raftkv.fs import attempts, claims
from raftkv.fs.content import Upload
from raftkv.fs.draft import Blocked, Draft
from raftkv.fs.journal import wait_for_journal
from raftkv.fs.store import Store

_Result = TypeVar("_Result")
_entered: Final = ContextVar[tuple["Transaction", ...]]("raftkv.fs.transactions", default=())
WAIT_SECONDS: Final = 5.0
"""How long the write of another thread waits for the end of a transaction."""
_LIBRARIES: Final = frozenset({"pyarrow", "fsspec", "raftkv"})
"""The packages in which pyarrow's and DuckDB's own threads enter Python."""


class OpenFile(Protocol):
    """A file that is being written within a transaction."""

    path: str

    def discard(self) -> None:
        """Close the file and delete its content."""


class Change(NamedTuple):
    """An operation, the locations that it reads first, any content that it commits, and what to call after that."""

    apply: Callable[[Draft], object]
    locations: Sequence[str]
    upload: Upload | None = None
    committed: Callable[[], object] | None = None


def commit_changes(store: Store, changes: Sequence[Change], *, are_independent: bool = False) -> None:
    """Apply `changes` atomically, and end the leases of their uploads. Readers may see independent ones apart."""

    def apply(draft: Draft) -> Draft:
        draft.has_independent_changes = are_independent
        draft.load(location for change in changes for location in change.locations)
        for change in changes:
            change.apply(draft)
        return draft

    serial = next(claims.serials)
    try:
        done = attempts.run(store, apply, writes=True)
        claims.report(store, serial, done.displaced, done.copied_to, done.moved_away)
        for change in changes:
            if change.committed is not None:
                change.committed()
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
        self.thread: int | None = None
        """The thread that called ``start_transaction``, which has no block that a context could follow."""
        self.shares_instance = False
        """Whether the file system has been used outside the transaction while it was open."""
        self._lock = threading.RLock()
        self._owner = threading.get_ident()
        self._succeeded = Future[bool]()
        self._wait_s = WAIT_SECONDS
        self._depth = 0
        self._failed = False
        self._changes: list[Change] = []
        self._preview = Draft(self._store, passes_gate=True)

    @property
    def inherited(self) -> bool:
        """Whether the transaction belongs to the parent of this forked process."""
        return self._process != os.getpid()

    @property
    def fs(self) -> Any:
        """A `FileSystem` whose operations belong to this transaction, in any thread. Afterwards it can only read."""
        return self._fs._bound_to(self)

    @property
    def is_open(self) -> bool:
        """Whether this process can add changes."""
        return self._depth > 0 and not self.inherited

    def __enter__(self) -> Transaction:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *details: object) -> None:
        self.complete(commit=kind is None)

    def start(self) -> None:
        """Begin to collect changes."""
        with self._lock:
            if self._depth == 0:
                self._owner, self._succeeded, self._wait_s = threading.get_ident(), Future(), WAIT_SECONDS
            self._depth += 1
            self._fs._transactions.open.add(self)
        _entered.set((*_entered.get(), self))

    def read(self, operation: Callable[[Draft], _Result]) -> _Result:
        """Run `operation` on the tree as it is now, with the changes so far."""

        def with_changes(draft: Draft) -> _Result:
            draft.show_changes_of(self._preview)
            return operation(draft)

        with self._lock:
            return attempts.run(self._store, with_changes, writes=False)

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
            if self._depth == 0:
                raise OSError("the transaction has ended, so it takes no more changes")
            draft.displaced, draft.copied_to, draft.moved_away = set(), set(), {}
            change.apply(draft)
            self._changes.append(change)
            serial = next(claims.serials)
            claims.report(self._store, serial, draft.displaced, draft.copied_to, draft.moved_away, within=self)

        self.preview(try_and_add)

    def wait_for_commit(self) -> None:
        """Delay a write from outside until the commit. Other asyncio tasks of the owner's thread do not wait.

        Raises:
            OSError: The transaction has failed, or may be waiting for the caller.
        """
        try:
            if self._owner == threading.get_ident() or self._succeeded.result(self._wait_s):
                return
        except TimeoutError:
            self._wait_s = 0  # the rest of a pool's writes fail at once
        raise OSError(
            errno.EBUSY,
            "Another thread has a transaction on this instance, so nothing was written. To join it, use "
            "`with fs.transaction as shared:` there and `with shared:` here; to stay outside, use `with fs.transaction:`",
        )

    def fail(self) -> None:
        """Prevent the commit, because a part of the transaction was lost."""
        self._failed = True

    def complete(self, commit: bool = True) -> None:
        """Commit or discard everything.

        Raises:
            OSError: A change is no longer possible, or a file has failed or is still open. Nothing was changed.
        """
        entered = [*_entered.get()]
        if self in entered:
            entered.remove(self)
            _entered.set(tuple(entered))
        if self.inherited:
            return
        with self._lock:
            self._failed |= not commit
            self._depth -= 1
            if self._depth > 0:
                return
            self._fs._transactions.open.discard(self)
        succeeded, outcome = False, self._succeeded
        try:
            self._finish(commit)
            succeeded = commit
        finally:
            if not outcome.done():
                outcome.set_result(succeeded)

    def _finish(self, commit: bool) -> None:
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


class Transactions:
    """The open transactions of one `FileSystem`."""

    def __init__(self) -> None:
        self.open: set[Transaction] = set()

    def own(self) -> Transaction | None:
        """Return the transaction that the caller has entered or started."""
        active = [one for one in self.open.copy() if not one.inherited]
        entered = [one for one in _entered.get() if one in active]
        return next(reversed(entered or [one for one in active if one.thread == threading.get_ident()]), None)

    def current(self, *, writes: bool) -> Transaction | None:
        """Return the transaction of an operation. A library's own thread works for the only user of the instance.

        Raises:
            OSError: Such a thread might be working for a transaction or for another caller. For other threads, see
                `Transaction.wait_for_commit`.
        """
        if not self.open:
            return None
        if (own := self.own()) is not None:
            return own
        active = [one for one in self.open.copy() if not one.inherited]
        if not active or not _is_library_thread():
            for one in active:
                one.shares_instance = True
                if writes:
                    one.wait_for_commit()
            return None
        if len(active) > 1 or active[0].shares_instance:
            raise OSError(
                errno.EBUSY,
                "A library's thread cannot be assigned to a transaction while other threads use the same instance; "
                "give the transaction an instance of its own, with skip_instance_cache=True",
            )
        return active[0]


class BoundTransactions(Transactions):
    """Takes the place of `Transactions` in a `Transaction.fs`."""

    def __init__(self, transaction: Transaction) -> None:
        super().__init__()
        self._transaction = transaction

    def own(self) -> Transaction:
        if not self._transaction.is_open:
            raise OSError(
                errno.EROFS,
                "The transaction of this instance is not open in this process, so nothing was written; "
                "write inside its block, or use the original file system",
            )
        return self._transaction

    def current(self, *, writes: bool) -> Transaction | None:
        return self.own() if writes or self._transaction.is_open else None


def _is_library_thread() -> bool:
    """Return whether this thread runs none of the program's code, because a library has started it outside Python."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_back is not None:
        frame = frame.f_back
    return frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] in _LIBRARIES
