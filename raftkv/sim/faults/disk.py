"""Faults of disks: slow ones, failing ones, full ones, and bytes that change where they lie.

What has rotted is found when it is read. Where the product repairs it (a slot of the hard state, a copy of the identity, the state
store, a snapshot on its way) nobody has to do anything. Where it refuses to start, an operator does what the message says: the
directory is moved away, and the node comes back with an empty one.
"""

from __future__ import annotations

import random

from raftkv.errors import StorageError
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.faults.corruption import repairable_ranges
from raftkv.sim.node import SimNode
from raftkv.storage.identity import IDENTITY_PATHS
from raftkv.storage.wal.hard_state import HARD_STATE_PATH, SLOT_BYTES
from raftkv.storage.wal.replay import MANIFEST_PATH

_SLOT_READ_BYTES = 24
"""Of a slot of the hard state, so much is surely read."""


def slow_disk(context: FaultContext, rng: random.Random) -> None:
    """Each write takes long."""
    _slow_down(context, rng, "slow_disk", (100, 3_000))


def hung_disk(context: FaultContext, rng: random.Random) -> None:
    """Each write takes longer than an election."""
    _slow_down(context, rng, "hung_disk", (100, 2_000))


def _slow_down(context: FaultContext, rng: random.Random, kind: str, lasts_ms: tuple[int, int]) -> None:
    node = context.pick_victim(rng)
    if node.disk_slowdown:
        return
    context.fired(node, kind)
    node.disk_slowdown = kind
    context.undo(rng, lasts_ms, lambda: setattr(node, "disk_slowdown", ""))


def disk_error(context: FaultContext, rng: random.Random) -> None:
    """One of the next operations that change something fails."""
    node = context.pick_victim(rng)
    if node.alive:
        context.fired(node, "disk_error")
        node.faulty_disk = True
        node.disk.fail_at(node.disk.operations + rng.randint(1, 20), StorageError("Input/output error"))


def read_error(context: FaultContext, rng: random.Random) -> None:
    """The next thing that is read cannot be; perhaps at the next start."""
    node = context.pick_victim(rng)
    if node.alive:
        context.fired(node, "read_error")
        if rng.random() < 0.5:
            node.kill()
        node.faulty_disk = True
        node.disk.fail_next_read(StorageError("Input/output error"))


def full_disk(context: FaultContext, rng: random.Random) -> None:
    """There is no space for a while, or little."""
    node = context.pick_victim(rng)
    if node.disk.capacity_bytes is None:
        context.fired(node, "full_disk")
        used = sum(map(len, node.disk.files().values()))
        node.disk.capacity_bytes = used + rng.choice((0, 5_000, 40_000))
        context.undo(rng, (200, 3_000), lambda: setattr(node.disk, "capacity_bytes", None))


def lose_state(context: FaultContext, rng: random.Random) -> None:
    """The state store of a node is gone."""
    node = context.pick_impairable(rng)
    if node is not None and node.disk.exists("state"):
        context.fired(node, "lose_state")
        node.kill()
        node.disk.remove_tree("state")
        node.disk.sync_directory("")
        node.lost_data = True


def wipe(context: FaultContext, rng: random.Random) -> None:
    """A node comes back with an empty directory, and perhaps dies once more while it fills it."""
    node = context.pick_impairable(rng)
    if node is not None:
        context.fired(node, "wipe")
        node.kill()
        node.replace_disk()
        if rng.random() < 0.5:
            node.crash_in = rng.randint(1, 45), rng


def restore(context: FaultContext, rng: random.Random) -> None:
    """A running node's disk is copied, and the copy is put back later: file by file, which the node has to notice, or as an image of the
    machine, which the operator declares."""
    node = context.pick_victim(rng)
    if not (node.serves and context.has_formed) or node.impaired or node.faulty_disk:
        return
    disk, image = node.disk, node.disk.image()

    def put_back() -> None:
        if node.alive and node.disk is disk and context.may_impair(node):
            by_file = rng.random() < 0.5
            context.fired(node, "restore", "by file" if by_file else "as an image")
            node.kill()
            disk.restore(image, by_file=by_file)
            node.declared_restored = not by_file
            node.lost_data = node.torn = True
            node.world.checker.restored(node)

    context.undo(rng, rng.choice(((5, 200), (200, 2_000))), put_back)


def corrupt_log(context: FaultContext, rng: random.Random) -> None:
    """Up to three bytes of a log rot while its node is down. The other nodes have what was there, if it still counts; before the cluster
    has formed, which takes every node, there may be no other copy, and a node in repair then waits for its operator. A block that cannot be
    read may have held several groups, or the header of a segment: then the node refuses to start."""
    node = context.pick_impairable(rng)
    if node is None or not node.world.checker.formed:
        return
    node.kill()
    stretches = repairable_ranges(node.disk)
    for path, begin, end in rng.sample(stretches, min(len(stretches), rng.randint(1, 3))):
        node.unrecoverable |= context.corrupt(
            node, "rot_log", path, rng.randrange(begin, end), rng, 1 << rng.randrange(8)
        )
        node.lost_data = node.torn = True


def corrupt_hard_state(context: FaultContext, rng: random.Random) -> None:
    """One slot of the hard state rots while the node is down. The other one holds the same."""
    node = context.pick_victim(rng)
    if node.alive:
        slot = rng.randrange(2)
        _kill_and_corrupt(
            context, node, rng, "rot_hard_state", HARD_STATE_PATH, slot * SLOT_BYTES + rng.randrange(_SLOT_READ_BYTES)
        )


def corrupt_identity(context: FaultContext, rng: random.Random) -> None:
    """One copy of the identity rots while the node is down."""
    node = context.pick_victim(rng)
    if node.alive:
        path = rng.choice(IDENTITY_PATHS)
        _kill_and_corrupt(context, node, rng, "rot_identity", path, rng.randrange(len(node.disk.content(path))))


def corrupt_manifest(context: FaultContext, rng: random.Random) -> None:
    """The manifest of the log rots while the node is down: it refuses to start, and its directory is moved away."""
    node = context.pick_impairable(rng)
    if node is not None:
        _kill_and_corrupt(
            context, node, rng, "rot_manifest", MANIFEST_PATH, rng.randrange(len(node.disk.content(MANIFEST_PATH)))
        )
        node.unrecoverable = node.lost_data = True


def corrupt_state(context: FaultContext, rng: random.Random) -> None:
    """The state store rots while the node is down: it is set aside, and had again from the log or from another node."""
    node = context.pick_impairable(rng)
    if node is None:
        return
    stores = [path for path in node.disk.files() if path.startswith("state/gen-") and path.endswith("/ROWS")]
    if stores:
        _kill_and_corrupt(
            context, node, rng, "rot_state", stores[-1], rng.randrange(len(node.disk.content(stores[-1])))
        )
        node.lost_data = True


def _kill_and_corrupt(
    context: FaultContext, node: SimNode, rng: random.Random, kind: str, path: str, offset: int
) -> None:
    node.kill()
    context.corrupt(node, kind, path, offset, rng)


def corrupt_snapshot(context: FaultContext, rng: random.Random) -> None:
    """The next snapshot that this node sends or receives rots meanwhile."""
    node = rng.choice(context.nodes)
    node.corrupt_next_snapshot = lambda path, offset: context.corrupt(node, "rot_snapshot", path, offset, rng)
