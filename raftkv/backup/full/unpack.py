"""Fills an empty data directory from a backup, as the only voter of a new cluster.

The directory is built in the subdirectory `STAGING` and then moved up. A node refuses to start at every point before
the last move: first because the directory holds foreign files, then because it has an identity without a whole log.

The new epoch is the time of the restore in Unix seconds. The next number after the backup's would not do: the cluster
may have been recovered or restored since, and a node of that later epoch would stop the restored one.
"""

import os
import secrets
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

from msgspec import Struct
from msgspec.structs import replace

from raftkv.backup.full.archive import Progress, no_progress
from raftkv.backup.full.manifest import Source, describe_state
from raftkv.errors import BackupError, Busy
from raftkv.kv.restore import begin_restored_state, highest_number
from raftkv.kv.rows.store import Ranges, Rows, Store, Writes
from raftkv.kv.shards.steps import RECOVERED, RESTORED
from raftkv.kv.state_machine import KvMachine, Position
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, HardState, Member, SnapshotMeta
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.disk import Disk, OsDisk, sync_directory
from raftkv.storage.identity import IDENTITY_PATHS, Identity, create_identity, random_incarnation
from raftkv.storage.restore_marks import DESCENT_PATH, RESTORED_PATH, STAGING, store_mark
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine, RocksStore, StoreSettings
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.storage.wal.replay import LOG_DIRECTORY
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings
from raftkv.support import polling

CLOCK_TOLERANCE_MS: Final = 60_000
"""How far this machine's clock may be behind the time of the backup."""
UNRECORDED_NUMBERS: Final = 10**9
"""How many tokens a cluster with a fast clock may have issued after its last upload."""

_MOVE_ORDER: Final = (STATE_PATH, *IDENTITY_PATHS, LOG_DIRECTORY, DESCENT_PATH, RESTORED_PATH, HARD_STATE_PATH)
_STALL_PAUSE_S: Final = 0.02
SMALL_STORE: Final = StoreSettings(memtable_bytes=4 << 20, memtables=3, block_cache_bytes=4 << 20)


Finish = Callable[[Disk, Source, Rows], object]
"""Called with a complete directory before it is moved up, and with the restored cluster's description and state."""


class Restorable(Protocol):
    """A full backup, or a moment of a continuous one. After `load`, `source` describes the loaded state."""

    source: Source

    def load(self, store: Store, progress: Progress) -> None:
        """Put the state into the empty `store`. Raises `BackupError`."""


@runtime_checkable
class Recorded(Protocol):
    """A `Restorable` whose location also records what its cluster did later, up to the entry `highest_index`."""

    highest_index: int
    warn: Callable[[str], None]


class Succession(Struct, frozen=True):
    """An epoch that replaces its cluster without asking it, because `raftkv recover` has made sure that it is lost.

    Attributes:
        check: called with the configuration of the loaded state. It may raise to end the restore.
        is_online: the cluster goes on with its own nodes and settings, so it cannot be a copy.
        from_backup: the source is not a node's own data.
    """

    cluster_id: bytes
    epoch: int
    check: Callable[[Configuration], object]
    is_online: bool = False
    from_backup: bool = False


class Target(Struct, frozen=True, kw_only=True):
    """The node that a backup is restored as.

    Attributes:
        peer_address: the address that other nodes will dial.
        new_cluster: give the cluster an identity of its own, instead of a new epoch of the original.
        cluster_name: replaces the name in the backup.
        replace_cluster: stop the original cluster even if it has a leader.
        begun_ms: when the operator gave the command; 0 for an automatic restore.
        keeps_location: see `begin_restored_state`. An online succession always does.
    """

    data_dir: Path
    name: str
    peer_address: str
    new_cluster: bool = False
    cluster_name: str | None = None
    replace_cluster: bool = False
    begun_ms: int = 0
    succession: Succession | None = None
    keeps_location: bool = False


class Restored(Struct, frozen=True):
    """The result of a restore. Revisions, fencing tokens and lease ids continue above `revision`."""

    name: str
    cluster_name: str
    cluster_id: str
    epoch: int
    revision: int
    source: Source


def restore(
    backup: Restorable,
    target: Target,
    wal_settings: WalSettings,
    progress: Progress = no_progress,
    wall_ns: Callable[[], int] = time.time_ns,
    finish: Finish | None = None,
) -> Restored:
    """Restore `backup` into the data directory of `target`, which stays empty after an error.

    Root gives the result to the owner of the directory, or of the one in which it is created.

    Raises:
        BackupError: the backup is damaged, the directory is not empty, or the clock is behind.
        StorageError, OSError: the directory cannot be written.
    """
    directory = target.data_dir
    if not isinstance(backup, Recorded):
        _check_clock(backup.source, wall_ns())
    _check_empty(directory)
    existed, staging = directory.exists(), directory / STAGING
    lineage = [directory.resolve(), *directory.resolve().parents]
    created = [path for path in lineage if not path.exists()]
    owner = lineage[len(created)].stat()
    OsDisk(directory)  # creates it durably, for its owner only
    staging.mkdir(0o700)  # fails if another restore has begun
    try:
        restored = build(backup, target, OsDisk(staging), wal_settings, progress, finish, wall_ns)
        if os.name == "posix" and os.geteuid() == 0 != owner.st_uid:
            _give_to(owner, staging, created)
    except BaseException:
        shutil.rmtree(staging, ignore_errors=True)
        if not existed:
            with suppress(OSError):
                directory.rmdir()
        raise
    move_up(staging)
    return restored


def move_up(staging: Path) -> None:
    """Move a complete directory from `staging` into its parent. After a crash, this can be repeated."""
    for name in _MOVE_ORDER:
        if (staging / name).exists():
            (staging / name).rename(staging.parent / name)
            sync_directory(staging.parent)
    shutil.rmtree(staging)


def is_half_moved(staging: Path) -> bool:
    """Return whether `move_up` was interrupted between its first move and its last."""
    first, *_, last = _MOVE_ORDER
    has_begun = (staging.parent / first).exists() and not (staging / first).exists()
    return has_begun and (staging / last).exists() and not (staging.parent / last).exists()


def begin_state(
    backup: Restorable,
    store: Store,
    now_us: int,
    configuration: bytes,
    *,
    new_cluster: bool = False,
    keeps_location: bool = False,
) -> Position:
    """Turn the state that `backup` has loaded into the first state of a restored cluster. Raises `BackupError`."""
    return begin_restored_state(
        store,
        _first_index(backup, store, now_us),
        configuration,
        new_cluster=new_cluster,
        keeps_location=keeps_location,
    )


def _first_index(backup: Restorable, store: Store, now_us: int) -> int:
    """Return a number above all that were issued. That is the time, unless it is behind the cluster's numbers."""
    source = backup.source
    if not isinstance(backup, Recorded):
        _check_clock(source, now_us * 1_000)
        return now_us
    highest = max(backup.highest_index, highest_number(store))
    was_ahead = source.index // 1_000 > source.created_ms + CLOCK_TOLERANCE_MS
    is_behind = now_us // 1_000 < source.created_ms - CLOCK_TOLERANCE_MS
    if is_behind:
        backup.warn(f"the backup is from {source.created:%Y-%m-%d %H:%M:%S} UTC, so its clock or this one is wrong")
    if now_us > highest + (UNRECORDED_NUMBERS if was_ahead or is_behind else 0):
        return now_us
    return highest + UNRECORDED_NUMBERS + now_us % UNRECORDED_NUMBERS  # so two restores of one state differ


def _check_clock(source: Source, now_ns: int) -> None:
    if now_ns // 1_000_000 < source.created_ms - CLOCK_TOLERANCE_MS:
        raise BackupError(
            f"the backup was taken at {source.created:%Y-%m-%d %H:%M:%S} UTC, which is in the future by this "
            "machine's clock. Fencing tokens are derived from that clock, so correct it first"
        )


def _give_to(owner: os.stat_result, staging: Path, created: list[Path]) -> None:
    with suppress(PermissionError):  # root may lack the right, as in a container; the node then names the remedy
        for _, directories, files, parent in os.fwalk(staging, topdown=False):
            for name in (*directories, *files):
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=parent, follow_symlinks=False)
        for path in created:
            os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)


def _check_empty(directory: Path) -> None:
    names = [path.name for path in directory.iterdir()] if directory.exists() else []
    if STAGING in names:
        raise BackupError(f"another restore into {directory} is running or was interrupted; if it ended, empty it")
    if found := [name for name in names if not name.startswith(".") and name != "lost+found"]:
        raise BackupError(f"{directory} is not empty: it holds {min(found)}. Move it away, or choose another directory")


def build(
    backup: Restorable,
    target: Target,
    disk: OsDisk,
    wal_settings: WalSettings,
    progress: Progress,
    finish: Finish | None,
    wall_ns: Callable[[], int] = time.time_ns,
) -> Restored:
    """Create the state, the log and the identity in the empty directory `disk`. Raises like `restore`."""
    member = Member(target.name, random_incarnation(), target.peer_address)
    succession = target.succession
    with closing(StateDirectory(disk, _LoadingEngine(disk.root), snapshot_meta_of)) as state:
        backup.load(state.store, progress)
        source, now_us = backup.source, wall_ns() // 1_000
        configuration = _first_configuration(member, target, snapshot_meta_of(state.store).configuration)
        position = begin_restored_state(
            state.store,
            _first_index(backup, state.store, now_us),
            encode_configuration(configuration),
            new_cluster=target.new_cluster,
            suspension=RESTORED if succession is None or succession.from_backup else RECOVERED,
            keeps_location=target.keeps_location or (succession is not None and succession.is_online),
        )
        KvMachine(state.store)  # fails now if the node could not load the state
        state.flush()
        with closing(Wal.open(disk, wal_settings)) as wal:
            begin = SnapshotMeta(position.index, position.term, configuration)
            wal.write([LogWrite(0, HardState(position.term), begin, (), position.index)])
        identity = create_identity(disk, _identity(source, target, member, position.index // 1_000_000))
        if succession is None:
            store_mark(disk, RESTORED_PATH, identity.cluster_id, source.first_cluster_id)
        if finish is not None:
            restored = describe_state(identity, state.store, now_us // 1_000, state.store.estimated_rows())
            finish(disk, replace(restored, clock_ms=position.clock_ms), state.store)
    return Restored(member.id, identity.cluster_name, identity.cluster_id.hex(), identity.epoch, position.index, source)


def _first_configuration(member: Member, target: Target, former: Configuration) -> Configuration:
    first = Configuration((member,), (member.id,), begun_ms=0 if target.new_cluster else target.begun_ms)
    if target.succession is None:
        return first
    target.succession.check(former)
    return replace(
        first,
        lease_reads=former.lease_reads,
        autopilot_paused=former.autopilot_paused,
        promise_ticks=former.promise_ticks,
    )


def _identity(source: Source, target: Target, member: Member, now_s: int) -> Identity:
    identity = Identity(
        secrets.token_bytes(16),
        target.cluster_name or source.cluster_name,
        member.id,
        member.incarnation,
        0,
        (member,),
        epoch=0 if target.new_cluster else max(source.epoch + 1, now_s),
        root=b"" if target.new_cluster else bytes.fromhex(source.first_cluster_id),
        spares_leader=not target.replace_cluster,
    )
    if (succession := target.succession) is None:
        return identity
    return replace(identity, cluster_id=succession.cluster_id, epoch=succession.epoch, spares_leader=False)


class LoadingStore(RocksStore):
    """A store that waits out write stalls, because nothing else needs its thread."""

    def write(self, writes: Writes, clear: Ranges = ()) -> None:
        while True:
            try:
                return super().write(writes, clear)
            except Busy:
                polling.sleep(_STALL_PAUSE_S)


@contextmanager
def temporary_store(settings: StoreSettings | None = None) -> Iterator[Store]:
    """Provide an empty store in the temporary directory."""
    work = tempfile.TemporaryDirectory(prefix="raftkv-")
    try:
        with work, closing(LoadingStore(Path(work.name, "state"), settings)) as store:
            yield store
    finally:
        work.cleanup()  # a closed terminal fails a read first, and its SIGHUP may then interrupt the first cleanup


class _LoadingEngine(RocksEngine):
    def open(self, path: str) -> RocksStore:
        return LoadingStore(self._root / path)
