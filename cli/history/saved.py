"""The file from which a rewind can be finished, however it has ended.

It is a `Spool` with the whole plan, written before the first change. An item is marked in place once it has been
carried out, so a killed rewind leaves a file that lacks at most the marks of its last writes. The marks are not synced.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from array import array
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

import msgspec

from raftkv.errors import InvalidRequest
from raftkv.history.protocol import FileChange, Found, Item, KeyChange, Place, PlanRewind, Strings
from raftkv_cli.history.fetch import NUMBER_BYTES, Spool

_FINISHED: Final = b"\x80"
"""Takes the place of the first byte of an item's length."""


class SavedPlan(Spool):
    """The items of a saved plan that were not finished when it was opened. Raises `ValueError` if it is incomplete."""

    def __init__(self, path: Path, file: IO[bytes]) -> None:
        super().__init__(file)
        self.path = path
        self._decode = msgspec.msgpack.Decoder(Item).decode
        self._offsets = array("Q")
        self._size = file.seek(0, os.SEEK_END)
        file.seek(0)
        is_wanted = True
        for _ in range(int.from_bytes(file.read(NUMBER_BYTES))):
            offset = file.tell()
            is_finished, item = self._read(offset)
            if isinstance(item, KeyChange | Strings | FileChange):
                is_wanted = not is_finished
            if is_wanted and not is_finished:
                self._offsets.append(offset)
        self.count = len(self._offsets)
        if not isinstance(next(iter(self), None), Found):
            raise ValueError("it does not begin with a moment")

    def _read(self, offset: int) -> tuple[bool, Item]:
        self._file.seek(offset)
        head = self._file.read(NUMBER_BYTES)
        return head.startswith(_FINISHED), self._decode(self._file.read(min(int.from_bytes(head[1:]), self._size)))

    def __iter__(self) -> Iterator[Item]:
        return (self._read(offset)[1] for offset in self._offsets)

    def finish(self, number: int) -> None:
        """Mark the item `number`, so that it is not repeated. With a change, that also goes for its steps."""
        os.pwrite(self._file.fileno(), _FINISHED, self._offsets[number])


@contextmanager
def open_plan(path: Path, *, writable: bool) -> Iterator[SavedPlan]:
    """Open what `save_plan` wrote. Raises `InvalidRequest` unless the file is such a plan, and complete."""
    with path.open("r+b" if writable else "rb") as file:
        try:
            plan = SavedPlan(path, file)
        except (ValueError, RecursionError) as error:
            raise InvalidRequest(f"{path} is not the complete file of an interrupted rewind") from error
        yield plan


def name_prefix(server: str, group: str | None, request: PlanRewind) -> str:
    """Return how the names of all files of this rewind begin."""
    identity = msgspec.msgpack.encode(
        (server.rpartition("@")[2], group, msgspec.structs.replace(request, content=True))
    )
    return f"raftkv-rewind-{hashlib.sha256(identity).hexdigest()[:8]}-"


def save_plan(items: Iterable[Item], prefix: str) -> Path:
    """Write `items` to a new temporary file that only this user can read, and return its path. Raises `OSError`."""
    descriptor, name = tempfile.mkstemp(prefix=prefix)
    try:
        with open(descriptor, "wb") as file:
            Spool(file).fill(iter(items))
    except BaseException:
        Path(name).unlink()
        raise
    return Path(name)


def earlier_files(prefix: str) -> list[Path]:
    """Return this user's files of interrupted runs of the same rewind."""
    with suppress(OSError):
        paths = Path(tempfile.gettempdir()).glob(prefix + "*")
        return sorted(path for path in paths if not path.is_symlink() and path.stat().st_uid == os.geteuid())
    return []


def supersede(path: Path, plan: Spool) -> bool:
    """Let `plan` take the place of the earlier one in `path`, so that no list gets its elements twice.

    Return whether the file still has work that only --resume can complete: a list that `plan` leaves alone, or
    another moment. An age such as `10m` names a later one each time.
    """
    lists = {(one.database, one.key): one.action for one in plan if isinstance(one, KeyChange) and one.kind == "list"}
    is_needed = False
    with suppress(InvalidRequest, OSError), open_plan(path, writable=True) as earlier:
        if _places(earlier) != _places(plan):
            return True
        for number, item in enumerate(earlier):
            if isinstance(item, KeyChange) and item.in_place and lists.get((item.database, item.key)) == "skip":
                is_needed = True
            elif isinstance(item, KeyChange | Strings | FileChange):
                earlier.finish(number)
    return is_needed


def _places(plan: Spool) -> list[Place]:
    return [item.place for item in plan if isinstance(item, Found)]
