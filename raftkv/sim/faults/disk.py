"""Disk faults: slowness, I/O errors, lack of space, lost data and corruption.

A node detects corruption when it reads the data. It repairs a hard state slot, a copy of the identity, the state store
or a snapshot in transit by itself. If it refuses to start, the simulated operator follows the error message: the
directory is moved away and the node restarts with an empty one.
"""

import random

from raftkv.errors import StorageError
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.faults.corruption import repairable_ranges
from raftkv.sim.node import SimNode
from raftkv.storage.identity import IDENTITY_PATHS
from raftkv.storage.wal.hard_state import HARD_STATE_PATH, SLOT_BYTES
from raftkv.storage.wal.replay import MANIFEST_PATH

_SLOT_READ_BYTES = 24
"""The prefix of a hard state slot that is always read, so corruption there is always detected."""


def slow_disk(context: FaultContext, rng: random.Random) -> None:
    """Make every write of a node slow for a while."""
    _slow_down(context, rng, "slow_disk", (100, 3_000))


def hung_disk(context: FaultContext, rng: random.Random) -> None:
    """Make every write of a node take longer than an election timeout, for a while."""
    _slow_down(context, rng, "hung_disk", (100, 2_000))


def _slow_down(context: FaultContext, rng: random.Random, kind: str, lasts_ms: tuple[int, int]) -> None:
    node = context.pick_victim(rng)
    if node.disk_slowdown:
        return
    context.fired(node, kind)
    node.disk_slowdown = kind
    context.undo(rng, lasts_ms, lambda: setattr(node, "disk_slowdown", ""))


def disk_error(context: FaultContext, rng: random.Random) -> None:
    """Make one of a node's next modifying disk operations fail."""
    node = context.pick_victim(rng)
    if node.alive:
        context.fired(node, "disk_error")
        node.faulty_disk = True
        node.disk.fail_at(node.disk.operations + rng.randint(1, 20), StorageError("Input/output error"))


def read_error(context: FaultContext, rng: random.Random) -> None:
    """Make a node's next disk read fail, in half of the cases during a restart."""
    node = context.pick_victim(rng)
    if node.alive:
        context.fired(node, "read_error")
        if rng.random() < 0.5:
            node.kill()
        node.faulty_disk = True
        node.disk.fail_next_read(StorageError("Input/output error"))


def full_disk(context: FaultContext, rng: random.Random) -> None:
    """Leave a node with little or no free space for a while."""
    node = context.pick_victim(rng)
    if node.disk.capacity_bytes is None:
        context.fired(node, "full_disk")
        used = sum(map(len, node.disk.files().values()))
        node.disk.capacity_bytes = used + rng.choice((0, 5_000, 40_000))
        context.undo(rng, (200, 3_000), lambda: setattr(node.disk, "capacity_bytes", None))


def foreign_file(context: FaultContext, rng: random.Random) -> None:
    """Let another program take most or all of the free space on a small disk. It may remove its file later.

    Sometimes the node is down meanwhile, so that it needs a snapshot when it returns.
    """
    node = rng.choice([node for node in context.nodes if node.name in context.swarm.small_disks])
    disk = node.disk
    spare_bytes = context.swarm.tuning.replica.snapshot_spare_bytes
    has_data = node.serves and node.replica.space.store_bytes > spare_bytes
    if (disk.capacity_bytes is not None or not has_data) and rng.random() < 0.97:
        return
    left_bytes = rng.choice((0, rng.randrange(spare_bytes), rng.randrange(3 * spare_bytes)))
    context.fired(node, "foreign_file", "leaves", left_bytes)
    disk.capacity_bytes = sum(map(len, disk.files().values())) + min(left_bytes, disk.free_space())
    if left_bytes and rng.random() < 0.3:
        node.kill()
    context.undo(rng, (1_000, 6_000), lambda: setattr(disk, "capacity_bytes", None))


def quota(context: FaultContext, rng: random.Random) -> None:
    """Give a node a quota of about the size of its state for a while."""
    node = context.pick_victim(rng)
    if node.serves:
        context.fired(node, "quota")
        node.set_quota(int(node.replica._state.store.size_bytes() * rng.uniform(0.9, 1.3)) + 1)
        context.undo(rng, (200, 1_500), lambda: node.set_quota(None))


def lose_state(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and delete its state store."""
    node = context.pick_impairable(rng)
    if node is not None and node.disk.exists("state"):
        context.fired(node, "lose_state")
        node.kill()
        node.disk.remove_tree("state")
        node.disk.sync_directory("")
        node.lost_data = True


def wipe(context: FaultContext, rng: random.Random) -> None:
    """Restart a node with an empty directory, and possibly crash it again while it fills that directory."""
    node = context.pick_impairable(rng)
    if node is not None:
        context.fired(node, "wipe")
        node.kill()
        node.replace_disk()
        if rng.random() < 0.5:
            node.crash_in = rng.randint(1, 45), rng


def restore(context: FaultContext, rng: random.Random) -> None:
    """Copy a running node's disk, and restore the copy later.

    The node must detect a file-by-file restore by itself. A restored disk image is declared by the operator.
    """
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
    """Kill a node and corrupt up to 3 bytes of its log.

    Other nodes have copies of all committed entries. Before the cluster has formed there may be no other copy and the
    repair would wait for an operator, so nothing is corrupted then. An unreadable block may cover several WAL batches
    or a segment header, in which case the node refuses to start.
    """
    node = context.pick_impairable(rng)
    if node is None or not node.world.checker.formed:
        return
    node.kill()
    ranges = repairable_ranges(node.disk)
    for path, begin, end in rng.sample(ranges, min(len(ranges), rng.randint(1, 3))):
        node.unrecoverable |= context.corrupt(
            node, "rot_log", path, rng.randrange(begin, end), rng, 1 << rng.randrange(8)
        )
        node.lost_data = node.torn = True


def corrupt_hard_state(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and corrupt one slot of its hard state. The other slot holds the same value."""
    node = context.pick_victim(rng)
    if node.alive:
        slot = rng.randrange(2)
        _kill_and_corrupt(
            context, node, rng, "rot_hard_state", HARD_STATE_PATH, slot * SLOT_BYTES + rng.randrange(_SLOT_READ_BYTES)
        )


def corrupt_identity(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and corrupt one copy of its identity."""
    node = context.pick_victim(rng)
    if node.alive:
        path = rng.choice(IDENTITY_PATHS)
        _kill_and_corrupt(context, node, rng, "rot_identity", path, rng.randrange(len(node.disk.content(path))))


def corrupt_manifest(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and corrupt its WAL manifest. It refuses to start, and its directory is moved away."""
    node = context.pick_impairable(rng)
    if node is not None:
        _kill_and_corrupt(
            context, node, rng, "rot_manifest", MANIFEST_PATH, rng.randrange(len(node.disk.content(MANIFEST_PATH)))
        )
        node.unrecoverable = node.lost_data = True


def corrupt_state(context: FaultContext, rng: random.Random) -> None:
    """Kill a node and corrupt its state store. It sets the store aside and rebuilds it from its log or a peer."""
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
    """Corrupt the next snapshot that a node sends or receives, during the transfer."""
    node = rng.choice(context.nodes)
    node.corrupt_next_snapshot = lambda path, offset: context.corrupt(node, "rot_snapshot", path, offset, rng)
