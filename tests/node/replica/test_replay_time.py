"""How much a node has to apply again after a crash."""

import random
from itertools import count

import pytest

from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.node.replica.compaction import REPLAY_SECONDS
from raftkv.raft.messages import Append
from raftkv.raft.types import Entry, EntryKind
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.state.directory import StateDirectory
from tests.node.replica.single_node import ENTRIES, Node

COUNT = 22


def replayed_after_a_crash(seconds_each):
    """Apply `COUNT` tiny entries that take `seconds_each`, crash, and return how many of them the state has lost."""
    disk = SimDisk(random.Random(1))
    node = Node(disk)
    node.state.flush()
    readings = count()
    node.replica.statistics.clock = lambda: next(readings) * seconds_each
    for index in range(len(ENTRIES) + 1, len(ENTRIES) + COUNT + 1):
        entry = Entry(index, 1, EntryKind.BATCH, encode_batch(Batch(FORMAT_VERSION, 1, 2_000, [])))
        node.replica.receive("n2", Append("n2", "n1", 1, 7, index - 1, 1, (entry,), index))
        node.settle()
        node.heartbeat()
    assert node.replica.applied_index == len(ENTRIES) + COUNT
    disk.crash(Survival.LOST)
    state = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
    return node.replica.applied_index - snapshot_meta_of(state.store).index


@pytest.mark.parametrize("share", [0.3, 5])
def test_slow_entries_are_flushed_however_small_they_are(share):
    """What is left to replay took at most `REPLAY_SECONDS`."""
    assert replayed_after_a_crash(share * REPLAY_SECONDS) * share <= 1


def test_quick_entries_cause_no_flush():
    """A flush for each few of them would fill the store with small files."""
    assert replayed_after_a_crash(REPLAY_SECONDS / 1000) == COUNT
