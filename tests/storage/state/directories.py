"""State directories with sample data, and snapshot transfers between them."""

import random
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

from raftkv.codec.peer_messages import FileInfo
from raftkv.kv.rows.store import Rows, Store
from raftkv.raft.types import Configuration, Member, SnapshotMeta
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.disk import Disk, OsDisk
from raftkv.storage.state.directory import Engine, StateCheckpoint, StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine
from raftkv.storage.state.snapshot_staging import Staging

CHUNK = 200
CONFIGURATION = Configuration((Member("n1", 7, "h:1"),), ("n1",))


def meta_of(rows: Rows) -> SnapshotMeta:
    """Where a state of these tests stands: its row ``at`` is the index, its term is 3."""
    index = int(rows.get(b"at") or b"0")
    return SnapshotMeta(index, 3 if index else 0, CONFIGURATION if index else Configuration())


def fill(store: Store, index: int) -> None:
    """Make `store` stand at `index`, with some rows."""
    store.write({b"at": b"%d" % index, **{b"%d-%d" % (index, n): b"x" * 40 for n in range(10)}})


def model(disk: Disk, token: str = "t", directory: type[StateDirectory] = StateDirectory) -> StateDirectory:
    """A state directory with model stores on `disk`."""
    tokens = count(1)
    return directory(disk, ModelEngine(disk), meta_of, token=lambda: f"{token}{next(tokens)}")


def leader(index: int = 10) -> StateCheckpoint:
    """A checkpoint at `index`, on a disk of its own."""
    disk = SimDisk(random.Random(0))
    state = model(disk, "leader")
    fill(state.store, index)
    return state.checkpoint()


def transfer(
    checkpoint: StateCheckpoint, staging: Staging, most: int | None = None, order: random.Random | None = None
) -> int:
    """Copy what is missing, at most `most` chunks; how many were copied."""
    chunks = [
        (file, at, min(CHUNK, offset + size - at))
        for file, offset, size in staging.missing()
        for at in range(offset, offset + size, CHUNK)
    ]
    if order is not None:
        order.shuffle(chunks)
    for file, offset, size in chunks[:most]:
        staging.write(file, offset, checkpoint.read(file, offset, size))
    return len(chunks[:most])


def receive(state: StateDirectory, checkpoint: StateCheckpoint) -> Store:
    """Everything a receiver does."""
    staging = state.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
    transfer(checkpoint, staging)
    staging.finish()
    return state.install(staging)


def sim(seed: int = 0, **settings: int) -> SimDisk:
    """An empty disk."""
    return SimDisk(random.Random(seed), **settings)


def crash_points(run: Callable[[SimDisk], object]) -> Iterator[tuple[int, Survival, SimDisk, bool]]:
    """Run in a world of its own for each operation and each fate of what was pending: crash there, and come back. Where
    chance decides what is lost, it does so several times."""
    chances = {Survival.CLEAN: 1, Survival.LOST: 1, Survival.TORN: 4, Survival.REORDERED: 12}
    for survival, chance in [(survival, chance) for survival, times in chances.items() for chance in range(times)]:
        for operation in count(1):
            disk = prepared(1000 * chance + operation)
            disk.crash_at(disk.operations + operation)
            try:
                run(disk)
                finished = True
            except Crashed:
                finished = False
            disk.crash(survival)
            yield operation, survival, disk, finished
            if finished:
                break


def prepared(seed: int) -> SimDisk:
    """A disk with a state at 2, flushed."""
    disk = sim(seed)
    state = model(disk)
    fill(state.store, 2)
    state.store.flush()
    state.close()
    return disk


def info(name: str, data: bytes) -> FileInfo:
    """What a file of an offer is described by."""
    disk = sim()
    file = disk.create("file")
    file.write_at(0, data)
    state = StateDirectory(disk, ModelEngine(disk), meta_of)
    disk.rename("file", "state/file")
    described = state._describe("state", "file")
    return FileInfo(name, described.size, described.crc)


def rocks(path: Path) -> tuple[StateDirectory, Engine]:
    """A state directory with RocksDB below `path`."""
    engine = RocksEngine(path)
    return StateDirectory(OsDisk(path), engine, meta_of), engine
