"""The crash sweep's workload for a split: one standby forks, votes in the new group, and restarts.

The standby has committed entries after CUT, and remembers their positions. Whenever it has opened its directory, it must
be wholly the parent's standby or wholly the child's voter, and never the first after the second. It needs no peers for
that, so only its disk is simulated.
"""

import random
from contextlib import closing
from functools import partial
from typing import Final

from raftkv.codec.old_copy import PeerMemory
from raftkv.errors import StorageError
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.strings import Set
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.shards.state import GroupMember
from raftkv.kv.shards.steps import Abort, Cut, Enable, Step
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.repair import fork
from raftkv.node.repair.startup import open_log, open_state, snapshot_meta_of, stored_state
from raftkv.node.replica.applier import apply_entry
from raftkv.raft import Raft
from raftkv.raft.config import Config
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryKind, HardState, Member
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.sim.sweeps.harness import TUNING, DiskTrace, Fault
from raftkv.sim.trace import Violation
from raftkv.storage.identity import Identity, create_identity, load_identity
from raftkv.storage.start_record import History, load_history, store_history
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.wal import LogWrite, Wal
from raftkv.support.events import event_logger

MEMBERS: Final = tuple(Member(f"n{number}", number, f"n{number}:7000") for number in (1, 2, 3))
STANDBYS: Final = ("n2", "n3")
PARENT: Final = Identity(b"p" * 16, "simulated", "n2", 2, 0, MEMBERS[:1], joins=True, standby=True)
CUT_INDEX: Final = 4
_VOTE: Final = HardState(2, "n3")
_CHILD_ENTRY: Final = Entry(CUT_INDEX + fork.FIRST_ENTRIES + 1, 2, EntryKind.NOOP, b"")


def parent_log() -> tuple[Entry, ...]:
    """Return a log that continues after CUT, as it does for a standby that is late."""
    write = SessionBatch(0, b"s" * 16, 1, 0, 1, encode_commands([Set(b"key", b"." * 5_000)]))
    named = tuple(GroupMember(one.id, one.incarnation, one.peer_address) for one in MEMBERS[1:])
    steps: list[Step | None] = [
        None,
        Enable(),
        Cut("child", 8192, 16383, named, 4_000),
        None,
        Abort("child"),
        None,
        None,
    ]
    batches = (Batch(FORMAT_VERSION, MACHINE_VERSION, 1_000, [] if step else [write], step=step) for step in steps)
    configuration = Configuration(MEMBERS, ("n1",), learners=STANDBYS, standbys=STANDBYS)
    return (
        Entry(1, 1, EntryKind.CONFIGURATION, encode_configuration(configuration)),
        *(Entry(index, 1, EntryKind.BATCH, encode_batch(batch)) for index, batch in enumerate(batches, 2)),
    )


class Standby:
    """The directory of a standby that has `parent_log`, and has applied none of it."""

    def __init__(self, identity: Identity = PARENT, seed: int = 1) -> None:
        self.disk = SimDisk(random.Random(seed))
        self.digest = b""
        """That of the child's first state, once the node has opened as its voter."""
        self.has_acknowledged = False
        with closing(Wal.open(self.disk, TUNING.wal)) as wal:
            create_identity(self.disk, identity)
            for entry in parent_log():
                wal.write([LogWrite(0, HardState(1), None, (entry,), entry.index)])
            store_history(self.disk, History(index=wal.last_index, peers=(PeerMemory("n3", 3, 1, wal.last_index),)))

    def run(self) -> None:
        """Open the directory as a node does, take the next step, and close it."""
        disk, events = self.disk, event_logger()
        wal = open_log(disk, TUNING.wal, events)
        if (identity := load_identity(disk)) is None:
            raise Violation("fork", "the identity is lost")
        directory = partial(StateDirectory, disk, ModelEngine(disk), snapshot_meta_of)
        state, machine = open_state(disk, directory, KvMachine, events)
        raft = Raft(Config(), stored_state(identity, wal, machine, None), random.Random(1))
        if identity.cluster_id == PARENT.cluster_id:
            _require(not self.digest, "the node has returned to its parent")
            _require(tuple(wal.read(1, wal.last_index, 1 << 20)) == parent_log(), "the standby's log has changed")
            for entry in parent_log()[machine.applied_index :]:
                if not fork.must_fork(machine, raft):
                    apply_entry(machine, entry, events)
            fork.record_intent(disk, identity, state, machine)
        else:
            self._check_child(identity, raft, wal, machine)
            self.digest = machine.digest
            if not self.has_acknowledged:
                wal.write([LogWrite(0, _VOTE, None, (_CHILD_ENTRY,))])
                self.has_acknowledged = True
        wal.close()
        state.close()

    def _check_child(self, identity: Identity, raft: Raft, wal: Wal, machine: KvMachine) -> None:
        _require(identity.first_cluster_id != PARENT.cluster_id, "the child is an epoch of its parent")
        _require(raft.quarantined is None and machine.applied_index == wal.begin.index, "the state is not the child's")
        _require(raft.configuration.voters == STANDBYS, "the child has its parent's members")
        entries = wal.read(wal.first_index, wal.last_index, 1 << 20)
        _require(entries in ([], [_CHILD_ENTRY]), "the child has entries of its parent")
        if self.has_acknowledged:
            _require(bool(entries) and wal.hard_state == _VOTE, "the child has lost a vote or an entry")
        history, evidence = load_history(self.disk)
        reached = max([history.index, *(peer.index for peer in history.peers)])
        _require(evidence is None and reached <= wal.last_index, "the child looks like an old copy")


def run_fork(fault: Fault | None) -> DiskTrace:
    """Fork a standby through `fault`, and compare it with one that had none. Raises `Violation`."""
    node = Standby(seed=1 if fault is None else fault.operation)
    disk, first, recovery, faults = node.disk, node.disk.operations, 0, 0
    if fault is not None and fault.survival is None:
        disk.fail_at(fault.operation, StorageError("Input/output error"))
    elif fault is not None:
        disk.crash_at(fault.operation)
    while not node.has_acknowledged:
        try:
            node.run()
        except (Crashed, StorageError) as error:
            if fault is None or (isinstance(error, StorageError) and (faults or fault.survival is not None)):
                raise Violation("fork", f"the node cannot start: {error}") from error
            # After a crash of only the process, the second one loses whatever the node has not synced since.
            survival = fault.survival or Survival.CLEAN
            disk.crash(Survival.LOST if faults and survival is Survival.CLEAN else survival)
            if (faults := faults + 1) == 1:
                recovery = disk.operations
                if fault.again is not None:
                    disk.crash_at(disk.operations + fault.again)
    outcome = DiskTrace([*disk.history], first, disk.operations - recovery)
    disk.disarm()
    disk.crash(Survival.LOST)
    node.run()
    _require(node.digest == _sibling_digest(), "the child's nodes have different states")
    return outcome


def _sibling_digest() -> bytes:
    sibling = Standby(Identity(PARENT.cluster_id, PARENT.cluster_name, "n3", 3, 0, PARENT.members, joins=True))
    sibling.run()
    sibling.run()
    return sibling.digest


def _require(condition: bool, problem: str) -> None:
    if not condition:
        raise Violation("fork", problem)
