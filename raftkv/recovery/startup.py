"""What a node finds on its disk, made to agree: the step between recovery of the parts and the first event.

The log and the state are recovered apart, each by its own rules, and a crash may have left them at different points. `reconcile` is the
whole decision:

====================================  ==================================================================================
the state's applied index             what is done
====================================  ==================================================================================
any, and the state is fenced          as if it were lost: nothing that it says of itself is believed
before the log's begin                the state is lost or too old: the node rejoins without one and asks for a snapshot
between begin and end, terms agree    the rest of the log is replayed
between begin and end, terms differ   the log begins anew after the state
after the log's end                   the log begins anew after the state
====================================  ==================================================================================

Before that, a log with corrupt entries that the state holds begins after the state, as does one that is to begin anew in any case
(`discard_covered_entries`); with other corrupt entries it is repaired (`raftkv.recovery.log_repair`). A state that is damaged is set aside and begun anew
(`open_state`). Whatever of this finds the disk full finds it so once more only after the states that were set aside have been given up
(`retry_with_space`): they are only kept.

The last two are right because a state holds only committed entries: it stands for the log up to its applied index, and an entry of
another term there was never committed. They happen when a crash fell between the switch to an installed snapshot and the reset of the
log, or when the last group of the log was lost after it had been applied.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import structlog

from raftkv.errors import Corrupt, DiskFull, InvalidSettings, StateDamaged, StorageError
from raftkv.kv.state_machine import KvMachine, read_position
from raftkv.kv.store import Rows, Store
from raftkv.raft.membership import decode_configuration
from raftkv.raft.types import Configuration, Index, Member, NodeId, SnapshotMeta, Stored, Term
from raftkv.storage.disk import Disk
from raftkv.storage.identity import IDENTITY_PATHS, Identity
from raftkv.storage.state.damaged import NOTE_PATH, STATE_PATH, damage_reason, discard_set_aside, set_aside
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.storage.wal.replay import LOG_DIRECTORY
from raftkv.storage.wal.wal import LOCK_PATH, LogWrite, RecoveredLog, Wal, WalSettings

_Result = TypeVar("_Result")
Events = structlog.typing.FilteringBoundLogger

ONLY_COPY_ADVICE: Final = (
    "if another member has the data, run `raftkv recover` there; else put a backup of the directory back"
)
"""For a node whose state nobody can send it again."""


class Agreement(enum.Enum):
    """How log and state fit together."""

    REPLAY = "replay"
    RESET_LOG = "reset_to"
    STATE_LOST = "state_lost"


def reconcile(
    begin: Index, last: Index, applied: Index, applied_term: Term, log_term: Term | None, *, quarantined: bool
) -> Agreement:
    """The row of the table in the module's description.

    Args:
        begin: the index that the log begins after.
        last: the newest index in the log, or `begin` when it is empty.
        applied: the index that the state holds.
        applied_term: the term of that entry, from the state.
        log_term: the term of that entry, from the log; None when the log does not know it.
        fenced: whether the state is known to be wrong.
    """
    if quarantined or applied < begin:
        return Agreement.STATE_LOST
    if applied > last or log_term != applied_term:
        return Agreement.RESET_LOG
    return Agreement.REPLAY


def bootstrap_configuration(members: tuple[Member, ...]) -> Configuration:
    """The configuration of a cluster that has not formed: every initial member votes, no incarnation is known."""
    ordered = tuple(sorted(Member(member.id, 0, member.peer_address) for member in members))
    return Configuration(ordered, tuple(member.id for member in ordered))


def first_configuration(identity: Identity) -> Configuration:
    """What a node believes while its log is empty. One that joins is a learner, so that it neither votes nor campaigns, of those whom it
    has met."""
    if not identity.joins:
        return bootstrap_configuration(identity.members)
    members = tuple(sorted((*identity.members, Member(identity.node, identity.incarnation))))
    return Configuration(members, tuple(member.id for member in identity.members), learners=(identity.node,))


def snapshot_meta_of(rows: Rows) -> SnapshotMeta:
    """Where the state in `rows` stands, and the configuration in force there."""
    position = read_position(rows)
    configuration = Configuration() if position.configuration is None else decode_configuration(position.configuration)
    return SnapshotMeta(position.index, position.term, configuration)


def check_data_directory(data_dir: Path | None, names: Iterable[str]) -> None:
    """Refuse to make a node among somebody else's files, or one whose files are elsewhere.

    Args:
        data_dir: the data directory, for the error.
        names: of what is in it. What systems put there by themselves does not count.

    Raises:
        InvalidSettings: there is something, and nothing of a node; or a part of it is a link, and the lock of the directory keeps nobody
            out of what that leads to.
    """
    found = [name for name in names if not name.startswith(".") and name != "lost+found"]
    if found and not {LOCK_PATH, LOG_DIRECTORY, HARD_STATE_PATH, *IDENTITY_PATHS}.intersection(found):
        raise InvalidSettings(
            f"{data_dir} holds other files than a node's, such as {min(found)}: name an empty directory"
        )
    for name in (LOG_DIRECTORY, STATE_PATH):
        if data_dir is not None and (data_dir / name).is_symlink():
            raise InvalidSettings(
                f"{data_dir / name} is a symbolic link, and another node could use what it leads to: keep all of the data directory in one "
                f"place, to which {data_dir} itself may be a link"
            )


def open_log(disk: Disk, settings: WalSettings, events: Events) -> Wal:
    """The log. Raises as `Wal.open` does."""
    return retry_with_space(partial(discard_set_aside, disk), lambda: Wal.open(disk, settings), events)


def reclaim_space(give_up: Callable[[], bool], reason: str, events: Events) -> bool:
    """Remove what was set aside with `give_up`, because of `reason`; True if that made room. What cannot be removed stays: it is only
    kept, and nobody may have to stop because of it."""
    try:
        if not give_up():
            return False
    except StorageError as error:
        events.warning("damaged_state_stays", reason=str(error))
        return False
    events.warning("damaged_state_removed", reason=reason)
    return True


def retry_with_space(give_up: Callable[[], bool], step: Callable[[], _Result], events: Events) -> _Result:
    """What `step` returns, which may be done again when it has found the disk full: it is, once, if `give_up` removes a damaged state
    that was set aside.

    Raises:
        DiskFull: there is no space without it either.
    """
    try:
        return step()
    except DiskFull as error:
        if not reclaim_space(give_up, str(error), events):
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
    """The state, or an empty one in the place of one that is damaged: the log and the other nodes have it.

    Args:
        disk: the data directory.
        directory: opens the state directory.
        machine: makes the state machine on its store.
        events: the log of the node.
        found: told how a state is damaged, before it is set aside.
        only_copy: neither the log nor another node has it, so it stays where it is.

    Raises:
        StorageError: neither can be had.
    """

    def attempt() -> tuple[StateDirectory, KvMachine]:
        state = directory()
        try:
            return state, machine(state.store)
        except BaseException:
            state.close()
            raise

    give_up = partial(discard_set_aside, disk)
    reason = damage_reason(disk)
    if reason is None:
        try:
            return retry_with_space(give_up, attempt, events)
        except StateDamaged as error:
            reason = str(error)
    if only_copy:
        raise Corrupt(
            f"the state is damaged ({reason}), and no other voter has it: {ONLY_COPY_ADVICE}; or, to go on with what can still be read, remove "
            f"{NOTE_PATH}, if it is there"
        )
    found(reason)
    reclaim_space(give_up, "another damaged state takes its place", events)
    events.error("state_damaged", reason=reason, kept_in=set_aside(disk))
    return retry_with_space(give_up, attempt, events)


def is_only_copy(log: RecoveredLog, node: NodeId) -> bool:
    """Whether nobody could give `node`, which has this `log`, its state again: the log does not go back to the beginning, and there is no
    other voter."""
    configuration = log.configurations[-1][1] if log.configurations else log.snapshot.configuration
    return log.snapshot.index > 0 and is_only_voter(configuration, node)


def is_only_voter(configuration: Configuration, node: NodeId) -> bool:
    """Whether `node` is the only voter. Others may follow it, and have what it has or not yet: they cannot lead, and who does not lead
    sends no snapshot."""
    return {*configuration.voters, *configuration.outgoing} == {node}


def open_corrupt_log(
    disk: Disk,
    settings: WalSettings,
    state_of: Callable[[CorruptLog], tuple[StateDirectory, KvMachine]],
    events: Events,
) -> CorruptLog:
    """The corrupt log of a node, without the rot that its state, which `state_of` opens for that log, makes good. The caller closes it.

    Raises:
        StorageError: it cannot be read or changed, or neither can the state. Nothing is held open then.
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
    """Let a corrupt log begin after the state where that makes the rot good, or where it would have to if it were whole: what is in the
    state needs no repair, nor does what `reconcile` gives up. A state that is known to be wrong (`fenced` says why) holds nothing.

    Raises:
        DiskFull: there is no space for it. Nothing has changed.
        StorageError: the log could not be changed.
    """
    applied, applied_term = machine.applied_index, machine.applied_term
    known = log.term_at(applied)
    if known is None and log.begin.index <= applied <= log.last_index:
        return  # the entry there may be the state's, and then what follows it counts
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
    """The peer addresses of the members that can be asked for entries of a corrupt log, as far as what is intact of it tells."""
    return {
        member.id: member.peer_address
        for member in _configuration_of(log, identity).members
        if member.id != identity.node
    }


def is_only_copy_for_corrupt_log(log: CorruptLog, identity: Identity) -> bool:
    """The same as `is_only_copy` for a corrupt log, as far as what is intact of it tells. If it goes back to the beginning, another member
    may have what is corrupt."""
    alone = is_only_voter(_configuration_of(log, identity), identity.node)
    return alone and (log.begin.index > 0 or not other_members(log, identity))


def _configuration_of(log: CorruptLog, identity: Identity) -> Configuration:
    return log.configuration if log.configuration.members else first_configuration(identity)


def stored_state(identity: Identity, wal: Wal, machine: KvMachine, quarantined: str | None) -> Stored:
    """The core's starting point; resets the log to the state where `reconcile` says so. May be called again after a `DiskFull`.

    Args:
        identity: who the node is.
        wal: the recovered log.
        machine: the state machine on the recovered store.
        fenced: why the recovered state is known to be wrong, if it is.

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
    return _stored(identity, log, begin, applied, None)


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
        fenced=quarantined,
    )
