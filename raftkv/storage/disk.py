"""Files: the `Disk` and `File` protocols that all storage code is written against, and `OsDisk`, which is the operating system.

What always holds:

- This is the only module that calls `os` for files, so that the simulator can stand in for all of it (`raftkv.sim.disk`).
- A path is text relative to the root of the disk, its parts joined by ``/``, and never leaves the root.
- Every failure is a `StorageError`; running out of space is a `DiskFull`. Nothing is tried again: after a failed fsync the kernel
  may have dropped the very pages that failed, and a second fsync would report success over a hole.
- What is durable: the bytes of a file after its `sync` returned; its name after `sync_directory` of the directory that holds the
  name returned. A rename is atomic. Nothing else is promised, in particular no order among operations that were not synced.

There is no buffering and no checksum here.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from raftkv.errors import Corrupt, DirectoryInUse, DiskFull, StorageError, Unreadable

_ZEROES = bytes(1 << 20)
_FREED_AT_ONCE_BYTES = 1 << 20
_NO_SPACE = {errno.ENOSPC, getattr(errno, "EDQUOT", errno.ENOSPC)}
BLOCK_BYTES = 4096
"""What file systems read and write at least. To change a part of a block they read the rest, which may be what the disk cannot do."""
_NOT_OFFERED = {errno.EINVAL, errno.ENOLCK, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP}
"""How a system says that the file system has no such operation, rather than that it has failed. Of hard links, EPERM says it too."""


class File(Protocol):
    """An open file. One thread writes at a time; reads may run beside it."""

    @property
    def path(self) -> str:
        """Where the file was when it was opened, relative to the disk's root."""

    def write_at(self, offset: int, data: bytes) -> None:
        """Write all of `data` at `offset` (bytes). Durable only after `sync`."""

    def read_at(self, offset: int, length: int) -> bytes:
        """At most `length` bytes from `offset`; fewer only where the file ends."""

    def size(self) -> int:
        """The length of the file in bytes."""

    def preallocate(self, size: int) -> None:
        """Make the file `size` bytes long, with space reserved on the disk; what was not written reads as zeroes.

        Raises:
            DiskFull: there is not that much space. The file may have grown and is best removed.
        """

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes."""

    def sync(self) -> None:
        """Return once the bytes and the length of the file are on the medium."""

    def close(self) -> None:
        """Give up the handle. Makes nothing durable. Closing twice is harmless."""


class Fingerprint(Struct, frozen=True, array_like=True):
    """What distinguishes a file from a copy of it, and survives a reboot, a remount and a rename of its directory.

    Attributes:
        changed_ns: the time of the last change of its inode, which no tool can set.
        inode: its number and generation, where the file system reports both. The number alone is reused after a removal.
    """

    changed_ns: int
    inode: tuple[int, int] | None = None


class DirectoryLock(Protocol):
    """Holds a directory for this process until released."""

    def release(self) -> None:
        """Let others have it. Releasing twice is harmless."""


class Disk(Protocol):
    """A tree of files."""

    def create(self, path: str) -> File:
        """A new empty file, open for reading and writing. `StorageError` if there is something at `path` already."""

    def open(self, path: str) -> File:
        """An existing file, open for reading and writing. `StorageError` if there is none."""

    def exists(self, path: str) -> bool:
        """Whether there is a file or directory at `path`."""

    def fingerprint(self, path: str) -> Fingerprint:
        """The fingerprint of an existing file."""

    def list(self, path: str) -> list[str]:
        """The names in a directory, sorted. `StorageError` if there is no such directory."""

    def rename(self, source: str, target: str) -> None:
        """Atomically give a file or directory another name; a file already at `target` is replaced."""

    def hard_link(self, source: str, target: str) -> None:
        """A second name for the same file."""

    def unlink(self, path: str) -> None:
        """Remove a name of a file."""

    def freeing_later(self, paths: Collection[str]) -> contextlib.AbstractContextManager[None]:
        """For the removal of large files by somebody who must not wait: the space of those at `paths` that are removed in here may come
        back a moment later."""

    def mkdir(self, path: str) -> None:
        """Create one directory, whose parent exists. Harmless if it is there already."""

    def remove_tree(self, path: str) -> None:
        """Remove a directory and all it holds. Harmless if there is none."""

    def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals of names in this directory durable. The root is ``""``."""

    def lock(self, path: str) -> DirectoryLock:
        """Take the lock file at `path`, the only one in its directory, which keeps other processes and other `Disk` objects out. Taking it
        again through the same `Disk` shares it: it is free when all who took it have released it.

        Raises:
            DirectoryInUse: somebody else holds it.
        """

    def free_space(self) -> int:
        """Bytes that can still be written."""


class Salvaged:
    """Reads a file for those who judge by checksums what they find. What the disk cannot read is bytes that fit none of them, and no
    zeroes: those are where nothing was written."""

    def __init__(self, file: File) -> None:
        self._file = file
        self.is_whole = True
        """Whether everything that was asked for could be read."""

    def read_at(self, offset: int, length: int) -> bytes:
        """As `File.read_at`, but that it never raises `Unreadable`."""
        try:
            return self._file.read_at(offset, length)
        except Unreadable:
            end = min(offset + length, self._file.size())
        middle = max((offset + end) // 2, offset + BLOCK_BYTES) // BLOCK_BYTES * BLOCK_BYTES
        if middle >= end:
            self.is_whole = False
            return b"\xff" * (end - offset)
        return self.read_at(offset, middle - offset) + self.read_at(middle, end - middle)


def read_file(disk: Disk, path: str, max_bytes: int) -> bytes:
    """The whole content of a small file.

    Raises:
        Corrupt: it is larger than `max_bytes`, so it is not what was written there.
    """
    file = disk.open(path)
    try:
        size = file.size()
        if size > max_bytes:
            raise Corrupt(f"{path} has {size} bytes; it never has more than {max_bytes}, so this is not the file that was written")
        return file.read_at(0, size)
    finally:
        file.close()


def replace_file(disk: Disk, path: str, data: bytes) -> None:
    """Atomically and durably make `data` the content of the file at `path`: after a crash it is the old content or the new.

    The steps are the only safe order: write beside it, fsync, rename over it, fsync the directory (without the last the file may be
    gone, or old, after a power loss).

    Raises:
        DiskFull: no space for the new content; the old one is untouched.
        StorageError: anything else; whether the new content is durable is not known.
    """
    directory = path.rpartition("/")[0]
    temporary = path + ".new"
    if disk.exists(temporary):
        disk.unlink(temporary)
    file = disk.create(temporary)
    try:
        file.preallocate(len(data))
        file.write_at(0, data)
        file.sync()
    except DiskFull:
        file.close()
        disk.unlink(temporary)
        raise
    finally:
        file.close()
    try:
        disk.rename(temporary, path)
        disk.sync_directory(directory)
    except DiskFull as error:
        raise StorageError(f"{path} may or may not have been replaced: {error}") from error


@contextlib.contextmanager
def _errors(action: str, path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise storage_error(action, path, error) from error


@contextlib.contextmanager
def _needing(what: str, root: Path, codes: Collection[int] = _NOT_OFFERED) -> Iterator[None]:
    """Tell a file system that does not have `what`, as one of `codes` says, from an error."""
    try:
        yield
    except OSError as error:
        if error.errno not in codes:
            raise
        raise StorageError(
            f"the file system of {root} has no {what} ({error.strerror}), which a node cannot do without: use another one"
        ) from error


def storage_error(action: str, path: str, error: OSError) -> StorageError:
    """The error of the tree for an error of the operating system while doing `action` to `path`."""
    reason = error.strerror or str(error)
    if error.errno in _NO_SPACE:
        return DiskFull(f"no space left to {action} {path} ({reason}): free some space on this disk, or raise the quota")
    unreadable = action == "read" and error.errno == errno.EIO
    return (Unreadable if unreadable else StorageError)(f"cannot {action} {path}: {reason}")


class OsFile:
    """A file of the operating system."""

    def __init__(self, path: str, descriptor: int) -> None:
        self._path = path
        self._descriptor = descriptor
        # Without pread the position of the descriptor is shared, so a seek and the transfer after it must not be parted.
        self._seeking = threading.Lock()

    @property
    def path(self) -> str:
        return self._path

    def write_at(self, offset: int, data: bytes) -> None:
        try:
            written = self._pwrite(data, offset)
            while written < len(data):
                written += self._pwrite(data[written : written + (1 << 30)], offset + written)
        except OSError as error:
            raise storage_error("write", self._path, error) from error

    def read_at(self, offset: int, length: int) -> bytes:
        try:
            data = self._pread(length, offset)
            while data and len(data) < length:
                more = self._pread(length - len(data), offset + len(data))
                if not more:
                    break
                data += more
        except OSError as error:
            raise storage_error("read", self._path, error) from error
        return data

    def size(self) -> int:
        with _errors("examine", self._path):
            return os.fstat(self._descriptor).st_size

    def preallocate(self, size: int) -> None:
        with _errors("reserve space for", self._path):
            if hasattr(os, "posix_fallocate") and size > 0:
                try:
                    os.posix_fallocate(self._descriptor, 0, size)
                    return
                except OSError as error:
                    # Some file systems (ZFS, some network ones) cannot reserve; zeroes are then written instead.
                    if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS):
                        raise
            position = os.fstat(self._descriptor).st_size
            while position < size:
                position += self._pwrite(_ZEROES[: size - position], position)

    def truncate(self, size: int) -> None:
        with _errors("truncate", self._path):
            os.ftruncate(self._descriptor, size)

    def sync(self) -> None:
        try:
            _flush(self._descriptor)
        except OSError as error:
            raise storage_error("sync", self._path, error) from error

    def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            with _errors("close", self._path):
                os.close(descriptor)

    def _pwrite(self, data: bytes, offset: int) -> int:
        if sys.platform != "win32":
            return os.pwrite(self._descriptor, data, offset)
        with self._seeking:
            os.lseek(self._descriptor, offset, os.SEEK_SET)
            return os.write(self._descriptor, data)

    def _pread(self, length: int, offset: int) -> bytes:
        if sys.platform != "win32":
            return os.pread(self._descriptor, length, offset)
        with self._seeking:
            os.lseek(self._descriptor, offset, os.SEEK_SET)
            return os.read(self._descriptor, length)


if sys.platform == "darwin":
    import fcntl

    def _flush(descriptor: int) -> None:
        # On macOS fsync leaves the data in the drive's cache; only F_FULLFSYNC empties that. Some file systems do not offer it.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):
                raise
            os.fsync(descriptor)

elif sys.platform == "win32":

    def _flush(descriptor: int) -> None:
        os.fsync(descriptor)

else:
    # It also makes the length durable: it writes whatever metadata is needed to read the data back.
    _flush = os.fdatasync


if sys.platform == "win32":
    import msvcrt

    def _take(descriptor: int) -> None:
        msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)

    def _take_directory(path: Path) -> tuple[int, ...]:
        return ()  # nobody removes a file there that is open

else:
    import fcntl

    def _take(descriptor: int) -> None:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def _take_directory(path: Path) -> tuple[int, ...]:
        """Lock the directory itself, too, where that can be done: people take a lock file for one that was left behind, and remove it."""
        descriptor = os.open(path, os.O_RDONLY)
        try:
            _take(descriptor)
        except OSError as error:
            os.close(descriptor)
            if isinstance(error, BlockingIOError):
                raise
            return ()
        return (descriptor,)


if sys.platform == "linux":
    _FS_IOC_GETVERSION = 0x80087601

    def _generation(descriptor: int) -> int:
        """The generation of an inode, which differs between files that have had the same number; 0 if it is not known."""
        try:
            return int.from_bytes(fcntl.ioctl(descriptor, _FS_IOC_GETVERSION, bytes(8)), sys.byteorder)
        except OSError:
            return 0

else:

    def _generation(descriptor: int) -> int:
        return 0


# What a node keeps is for the user that it runs as, also in a directory that was made for it and is open to others. On Windows a directory
# passes its access on to all that is made in it, and who may read it is decided there.
_DIRECTORY_MODE = 0o777 if sys.platform == "win32" else 0o700
_FILE_MODE = 0o600


def _sync_directory(path: Path) -> None:
    if sys.platform == "win32":
        return  # Windows has no handle to sync a directory with; NTFS journals the names.
    descriptor = os.open(path, os.O_RDONLY)
    try:
        (_flush if sys.platform == "darwin" else os.fsync)(descriptor)  # there fsync leaves the names in the cache of the drive
    finally:
        os.close(descriptor)


def _free(descriptors: list[int]) -> None:
    """Give back the space of open files that were removed, and close them. To free tens of megabytes at once can take a disk tens of
    milliseconds, in which it syncs nothing, so it is done in steps, with as much time between them as each takes."""
    for descriptor in descriptors:
        with contextlib.suppress(OSError), open(descriptor, "wb", buffering=0) as file:  # whatever is left is freed when it is closed
            found = os.fstat(descriptor)
            if found.st_nlink:  # it has another name, as in a backup
                continue
            for size in reversed(range(0, found.st_size, _FREED_AT_ONCE_BYTES)):
                began = time.monotonic()
                file.truncate(size)
                time.sleep(time.monotonic() - began)


def temporary_place() -> Path:
    """Where this system has its temporary files."""
    return Path(tempfile.gettempdir())


def make_private_directory(place: Path, prefix: str) -> Path:
    """Make a directory in `place` that only this user can read, with a name that begins with `prefix` and that nobody can foresee."""
    with _errors("create a directory in", str(place)):
        return Path(tempfile.mkdtemp(prefix=prefix, dir=place))


class OsLock:
    """One share of a lock that an `OsDisk` holds."""

    def __init__(self, disk: OsDisk, path: str) -> None:
        self._disk: OsDisk | None = disk
        self._path = path

    def release(self) -> None:
        disk, self._disk = self._disk, None
        if disk is not None:
            disk.release(self._path)


class OsDisk:
    """The files below `root`, a directory that is made if it is not there, with those above it. Only this user can read what is made here.
    While `seems_full` says so, no space is said to be left."""

    def __init__(self, root: Path, seems_full: Callable[[], bool] = lambda: False) -> None:
        self.root = root
        self._seems_full = seems_full
        self._locks: dict[str, tuple[tuple[int, ...], int]] = {}  # path: (descriptors, shares)
        self._locking = threading.Lock()
        with _errors("create", str(root)):
            missing = [path for path in (root, *root.parents) if not path.exists()]
            root.mkdir(_DIRECTORY_MODE, parents=True, exist_ok=True)
            with _needing("sync of directories", root):
                for path in reversed(missing):
                    _sync_directory(path.parent)

    def check(self, path: str) -> None:
        """Find out now, by the file at `path`, what would stop a node when it needs it: checkpoints of the state are made of hard links.

        Raises:
            StorageError: this file system will not do, or the disk has failed.
        """
        trial, link = path + ".trial", path + ".link"  # Windows removes no name of a file that is open, as that at `path` is
        for left in (trial, link):
            if self.exists(left):
                self.unlink(left)
        with contextlib.suppress(DiskFull):  # a node that has no space is still of use
            self.create(trial).close()
            self.hard_link(trial, link)
            self.unlink(link)
            self.unlink(trial)
        self.sync_directory("")

    def create(self, path: str) -> OsFile:
        return self._open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, "create")

    def open(self, path: str) -> OsFile:
        return self._open(path, os.O_RDWR, "open")

    def exists(self, path: str) -> bool:
        # Not `Path.exists`, which takes every error for a no from Python 3.14 on: what cannot be asked for now may be all that a node has.
        with _errors("examine", path):
            try:
                os.stat(self._resolve(path))
            except (FileNotFoundError, NotADirectoryError):
                return False
            return True

    def fingerprint(self, path: str) -> Fingerprint:
        with _errors("examine", path), open(self._resolve(path), "rb", buffering=0) as file:
            found, generation = os.fstat(file.fileno()), _generation(file.fileno())
        return Fingerprint(found.st_ctime_ns, (found.st_ino, generation) if generation else None)

    def list(self, path: str) -> list[str]:
        with _errors("list", path):
            return sorted(os.listdir(self._resolve(path)))

    def rename(self, source: str, target: str) -> None:
        with _errors(f"rename {source} to", target):
            os.replace(self._resolve(source), self._resolve(target))

    def hard_link(self, source: str, target: str) -> None:
        with _errors(f"link {source} to", target), _needing("hard links", self.root, {*_NOT_OFFERED, errno.EPERM}):
            os.link(self._resolve(source), self._resolve(target))

    def unlink(self, path: str) -> None:
        with _errors("remove", path):
            os.unlink(self._resolve(path))

    @contextlib.contextmanager
    def freeing_later(self, paths: Collection[str]) -> Iterator[None]:
        # A file keeps its space for as long as it is open. Windows removes none that is.
        with contextlib.ExitStack() as held:
            descriptors = []
            for path in paths if sys.platform != "win32" else ():
                with contextlib.suppress(OSError):  # then it is freed at once
                    descriptors.append(os.open(self._resolve(path), os.O_WRONLY))
                    held.callback(os.close, descriptors[-1])
            yield
            if descriptors:
                with contextlib.suppress(RuntimeError):  # so are all where no thread is to be had
                    threading.Thread(target=_free, args=(descriptors,), name="raftkv-free", daemon=True).start()
                    held.pop_all()

    def mkdir(self, path: str) -> None:
        with _errors("create", path):
            self._resolve(path).mkdir(_DIRECTORY_MODE, exist_ok=True)

    def remove_tree(self, path: str) -> None:
        with _errors("remove", path), contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self._resolve(path))

    def sync_directory(self, path: str) -> None:
        with _errors("sync directory", path or "."), _needing("sync of directories", self.root):
            _sync_directory(self._resolve(path))

    def lock(self, path: str) -> OsLock:
        with self._locking:
            if path in self._locks:
                held, shares = self._locks[path]
                self._locks[path] = (held, shares + 1)
                return OsLock(self, path)
            with _errors("open", path):
                descriptor = os.open(self._resolve(path), os.O_RDWR | os.O_CREAT | getattr(os, "O_CLOEXEC", 0), _FILE_MODE)
            try:
                with _needing("locks", self.root):
                    _take(descriptor)
                    held = (descriptor, *_take_directory(self._resolve(path).parent))
            except (OSError, StorageError) as error:
                os.close(descriptor)
                if isinstance(error, StorageError):
                    raise
                raise DirectoryInUse(
                    f"{self.root} is in use by another process, or by a node of this one that has not ended (it holds {path}): stop that "
                    "first, or give this one its own directory"
                ) from error
            self._locks[path] = (held, 1)
            return OsLock(self, path)

    def release(self, path: str) -> None:
        """Give back one share of the lock at `path`; `OsLock.release` calls it."""
        with self._locking:
            held, shares = self._locks.pop(path)
            if shares > 1:
                self._locks[path] = (held, shares - 1)
            else:
                for descriptor in held:
                    os.close(descriptor)

    def lock_descriptors(self) -> tuple[int, ...]:
        """The file descriptors by which this process holds its locks. A process that is forked has them too."""
        return tuple(descriptor for held, _ in tuple(self._locks.values()) for descriptor in held)

    def free_space(self) -> int:
        try:
            return 0 if self._seems_full() else shutil.disk_usage(self.root).free
        except OSError as error:
            raise storage_error("examine", str(self.root), error) from error

    def _open(self, path: str, flags: int, action: str) -> OsFile:
        with _errors(action, path):
            extra = getattr(os, "O_CLOEXEC", 0) | getattr(os, "O_BINARY", 0)
            return OsFile(path, os.open(self._resolve(path), flags | extra, _FILE_MODE))

    def _resolve(self, path: str) -> Path:
        parts = path.split("/") if path else []
        if any(part in ("", ".", "..") or "\\" in part or ":" in part for part in parts):
            raise StorageError(f"{path!r} is not a path below the data directory")
        return self.root.joinpath(*parts)
