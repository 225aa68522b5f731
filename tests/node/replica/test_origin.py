"""A replica sets its data aside before it installs a snapshot that it cannot tie to its own history."""

import random

import pytest
from msgspec.structs import replace

from raftkv.errors import DiskFull
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import Configuration, Member
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.disk import replace_file
from raftkv.storage.state.directory import StateDirectory
from tests.node.replica import single_node
from tests.node.replica.single_node import ENTRIES, FORMED, Node
from tests.storage.state.directories import transfer

STRANGERS = Configuration(tuple(Member(name, 8, f"{name}:1") for name in FORMED.voters), FORMED.voters)
INDEX = 10


def receives(node, configuration, term=1):
    """Give `node` a snapshot of a cluster with this configuration."""
    disk = SimDisk(random.Random(2))
    leader = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
    machine = KvMachine(leader.store)
    for index in range(1, INDEX + 1):
        machine.apply_empty(index, term, encode_configuration(configuration))
    checkpoint = leader.checkpoint()
    staging = node.state.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
    transfer(checkpoint, staging)
    staging.finish()
    node.replica._store.received(InstallSnapshot("n2", "n1", 1, 7, checkpoint.meta), staging)
    node.settle()


def started_on_copy(disk):
    """Start a node on what `disk` has set aside."""
    copy = SimDisk(random.Random(3))
    for path, content in disk.files().items():
        top, *parts = path.split("/")
        if top == "set-aside-1":
            for depth in range(1, len(parts)):
                copy.mkdir("/".join(parts[:depth]))
            replace_file(copy, "/".join(parts), bytes(content))
    assert copy.list(""), "the data was discarded"
    return Node(copy)


def test_a_snapshot_of_the_same_cluster_keeps_no_copy():
    """That is the usual case of a lagging node."""
    node = Node(SimDisk(random.Random(1)))
    receives(node, FORMED)
    assert node.replica.applied_index == INDEX
    assert not [name for name in node.disk.list("") if name.startswith("set-aside")]


@pytest.mark.parametrize(
    ("configuration", "term"),
    [(STRANGERS, 1), (FORMED, 0)],
    ids=["other members", "lower term"],
)
def test_an_unrelated_snapshot_sets_the_data_aside(configuration, term):
    """The copy survives a power cut, and a node starts on it with the same log and state."""
    node = Node(SimDisk(random.Random(1)))
    digest = node.replica.machine.digest
    receives(node, configuration, term)
    assert node.replica.applied_index == INDEX
    node.disk.crash(Survival.LOST)
    kept = started_on_copy(node.disk)
    assert (kept.replica.raft.last_index, kept.replica.machine.digest) == (len(ENTRIES), digest)


def test_being_a_member_of_the_other_cluster_is_no_tie(monkeypatch):
    """An operator may have admitted the node there with `member replace`."""

    def with_others(incarnation):
        others = (Member(name, incarnation, f"{name}:1") for name in ("n2", "n3"))
        return Configuration((FORMED.members[0], *others), FORMED.voters)

    first = replace(ENTRIES[0], payload=encode_configuration(with_others(8)))
    monkeypatch.setattr(single_node, "ENTRIES", (first, *ENTRIES[1:]))
    node = Node(SimDisk(random.Random(1)))
    receives(node, with_others(9))
    assert node.disk.exists("set-aside-1")


@pytest.mark.long
def test_a_power_cut_at_any_step_leaves_the_data_live_or_set_aside():
    """The snapshot takes effect only after the copy is durable."""
    outcomes = set()
    for operations in range(1, 500):
        node = Node(SimDisk(random.Random(operations)))
        digest, left = node.replica.machine.digest, iter(range(operations))
        node.disk.ask_crash = lambda *_, left=left: Survival.REORDERED if next(left, None) is None else None
        try:
            receives(node, STRANGERS)
            break
        except Crashed:
            node.disk.ask_crash = lambda *_: None
            node.disk.crash(Survival.REORDERED)
        state = StateDirectory(node.disk, ModelEngine(node.disk), snapshot_meta_of)
        replaced = state.installed is not None
        state.close()
        outcomes.add(replaced)
        assert (started_on_copy if replaced else Node)(node.disk).replica.machine.digest == digest
    assert outcomes == {False, True}


def test_without_space_for_the_copy_the_snapshot_is_not_installed(monkeypatch):
    """The node stops with its data, and leaves no partial copy."""
    node = Node(SimDisk(random.Random(1)))

    def full(directory):
        raise DiskFull("no space for a checkpoint")

    monkeypatch.setattr(node.state.store, "checkpoint", full)
    with pytest.raises(DiskFull):
        receives(node, STRANGERS)
    assert node.state.installed is None
    assert not [name for name in node.disk.list("") if name.startswith("set-aside")]
