"""A directory that holds a backup, or a set of backups: on this machine, or at an fsspec URL.

Local paths need no optional package, and their files are synced and private to their owner. Invariants:

- A file is missing, or a directory empty, only if the store has said so. No other failure is a `FileNotFoundError`.
- Reading and writing need no right to delete.
- Nothing here deletes recursively or follows a link to a directory.
- Passwords in a URL appear in no message.
"""

import os
import shlex
import stat
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Protocol

from raftkv.backup.stores.redaction import redacted as redacted
from raftkv.backup.stores.redaction import redacted_after_login, with_user_only
from raftkv.backup.stores.remote import RemoteDirectory
from raftkv.backup.stores.store_errors import MissingBucket as MissingBucket
from raftkv.backup.stores.store_errors import describe
from raftkv.backup.stores.store_errors import is_archived as is_archived
from raftkv.backup.stores.transfers import MAX_FILE_BYTES, OnProgress, Retries, ignore_progress, read_whole
from raftkv.backup.stores.transfers import FileTooLarge as FileTooLarge
from raftkv.backup.stores.urls import check_url, is_s3, is_sftp, open_file_system
from raftkv.errors import BackupError, InvalidSettings, RaftkvError
from raftkv.storage.disk import sync_directory, sync_file
from raftkv.support.text.files import expand_path


class Location(Protocol):
    """A directory, which need not exist. Its methods block; call them inside `reported`. `str` gives its name."""

    def as_argument(self) -> str:
        """Return the name by which a command line reaches the directory as the same user."""

    def child(self, name: str) -> Location:
        """Return the subdirectory `name`."""

    def parent(self) -> Location:
        """Return the directory that holds this one."""

    def for_thread(self) -> Location:
        """Return the same directory, for use in another thread. It may open another connection."""

    def exists(self) -> bool:
        """Return whether the directory exists. In an object store, every directory of an existing bucket does."""

    def get(self, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
        """Return a whole file. Raises `FileNotFoundError` if there is none, and `FileTooLarge` without reading it all."""

    def put(self, name: str, data: bytes) -> None:
        """Durably create a small file in a directory that exists, with few requests."""

    def overwrite(self, name: str, data: bytes) -> None:
        """Like `put`, but the file may exist. It is never missing meanwhile, although some stores may leave it torn."""

    def names(self) -> list[str]:
        """Return the names of all entries; none if the directory does not exist. May raise `MissingBucket`."""

    def directories(self) -> list[str]:
        """Return the names of the subdirectories, without links."""

    def sizes(self) -> dict[str, int]:
        """Return the size of each file in bytes, from one listing."""

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Open a file. Raises `FileNotFoundError` if there is none."""

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Create a file, and the directory if necessary. The file is durable when the context ends."""

    def delete(self, name: str) -> None:
        """Delete a file, if it exists."""

    def delete_if_empty(self) -> None:
        """Try to delete the directory, unless it holds anything. One that cannot be deleted stays, and does no harm."""


def check_location(where: str, *, what: str, load: bool = False) -> None:
    """Check a path or URL without contacting anything. `what` and `load` are as in `check_url`.

    Raises:
        InvalidSettings: `where` is empty, a file or an unusable URL.
    """
    if not where.strip() or "\0" in where:
        raise InvalidSettings(f"{what} is empty or not a path; give a directory or a URL")
    if "://" in where:
        check_url(where, what=what, load=load)
    elif os.path.isfile(expand_path(where)):
        raise InvalidSettings(f"{what} {where} is a file; a backup is a directory")


def no_warning(message: str) -> None:
    """The default for a callback that takes warnings."""


def locate(where: str, *, what: str = "the location", on_progress: OnProgress = ignore_progress) -> Location:
    """Return the directory at a path or URL. Raises like `check_location`, and `BackupError` if it cannot connect.

    Only S3 and SFTP call `on_progress`.
    """
    check_location(where, what=what, load=True)
    if "://" not in where:
        return LocalDirectory(expand_path(where))
    from fsspec.implementations.local import LocalFileSystem

    try:
        system, path = open_file_system(where, on_progress)
    except Exception as error:  # each file system raises its own types
        raise BackupError(f"cannot open {redacted(where)}: {redacted(str(error)) or type(error).__name__}") from error
    if isinstance(system, LocalFileSystem):
        return LocalDirectory(Path(path))
    shown, argument = redacted_after_login(where), with_user_only(where)
    return _kind_of(where)(system, path.rstrip("/"), shown.rstrip("/"), argument.rstrip("/"), where, on_progress)


def _kind_of(url: str) -> type[RemoteDirectory]:
    if is_s3(url):
        from raftkv.backup.stores.s3 import S3Directory

        return S3Directory
    if is_sftp(url):
        from raftkv.backup.stores.sftp_directory import SftpDirectory

        return SftpDirectory
    return RemoteDirectory


def disconnect(location: Location | None) -> None:
    """Close the SFTP connection that `location` shares with its parents and children. Other stores stay usable.

    It is thread-safe, and does not wait for the server.
    """
    if isinstance(location, RemoteDirectory):
        location.disconnect()


def limit_retries(
    location: Location,
    *,
    brief: bool = False,
    is_stopping: Callable[[], bool] = lambda: False,
    on_retry: Callable[[str], None] = no_warning,
) -> Location:
    """Return the same directory, whose failed requests are repeated only briefly, or only until the caller stops."""
    retries = Retries(brief, is_stopping, on_retry)
    return location.with_retries(retries) if isinstance(location, RemoteDirectory) else location


def with_brief_retries(location: Location) -> Location:
    """Return the same directory, for requests whose failure the caller can tolerate."""
    return location.with_brief_retries() if isinstance(location, RemoteDirectory) else location


@contextmanager
def reported(location: Location, action: str) -> Iterator[None]:
    """Turn the errors of a file system into a `BackupError` that says ``cannot <action> <location>``."""
    try:
        yield
    except RaftkvError:
        raise
    except Exception as error:  # each file system raises its own types
        raise BackupError(f"cannot {action} {location}: {describe(error)}") from error


def check_exists(location: Location) -> None:
    """Raise `BackupError` unless the destination `location` exists. Creating it would hide a missing mount."""
    with reported(location, "list"):
        if not location.exists():
            raise BackupError(f"{location} does not exist; mount it, correct backup_to, or create it for a first start")


def existing(location: Location) -> Location:
    """Like `check_exists`. Return the same directory, which is not created again if its mount vanishes later."""
    check_exists(location)
    return (
        LocalDirectory(Path(str(location)), Path(str(location))) if isinstance(location, LocalDirectory) else location
    )


class LocalDirectory:
    """A `Location` on this machine. It never creates the directory `required`, or one above that."""

    def __init__(self, path: Path, required: Path | None = None) -> None:
        self._required = required
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def as_argument(self) -> str:
        return shlex.quote(str(self._path))

    def child(self, name: str) -> Location:
        return LocalDirectory(self._path / name, self._required)

    def parent(self) -> Location:
        return LocalDirectory(self._path.absolute().parent)

    def for_thread(self) -> Location:
        return self

    def exists(self) -> bool:
        try:
            return stat.S_ISDIR(self._path.stat().st_mode)  # `is_dir` would swallow errors
        except FileNotFoundError:
            return False

    def get(self, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
        with self.read(name) as file:
            return read_whole(file, lambda: os.fstat(file.fileno()).st_size, max_bytes)

    def put(self, name: str, data: bytes) -> None:
        with self._new_file(name) as file:
            file.write(data)

    def overwrite(self, name: str, data: bytes) -> None:
        temporary = f".{name}.{os.urandom(8).hex()}"
        try:
            self.put(temporary, data)
            (self._path / temporary).replace(self._path / name)
        except OSError:
            self.delete(temporary)
            raise
        sync_directory(self._path)

    def _entries(self) -> list[os.DirEntry[str]]:
        try:
            entries = os.scandir(self._path)
        except FileNotFoundError:
            if self._path.is_symlink():  # perhaps to a volume that is not mounted
                raise OSError("it is a broken link") from None
            return []
        with entries:
            return list(entries)

    def names(self) -> list[str]:
        return [entry.name for entry in self._entries()]

    def directories(self) -> list[str]:
        return [entry.name for entry in self._entries() if entry.is_dir(follow_symlinks=False)]

    def sizes(self) -> dict[str, int]:
        sizes = {}
        for entry in self._entries():
            with suppress(FileNotFoundError):  # it has been deleted since the listing
                if entry.is_file():
                    sizes[entry.name] = entry.stat().st_size
        return sizes

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        return (self._path / name).open("rb")

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        created = [path for path in (self._path, *self._path.parents) if not path.exists()]
        if self._required in created:
            raise FileNotFoundError(f"{self._required} does not exist")
        for path in reversed(created):
            path.mkdir(0o700 if path == self._path else 0o777, exist_ok=True)
        with self._new_file(name) as file:
            yield file
        for path in created:
            sync_directory(path.parent)

    @contextmanager
    def _new_file(self, name: str) -> Iterator[BinaryIO]:
        with open(self._path / name, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            yield file
            file.flush()
            sync_file(file.fileno())
        sync_directory(self._path)

    def delete(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)

    def delete_if_empty(self) -> None:
        with suppress(OSError):
            self._path.rmdir()
