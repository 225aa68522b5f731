"""Reconciles the log with the state store at startup, after each is opened and before the node's first event.

The two are recovered separately, and a crash may have left them at different positions. `reconcile` decides:

======================================  ========================================================================
the state's applied index               action
======================================  ========================================================================
any, if the state is quarantined        treat the state as lost; not even its position is trusted
before the start of the log             the state is lost or too old; start without it and request a snapshot
inside the log, with the same term      replay the rest of the log
inside the log, with a different term   reset the log to start after the state
after the end of the log                reset the log to start after the state
======================================  ========================================================================

Resetting is safe because a state contains only committed entries: it replaces the log up to its applied index, and an
entry with a different term at that index was never committed. These cases arise from a crash between installing a
snapshot and resetting the log, or when the last WAL batch was lost after it had been applied.

Three steps come first:

- A node that a split has named completes its fork (`raftkv.node.repair.fork`).
- If the log has corrupt entries that the state already includes, or would be reset anyway, they are discarded
  (`discard_covered_entries`). Other corrupt entries are fetched from peers (`raftkv.node.repair.log_repair`).
- A damaged state is set aside and replaced with an empty one (`open_state`).

A step that finds the disk full is retried once after deleting the states that were set aside, since those are kept only
for diagnosis (`retry_with_space`).
"""

import enum
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftkv.codec.origin import Origin, claimed_origin
from raftkv.errors import Corrupt, DiskFull, InvalidSettings, StateDamaged, StorageError
from raftkv.kv.rows.store import Rows, Store
from raftkv.kv.state_machine import KvMachine, read_position
from raftkv.node.repair.fork import apply_first_entries, finish_fork, inherited_term
from raftkv.raft.membership import decode_configuration
from raftkv.raft.types import Configuration, Index, Member, NodeId, SnapshotMeta, Stored, Term
from raftkv.storage.damaged import NOTE_PATH, STATE_PATH, damage_reason, discard_set_aside, set_aside
from raftkv.storage.disk import Disk
from raftkv.storage.identity import IDENTITY_PATHS, Identity
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.storage.wal.replay import LOG_DIRECTORY
from raftkv.storage.wal.wal import LOCK_PATH, LogWrite, RecoveredLog, Wal, WalSettings
from raftkv.support.events import EventLogger

Events = EventLogger

ONLY_COPY_ADVICE: Final = (
    "if another member has the data, run `raftkv recover` there; otherwise restore the directory from a backup"
)
"""Advice for the operator of a node whose state no peer can resend."""


class Agreement(enum.Enum):
    """The action that makes the log and the state agree."""

    REPLAY = "replay"
    RESET_LOG = "reset_to"
    STATE_LOST = "state_lost"


def reconcile(
    begin: Index, last: Index, applied: Index, applied_term: Term, log_term: Term | None, *, quarantined: bool
) -> Agreement:
    """Choose the action from the table in the module docstring.

    Args:
        begin: the index after which the log begins.
        last: the last index in the log, or `begin` if it is empty.
        applied: the state's applied index.
        applied_term: the term of that entry according to the state.
        log_term: the term of that entry according to the log, or None if the log does not contain it.
        quarantined: whether the state is known to be wrong.
    """
    if quarantined or applied < begin:
        return Agreement.STATE_LOST
    if applied > last or log_term != applied_term:
        return Agreement.RESET_LOG
    return Agreement.REPLAY


def bootstrap_configuration(members: tuple[Member, ...]) -> Configuration:
    """Return the configuration of a cluster that has not formed: all members vote, with unknown incarnations."""
    ordered = tuple(sorted(Member(member.id, 0, member.peer_address) for member in members))
    return Configuration(ordered, tuple(member.id for member in ordered))


def first_configuration(identity: Identity) -> Configuration:
    """Return the configuration that a node assumes while its log is empty.

    A joining node is a learner among the members that it found, so it neither votes nor campaigns.
    """
    if not identity.joins:
        return bootstrap_configuration(identity.members)
    members = tuple(sorted((*identity.members, Member(identity.node, identity.incarnation))))
    return Configuration(members, tuple(member.id for member in identity.members), learners=(identity.node,))


def snapshot_meta_of(rows: Rows) -> SnapshotMeta:
    """Return the applied position of the state in `rows`, and the configuration in effect there."""
    position = read_position(rows)
    configuration = Configuration() if position.configuration is None else decode_configuration(position.configuration)
    return SnapshotMeta(position.index, position.term, configuration)


def check_data_directory(data_dir: Path | None, names: Iterable[str]) -> None:
    """Refuse a data directory that holds unrelated files, or that has symbolic links to data elsewhere.

    Args:
        data_dir: the data directory, for error messages.
        names: the directory's entries. Hidden files and `lost+found` are ignored.

    Raises:
        InvalidSettings: the directory has files but none of a node's; or its log or state is a symbolic link, whose
            target the directory lock would not protect.
    """
    found = [name for name in names if not name.startswith(".") and name != "lost+found"]
    if found and not {LOCK_PATH, LOG_DIRECTORY, HARD_STATE_PATH, *IDENTITY_PATHS}.intersection(found):
        raise InvalidSettings(
            f"{data_dir} holds files that do not belong to a node, such as {min(found)}: choose an empty directory"
        )
    for name in (LOG_DIRECTORY, STATE_PATH):
        if data_dir is not None and (data_dir / name).is_symlink():
            raise InvalidSettings(
                f"{data_dir / name} is a symbolic link, so another node could use its target: keep the whole data "
                f"directory in one place; {data_dir} itself may be a link"
            )


def open_log(disk: Disk, settings: WalSettings, events: Events) -> Wal:
    """Open the WAL, freeing space for it if necessary. Raises the errors of `Wal.open`."""
    retry_with_space(partial(discard_set_aside, disk), partial(finish_fork, disk, settings), events)
    return retry_with_space(partial(discard_set_aside, disk), lambda: Wal.open(disk, settings), events)


def reclaim_space(discard: Callable[[], bool], reason: str, events: Events) -> bool:
    """Call `discard` to delete the states that were set aside, and log `reason`. Return whether any were deleted.

    A failure is only logged: files kept for diagnosis must never stop a node.
    """
    try:
        if not discard():
            return False
    except StorageError as error:
        events.warning("damaged_state_stays", reason=str(error))
        return False
    events.warning("damaged_state_removed", reason=reason)
    return True


def retry_with_space[Result](discard: Callable[[], bool], step: Callable[[], Result], events: Events) -> Result:
    """Return `step()`. If the disk is full and `discard` deletes a state that was set aside, retry `step` once.

    Raises:
        DiskFull: there is still no space.
    """
    try:
        return step()
    except DiskFull as error:
        if not reclaim_space(discard, str(error), events):
            raise
    return step()


def open_state(
    disk: Disk,
    directory: Callable[[], StateDirectory],
    machine: Callable[[Store], KvMachine],
    events: Events,
    found: Callable[[str], None] = lambda reason: None,
    *,
    only_copy: bool = False,
) -> tuple[StateDirectory, KvMachine]:
    """Open the state. A damaged one is set aside and replaced with an empty one, to be rebuilt from the log or a peer.

    Args:
        disk: the data directory.
        directory: opens the state directory.
        machine: creates the state machine on a store.
        events: the node's logger.
        found: called with a description of the damage before the state is set aside.
        only_copy: neither the log nor a peer can rebuild the state, so a damaged one is left in place.

    Raises:
        StorageError: neither the existing state nor a replacement can be opened.
    """

    def attempt() -> tuple[StateDirectory, KvMachine]:
        state = directory()
        try:
            opened = machine(state.store)
            apply_first_entries(disk, state, opened)
            return state, opened
        except BaseException:
            state.close()
            raise

    discard = partial(discard_set_aside, disk)
    reason = damage_reason(disk)
    if reason is None:
        try:
            return retry_with_space(discard, attempt, events)
        except StateDamaged as error:
            reason = str(error)
    if only_copy:
        raise Corrupt(
            f"the state is damaged ({reason}), and no other voter has it: {ONLY_COPY_ADVICE}; or, to continue with "
            f"whatever is still readable, remove {NOTE_PATH} if it exists"
        )
    found(reason)
    reclaim_space(discard, "another damaged state takes its place", events)
    events.error("state_damaged", reason=reason, kept_in=set_aside(disk))
    return retry_with_space(discard, attempt, events)


def is_only_copy(log: RecoveredLog, node: NodeId) -> bool:
    """Return whether the state of `node` cannot be rebuilt: its log is compacted, and it is the only voter."""
    configuration = log.configurations[-1][1] if log.configurations else log.snapshot.configuration
    return log.snapshot.index > 0 and is_only_voter(configuration, node)


def is_only_voter(configuration: Configuration, node: NodeId) -> bool:
    """Return whether `node` is the only voter.

    Non-voters may have a copy of its state, but only a leader sends snapshots, and they cannot lead.
    """
    return {*configuration.voters, *configuration.outgoing} == {node}


def open_corrupt_log(
    disk: Disk,
    settings: WalSettings,
    state_of: Callable[[CorruptLog], tuple[StateDirectory, KvMachine]],
    events: Events,
) -> CorruptLog:
    """Open a corrupt log and discard the corrupt entries that the state covers. The caller closes the log.

    `state_of` opens the state that belongs to the log.

    Raises:
        StorageError: the log or the state cannot be read or changed. Nothing is left open.
    """
    log = retry_with_space(partial(discard_set_aside, disk), lambda: CorruptLog.open(disk, settings), events)
    try:
        state, machine = state_of(log)
        try:
            retry_with_space(
                log.discard_damaged_state, lambda: discard_covered_entries(log, machine, state.quarantined), events
            )
        finally:
            state.close()
    except BaseException:
        log.close()
        raise
    return log


def discard_covered_entries(log: CorruptLog, machine: KvMachine, quarantined: str | None) -> None:
    """Compact or reset a corrupt log to the state's position, if that removes corrupt entries.

    Entries that the state includes need no repair, nor do those that `reconcile` would discard anyway. A quarantined
    state covers nothing.

    Raises:
        DiskFull: there is no space. Nothing has changed.
        StorageError: the log could not be changed.
    """
    applied, applied_term = machine.applied_index, machine.applied_term
    known = log.term_at(applied)
    if known is None and log.begin.index <= applied <= log.last_index:
        return  # the corrupt entry there may match the state, in which case the entries after it must be kept
    position = machine.position
    configuration = (
        log.begin.configuration if position.configuration is None else decode_configuration(position.configuration)
    )
    meta = SnapshotMeta(applied, applied_term, configuration)
    match reconcile(log.begin.index, log.last_index, applied, applied_term, known, quarantined=quarantined is not None):
        case Agreement.RESET_LOG:
            log.reset_to(meta)
        case Agreement.REPLAY if any(corrupt.index <= applied for corrupt in log.needed):
            log.compact_to(meta)


def other_members(log: CorruptLog, identity: Identity) -> dict[NodeId, str]:
    """Return the peer addresses of the members to ask for entries, according to the intact part of the log."""
    return {
        member.id: member.peer_address
        for member in _configuration_of(log, identity).members
        if member.id != identity.node
    }


def origin_of_corrupt_log(log: CorruptLog, machine: KvMachine, identity: Identity) -> Origin:
    """Return the origin that a node states while it repairs `log`, from the intact part or else from the state."""
    configuration = log.configuration
    if not configuration.members and machine.configuration is not None:
        configuration = decode_configuration(machine.configuration)
    return claimed_origin(machine.unique_id, configuration, identity.incarnation)


def is_only_copy_for_corrupt_log(log: CorruptLog, identity: Identity) -> bool:
    """Like `is_only_copy`, according to the intact part of a corrupt log.

    An uncompacted log can rebuild the state only if another member may supply its corrupt entries.
    """
    only_voter = is_only_voter(_configuration_of(log, identity), identity.node)
    return only_voter and (log.begin.index > 0 or not other_members(log, identity))


def _configuration_of(log: CorruptLog, identity: Identity) -> Configuration:
    return log.configuration if log.configuration.members else first_configuration(identity)


def stored_state(identity: Identity, wal: Wal, machine: KvMachine, quarantined: str | None) -> Stored:
    """Return the Raft core's initial state, resetting the log if `reconcile` requires it.

    The call can be repeated after `DiskFull`.

    Args:
        identity: the node's identity.
        wal: the recovered log.
        machine: the state machine on the recovered store.
        quarantined: the reason why the recovered state is known to be wrong, or None.

    Raises:
        StorageError: the log could not be reset.
    """
    applied, applied_term = machine.applied_index, machine.applied_term
    log = wal.recovered
    begin = log.snapshot
    if begin.index == 0 and not begin.configuration.members:
        begin = SnapshotMeta(0, 0, first_configuration(identity))
    known = wal.term_at(applied) if begin.index <= applied <= log.last.index else None
    agreement = reconcile(
        begin.index, log.last.index, applied, applied_term, known, quarantined=quarantined is not None
    )
    if agreement is Agreement.RESET_LOG:
        position = machine.position
        configuration = (
            begin.configuration if position.configuration is None else decode_configuration(position.configuration)
        )
        wal.write([LogWrite(0, None, SnapshotMeta(applied, applied_term, configuration), (), applied)])
        log = wal.recovered_now()
        begin = log.snapshot
    if agreement is Agreement.STATE_LOST:
        return _stored(identity, log, begin, begin.index, quarantined or "the state store is lost")
    return replace(_stored(identity, log, begin, applied, None), inherited_term=inherited_term(machine))


def _stored(
    identity: Identity, log: RecoveredLog, begin: SnapshotMeta, applied: Index, quarantined: str | None
) -> Stored:
    return Stored(
        node=identity.node,
        incarnation=identity.incarnation,
        hard_state=log.hard_state,
        snapshot=begin,
        term_runs=log.term_runs,
        tail=log.tail,
        last=log.last,
        configurations=log.configurations,
        committed=min(max(log.committed, applied), log.last.index),
        applied=applied,
        suspect=log.uncertain_through,
        quarantined=quarantined,
    )
