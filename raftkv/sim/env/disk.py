"""An in-memory `raftkv.storage.disk.Disk` that simulates crashes, I/O errors, corruption and lack of space.

The model is harsher than a journaling file system on a correct disk, but stays within what POSIX allows:

- A write, a change of length or a change of names is visible at once, but stays *pending* until the file (for data and
  length) or the directory (for names) is synced. Syncing a file does not make its name durable, or vice versa.
- In a crash, a `Survival` decides what happens to pending changes. Data survives or is lost in sectors of 512 bytes,
  and names one change at a time. A rename is one change.
- After a failed sync, the file's pending changes never become durable, but stay visible until the machine reboots.
  Linux behaves this way.
- All randomness comes from the caller's generator.

Operations take no simulated time; the caller models latency.
"""

from __future__ import annotations

import copy
import enum
import random
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext

from raftkv.errors import DirectoryInUse, DiskFull, StorageError, Unreadable
from raftkv.storage.disk import BLOCK_BYTES, Fingerprint

SECTOR_BYTES = 512


class Crashed(BaseException):
    """The machine crashed during a disk operation. This is not an `Exception`, so that the product cannot handle it.

    `survival` is what should happen to pending changes. None leaves the choice to the owner of the disk.
    """

    def __init__(self, what: str, survival: Survival | None = None) -> None:
        super().__init__(what)
        self.survival = survival


class Survival(enum.Enum):
    """The effect of a crash on pending changes."""

    CLEAN = "all of them survive, as when only the process dies"
    LOST = "none survives"
    TORN = "the oldest survive, up to a random one, of which a random number of bytes does"
    REORDERED = "each sector of each write, and each change of a name, survives or not at random"


class _File:
    """The content of a file, like an inode: `seen` is what reads return, and `durable` what survives a crash."""

    def __init__(self) -> None:
        self.seen = bytearray()
        self.durable = bytearray()
        self.pending: list[_Change] = []
        self.abandoned = False
        """Whether a sync has failed, so that visible data may never become durable."""
        self.unreadable: set[int] = set()
        """Blocks that stay unreadable until they are completely overwritten or truncated away."""

    def blocks(self, offset: int, length: int) -> set[int]:
        """Return the unreadable blocks in a byte range."""
        return (
            self.unreadable.intersection(range(offset // BLOCK_BYTES, -(-(offset + length) // BLOCK_BYTES)))
            if self.unreadable
            else set()
        )

    def see(self, change: _Change) -> None:
        """Make a change visible. The caller has checked that it overwrites unreadable blocks only as a whole."""
        change.apply(self.seen)
        if change.data is None:
            self.unreadable = {block for block in self.unreadable if block * BLOCK_BYTES < change.offset}
        else:
            self.unreadable -= self.blocks(change.offset, len(change.data))


class _Change:
    """A pending change of a file: a write of `data` at `offset` or, if `data` is None, the new length `offset`."""

    def __init__(self, offset: int, data: bytes | None) -> None:
        self.offset = offset
        self.data = data

    def apply(self, content: bytearray) -> None:
        if self.data is None:
            if self.offset <= len(content):
                del content[self.offset :]
            else:
                content.extend(bytes(self.offset - len(content)))
            return
        end = self.offset + len(self.data)
        if end > len(content):
            content.extend(bytes(end - len(content)))
        content[self.offset : end] = self.data

    def pieces(self) -> list[_Change]:
        """Split the change at sector boundaries."""
        if self.data is None:
            return [self]
        parts: list[_Change] = []
        begin = 0
        while begin < len(self.data):
            end = begin + SECTOR_BYTES - (self.offset + begin) % SECTOR_BYTES
            parts.append(_Change(self.offset + begin, self.data[begin:end]))
            begin = end
        return parts


class _Directory:
    """The visible and the durable entries of a directory."""

    def __init__(self) -> None:
        self.seen: dict[str, _File | _Directory] = {}
        self.durable: dict[str, _File | _Directory] = {}


class _NameChange:
    """An atomic pending change of names. Each (directory, name) is bound to a file or directory, or removed."""

    def __init__(self, *assignments: tuple[_Directory, str, _File | _Directory | None]) -> None:
        self.assignments = assignments

    def touches(self, directory: _Directory) -> bool:
        return any(changed is directory for changed, _, _ in self.assignments)

    def see(self) -> None:
        for directory, name, node in self.assignments:
            _assign(directory.seen, name, node)

    def keep(self) -> None:
        for directory, name, node in self.assignments:
            _assign(directory.durable, name, node)


def _assign(names: dict[str, _File | _Directory], name: str, node: _File | _Directory | None) -> None:
    if node is None:
        names.pop(name, None)
    else:
        names[name] = node


class SimFile:
    """An open file of a `SimDisk`. A crash or restart invalidates it."""

    def __init__(self, disk: SimDisk, path: str, file: _File) -> None:
        self._disk = disk
        self._path = path
        self._file = file
        self._boot = disk.boot
        self._open = True

    @property
    def path(self) -> str:
        return self._path

    @property
    def is_open(self) -> bool:
        """Whether `close` has not been called."""
        return self._open

    def write_at(self, offset: int, data: bytes) -> None:
        self._check()
        grown = max(0, offset + len(data) - len(self._file.seen))
        unreadable = self._file.blocks(offset, len(data))
        if any(
            not offset <= block * BLOCK_BYTES < (block + 1) * BLOCK_BYTES <= offset + len(data) for block in unreadable
        ):
            raise StorageError(f"cannot write {self._path}: Input/output error")
        change = _Change(offset, bytes(data))
        self._disk.operate("write", self._path, grown, lambda: self._disk.change_file(self._file, change), offset)

    def read_at(self, offset: int, length: int) -> bytes:
        self._check()
        self._disk.observe("read", self._path)
        if self._file.blocks(offset, length):
            raise Unreadable(f"cannot read {self._path}: Input/output error")
        return bytes(self._file.seen[offset : offset + length])

    def size(self) -> int:
        self._check()
        return len(self._file.seen)

    def is_deleted(self) -> bool:
        return False  # no simulated fault deletes the files of a running node

    def preallocate(self, size: int) -> None:
        self._check()
        grown = size - len(self._file.seen)
        if grown > 0:
            self._disk.operate(
                "preallocate", self._path, grown, lambda: self._disk.change_file(self._file, _Change(size, None))
            )

    def truncate(self, size: int) -> None:
        self._check()
        self._disk.operate("truncate", self._path, 0, lambda: self._disk.change_file(self._file, _Change(size, None)))

    def sync(self) -> None:
        self._check()
        self._disk.sync_file(self._path, self._file)

    def close(self) -> None:
        self._open = False

    def _check(self) -> None:
        if not self._open or self._boot != self._disk.boot:
            raise StorageError(f"{self._path} is not open")


class SimLock:
    """One holder's share of a lock on a `SimDisk`."""

    def __init__(self, disk: SimDisk, path: str) -> None:
        self._disk: SimDisk | None = disk
        self._path = path
        self._boot = disk.boot

    def release(self) -> None:
        disk, self._disk = self._disk, None
        if disk is not None and self._boot == disk.boot:
            disk.locks[self._path] -= 1


class SimDisk:
    """A simulated disk. `operations` counts modifying operations from 1, and faults are planned by that number.

    `capacity_bytes` limits the sum of all file lengths; None means no limit. While `lying` is set, syncs report success
    but make nothing durable.
    """

    def __init__(self, rng: random.Random, *, capacity_bytes: int | None = None) -> None:
        self.operations = 0
        self.capacity_bytes = capacity_bytes
        self.lying = False
        self.boot = 0
        self.locks: dict[str, int] = {}
        self.locked_elsewhere: set[str] = set()
        """Lock files that another process holds."""
        self.history: list[str] = []
        """The kind and path of every counted operation."""
        self.before_operation: Callable[[str, str], None] | None = None
        """Called with the kind and path before each modifying operation."""
        self.ask_crash: Callable[[str, str, int], Survival | None] | None = None
        """Called with the kind, path and offset of each modifying operation. Returns a `Survival` to crash there, else
        None. The offset of a sync is that of the file's newest pending write."""
        self._rng = rng
        self._copies = 0
        self._root = _Directory()
        self._name_changes: list[_NameChange] = []
        self._changed: dict[int, _File] = {}  # Files whose durable content may differ from their visible content.
        self._crash_at: int | None = None
        self._errors: dict[int, StorageError] = {}
        self._read_errors: set[str] = set()
        self._next_read_error: StorageError | None = None
        self._down = False

    # Fault injection

    def crash_at(self, operation: int) -> None:
        """Raise `Crashed` in the operation with this number.

        An interrupted write or change of names is left pending. An interrupted sync has no effect.
        """
        self._crash_at = operation

    def fail_at(self, operation: int, error: StorageError) -> None:
        """Raise `error` in the operation with this number, which has no effect. A failed sync drops pending changes."""
        self._errors[operation] = error

    def fail_next_read(self, error: StorageError) -> None:
        """Raise `error` in the next read of any file."""
        self._next_read_error = error

    def disarm(self) -> None:
        """Cancel all planned crashes and errors."""
        self._crash_at = None
        self._errors.clear()
        self._next_read_error = None

    def fail_reads(self, path: str) -> None:
        """Make every later read of `path` fail with an I/O error."""
        self._read_errors.add(path)

    def put(self, path: str, content: bytes) -> None:
        """Create or replace a durable file and its parent directories, without counting an operation."""
        directory = self._root
        *above, name = path.split("/")
        for part in above:
            below = directory.seen.get(part) or _Directory()
            if not isinstance(below, _Directory):
                raise StorageError(f"cannot put {path}: {part} is a file")
            directory.seen[part] = directory.durable[part] = below
            directory = below
        file = _File()
        file.seen[:] = file.durable[:] = content
        directory.seen[name] = directory.durable[name] = file

    def flip(self, path: str, offset: int, mask: int = 1) -> None:
        """Corrupt the byte at `offset` by flipping the bits in `mask`."""
        file = self._file(path)
        for content in (file.seen, file.durable):
            if offset < len(content):
                content[offset] ^= mask

    def spoil(self, path: str, offset: int) -> None:
        """Make the block that contains `offset` unreadable."""
        self._file(path).unreadable.add(offset // BLOCK_BYTES)

    def overwrite(self, path: str, offset: int, data: bytes) -> None:
        """Corrupt a range of bytes, without changing the file's length."""
        file = self._file(path)
        for content in (file.seen, file.durable):
            content[offset : offset + len(data)] = data[: max(0, len(content) - offset)]

    def shorten(self, path: str, size: int) -> None:
        """Damage a file by truncating it durably to `size`."""
        file = self._file(path)
        del file.seen[size:]
        del file.durable[size:]

    def delete(self, path: str) -> None:
        """Damage the directory by deleting a file durably."""
        directory, name = self._parent(path)
        directory.seen.pop(name)
        directory.durable.pop(name, None)

    def image(self) -> SimDisk:
        """Return a copy of the whole disk, for `restore`."""
        image = SimDisk(self._rng)
        image._root, image._name_changes, changed = copy.deepcopy(
            (self._root, self._name_changes, list(self._changed.values()))
        )
        image._changed = {id(file): file for file in changed}
        image._copies = self._copies
        return image

    def restore(self, image: SimDisk, *, by_file: bool) -> None:
        """Restore `image` while the process is down.

        With `by_file`, the files get new fingerprints, as with a copying tool. A block-level restore leaves no trace.
        """
        self._root, self._name_changes, self._changed = image._root, image._name_changes, image._changed
        self._copies = max(self._copies, image._copies) + 1 if by_file else image._copies

    def forget_pending(self) -> None:
        """Make the pending changes of all files never become durable, although they stay visible."""
        for file in self._changed.values():
            file.pending.clear()
            file.abandoned = True

    def restart(self) -> None:
        """Simulate the death of the process: open files and locks are lost, but pending changes are not."""
        self._down = False
        self.disarm()
        self.boot += 1
        self.locks.clear()

    def crash(self, survival: Survival) -> None:
        """Simulate a power failure and a reboot. `survival` decides which pending changes are kept."""
        if survival is not Survival.CLEAN:
            self._lose_files(survival)
            self._lose_names(survival)
        self.restart()

    @property
    def pending_renames(self) -> int:
        """The number of renames that no directory sync has made durable yet."""
        return sum(len(name_change.assignments) > 1 for name_change in self._name_changes)

    def content(self, path: str) -> bytes:
        """Return the visible content of a file."""
        return bytes(self._file(path).seen)

    def files(self) -> dict[str, bytes]:
        """Return the visible content of every file, by path."""
        found: dict[str, bytes] = {}
        self._walk(self._root, "", found)
        return found

    # The `Disk` interface

    def create(self, path: str) -> SimFile:
        self._check_up()
        directory, name = self._parent(path)
        if name in directory.seen:
            raise StorageError(f"cannot create {path}: it exists")
        file = _File()
        self._rename("create", path, _NameChange((directory, name, file)))
        return SimFile(self, path, file)

    def open(self, path: str) -> SimFile:
        self._check_up()
        return SimFile(self, path, self._file(path))

    def exists(self, path: str) -> bool:
        self._check_up()
        return self._find(path) is not None

    def fingerprint(self, path: str) -> Fingerprint:
        self._check_up()
        self._file(path)
        return Fingerprint(self._copies)

    def unshared_bytes(self, path: str) -> int:
        self._check_up()
        return len(self._file(path).seen)  # each link counts towards the capacity

    def list(self, path: str) -> list[str]:
        self._check_up()
        return sorted(self._directory(path).seen)

    def rename(self, source: str, target: str) -> None:
        node = self._find(source)
        if node is None:
            raise StorageError(f"cannot rename {source}: there is no such file")
        from_directory, from_name = self._parent(source)
        to_directory, to_name = self._parent(target)
        self._rename("rename", target, _NameChange((from_directory, from_name, None), (to_directory, to_name, node)))

    def hard_link(self, source: str, target: str) -> None:
        directory, name = self._parent(target)
        if name in directory.seen:
            raise StorageError(f"cannot link {target}: it exists")
        self._rename("link", target, _NameChange((directory, name, self._file(source))))

    def unlink(self, path: str) -> None:
        self._file(path)
        self._rename("unlink", path, _NameChange((*self._parent(path), None)))

    def deferred_free(self, paths: Collection[str]) -> AbstractContextManager[None]:
        # Space that is freed late looks like a disk that is full for a while, which is simulated already.
        return nullcontext()

    def mkdir(self, path: str) -> None:
        found = self._find(path)
        if isinstance(found, _File):
            raise StorageError(f"cannot create {path}: there is a file")
        if found is None:
            self._rename("mkdir", path, _NameChange((*self._parent(path), _Directory())))

    def remove_tree(self, path: str) -> None:
        found = self._find(path)
        if isinstance(found, _Directory):
            for name in list(found.seen):
                below = f"{path}/{name}"
                if isinstance(found.seen[name], _Directory):
                    self.remove_tree(below)
                else:
                    self.unlink(below)
            self._rename("rmdir", path, _NameChange((*self._parent(path), None)))

    def sync_directory(self, path: str) -> None:
        directory = self._directory(path)

        def keep() -> None:
            if not self.lying:
                self._keep_names(directory)

        self.operate("sync_directory", path, 0, keep)

    def _keep_names(self, directory: _Directory) -> None:
        """Make the pending changes of names in `directory` durable, with the earlier changes of the same names
        elsewhere.

        Otherwise an older pending change of a rename's target could undo that rename in a crash.
        """
        kept: list[_NameChange] = []
        names: set[tuple[int, str]] = set()
        for name_change in reversed(self._name_changes):
            own = {(id(changed), name) for changed, name, _ in name_change.assignments}
            if name_change.touches(directory) or own & names:
                kept.append(name_change)
                names |= own
        for name_change in reversed(kept):
            name_change.keep()
            self._name_changes.remove(name_change)

    def lock(self, path: str) -> SimLock:
        self._check_up()
        if path in self.locked_elsewhere:
            raise DirectoryInUse(f"the directory is in use by another process (it holds {path})")
        self.locks[path] = self.locks.get(path, 0) + 1
        return SimLock(self, path)

    def free_space(self) -> int:
        return 1 << 40 if self.capacity_bytes is None else max(0, self.capacity_bytes - self._used())

    # Used by `SimFile`

    def observe(self, kind: str, path: str) -> None:
        """Raise the planned read error, if there is one."""
        self._check_up()
        error, self._next_read_error = self._next_read_error, None
        if error is not None:
            raise error
        if path in self._read_errors:
            raise StorageError(f"cannot {kind} {path}: Input/output error")

    def operate(self, kind: str, path: str, grown: int, change: Callable[[], None], offset: int = 0) -> None:
        """Count a modifying operation, and then fail, crash or perform it."""
        self._check_up()
        self.operations += 1
        self.history.append(f"{kind} {path}")
        if self.before_operation is not None:
            self.before_operation(kind, path)
        error = self._errors.pop(self.operations, None)
        if error is not None:
            raise error
        full = grown > 0 and self.capacity_bytes is not None and self._used() + grown > self.capacity_bytes
        survival = self.ask_crash(kind, path, offset) if self.ask_crash is not None else None
        crashing = survival is not None or self.operations == self._crash_at
        if full and not crashing:
            raise DiskFull(f"no space left to {kind} {path}")
        if not full and not (crashing and kind.startswith("sync")):
            change()
        if crashing:
            self._down = True
            raise Crashed(f"in operation {self.operations}: {kind} {path}", survival)

    def change_file(self, file: _File, change: _Change) -> None:
        """Make a change of a file visible and pending."""
        file.see(change)
        file.pending.append(change)
        self._changed[id(file)] = file

    def sync_file(self, path: str, file: _File) -> None:
        """Make the pending changes of a file durable."""

        def keep() -> None:
            if self.lying:
                return
            for change in file.pending:
                change.apply(file.durable)
            file.pending.clear()
            if not file.abandoned:
                self._changed.pop(id(file), None)

        try:
            self.operate("sync", path, 0, keep, file.pending[-1].offset if file.pending else 0)
        except StorageError:
            # The kernel marks the pages that it failed to write as clean.
            file.pending.clear()
            file.abandoned = True
            raise

    def _check_up(self) -> None:
        if self._down:
            raise Crashed("the machine is down")

    def _rename(self, kind: str, path: str, name_change: _NameChange) -> None:
        def change() -> None:
            name_change.see()
            self._name_changes.append(name_change)

        self.operate(kind, path, 0, change)

    def _lose_files(self, survival: Survival) -> None:
        for file in self._changed.values():
            match survival:
                case Survival.TORN if file.pending:
                    whole = self._rng.randrange(len(file.pending))
                    for change in file.pending[:whole]:
                        change.apply(file.durable)
                    torn = file.pending[whole]
                    if torn.data is not None:
                        _Change(torn.offset, torn.data[: self._rng.randrange(len(torn.data) + 1)]).apply(file.durable)
                case Survival.REORDERED:
                    for change in file.pending:
                        for piece in change.pieces():
                            if self._rng.random() < 0.5:
                                piece.apply(file.durable)
                case _:
                    pass
            file.pending.clear()
            file.abandoned = False
            file.seen = bytearray(file.durable)
        self._changed.clear()

    def _lose_names(self, survival: Survival) -> None:
        match survival:
            case Survival.TORN:
                kept = self._name_changes[: self._rng.randrange(len(self._name_changes) + 1)]
            case Survival.REORDERED:
                kept = [name_change for name_change in self._name_changes if self._rng.random() < 0.5]
            case _:
                kept = []
        for name_change in kept:
            name_change.keep()
        self._name_changes.clear()
        self._reset_to_durable(self._root)

    def _reset_to_durable(self, directory: _Directory) -> None:
        directory.seen = dict(directory.durable)
        for node in directory.seen.values():
            if isinstance(node, _Directory):
                self._reset_to_durable(node)

    def _used(self) -> int:
        used, directories = 0, [self._root]
        while directories:
            for node in directories.pop().seen.values():
                if isinstance(node, _Directory):
                    directories.append(node)
                else:
                    used += len(node.seen)
        return used

    def _walk(self, directory: _Directory, path: str, found: dict[str, bytes]) -> None:
        for name in sorted(directory.seen):
            node = directory.seen[name]
            below = f"{path}/{name}" if path else name
            if isinstance(node, _Directory):
                self._walk(node, below, found)
            else:
                found[below] = bytes(node.seen)

    def _find(self, path: str) -> _File | _Directory | None:
        node: _File | _Directory | None = self._root
        for name in path.split("/") if path else []:
            node = node.seen.get(name) if isinstance(node, _Directory) else None
        return node

    def _file(self, path: str) -> _File:
        node = self._find(path)
        if not isinstance(node, _File):
            raise StorageError(f"cannot open {path}: there is no such file")
        return node

    def _directory(self, path: str) -> _Directory:
        node = self._find(path)
        if not isinstance(node, _Directory):
            raise StorageError(f"cannot list {path}: there is no such directory")
        return node

    def _parent(self, path: str) -> tuple[_Directory, str]:
        directory, _, name = path.rpartition("/")
        return self._directory(directory), name
