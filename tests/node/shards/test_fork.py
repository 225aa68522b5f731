"""The fork of one data directory, on a simulated disk."""

from contextlib import closing
from unittest import mock

import pytest
from msgspec.structs import replace

from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.shards.steps import RECOVERED, Suspend
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.repair import fork
from raftkv.node.repair.startup import open_log, snapshot_meta_of
from raftkv.node.replica.applier import apply_entry
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryKind, HardState, Member
from raftkv.sim.env.store import ModelEngine
from raftkv.sim.sweeps.crash import Sweeper
from raftkv.sim.sweeps.crash_workloads import WORKLOADS
from raftkv.sim.sweeps.fork import CUT_INDEX, PARENT, Standby, parent_log
from raftkv.sim.sweeps.harness import TUNING
from raftkv.storage.identity import load_identity
from raftkv.storage.start_record import Mark, load_history, store_history
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.wal import LogWrite, Wal
from raftkv.support.events import event_logger
from tests.node.replica import single_node

LOG = parent_log()


def sweep(every=1, only="", double=None):
    outcome = Sweeper(every, only).run([one for one in WORKLOADS if one.name == "fork"], double)
    assert not outcome.failed, outcome.failed[0]
    assert outcome.runs


@pytest.mark.long
def test_a_fork_survives_a_fault_in_every_disk_operation():
    """The directory is always wholly the parent's or wholly the child's."""
    sweep()


@pytest.mark.exhaustive
def test_a_fork_survives_a_second_crash_during_its_recovery():
    """Completing an interrupted fork can itself be interrupted."""
    sweep(every=3, double="fork")


class Replaying(single_node.Node):
    """A replica that starts on `disk`, and hears of no leader."""

    def __init__(self, disk):
        self.forks = False
        with mock.patch.object(single_node, "IDENTITY", load_identity(disk)):
            super().__init__(disk)

    def hears_the_leader(self):
        self.replica.on_fork = lambda: setattr(self, "forks", True)
        self.settle()


def machine_at(disk, index):
    state = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
    machine = KvMachine(state.store)
    for entry in LOG[:index]:
        apply_entry(machine, entry, event_logger())
    state.flush()
    return machine


def outcome_of(disk, applied=0):
    machine_at(disk, applied)
    node = Replaying(disk)
    return node.forks, node.replica.applied_index


@pytest.mark.parametrize("applied", [0, CUT_INDEX - 1, CUT_INDEX])
def test_a_named_standby_stops_at_the_cut(applied):
    """It applies no later committed entry, wherever its replay begins."""
    assert outcome_of(Standby().disk, applied) == (True, CUT_INDEX)


def test_a_state_that_has_skipped_the_cut_does_not_fork():
    """That holds although the split is still in progress there."""
    assert outcome_of(Standby().disk, CUT_INDEX + 1) == (False, len(LOG))


def test_another_directory_with_the_same_name_does_not_fork():
    """CUT names an incarnation."""
    assert outcome_of(Standby(replace(PARENT, incarnation=9)).disk) == (False, len(LOG))


def test_a_fork_completes_without_its_state():
    """The node then asks the child for a snapshot."""
    node = Standby()
    node.run()
    node.disk.remove_tree("state")
    open_log(node.disk, TUNING.wal, event_logger()).close()
    raft = Replaying(node.disk).replica.raft
    assert raft.quarantined
    assert raft.configuration.voters == ("n2", "n3")
    assert load_identity(node.disk).cluster_id != PARENT.cluster_id


def test_an_old_copy_is_still_one_after_its_fork():
    """Both a stored mark and the evidence of copied files remain."""
    marked, copied = Standby(), Standby()
    store_history(marked.disk, replace(load_history(marked.disk)[0], mark=Mark("code", "reason")))
    copied.disk.unlink("stamp.1")
    for node in marked, copied:
        node.run()
        fork.finish_fork(node.disk, TUNING.wal)
    assert load_history(marked.disk)[0].mark
    assert load_history(copied.disk)[1]


@pytest.mark.parametrize("applied", [0, CUT_INDEX, len(LOG)])
def test_a_standby_that_an_earlier_release_has_recovered_is_suspended_and_does_not_fork(applied):
    """Release 1.0 appended two entries, whether Enable and CUT were in the state or only in the log."""
    disk = Standby().disk
    machine_at(disk, applied)
    suspend = encode_batch(Batch(FORMAT_VERSION, MACHINE_VERSION, 0, [], step=Suspend(RECOVERED)))
    alone = encode_configuration(Configuration((Member("n2", PARENT.incarnation),), ("n2",)))
    entries = Entry(len(LOG) + 1, 2, EntryKind.BATCH, suspend), Entry(len(LOG) + 2, 2, EntryKind.CONFIGURATION, alone)
    with closing(Wal.open(disk, TUNING.wal)) as wal:
        wal.write([LogWrite(0, HardState(2), None, entries, len(LOG))])
    node = Replaying(disk)
    node.leads()
    assert not node.forks
    assert node.replica.machine.shards.suspended == RECOVERED


def test_only_the_first_state_of_a_child_has_an_inherited_term():
    """In any later term, and in the parent, a restarted node must keep its lease promise."""
    machine = machine_at(Standby().disk, CUT_INDEX)
    assert not fork.inherited_term(machine)
    for entry in fork.first_entries(machine, machine.shards.attempt, 0):
        apply_entry(machine, entry, event_logger())
    assert fork.inherited_term(machine) == entry.term
    machine.apply_empty(entry.index + 1, entry.term + 1)
    assert not fork.inherited_term(machine)
