"""Turns the data directory of a standby into that of a new group's voter, when a split names it.

1. The replica applies nothing after CUT (`must_fork`), and its node halts.
2. `record_intent` flushes the state and writes the file `fork`. Until then, the directory is an ordinary standby's.
3. `finish_fork` runs before any log is opened. It replaces the log and the identity, and then deletes the file. It needs
   neither the state nor the old log, and can be repeated.
4. `apply_first_entries` runs whenever a state is opened. The child's first two entries, the Fork step and its
   configuration, follow from the state at CUT, so they are identical on all its nodes. Its log begins after them.

So no node ever runs with one group's identity and the other's log or state. The term, the vote and the evidence of an
old copy are kept: a copy from before the fork forks again, and has forgotten its votes in the child.
"""

import hashlib
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Busy, Corrupt, InvariantBroken, Unreadable
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.shards.state import Attempt, Group, GroupMember, Phase
from raftkv.kv.shards.steps import Fork
from raftkv.kv.state_machine import KvMachine
from raftkv.raft import Raft
from raftkv.raft.membership import decode_configuration, encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryKind, Member, SnapshotMeta
from raftkv.storage.disk import Disk, read_file, replace_file
from raftkv.storage.identity import MAX_IDENTITY_BYTES, Identity, load_identity, replace_identity
from raftkv.storage.repair_rules import RECOVERY_ADVICE
from raftkv.storage.start_record import load_history, store_history
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.replay import replace_log
from raftkv.storage.wal.wal import LOCK_PATH, WalSettings

INTENT_PATH: Final = "fork"
INTENT_MAGIC: Final = b"raftkvFK"
INTENT_VERSION: Final = 1
FIRST_ENTRIES: Final = 2


class Intent(Struct, frozen=True, array_like=True):
    """The node's identity in the child, and where the child's log begins."""

    identity: Identity
    begin: SnapshotMeta


def must_fork(machine: KvMachine, raft: Raft) -> bool:
    """Return whether the state stands exactly at a CUT that names this node.

    A node that has become a voter since, as by a forced recovery, stays in its group.
    """
    shards = machine.shards
    if shards is None or shards.attempt is None or shards.phase is not Phase.CUT:
        return False
    is_named = any((one.name, one.incarnation) == (raft.node, raft.incarnation) for one in shards.attempt.members)
    return is_named and machine.applied_index == shards.attempt.index and raft.node not in raft.view.voting


def inherited_term(machine: KvMachine) -> int:
    """Return the term of CUT if the state is a new group's first; otherwise 0.

    The group has had no leader in that term, so its first election need not wait for a lease to end.
    """
    shards = machine.shards
    if shards is None or shards.attempt is None or shards.phase is not Phase.WAITING:
        return 0
    return machine.applied_term if machine.applied_index == shards.attempt.index + FIRST_ENTRIES else 0


def child_cluster_id(attempt: Attempt) -> bytes:
    """Return the cluster id of the group that `attempt` creates."""
    incarnations = b",".join(b"%d" % member.incarnation for member in attempt.members)
    return hashlib.sha256(b"split %b %d %b" % (attempt.split.child.encode(), attempt.index, incarnations)).digest()[:16]


def record_intent(disk: Disk, identity: Identity, state: StateDirectory, machine: KvMachine) -> None:
    """Commit a halted node to its fork, which its next start completes. Raises `StorageError` if the disk failed."""
    attempt = machine.shards.attempt if machine.shards else None
    if attempt is None or attempt.index != machine.applied_index:
        raise InvariantBroken(f"the state at entry {machine.applied_index} is not at the start of a split")
    last = first_entries(machine, attempt, identity.epoch)[-1]
    begin = SnapshotMeta(last.index, last.term, decode_configuration(last.payload))
    cluster_id, members = child_cluster_id(attempt), begin.configuration.members
    # Like a node that has joined, it takes no members from its settings.
    child = Identity(cluster_id, identity.cluster_name, identity.node, identity.incarnation, 0, members, joins=True)
    child = replace(
        child, epoch=identity.epoch
    )  # only the number continues: the two have no first cluster id in common
    state.flush()
    replace_file(disk, INTENT_PATH, wrap(INTENT_MAGIC, INTENT_VERSION, msgspec.msgpack.encode(Intent(child, begin))))


def finish_fork(disk: Disk, settings: WalSettings) -> None:
    """Carry out the recorded intent, if there is one. The log must be closed.

    Raises:
        StorageError: the record is corrupt, or the disk failed. The call can be repeated.
    """
    if not disk.exists(INTENT_PATH):
        return
    lock = disk.lock(LOCK_PATH)
    try:
        disk.sync_directory("")  # the last process may have died before the record was durable
        intent = load_intent(disk)
        replace_log(disk, settings, intent.begin)
        _forget_log_positions(disk)
        replace_identity(disk, intent.identity)
        disk.unlink(INTENT_PATH)  # opening the log makes this durable
    finally:
        lock.release()


def load_intent(disk: Disk) -> Intent:
    """Return the recorded intent. Raises `Corrupt`."""
    try:
        data = unwrap(INTENT_MAGIC, INTENT_VERSION, read_file(disk, INTENT_PATH, MAX_IDENTITY_BYTES))
        return msgspec.msgpack.decode(data, type=Intent)
    except (Damaged, UnknownVersion, Unreadable, ValueError, RecursionError) as error:
        raise Corrupt(f"{INTENT_PATH}, the record of a split, cannot be read ({error})", RECOVERY_ADVICE) from error


def _forget_log_positions(disk: Disk) -> None:
    """Discard the positions in the parent's log, which would make the child's shorter logs look like old copies."""
    history, evidence = load_history(disk)
    if evidence is None:
        store_history(disk, replace(history, index=0, peers=()))


def first_entries(machine: KvMachine, attempt: Attempt, epoch: int) -> tuple[Entry, Entry]:
    """Return the entries with which the child continues the log after CUT. Their contents are machine rules."""
    before = decode_configuration(machine.configuration or b"")
    members = tuple(sorted(Member(one.name, one.incarnation, one.peer) for one in attempt.members))
    voters = tuple(member.id for member in members)
    staying = (GroupMember(one.id, one.incarnation, one.peer_address) for one in before.members if one.id not in voters)
    step = Fork(attempt.split.child, Group(attempt.split.parent, tuple(staying), True, epoch, attempt.index))
    batch = Batch(FORMAT_VERSION, machine.machine_version, machine.clock_ms, [], step=step)
    configuration = Configuration(members, voters, lease_reads=before.lease_reads, promise_ticks=before.promise_ticks)
    return (
        Entry(attempt.index + 1, machine.applied_term, EntryKind.BATCH, encode_batch(batch)),
        Entry(attempt.index + 2, machine.applied_term, EntryKind.CONFIGURATION, encode_configuration(configuration)),
    )


def apply_first_entries(disk: Disk, state: StateDirectory, machine: KvMachine) -> None:
    """Durably bring the state of a node that has forked to the start of its log. Do nothing to any other state.

    Raises:
        StorageError: the disk failed.
    """
    attempt = machine.shards.attempt if machine.shards else None
    if attempt is None or machine.applied_index >= attempt.index + FIRST_ENTRIES:
        return
    if (identity := load_identity(disk)) is None or identity.cluster_id != child_cluster_id(attempt):
        return
    fork, configuration = first_entries(machine, attempt, identity.epoch)
    while True:
        try:
            if machine.applied_index < fork.index:
                machine.apply(fork.index, fork.term, fork.payload)
            machine.apply_empty(configuration.index, configuration.term, configuration.payload)
            break
        except Busy:
            state.flush()  # waits until the store accepts writes again
    state.flush()
