"""The file from which a rewind can be finished, however it has ended.

It is a `Spool` with the whole plan, written before the first change. An item is marked in place once it has been
carried out, so a killed rewind leaves a file that lacks at most the marks of its last writes. The marks are not synced.
A `Provenance` follows the items, except in files from before release 0.6.0.

A process locks a file before it reads the marks that it will act on, and holds the lock until it ends.
"""

import hashlib
import os
import tempfile
from array import array
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Final

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import NUMBER_BYTES, Spool
from raftkv.admin.history.identity import ClusterIdentity
from raftkv.backup.history.protocol import (
    MAX_REQUEST_BYTES,
    FileChange,
    Found,
    Item,
    KeyChange,
    Place,
    PlanRewind,
    PlanUndo,
    Strings,
)
from raftkv.errors import Busy, InvalidRequest

_FINISHED: Final = b"\x80"
"""Takes the place of the first byte of an item's length."""
_BEGUN: Final = b"\x40"
"""Likewise, for a step of a list that may have been sent."""
_MAX_FOUND_BYTES: Final = 4096
"""Limits the first item, so that a file of another kind is refused before much of it is read."""


class Provenance(msgspec.Struct, frozen=True):
    """The `request` that a plan answers, its `cluster`, and the options that were used for the `connection`."""

    request: PlanRewind | PlanUndo
    cluster: ClusterIdentity
    connection: str


class SavedPlan(Spool):
    """The items of a saved plan that were not finished when it was opened. Raises `ValueError` if it is incomplete."""

    def __init__(self, path: Path, file: IO[bytes]) -> None:
        super().__init__(file)
        self.path = path
        self._decode = msgspec.msgpack.Decoder(Item).decode
        self._offsets = array("Q")
        self._begun: set[int] = set()
        self._size = file.seek(0, os.SEEK_END)
        file.seek(0)
        is_wanted = True
        for _ in range(int.from_bytes(file.read(NUMBER_BYTES))):
            offset = file.tell()
            mark, item = self._read(offset)
            is_finished = mark == _FINISHED
            if isinstance(item, KeyChange | Strings | FileChange):
                is_wanted = not is_finished
            if is_wanted and not is_finished:
                self._offsets.append(offset)
                if mark == _BEGUN:
                    self._begun.add(offset)
        self.count = len(self._offsets)
        rest = file.read(2 * MAX_REQUEST_BYTES)
        self.provenance = msgspec.msgpack.decode(rest, type=Provenance) if rest else None
        if not isinstance(next(iter(self), None), Found):
            raise ValueError("it does not begin with a moment")

    def _read(self, offset: int) -> tuple[bytes, Item]:
        self._file.seek(offset)
        head = self._file.read(NUMBER_BYTES)
        length = int.from_bytes(head[1:])
        if length > (_MAX_FOUND_BYTES if offset == NUMBER_BYTES else self._size - offset):
            raise ValueError(f"the item at byte {offset} is too long")
        return head[:1], self._decode(self._file.read(length))

    def __iter__(self) -> Iterator[Item]:
        return (self._read(offset)[1] for offset in self._offsets)

    def begin(self, number: int) -> None:
        """Mark the step `number` of a list before it is sent."""
        os.pwrite(self._file.fileno(), _BEGUN, self._offsets[number])

    def was_begun(self, number: int) -> bool:
        """Return whether an earlier run may have sent the step `number`. Releases before 0.6.0 do not mark that."""
        return self.provenance is None or self._offsets[number] in self._begun

    def finish(self, number: int) -> None:
        """Mark the item `number`, so that it is not repeated. With a change, that also goes for its steps."""
        os.pwrite(self._file.fileno(), _FINISHED, self._offsets[number])


@contextmanager
def open_plan(path: Path, *, writable: bool) -> Iterator[SavedPlan]:
    """Open a saved plan.

    Raises:
        Busy: It is to be `writable`, and another process is carrying it out.
        InvalidRequest: The file is not a complete plan.
    """
    with path.open("r+b" if writable else "rb") as file:
        if writable:
            _lock(path, file)
        try:
            plan = SavedPlan(path, file)
        except (ValueError, RecursionError) as error:
            raise InvalidRequest(f"{path} is not the complete file of an interrupted rewind") from error
        yield plan


def _lock(path: Path, file: IO[bytes]) -> None:
    with suppress(ImportError, OSError):  # some platforms and file systems have no locks
        import fcntl

        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Busy(
                f"this rewind is still running in another process, which holds {path}; "
                "wait for that process, or end it and try again"
            ) from None
    if not os.fstat(file.fileno()).st_nlink:
        raise Busy(f"another process has just finished the rewind in {path}")


class PlanFiles:
    """The files of a new rewind: its own, and those of `earlier` runs. They stay locked until `stack` is closed.

    Its own is created before the plan is fetched, so that two runs that start together notice each other.
    Raises `Busy` if another process is running the same rewind.
    """

    def __init__(self, stack: ExitStack, admin: Admin, group: str | None, provenance: Provenance) -> None:
        self._provenance = provenance
        self._path: Path | None = None
        self._is_saved = False
        self.problem = ""
        """Why the plan cannot be saved."""
        self.earlier: list[SavedPlan] = []
        prefix = _name_prefix(provenance.cluster.unique_id or provenance.cluster.id, group, provenance.request)
        prefix_in_0_5 = _name_prefix(admin.servers.rpartition("@")[2], group, provenance.request)
        try:
            descriptor, name = tempfile.mkstemp(prefix=prefix)
        except OSError as error:
            self.problem = str(error)
        else:
            self._path = Path(name)
            self._file = open(descriptor, "r+b")  # noqa: SIM115
            stack.callback(self._close)
            _lock(self._path, self._file)
        for path in _files_of_user(prefix) + _files_of_user(prefix_in_0_5):
            if path == self._path:
                continue
            with suppress(OSError):
                try:
                    self.earlier.append(stack.enter_context(open_plan(path, writable=True)))
                except InvalidRequest:  # that run ended before its first write
                    path.unlink()

    def save(self, items: Iterable[Item]) -> SavedPlan | None:
        """Write the plan to the file, which only this user can read. Return None if there is a `problem`."""
        if self._path is None:
            return None
        try:
            Spool(self._file).fill(iter(items))
            self._file.seek(0, os.SEEK_END)
            self._file.write(msgspec.msgpack.encode(self._provenance))
            self._file.flush()
            saved = SavedPlan(self._path, self._file)
        except OSError as error:
            self.problem = str(error)
            self._close()
            return None
        self._is_saved = True
        return saved

    def _close(self) -> None:
        if self._path is not None and not self._is_saved:
            self._path.unlink(missing_ok=True)
        with suppress(OSError):  # a failed write is attempted again
            self._file.close()


def _name_prefix(cluster: str, group: str | None, request: PlanRewind) -> str:
    """Return how the names of all files of this rewind begin."""
    identity = msgspec.msgpack.encode((cluster, group, request))
    return f"raftkv-rewind-{hashlib.sha256(identity).hexdigest()[:8]}-"


def _files_of_user(prefix: str) -> list[Path]:
    with suppress(OSError):
        paths = Path(tempfile.gettempdir()).glob(prefix + "*")
        return sorted(path for path in paths if not path.is_symlink() and path.stat().st_uid == os.geteuid())
    return []


def supersede(earlier: SavedPlan, plan: Spool) -> bool:
    """Let `plan` take the place of the `earlier` one, so that no list gets its elements twice.

    Return whether the file still has work that only --resume can complete: a list that `plan` leaves alone, or
    another moment. An age such as `10m` names a later one each time.
    """
    lists = (item for item in plan if isinstance(item, KeyChange) and item.kind == "list")
    skipped = {(change.database, change.key) for change in lists if change.action == "skip"}
    is_needed = False
    with suppress(OSError):
        if _places(earlier) != _places(plan):
            return True
        for number, item in enumerate(earlier):
            if isinstance(item, KeyChange) and item.in_place and (item.database, item.key) in skipped:
                is_needed = True
            elif isinstance(item, KeyChange | Strings | FileChange):
                earlier.finish(number)
    return is_needed


def _places(plan: Spool) -> list[Place]:
    return [item.place for item in plan if isinstance(item, Found)]
