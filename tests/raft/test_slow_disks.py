"""A slow disk is not a hung one: leaders keep their place, and elections end."""

import random
from collections import deque

import pytest

from raftkv.raft.config import Config
from raftkv.raft.disk_latency import MAX_TIMEOUTS
from raftkv.raft.messages import Message
from raftkv.raft.node import Raft
from raftkv.raft.ready import Ready, Role
from raftkv.raft.types import EntryId, HardState, SnapshotMeta, Stored
from tests.raft.bare import ELECTION, bare, leading
from tests.raft.network import formed

CONFIG = Config(min_election_ticks=15)
SECOND = CONFIG.election_ticks
HUNG = 1 << 30


class Cluster:
    """Cores on a perfect network. Each disk takes `sync_ticks` for a write, twice that for a vote, and time per byte."""

    def __init__(self, sync_ticks: list[int], seed: int = 1, bytes_per_tick: int = 1 << 40) -> None:
        names = [f"n{number}" for number in range(1, len(sync_ticks) + 1)]
        configuration = formed(*names)
        self.sync_ticks = dict(zip(names, sync_ticks, strict=True))
        self._bytes_per_tick = bytes_per_tick
        self.nodes = {
            member.id: Raft(
                CONFIG,
                Stored(
                    member.id,
                    member.incarnation,
                    HardState(1),
                    SnapshotMeta(1, 1, configuration),
                    (),
                    (),
                    EntryId(1, 1),
                    committed=1,
                    applied=1,
                ),
                random.Random(f"{seed} {member.id}"),
            )
            for member in configuration.members
        }
        self._writing: dict[str, deque[tuple[int, Ready]]] = {name: deque() for name in names}
        self._network: list[Message] = []

    @property
    def leader(self) -> Raft | None:
        return next((raft for raft in self.nodes.values() if raft.role is Role.LEADER), None)

    def run(self, ticks: int) -> None:
        for _ in range(ticks):
            arriving, self._network = self._network, []
            for message in arriving:
                self.nodes[message.to].step(message)
            for raft in self.nodes.values():
                raft.tick()
                self._execute(raft)

    def _execute(self, raft: Raft) -> None:
        writing = self._writing[raft.node]
        while raft.has_ready():
            ready = raft.ready()
            self._network += ready.messages
            syncs = 2 * (ready.hard_state is not None) + bool(ready.entries)
            size = sum(len(entry.payload) for entry in ready.entries)
            begins = max(raft.ticks, writing[-1][0] if writing else 0)
            writing.append((begins + syncs * self.sync_ticks[raft.node] + size // self._bytes_per_tick, ready))
            if ready.committed:
                raft.applied(ready.committed[-1].index)
        while writing and writing[0][0] <= raft.ticks:
            ready = writing.popleft()[1]
            raft.persisted(ready.number)
            self._network += ready.messages_after_persist

    def elect(self, seconds: int) -> Raft:
        """Run until a leader has committed its log, for at most `seconds`."""
        for _ in range(seconds):
            self.run(SECOND)
            if (leader := self.leader) is not None and leader.committed == leader.last_index:
                return leader
        raise AssertionError(f"nothing was committed within {seconds} s")

    def commits(self, leader: Raft, payload: bytes, seconds: int) -> bool:
        """Return whether `leader` commits `payload` within `seconds`, and still leads in the same term."""
        entry = leader.propose(payload)
        self.run(seconds * SECOND)
        return self.leader is leader and leader.term == entry.term and leader.committed >= entry.index


def test_a_large_write_gets_time_for_its_size() -> None:
    """30 MiB at 15 MB/s take two election timeouts."""
    cluster = Cluster([0, 0, 0], bytes_per_tick=15_000_000 // SECOND)
    assert cluster.commits(cluster.elect(3), bytes(30 << 20), 3)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("sync_ticks", [[60] * 3, [60] * 5, [0, 60, 60], [0, 0, 60, 60, 60], [150] * 3])
def test_slow_disks_elect_a_leader_and_keep_it(sync_ticks: list[int], seed: int) -> None:
    """Every fsync takes longer than the election timeout, on all nodes or on a majority."""
    cluster = Cluster(sync_ticks, seed)
    leader = cluster.elect(max(sync_ticks) // 2)
    cluster.run(10 * SECOND)
    for _ in range(3):
        assert cluster.commits(leader, b"write", 4)


def test_disks_that_become_slow_cost_one_outage() -> None:
    """The first slow write looks like a hang. Once it has completed, writes go on."""
    cluster = Cluster([0, 0, 0])
    leader = cluster.elect(3)
    cluster.sync_ticks = dict.fromkeys(cluster.nodes, 60)
    assert not cluster.commits(leader, b"first", 2)
    assert cluster.commits(cluster.elect(15), b"second", 2)


@pytest.mark.parametrize(("sync_ticks", "timeouts"), [(0, 1), (60, 1 + MAX_TIMEOUTS)])
def test_a_hung_disk_costs_the_leader_its_place(sync_ticks: int, timeouts: int) -> None:
    """After one election timeout if the disk was fast, and after a bounded time if it was slow."""
    cluster = Cluster([sync_ticks] * 3)
    leader = cluster.elect(45)
    cluster.sync_ticks[leader.node] = HUNG
    leader.propose(b"stuck")
    cluster.run(timeouts * SECOND + 2)
    assert leader.role is Role.FOLLOWER
    assert cluster.elect(20) is not leader


@pytest.mark.parametrize("start", [bare, leading])
def test_elections_get_more_time_from_the_third_in_a_row(start):
    raft = start(1)
    delays = []
    for _ in range(4):
        raft.become_follower(raft.term + 1, None)
        delays.append(raft.election_delay_ticks)
    assert delays == [0, 0, ELECTION, 2 * ELECTION]
