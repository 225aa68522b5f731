"""The machine under a simulated node: its clocks, its disk, its installed release, and the faults that affect them.

A host outlives the processes that run on it. All randomness comes from the caller's generator.
"""

import random
from collections.abc import Callable

from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft.types import Incarnation, NodeId
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.sim.environment import World

EPOCH_MS = 1_700_000_000_000


class Host:
    """The base class of `SimNode`.

    Args:
        name: The node's name in `world.members`.
        world: The objects shared with the other nodes.
        rng: The source of all random choices of this host and its node.
    """

    def __init__(self, name: NodeId, world: World, rng: random.Random) -> None:
        self.name = name
        self.world = world
        world.checker.versions.machines[name] = self
        self._rng = rng
        self.disk = self._new_disk()
        self.disk_slowdown = ""
        """Either "slow_disk" or "hung_disk" while that fault lasts, else empty."""
        self.faulty_disk = False
        """Whether an I/O error has been injected for this process, so that storage errors are expected."""
        self.incarnation: Incarnation = 0
        """The incarnation that the data directory belongs to, or 0 if it has no identity yet."""
        self.wiped = False
        """Whether the directory was lost and no committed configuration names the new incarnation yet."""
        self.is_ephemeral = False
        """Whether the node that ran here last reported that it has no disk."""
        self.spare = False
        """Whether the machine is unused: no node runs on it or is to be restarted."""
        self.unrecoverable = False
        """Whether injected corruption may keep the node from starting. The directory is then moved away."""
        self.corrupt_next_snapshot: Callable[[str, int], object] | None = None
        """If set, it is called with a path and offset to corrupt the next snapshot that is sent or received."""
        self.supported_version = MACHINE_VERSION
        """The newest machine version that the installed release can apply."""
        self.max_version = MACHINE_VERSION
        """The newest machine version that the release and its settings allow."""
        self.clock_rate = 1.0
        """The rate of the monotonic clock, relative to simulated time."""
        self.wall_offset_ms = 0
        self._clock_begin = (1_000_000, 0)
        """The monotonic clock and the simulated time, in microseconds, at the last change of rate."""

    # Clocks

    @property
    def now_ms(self) -> int:
        """The node's monotonic clock."""
        shown_us, since_us = self._clock_begin
        return int(shown_us + (self.world.schedule.now_us - since_us) * self.clock_rate) // 1_000

    def set_rate(self, rate: float) -> None:
        """Change the rate of the monotonic clock without making it jump."""
        shown_us, since_us = self._clock_begin
        now_us = self.world.schedule.now_us
        self._clock_begin = (int(shown_us + (now_us - since_us) * self.clock_rate), now_us)
        self.clock_rate = rate

    @property
    def wall_ms(self) -> int:
        """The node's wall clock."""
        return EPOCH_MS + self.wall_offset_ms + self.world.schedule.now_us // 1_000

    # Disk

    def replace_disk(self) -> None:
        """Replace the disk by an empty one, as if the data directory were lost."""
        self.disk = self._new_disk()
        self.incarnation = 0
        self.wiped = True
        self.unrecoverable = False

    def default_survival(self) -> Survival:
        """Return what happens to pending changes in a crash for which no `Survival` was planned."""
        return Survival.REORDERED if self._rng.random() < 0.5 else Survival.LOST

    def _new_disk(self) -> SimDisk:
        disk = SimDisk(random.Random(self._rng.getrandbits(64)))
        disk.ask_crash = self._before_operation
        return disk

    def _before_operation(self, kind: str, path: str, offset: int) -> Survival | None:
        """Return what survives if the node is to crash in this disk operation, or None if it is not."""
        raise NotImplementedError

    def _corrupt_snapshot(self, prefix: str) -> None:
        """Corrupt one byte of a snapshot file whose path starts with `prefix`."""
        files = self.disk.files()
        paths = [path for path in files if path.startswith(prefix) and files[path]]
        if paths and self.corrupt_next_snapshot is not None:
            path = self._rng.choice(paths)
            corrupt, self.corrupt_next_snapshot = self.corrupt_next_snapshot, None
            corrupt(path, self._rng.randrange(len(files[path])))

    def _fsync_us(self) -> int:
        """Draw the duration of the next WAL write."""
        tuning = self.world.tuning
        if self.disk_slowdown == "hung_disk":
            election_us = 2_000 * tuning.config.election_ticks * tuning.replica.tick_ms
            return self._rng.randint(election_us, 4 * election_us)
        if self.disk_slowdown or (tuning.stalls and self._rng.random() < tuning.stalls):
            return self._rng.randint(*tuning.stall_us)
        return self._rng.randint(*tuning.fsync_us)
