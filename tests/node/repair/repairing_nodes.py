"""Nodes on simulated disks that repair their logs from each other."""

import random
from collections import deque
from collections.abc import Callable, Sequence

from raftkv.codec.peer_messages import EntriesRequest, EntriesResponse
from raftkv.errors import Corrupt
from raftkv.node.repair.log_repair import (
    FETCH_TIMEOUT_MS,
    Ending,
    Repair,
    answer,
)
from raftkv.raft.types import Entry, HardState, SnapshotMeta
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.wal import LogWrite, WalSettings
from tests.storage.wal.corrupt_logs import corrupt_bytes
from tests.storage.wal.log_model import SMALL, Driver, LogModel, entries, observed

Batches = Sequence[tuple[Entry, ...]]
FOUR: Batches = (entries(1, 1), entries(2, 2), entries(3, 3), entries(4, 4))
TICK_MS = 100


class Party:
    """The nodes n1, n2, …, each with its log on its disk: in repair if that is corrupt, else answering. Background work
    happens at once."""

    def __init__(self, repair_type: type[Repair] = Repair) -> None:
        self._repair_type = repair_type
        self.drivers: dict[str, Driver] = {}
        self.repairs: dict[str, Repair] = {}
        self.endings: dict[str, Ending] = {}
        self.frames: deque[tuple[str, str, object]] = deque()
        self.asked: list[EntriesRequest] = []
        self.leader: str | None = None
        self.term = 1
        self.spoil: Callable[[EntriesResponse], EntriesResponse] = lambda found: found
        self.down: set[str] = set()
        self.applied: SnapshotMeta | None = None
        """What healthy nodes report as the position of their state."""
        self.gone: tuple[str, ...] = ()
        """Of whom alone the corrupt logs tell, if of anybody else than those who are here."""

    def add(
        self, name: str, batches: Batches, corrupt: Sequence[int] = (), *, term: int = 1, settings: WalSettings = SMALL
    ) -> None:
        """A node whose log was written in `batches`, of which the entries `corrupt` are corrupt."""
        driver = Driver(SimDisk(random.Random(1)), settings)
        driver.open()
        driver.write(LogWrite(0, HardState(term, None)))
        for number, group in enumerate(batches, 1):
            driver.write(LogWrite(number, None, None, group, 0))
        driver.wal.close()
        driver.disk.crash(Survival.LOST)
        terms = {kept.index: kept.term for kept in driver.acked.entries}
        for index in corrupt:
            corrupt_bytes(driver, index, terms[index])
        self.drivers[name] = driver

    def begin(self) -> None:
        """Everybody starts and is connected."""
        for name, driver in self.drivers.items():
            try:
                driver.open()
            except Corrupt:
                log = CorruptLog.open(driver.disk, driver.settings)
                others = self.gone or [other for other in self.drivers if other != name]
                self.repairs[name] = self._repair_type(
                    name, log, others, _now, self._sends(name), self._ends(name, log)
                )
        for name, repair in self.repairs.items():
            for other in self.drivers:
                if other != name and other not in self.down:
                    repair.connected(other)

    def _sends(self, sender: str) -> Callable[[str, object], bool]:
        def send(to: str, frame: object) -> bool:
            if to in self.down:
                return False
            self.frames.append((sender, to, frame))
            if isinstance(frame, EntriesRequest):
                self.asked.append(frame)
            return True

        return send

    def _ends(self, name: str, log: CorruptLog) -> Callable[[Ending], None]:
        def ended(ending: Ending) -> None:
            self.endings[name] = ending
            log.close()
            self.drivers[name].open()

        return ended

    def deliver(self) -> None:
        while self.frames:
            sender, to, frame = self.frames.popleft()
            if isinstance(frame, EntriesResponse):
                frame = self.spoil(frame)
            if to in self.repairs and to not in self.endings:
                self.repairs[to].received(sender, frame)
            elif isinstance(frame, EntriesRequest):
                follows = self.leader not in (None, to)
                found = answer(
                    self.drivers[to].wal,
                    frame,
                    leads=self.leader == to,
                    term=self.term,
                    follows=follows,
                    applied=self.applied,
                )
                self.frames.append((to, sender, found))

    def run(self, time_ms: int = 2 * FETCH_TIMEOUT_MS) -> None:
        """Let that much time pass."""
        for _ in range(time_ms // TICK_MS):
            for name, repair in self.repairs.items():
                if name not in self.endings:
                    repair.tick(TICK_MS)
            self.deliver()

    def log(self, name: str) -> LogModel:
        return observed(self.drivers[name].wal)


def _now(work: Callable[[], object], done: Callable[[object], None]) -> None:
    try:
        result = work()
    except Exception as error:  # as the shell does: `done` decides
        done(error)
    else:
        done(result)
