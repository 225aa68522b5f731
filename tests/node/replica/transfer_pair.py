"""A leader and a follower that transfer a snapshot."""

import random
from collections import deque
from collections.abc import Callable

from raftkv.codec.peer_messages import SnapshotChunk, SnapshotChunkRequest, SnapshotDone, SnapshotOffer
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.node.replica.snapshot_transfer import (
    SnapshotReceiver,
    SnapshotSender,
)
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import Configuration, SnapshotMeta
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.snapshot_staging import Staging

RATE = 1 << 30


class SlowDisk(SimDisk):
    """A disk on which reading what was staged takes time, in which `meanwhile` happens."""

    meanwhile: Callable[[], None] | None = None

    def observe(self, kind: str, path: str) -> None:
        super().observe(kind, path)
        if self.meanwhile is not None and "/data/" in path:
            self.meanwhile()


class Pair:
    """A leader n1 with state and a follower n2 without, joined by two queues; background work happens at once."""

    def __init__(self, rate: int = RATE) -> None:
        self.disks = [SimDisk(random.Random(1)), SlowDisk(random.Random(2))]
        self.states = [StateDirectory(disk, ModelEngine(disk), snapshot_meta_of) for disk in self.disks]
        machine = KvMachine(self.states[0].store)
        machine.apply_empty(1, 1)
        rng = random.Random(3)
        self.states[0].store.write({b"k%d" % i: rng.randbytes(50_000) for i in range(40)})
        self.frames: deque[tuple[str, object]] = deque()
        self.sent: list[object] = []
        self.finished: list[tuple[str, bool]] = []
        self.received: list[tuple[InstallSnapshot, Staging]] = []
        self.refusals: list[str] = []
        """Why there was no space."""
        self.sender = SnapshotSender(
            self.states[0], _now, self._sends("n2"), lambda peer, ok: self.finished.append((peer, ok)), rate
        )
        self.receiver = SnapshotReceiver(
            self.states[1], _now, self._sends("n1"), lambda m, s: self.received.append((m, s)), self.refusals.append
        )

    def _sends(self, to: str) -> Callable[[str, object], bool]:
        def send(node: str, frame: object) -> bool:
            assert node == to
            self.frames.append((to, frame))
            self.sent.append(frame)
            return True

        return send

    def put_off(self, whose: SnapshotSender | SnapshotReceiver) -> deque[Callable[[], None]]:
        """From now on what one side does in the background waits in the answer."""
        work: deque[Callable[[], None]] = deque()

        def background(make: Callable[[], object], done: Callable[[object], None]) -> None:
            work.append(lambda: _now(make, done))

        whose._background = background
        return work

    def start(self) -> None:
        self.sender.start(InstallSnapshot("n1", "n2", 1, 7, SnapshotMeta(0, 0, Configuration())))

    def pass_time(self, ms: int) -> None:
        """Let so much time pass at both nodes, and frames arrive."""
        for _ in range(ms // 100):
            self.sender.tick(100)
            self.receiver.tick(100)
            self.deliver()

    def reads_take(self, ms: int) -> list[int]:
        """From now on each read of a staged file takes so long. The answer will hold an item for each."""
        reads: list[int] = []
        disk = self.disks[1]
        assert isinstance(disk, SlowDisk)

        def meanwhile() -> None:
            reads.append(ms)
            self.pass_time(ms)

        disk.meanwhile = meanwhile
        return reads

    def deliver(self, most: int = 1_000_000) -> None:
        for _ in range(most):
            if not self.frames:
                return
            to, frame = self.frames.popleft()
            match frame:
                case SnapshotOffer():
                    self.receiver.offered("n1", frame)
                case SnapshotChunk():
                    self.receiver.chunk("n1", frame)
                case SnapshotChunkRequest():
                    self.sender.chunk_requested("n2", frame)
                case SnapshotDone():
                    (self.sender.done if to == "n1" else self.receiver.stopped)("n2" if to == "n1" else "n1", frame)


def _now(work: Callable[[], object], done: Callable[[object], None]) -> None:
    try:
        result = work()
    except Exception as error:  # as the shell does: `done` decides
        done(error)
    else:
        done(result)
