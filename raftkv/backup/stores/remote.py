"""A `Location` in any fsspec file system. `s3` and `sftp_directory` refine it for their stores.

A bucket is never created or deleted: a new one would have none of the intended one's policies. Time limits, and what
counts as missing, are left to the file system.
"""

import shlex
from contextlib import AbstractContextManager, suppress
from typing import Any, BinaryIO, NamedTuple, Self

from raftkv.backup.stores.store_errors import s3_error_code, s3_failure
from raftkv.backup.stores.transfers import MAX_FILE_BYTES, OnProgress, Retries, read_whole
from raftkv.backup.stores.urls import open_file_system


class Entry(NamedTuple):
    """What a listing says about a name. A link is not a directory."""

    is_directory: bool
    size: int = 0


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

    def __init__(self, system: Any, path: str, shown: str, argument: str, url: str, on_progress: OnProgress) -> None:
        self._on_progress = on_progress
        self._retries = Retries()
        self._url = url
        self._system = system
        self._path = path
        self._shown = shown
        self._argument = argument
        self._bucket = path.partition("/")[0]
        """Empty in a file system with a root directory, whose paths begin with a slash."""

    def __str__(self) -> str:
        return self._shown

    def as_argument(self) -> str:
        return shlex.quote(self._argument)

    def _at(self, path: str, shown: str, argument: str) -> Self:
        other = type(self)(self._system, path, shown, argument, self._url, self._on_progress)
        other._retries = self._retries
        return other

    def with_retries(self, retries: Retries) -> Self:
        """Return the same directory on the same connection, with other limits."""
        other = self._at(self._path, self._shown, self._argument)
        other._retries = retries
        return other

    def with_brief_retries(self) -> Self:
        """Like `with_retries`, but change only for how long requests are repeated."""
        return self.with_retries(self._retries._replace(brief=True))

    def disconnect(self) -> None:
        """Do nothing: fsspec has no method for this, and a file system disconnects when it is collected."""

    def child(self, name: str) -> Self:
        return self._at(f"{self._path}/{name}", f"{self._shown}/{name}", f"{self._argument}/{name}")

    def parent(self) -> Self:
        if self._path == self._bucket:
            return self
        return self._at(*(name.rpartition("/")[0] for name in (self._path, self._shown, self._argument)))

    def for_thread(self) -> Self:
        if self._system.async_impl:  # an asynchronous one runs all requests on its own event loop
            return self
        system, _ = open_file_system(self._url, self._on_progress)
        return type(self)(system, self._path, self._shown, self._argument, self._url, self._on_progress)

    def exists(self) -> bool:
        # The listing comes first, because fsspec's `exists` returns False after any error.
        return bool(self.names() or self._system.exists(self._bucket or self._path or "/"))

    def get(self, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
        with self.read(name) as file:
            return read_whole(file, lambda: self._size(name), max_bytes)

    def _size(self, name: str) -> int | None:
        size: int | None = self._system.size(f"{self._path}/{name}")
        return size

    def put(self, name: str, data: bytes) -> None:
        with _Upload(self._system.open(f"{self._path}/{name}", "wb")) as file:
            file.write(data)

    def overwrite(self, name: str, data: bytes) -> None:
        self.put(name, data)

    def _entries(self) -> dict[str, Entry]:
        try:
            entries = self._system.ls(self._path or "/", detail=True)
        except FileNotFoundError as error:
            if s3_error_code(error):  # through a chained URL; S3 lists an unused prefix without an error
                raise s3_failure(error) from error
            return {}
        return {
            entry["name"].rstrip("/").rpartition("/")[2]: Entry(
                entry["type"] == "directory" and not entry.get("islink"), entry.get("size") or 0
            )
            for entry in entries
            if entry["name"].strip("/") != self._path.strip("/")  # some stores list the directory's own marker
        }

    def names(self) -> list[str]:
        return list(self._entries())

    def directories(self) -> list[str]:
        return [name for name, entry in self._entries().items() if entry.is_directory]

    def sizes(self) -> dict[str, int]:
        return {name: entry.size for name, entry in self._entries().items() if not entry.is_directory}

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
