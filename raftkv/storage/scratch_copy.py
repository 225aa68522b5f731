"""A temporary copy of a stopped node's data directory, which can be opened without any change to the original.

Opening a log or a state repairs and rewrites files, so a reader opens this copy instead. It needs only the right to read
the original, and little space: a file is a symbolic link until something writes to it. RocksDB writes its files by
itself, so those of them that can change are copied at once. Open the state without compactions, which would rewrite the
linked tables into the copy.
"""

import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftkv.errors import DiskFull, StorageError
from raftkv.storage.disk import IN_MEMORY, LOCK_PATH, OsFile, lock_for_reading, storage_error
from raftkv.storage.ephemeral_disk import EphemeralDisk
from raftkv.storage.state.directory import IMMUTABLE_SUFFIXES


class ScratchCopy(EphemeralDisk):
    """A copy of the entries `names` of the directory `original`. No node can start there until `destroy`.

    Raises:
        DirectoryInUse: a node runs there.
        StorageError: the original cannot be read, or there is no temporary space.
    """

    def __init__(self, original: Path, names: Collection[str]) -> None:
        self._original = original
        with ExitStack() as cleanup:
            self._reading = cleanup.enter_context(lock_for_reading(original))
            super().__init__()
            cleanup.callback(super().destroy)
            self._cleanup = cleanup.pop_all()
        with self.destroyed_on_error():
            for name in names:
                if name != LOCK_PATH:
                    _mirror(original.absolute() / name, self.root / name)

    def destroy(self) -> None:
        """Delete the copy, and release the original."""
        self._reading = []
        self._cleanup.close()

    @contextmanager
    def destroyed_on_error(self) -> Iterator[None]:
        """Destroy the copy if the block raises. A `StorageError` then names the original, which the operator knows."""
        try:
            yield
        except BaseException as error:
            if isinstance(error, DiskFull):
                place = self.root.parent
                remedy = "free some space there" + (
                    "" if place == IN_MEMORY else ", or set TMPDIR to another directory"
                )
                error.args = (
                    f"no space left in {place} for a temporary copy of the log in {self._original}: {remedy}",
                )
            elif isinstance(error, StorageError):
                error.args = tuple(_renamed(one, self.root, self._original) for one in error.args)
            self.destroy()
            raise

    def lock_descriptors(self) -> tuple[int, ...]:
        return (*super().lock_descriptors(), *self._reading)

    def open(self, path: str) -> OsFile:
        location = self._resolve(path)
        try:
            return _LinkedFile(path, location) if location.is_symlink() else super().open(path)
        except OSError as error:
            raise storage_error("open", path, error) from error

    @contextmanager
    def deferred_free(self, paths: Collection[str]) -> Iterator[None]:
        yield  # the real one would open the originals for writing


def _renamed(text: object, copy: Path, original: Path) -> object:
    return text.replace(str(copy), str(original)) if isinstance(text, str) else text


def _mirror(source: Path, target: Path) -> None:
    try:
        if source.name.startswith(("snap-", "part-")) and source.is_dir():
            target.mkdir()  # an opening state needs only their names
        elif source.is_dir():
            target.mkdir()
            for name in os.listdir(source):
                _mirror(source / name, target / name)
        elif source.parent.name.startswith("gen-") and not source.name.endswith(IMMUTABLE_SUFFIXES):
            if not source.name.startswith("LOG"):
                shutil.copyfile(source, target)
        else:
            _link(source, target)
    except OSError as error:
        raise storage_error("copy", str(source), error) from error


def _link(source: Path, target: Path) -> None:
    try:
        target.symlink_to(source)
    except OSError:  # Windows lets only some users create links
        shutil.copyfile(source, target)


class _LinkedFile(OsFile):
    """Reads through the link at `location`. The first change replaces the link with a copy."""

    def __init__(self, path: str, location: Path) -> None:
        super().__init__(path, os.open(location, os.O_RDONLY | getattr(os, "O_BINARY", 0)))
        self._location, self._is_copy = location, False

    def write_at(self, offset: int, data: bytes) -> None:
        self._copy()
        super().write_at(offset, data)

    def preallocate(self, size: int) -> None:
        self._copy()
        super().preallocate(size)

    def truncate(self, size: int) -> None:
        self._copy()
        super().truncate(size)

    def sync(self) -> None:
        """Do nothing, because the copy need not survive a crash."""

    def _copy(self) -> None:
        if self._is_copy:
            return
        try:
            if self._location.is_symlink():
                original = self._location.readlink()
                self._location.unlink()
                shutil.copyfile(original, self._location)
            descriptor = os.open(self._location, os.O_RDWR | getattr(os, "O_BINARY", 0))
        except OSError as error:
            raise storage_error("make a temporary copy of", self.path, error) from error
        self.close()
        self._descriptor, self._is_copy = descriptor, True
