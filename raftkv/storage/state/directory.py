"""The state directory: the live store, its checkpoints, and the switch to a received snapshot.

::

    state/CURRENT         names the live generation, the snapshot that it came from, and why it is quarantined
    state/gen-00000001/   the files of the live store
    state/snap-<name>/    a checkpoint that is being sent; removed at the next start
    state/part-<name>/    a snapshot that is being received; see `raftkv.storage.state.snapshot_staging`
    state/snap-dropped-<generation>-<index>/   records that the live generation was dropped; see `StateDirectory.drop`

Invariants:

- CURRENT alone decides which state is live, and it is replaced atomically. A crash at any point leaves the old state or
  the new one, and the next start removes the leftovers.
- A snapshot replaces the live state only after every file has been verified and made durable, and after the log
  position stored in it has been compared with the offer.
- A quarantine belongs to one generation: after any crash, either that generation is live and known to be quarantined,
  or another one is live.
- Checkpoints share only immutable files with the live store, as hard links.
- A checkpoint is never offered if it cannot be read, or if one of its immutable files has changed since an earlier
  checkpoint.

The replica decides when to create, send or install a checkpoint. All file access goes through `Disk`, except the
engine's own.
"""

import re
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing, suppress
from os import urandom
from pathlib import PurePosixPath
from typing import Final, Protocol

import msgspec
from msgspec import Struct

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.codec.peer_messages import FileInfo
from raftkv.errors import (
    Busy,
    Corrupt,
    DirectoryInUse,
    DiskFull,
    InvariantBroken,
    StateDamaged,
    StorageError,
    UnknownFormat,
    Unreadable,
)
from raftkv.kv.rows.store import Rows, Store
from raftkv.raft.types import Index, SnapshotMeta
from raftkv.storage.damaged import discard_set_aside
from raftkv.storage.disk import Disk, read_file, replace_file
from raftkv.storage.set_aside import set_directory_aside
from raftkv.storage.state.snapshot_staging import (
    Offer,
    Staging,
    check_offer,
    checksum,
    ignore_progress,
    invalidate_on_error,
    load_offer,
    reuse_files,
    store_offer,
)

CURRENT_MAGIC: Final = b"RKVSTATE"
FORMAT_VERSION: Final = 1
MAX_CURRENT_BYTES: Final = 64 << 20
SPARE_BYTES: Final = 64 << 20
"""Free space that must remain after receiving a snapshot, so that the log can continue."""
_SPARE_SHARE_AFTER_DROP: Final = 4
"""After a drop, this fraction of it is enough. The rest allows for data that has grown since the decision."""

DROPPED: Final = "the disk was full, so the node dropped its state to make room for a snapshot"
"""The quarantine of a dropped state. These bytes are stored in CURRENT and compared, so they must never change."""

IMMUTABLE_SUFFIXES: Final = (".sst", ".blob")
"""The tables and blob files of a store. They never change, so checkpoints share them."""

_GENERATION: Final = re.compile(r"gen-[0-9]{8,18}")
_DROP_RECORD: Final = "snap-dropped-"
"""A stored name. It only looks like that of a checkpoint."""


class Engine(Protocol):
    """Opens stores in directories. Paths are relative to the disk's root."""

    def open(self, path: str) -> Store:
        """Open the store in the existing directory `path`, creating an empty one if the directory is empty."""

    def inspect(self, path: str) -> AbstractContextManager[Rows]:
        """Open a closed store read-only. Every row is read once first, to verify its checksums."""

    def portable(self, name: str) -> bool:
        """Return whether the file `name` is part of the state, rather than a lock file or a diagnostic log."""


class Current(Struct, frozen=True, array_like=True):
    """The content of CURRENT.

    Attributes:
        generation: the name of the live store's directory.
        installed: the snapshot that the generation came from, or None if it started empty.
        quarantined: the reason why the state must not be served, or None.
    """

    generation: str
    installed: SnapshotMeta | None = None
    quarantined: str | None = None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Current)


def read_current(disk: Disk, path: str) -> Current:
    """Read the file CURRENT at `path`. Raises the errors of `StateDirectory`."""
    try:
        current = _decoder.decode(unwrap(CURRENT_MAGIC, FORMAT_VERSION, read_file(disk, path, MAX_CURRENT_BYTES)))
        if not _GENERATION.fullmatch(current.generation):
            raise Damaged(f"it names the generation {current.generation[:40]!r}")
        return current
    except (Damaged, Corrupt, Unreadable, ValueError, RecursionError) as error:
        raise StateDamaged(f"{path} is damaged ({error})") from error
    except UnknownVersion as error:
        raise UnknownFormat(f"upgrade raftkv: {path} cannot be used; {error}") from error


class StateDirectory:
    """The open state directory of a node. Its methods may be called from any thread.

    Args:
        disk: the data directory.
        engine: opens the stores.
        meta_of: reads a state's applied position and configuration from its rows.
        path: the state directory, relative to the data directory.
        token: returns a checkpoint name that is unique across all nodes and restarts.

    Raises:
        StateDamaged: CURRENT or the live store is damaged.
        UnknownFormat: a newer release wrote CURRENT.
        StorageError: the directory cannot be read or written.
    """

    def __init__(
        self,
        disk: Disk,
        engine: Engine,
        meta_of: Callable[[Rows], SnapshotMeta],
        path: str = "state",
        token: Callable[[], str] = lambda: urandom(8).hex(),
    ) -> None:
        self._disk = disk
        self._engine = engine
        self._meta_of = meta_of
        self._path = path
        self._token = token
        self._lock = threading.RLock()
        # Held only while CURRENT is replaced, so that `quarantine` does not wait for a checkpoint to finish.
        self._switching = threading.Lock()
        self.before_install: Callable[[SnapshotMeta, Rows], None] = lambda meta, rows: None
        """Called with a verified snapshot while the old state is still live, so that it can call `set_aside`."""
        self._staging: Staging | None = None
        self.spare_bytes = SPARE_BYTES
        self.discardable_index: Index = 0
        """What was passed to `drop` before the restart, if the live state is a dropped one; otherwise 0."""
        self.wanted_bytes = 0
        """The free space that an offered snapshot needs, if it did not fit."""
        self._checksums: dict[tuple[str, str, int], int] = {}
        # Directory entries left by a killed process may exist only in the page cache. Make them durable before relying
        # on them or removing anything because of them.
        disk.mkdir(path)
        disk.sync_directory(path.rpartition("/")[0])
        disk.sync_directory(path)
        self._current = self._load_current()
        self._clean_up()
        self._resume_drop()
        self._store = self._open(self._current.generation)

    @property
    def store(self) -> Store:
        """The live store."""
        return self._store

    @property
    def installed(self) -> SnapshotMeta | None:
        """The snapshot that the live state came from, if any. The log must begin at or after it."""
        return self._current.installed

    @property
    def generation(self) -> str:
        """The name of the live generation."""
        return self._current.generation

    @property
    def quarantined(self) -> str | None:
        """The reason why the live state must not be served, or None if it is not quarantined."""
        return self._current.quarantined

    def quarantine(self, generation: str, reason: str) -> None:
        """Durably mark the state of `generation` as wrong, until a snapshot replaces it. Blocks.

        Does nothing if that generation is no longer live.

        Raises:
            DiskFull: there is no space. Nothing has changed.
            StorageError: the disk failed.
        """
        with self._switching:
            if generation == self._current.generation and self.quarantined != DROPPED:
                self._switch(Current(generation, self._current.installed, reason))

    def freed_by_drop(self) -> int:
        """Return the space that `drop` would free. Unflushed writes take none, and a file with other links stays."""
        path, total = f"{self._path}/{self.generation}", 0
        for name in self._disk.list(path):
            with suppress(StorageError):  # the store has just deleted it
                total += self._disk.unshared_bytes(f"{path}/{name}")
        return total

    def drop(self, discardable_index: Index) -> None:
        """Close and delete the live store, and quarantine its generation until a snapshot replaces it. Blocks.

        The disk may have no room for a new file, so renaming the store's directory is what decides: after a crash, the
        state is either whole or dropped. The new name records `discardable_index`, up to which the log is not needed.

        Raises:
            StorageError: the disk failed.
        """
        with self._lock:
            self.close()
            record = f"{self._path}/{self._drop_record_prefix}{discardable_index}"
            self._disk.rename(f"{self._path}/{self.generation}", record)
            self._disk.sync_directory(self._path)
            self._finish_drop(record)

    @property
    def _drop_record_prefix(self) -> str:
        return f"{_DROP_RECORD}{self.generation}-"

    def _resume_drop(self) -> None:
        for name in self._disk.list(self._path):
            if found := re.fullmatch(f"{self._drop_record_prefix}([0-9]+)", name):
                self.discardable_index = int(found[1])
                self._finish_drop(f"{self._path}/{name}")

    def _finish_drop(self, record: str) -> None:
        for name in self._disk.list(record):
            path = f"{record}/{name}"
            try:
                self._disk.unlink(path)
            except StorageError:
                self._disk.remove_tree(path)  # a tool may have left a subdirectory
                if self._disk.exists(path):
                    raise
        with self._switching, suppress(DiskFull):  # the record is enough for the next start
            self._current = Current(self.generation, None, DROPPED)
            self._write_current(self._path, self._current)

    def checkpoint(self) -> StateCheckpoint:
        """Create a durable checkpoint of the live store. Blocks while it flushes and reads every row and file.

        A checkpoint shares its immutable files with the live store, so corruption in it is corruption of the live
        state, and would affect every later checkpoint too.

        Raises:
            DiskFull: there is no space. The partial checkpoint was removed.
            StateDamaged: the state is corrupt.
            StorageError: the store or the disk failed.
        """
        with self._lock:
            return self._checkpoint()

    def _checkpoint(self) -> StateCheckpoint:
        self._store.flush()
        name = self._token()
        path = f"{self._path}/snap-{name}"
        try:
            self._store.checkpoint(PurePosixPath(f"snap-{name}"))
            with self._engine.inspect(path) as rows:
                meta = self._meta_of(rows)
            files = tuple(self._describe(path, file) for file in self._disk.list(path) if self._engine.portable(file))
        except DiskFull:
            self._disk.remove_tree(path)
            raise
        names = {file.name for file in files}
        self._checksums = {key: crc for key, crc in self._checksums.items() if key[1] in names}
        return StateCheckpoint(self._disk, path, name, meta, files)

    def link_checkpoint(self, path: str) -> tuple[str, bytes | None]:
        """Create an unverified checkpoint at `path` in the data directory. Blocks.

        Returns:
            Its generation and its position row.

        Raises:
            StorageError: the disk is full, or the store or the disk failed. The caller removes `path`.
        """
        with self._lock:
            self._store.flush()
            return self.generation, self._store.checkpoint(PurePosixPath("..", path))

    def stage(
        self,
        name: str,
        meta: SnapshotMeta,
        files: Sequence[FileInfo],
        on_progress: Callable[[], None] = ignore_progress,
    ) -> Staging:
        """Return the staging area for a snapshot. Blocks.

        Data received earlier is reused, also from another snapshot that has files in common with this one. Only one
        snapshot is staged at a time, so the previous staging area is closed. `on_progress` is called periodically, on
        any thread, during this call and during the staging area's long operations.

        Raises:
            ProtocolError: the offer is invalid.
            DiskFull: there is not enough space for the whole snapshot.
            StorageError: the disk failed. The staged data will not be reused.
        """
        offer = Offer(name, meta, tuple(files))
        check_offer(offer)
        with self._lock:
            return self._stage(name, offer, on_progress)

    def _stage(self, name: str, offer: Offer, on_progress: Callable[[], None]) -> Staging:
        if self._staging is not None:
            self._staging.supersede()
        path = f"{self._path}/part-{name}"
        if load_offer(self._disk, path) != offer:
            self._disk.remove_tree(path)
            self._disk.mkdir(path)
            self._disk.mkdir(f"{path}/data")
            store_offer(self._disk, path, offer)
        with invalidate_on_error(self._disk, path):
            staging = Staging(self._disk, path, offer, on_progress)
        # even if it does not fit: the offer will be repeated, and the next call closes this one
        self._staging = staging
        for other in self._parts():
            if other != path:
                with invalidate_on_error(self._disk, other):
                    reuse_files(self._disk, other, staging, on_progress)
                self._disk.remove_tree(other)
        needed = sum(size for _, _, size in staging.missing())
        needed += self.spare_bytes // (_SPARE_SHARE_AFTER_DROP if self.quarantined == DROPPED else 1)
        self.wanted_bytes = 0
        if needed > self._disk.free_space():
            self.wanted_bytes = needed
            raise DiskFull(
                f"a snapshot that needs {needed} more bytes does not fit into {self._path}: free some space on this "
                "disk"
            )
        return staging

    def install(self, staging: Staging) -> Store:
        """Atomically replace the live store with a finished staging area, and return the new store. Blocks.

        The old store is closed.

        Raises:
            DiskFull: there is no space to open the store or to update CURRENT. The old state stays live, and the call
                can be repeated.
            Corrupt: the snapshot is corrupt, or its position differs from the offer. The old state stays live.
            StorageError: the disk failed. After a restart, either the old or the new state is live.
        """
        if not staging.finished:
            raise InvariantBroken(f"the snapshot {staging.offer.name} is to be installed and was not verified")
        with self._lock:
            return self._install(staging)

    def _install(self, staging: Staging) -> Store:
        generation = f"gen-{int(self._current.generation[4:]) + 1:08}"
        target = f"{self._path}/{generation}"
        # otherwise an earlier attempt renamed it and then ran out of space
        if self._disk.exists(f"{staging.path}/data"):
            self._disk.remove_tree(target)
            self._disk.rename(f"{staging.path}/data", target)
        self._disk.sync_directory(staging.path)
        self._disk.sync_directory(self._path)
        try:
            store = self._engine.open(target)
            meta = self._meta_of(store)
            if meta.index != staging.offer.meta.index or meta.term != staging.offer.meta.term:
                store.close()
                raise Corrupt(
                    f"a snapshot was offered for index {staging.offer.meta.index}, but its state is at index "
                    f"{meta.index}"
                )
        except Corrupt as error:
            self._disk.remove_tree(target)
            staging.discard()
            raise Corrupt(str(error)) from error  # not StateDamaged, which would refer to the live state
        try:
            self.before_install(meta, store)
            with self._switching:
                self._switch(Current(generation, meta))
        except StorageError:
            store.close()
            raise
        old, self._store = self._store, store
        with suppress(StorageError):  # its unflushed writes are no longer needed
            old.close()
        try:
            staging.discard()
            self._clean_up(live_only=True)
        except StorageError:
            # Some systems cannot remove files that are still open, for example in a long scan. The next start removes
            # them.
            return store
        return store

    def set_aside(self) -> str:
        """Keep the live state, with the log and the identity, in a new subdirectory, and return its name. Blocks.

        Raises:
            StorageError: the disk is full, or the store or the disk failed.
        """
        with self._lock:
            return set_directory_aside(self._disk, self.add_checkpoint)

    def add_checkpoint(self, directory: str) -> None:
        """Make a checkpoint of the live state the state of the subdirectory `directory`. Raises like `set_aside`."""
        name, target = f"snap-{self._token()}", f"{directory}/{self._path}"
        with self._lock:
            try:
                self._store.checkpoint(PurePosixPath(name))
                self._disk.mkdir(target)
                self._disk.rename(f"{self._path}/{name}", f"{target}/{self.generation}")
            except DiskFull:
                self._disk.remove_tree(f"{self._path}/{name}")
                raise
            self._disk.sync_directory(self._path)
            self._write_current(target, self._current)

    def flush(self) -> None:
        """Make the live store durable. Blocks.

        Also removes partial snapshots that the state has overtaken, for example because a new leader still had the
        missing entries.

        Raises:
            StorageError: the flush failed.
        """
        self._store.flush()
        with suppress(StorageError):  # a leftover only wastes space
            if self._parts():
                with self._lock:
                    self._remove_overtaken(self._meta_of(self._store).index)

    def _remove_overtaken(self, index: Index) -> None:
        for path in self._parts():
            offer, staging = load_offer(self._disk, path), self._staging
            if offer is not None and offer.meta.index > index:
                continue
            if staging is not None and staging.path == path:
                self.wanted_bytes = 0
                staging.close()
                if staging.finished:
                    continue  # it may be about to be installed
            self._disk.remove_tree(path)

    def reopen(self) -> Store:
        """Close the live store after a failure, and reopen it as of its last flush. Blocks.

        Raises:
            DiskFull: there is still no space.
            Busy: a long read still holds the old store open. Retry later.
            StorageError: the store cannot be opened.
        """
        with self._lock:
            with suppress(StorageError):  # the store has already failed, and its unflushed writes are in the log
                self._store.close()
            try:
                self._store = self._open(self._current.generation)
            except DirectoryInUse as error:
                raise Busy(f"the state cannot be opened again yet: {error}") from error
            return self._store

    def size_bytes(self) -> int:
        """Return the size of the live store's files. Those that the store deletes meanwhile are left out."""
        path, total = f"{self._path}/{self.generation}", 0
        for name in self._disk.list(path) if self._disk.exists(path) else ():
            if name == "LOCK":  # closing any descriptor of this file would release the store's POSIX lock
                continue
            with suppress(StorageError), closing(self._disk.open(f"{path}/{name}")) as file:
                total += file.size()
        return total

    def free_bytes(self) -> int:
        """Return the free space on the disk."""
        return self._disk.free_space()

    def discard_damaged_state(self) -> bool:
        """Delete a damaged state that was set aside, to free its space. Return whether there was one. Blocks.

        Raises:
            StorageError: it could not be removed completely.
        """
        return discard_set_aside(self._disk)

    def close(self) -> None:
        """Close the live store. Idempotent. Errors are ignored, because unflushed writes are in the log."""
        with suppress(StorageError):
            self._store.close()

    def _load_current(self) -> Current:
        path = f"{self._path}/CURRENT"
        if not self._disk.exists(path):
            generations = [name for name in self._disk.list(self._path) if name.startswith("gen-")]
            if generations:
                raise StateDamaged(f"{path} is missing although {generations[0]} is there: {self._recovery_advice}")
            # CURRENT is written before the directory exists, so a missing first generation means an empty state.
            self._switch(Current("gen-00000001"))
            return self._current
        try:
            return read_current(self._disk, path)
        except StateDamaged as error:
            raise StateDamaged(f"{error}: {self._recovery_advice}") from error

    @property
    def _recovery_advice(self) -> str:
        return f"restart the node to rebuild the state in {self._path} from the log or another node"

    def _switch(self, current: Current) -> None:
        self._write_current(self._path, current)
        self._current = current

    def _write_current(self, directory: str, current: Current) -> None:
        replace_file(self._disk, f"{directory}/CURRENT", wrap(CURRENT_MAGIC, FORMAT_VERSION, _encoder.encode(current)))

    def _open(self, generation: str) -> Store:
        path = f"{self._path}/{generation}"
        if not self._disk.exists(path):
            if self._current.installed is not None:
                raise StateDamaged(f"{path} is missing although {self._path}/CURRENT names it: {self._recovery_advice}")
            self._disk.mkdir(path)
            self._disk.sync_directory(self._path)
        return self._engine.open(path)

    def _clean_up(self, *, live_only: bool = False) -> None:
        """Remove old generations and, unless `live_only`, checkpoints and snapshots that cannot be resumed."""
        for name in self._disk.list(self._path):
            path = f"{self._path}/{name}"
            stale = name.startswith("gen-") and name != self._current.generation
            if name.startswith(_DROP_RECORD):
                stale = not name.startswith(self._drop_record_prefix)
            elif not live_only:
                stale |= name.startswith("snap-") or (name.startswith("part-") and load_offer(self._disk, path) is None)
            if stale:
                self._disk.remove_tree(path)
        self._checksums = {key: crc for key, crc in self._checksums.items() if key[0] == self._current.generation}

    def _parts(self) -> list[str]:
        return [f"{self._path}/{name}" for name in self._disk.list(self._path) if name.startswith("part-")]

    def _describe(self, directory: str, name: str) -> FileInfo:
        """Return the size and checksum of a checkpoint's file.

        An immutable file whose checksum differs from an earlier checkpoint's is corrupt.
        """
        file = self._disk.open(f"{directory}/{name}")
        try:
            size = file.size()
            crc = checksum(file, 0, size)
        except Unreadable as error:
            raise StateDamaged(f"{error}: {self._recovery_advice}") from error
        finally:
            file.close()
        key = self._current.generation, name, size
        if name.endswith(IMMUTABLE_SUFFIXES) and self._checksums.setdefault(key, crc) != crc:
            raise StateDamaged(f"{directory}/{name} has changed since an earlier checkpoint: {self._recovery_advice}")
        return FileInfo(name, size, crc)


class StateCheckpoint:
    """An immutable copy of a store. `name` is unique across all nodes, and `meta` was read from the copy itself."""

    def __init__(self, disk: Disk, path: str, name: str, meta: SnapshotMeta, files: tuple[FileInfo, ...]) -> None:
        self.name = name
        self.meta = meta
        self.files = files
        self._disk = disk
        self._path = path

    def read(self, file: int, offset: int, size: int) -> bytes:
        """Read `size` bytes at `offset` of file number `file`, or fewer at its end. Blocks."""
        handle = self._disk.open(f"{self._path}/{self.files[file].name}")
        try:
            return handle.read_at(offset, size)
        finally:
            handle.close()

    def discard(self) -> None:
        """Remove the checkpoint from disk. Blocks. Idempotent."""
        self._disk.remove_tree(self._path)
