"""A directory that holds a backup, or a set of backups: on this machine, or at an fsspec URL.

Local paths need no optional package, and their files are synced and private to their owner. Nothing here deletes
recursively or follows a link to a directory. Passwords in a URL appear in no message. A bucket is never created or
deleted: a new one would have none of the intended one's policies.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, Protocol

from raftkv.backup.redaction import redacted as redacted
from raftkv.backup.redaction import redacted_after_login, with_user_only
from raftkv.backup.urls import check_url, open_file_system
from raftkv.errors import BackupError, InvalidSettings, RaftkvError
from raftkv.storage.disk import sync_directory, sync_file
from raftkv.text.files import expand_path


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

    def get(self, name: str) -> bytes:
        """Return a small file, with few requests. Raises `FileNotFoundError` if there is none."""

    def put(self, name: str, data: bytes) -> None:
        """Durably create a small file in a directory that exists, with few requests."""

    def names(self) -> list[str]:
        """Return the names of all entries; none if the directory does not exist."""

    def directories(self) -> list[str]:
        """Return the names of the subdirectories, without links."""

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Open a file. Raises `FileNotFoundError` if there is none."""

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Create a file, and the directory if necessary. The file is durable when the context ends."""

    def delete(self, name: str) -> None:
        """Delete a file, if it exists."""

    def delete_if_empty(self) -> None:
        """Delete the directory, unless it holds anything."""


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
    """The default for `warn`."""


def locate(where: str, *, what: str = "the location", warn: Callable[[str], None] = no_warning) -> Location:
    """Return the directory at a path or URL. Raises like `check_location`, and `BackupError` if it cannot connect.

    `warn` gets a message if the server's identity cannot be verified.
    """
    check_location(where, what=what, load=True)
    if "://" not in where:
        return LocalDirectory(expand_path(where))
    from fsspec.implementations.local import LocalFileSystem

    try:
        system, path = open_file_system(where, warn)
    except Exception as error:  # each file system raises its own types
        raise BackupError(f"cannot open {redacted(where)}: {redacted(str(error)) or type(error).__name__}") from error
    if isinstance(system, LocalFileSystem):
        return LocalDirectory(Path(path))
    shown, argument = redacted_after_login(where), with_user_only(where)
    return RemoteDirectory(system, path.rstrip("/"), shown.rstrip("/"), argument.rstrip("/"), where)


@contextmanager
def reported(location: Location, action: str) -> Iterator[None]:
    """Turn the errors of a file system into a `BackupError` that says ``cannot <action> <location>``."""
    try:
        yield
    except RaftkvError:
        raise
    except Exception as error:  # each file system raises its own types
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise BackupError(f"cannot {action} {location}: {redacted(reason) or type(error).__name__}") from error


def check_exists(location: Location) -> None:
    """Raise `BackupError` unless the destination `location` exists. Creating it would hide a missing mount."""
    with reported(location, "list"):
        location.names()  # first, because only this distinguishes a denied request from a missing bucket
        if not location.exists():
            raise BackupError(f"{location} does not exist; mount it, correct backup_to, or create it for a first start")


class LocalDirectory:
    """A `Location` on this machine."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def as_argument(self) -> str:
        return shlex.quote(str(self._path))

    def child(self, name: str) -> Location:
        return LocalDirectory(self._path / name)

    def parent(self) -> Location:
        return LocalDirectory(self._path.absolute().parent)

    def for_thread(self) -> Location:
        return self

    def exists(self) -> bool:
        return self._path.is_dir()

    def get(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    def put(self, name: str, data: bytes) -> None:
        with self._new_file(name) as file:
            file.write(data)

    def names(self) -> list[str]:
        try:
            return os.listdir(self._path)
        except FileNotFoundError:
            return []

    def directories(self) -> list[str]:
        return [name for name in self.names() if (self._path / name).is_dir() and not (self._path / name).is_symlink()]

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        return (self._path / name).open("rb")

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        created = [path for path in (self._path, *self._path.parents) if not path.exists()]
        self._path.mkdir(0o700, parents=True, exist_ok=True)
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


class _Upload:
    """An fsspec file that is discarded after an error.

    Closing it would publish the incomplete file, or leave the parts of an upload, which are billed and never listed.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def __enter__(self) -> BinaryIO:
        return self._file

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is None:
            self.close()
        else:
            self._discard(error)

    def close(self) -> None:
        """Complete the file."""
        try:
            self._file.close()
        except BaseException as error:
            self._discard(error)
            raise

    def _discard(self, cause: BaseException) -> None:
        from fsspec.spec import AbstractBufferedFile

        try:
            if isinstance(self._file, AbstractBufferedFile):
                self._file.closed = True  # or its finalizer would upload the rest
                self._file.discard()
            else:
                self._file.close()
        except Exception as error:  # each file system raises its own types, and `cause` is the one to report
            cause.add_note(f"discarding the upload also failed, with {type(error).__name__}")


class RemoteDirectory:
    """A `Location` in an fsspec file system. In an object store, a directory is only a prefix of names."""

    def __init__(self, system: Any, path: str, shown: str, argument: str = "", url: str = "") -> None:
        self._url = url
        self._system = system
        self._path = path
        self._shown = shown
        self._argument = argument or shown
        self._bucket = path.partition("/")[0]
        """Empty in a file system with a root directory, whose paths begin with a slash."""

    def __str__(self) -> str:
        return self._shown

    def as_argument(self) -> str:
        return shlex.quote(self._argument)

    def child(self, name: str) -> Location:
        return RemoteDirectory(
            self._system, f"{self._path}/{name}", f"{self._shown}/{name}", f"{self._argument}/{name}", self._url
        )

    def parent(self) -> Location:
        if self._path == self._bucket:
            return self
        names = (name.rpartition("/")[0] for name in (self._path, self._shown, self._argument))
        path, shown, argument = names
        return RemoteDirectory(self._system, path, shown, argument, self._url)

    def for_thread(self) -> Location:
        if self._system.async_impl or not self._url:  # an asynchronous one runs all requests on its own event loop
            return self
        system, _ = open_file_system(self._url, no_warning)
        return RemoteDirectory(system, self._path, self._shown, self._argument, self._url)

    def exists(self) -> bool:
        return bool(self.names() or self._system.exists(self._bucket or self._path or "/"))

    def get(self, name: str) -> bytes:
        if not self._system.async_impl:
            with self.read(name) as file:
                return b"".join(iter(lambda: file.read(1 << 20), b""))
        if "s3" in self._system.protocol:
            with suppress(TypeError):  # an older s3fs lacks the option, and does not ask for the size first
                return bytes(self._system.cat_file(f"{self._path}/{name}", max_concurrency=1))
        return bytes(self._system.cat_file(f"{self._path}/{name}"))

    def put(self, name: str, data: bytes) -> None:
        with _Upload(self._system.open(f"{self._path}/{name}", "wb")) as file:
            file.write(data)

    def _types(self) -> dict[str, str]:
        try:
            entries = self._system.ls(self._path or "/", detail=True)
        except FileNotFoundError:
            return {}
        return {
            entry["name"].rstrip("/").rpartition("/")[2]: "link" if entry.get("islink") else entry["type"]
            for entry in entries
            if entry["name"].strip("/") != self._path.strip("/")  # some stores list the directory's own marker
        }

    def names(self) -> list[str]:
        return list(self._types())

    def directories(self) -> list[str]:
        return [name for name, kind in self._types().items() if kind == "directory"]

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        file: BinaryIO = self._system.open(f"{self._path}/{name}", "rb")
        return file

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        no_directory = None
        try:
            if not self._bucket or self._system.exists(self._bucket):  # `makedirs` would create a missing bucket
                self._system.makedirs(self._path, exist_ok=True)
        except (OSError, NotImplementedError) as error:  # an object store needs no directory
            no_directory = error
        try:
            return _Upload(self._system.open(f"{self._path}/{name}", "wb"))
        except FileNotFoundError:
            if isinstance(no_directory, OSError):
                raise no_directory from None
            raise

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            self._system.rm_file(f"{self._path}/{name}")

    def delete_if_empty(self) -> None:
        if self._path != self._bucket and not self.names():
            with suppress(OSError, NotImplementedError):
                self._system.rmdir(self._path)
