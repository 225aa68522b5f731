"""Serves the requests of `raftkv recover` and `raftkv backup restore`, during one run of a node.

Invariants:

- A node that knows a leader is never held.
- A hold takes effect only if the node is as the operator saw it, and is durable before it is confirmed.
- No handler that changes anything awaits, so each is atomic on the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from raftkv.backup.redaction import without_password
from raftkv.codec.operator_requests import (
    BackupEnd,
    Begin,
    Describe,
    Description,
    Done,
    Finish,
    Hold,
    ReadBackup,
    Release,
)
from raftkv.errors import BackupError, InvalidRequest, StorageError, Unavailable
from raftkv.events import EventLogger
from raftkv.membership.join import is_committed_member
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.types import EntryId, Member
from raftkv.router.backup.waits import problem_of
from raftkv.server.operator_requests import OperatorRequests
from raftkv.server.recovery.absent import dial_absent
from raftkv.server.recovery.blocking import in_thread
from raftkv.server.recovery.descriptions import describe_data
from raftkv.server.recovery.record import Record, Stage, load_record, remove_record, store_record
from raftkv.server.recovery.replacement import finish_replacement
from raftkv.server.settings import NodeSettings
from raftkv.server.startup.data_directory import DataDirectory
from raftkv.server.wiring import NodeIo

if TYPE_CHECKING:
    from raftkv.server.recovery.held import HeldPhase

_POLL_S: Final = 0.05
CONFIRMATION_S: Final = 2.0
"""How long one `Finish` waits for the backup."""


class RecoveryRequests:
    """A node's part in recoveries.

    Args:
        settings: the node's settings.
        directory: its data directory, whose `operator` gets the handlers.
        stop: ends this run of the node.
        reopen: halts the node at once, and begins another run.
        status: returns what /readyz says.
        events: the node's logger.
    """

    def __init__(
        self,
        settings: NodeSettings,
        directory: DataDirectory,
        stop: asyncio.Event,
        reopen: Callable[[], None],
        status: Callable[[], str],
        events: EventLogger,
    ) -> None:
        self._settings = settings
        self._directory = directory
        self._disk = directory.disk
        self._stop = stop
        self._reopen = reopen
        self._status = status
        self._events = events
        self._record: Record | None = None
        self._held: HeldPhase | None = None
        self._io: NodeIo | None = None
        self._following: asyncio.Future[None] | None = None
        self._ticket = 0, 0
        """A term, and the ticket for the backup's confirmation in it."""
        self._register(directory.operator)

    def _register(self, operator: OperatorRequests) -> None:
        operator.register(Describe, self._describe)
        operator.register(ReadBackup, self._read_backup)
        operator.register(Hold, self._hold)
        operator.register(Release, self._release)
        operator.register(Begin, self._begin)
        operator.register(Finish, self._finish)

    @property
    def is_held(self) -> bool:
        """Whether the node waits for a new epoch."""
        return self._held is not None

    async def wait_while_held(self) -> bool:
        """Return True once the locked directory may be opened, or False if `stop` was set first."""
        finish_replacement(self._disk)
        record = self._record = load_record(self._disk)
        if record is None or record.stage is not Stage.HELD:
            return True
        from raftkv.server.recovery.held import HeldPhase  # here, so that other nodes start without the backup's code

        settings, directory = self._settings, self._directory
        held = self._held = HeldPhase(settings, self._disk, record.recovery, self._stop, self._events)
        directory.activity = held.activity
        if not await held.run(directory.operator):
            return False
        self._held, self._record, recovery = None, load_record(self._disk), held.recovery
        directory.contact, directory.is_in_new_epoch = held.contact, True
        directory.joins_as_standby = settings.name in recovery.standbys or (
            settings.standby and settings.name not in recovery.voters
        )
        return True

    def attach(self, io: NodeIo) -> None:
        """Answer from the running node. Call it before that listens, and call `close` afterwards."""
        self._io = io
        if self._record is not None and self._record.recovery.id == self._directory.identity.cluster_id:
            self._following = asyncio.ensure_future(self._follow(io, self._record))

    def close(self) -> None:
        """Stop the work in the background."""
        if self._following is not None:
            self._following.cancel()

    async def _follow(self, io: NodeIo, record: Record) -> None:
        raft = io.node.replica.raft
        while self._record is record and record.stage is Stage.HELD:
            await asyncio.tasks.sleep(_POLL_S)
            if raft.persisted_index and self._record is record and not self._stop.is_set():
                try:
                    self._store(replace(record, stage=Stage.ENTERED))
                except StorageError:  # the next start finds that the node has data of the epoch
                    break

        def is_member(name: str, address: str) -> bool:
            return (member := raft.view.member(name)) is not None and member.peer_address == address

        await dial_absent(self._settings, io.network, record.recovery, is_member)

    def _store(self, record: Record) -> None:
        store_record(self._disk, record)
        self._record = record

    # The requests.

    async def _describe(self, request: Describe) -> Description:
        return self._description()

    def _description(self) -> Description:
        settings, record = self._settings, self._record
        if self._stop.is_set() or (self._held is not None and self._held.is_leaving):
            raise Unavailable(f"{settings.name} is reopening its data directory, or stopping")
        phase = self._describe_phase()
        return replace(
            phase,
            status=self._status(),
            recovery=None if record is None else record.recovery,
            is_finished=record is not None and record.stage is Stage.FINISHED,
            backup_to=phase.backup_to or without_password(settings.backup_to or ""),
            is_server=not (settings.embedded or settings.restore_if_empty or settings.data_dir is None),
        )

    def _describe_phase(self) -> Description:
        if self._held is not None:
            return self._held.describe()
        if self._io is None:  # only an empty node listens before it runs
            return Description(self._settings.name)
        raft, machine = self._io.node.replica.raft, self._io.node.replica.machine
        data = describe_data(
            self._directory.identity,
            machine,
            EntryId(raft.last_index, raft.log.last_term),
            raft.configuration,
            quarantined=raft.quarantined,
            may_lack_entries=raft.old_copy is not None or raft.uncertain_through is not None,
        )
        return replace(data, leader=raft.leader or "", is_member=is_committed_member(raft))

    async def _read_backup(self, request: ReadBackup) -> BackupEnd:
        is_abandoned, warnings = False, list[str]()

        def read() -> BackupEnd:
            from raftkv.server.recovery.backups import backup_holding, open_backup

            try:
                with open_backup(self._settings, request.choice, warnings.append, lambda: is_abandoned) as replay:
                    return BackupEnd(None if replay is None else backup_holding(replay), tuple(warnings))
            except OSError as error:
                raise BackupError(f"cannot read the backup: {error}") from error

        try:
            return await in_thread(read)
        finally:
            is_abandoned = True

    async def _hold(self, request: Hold) -> Done:
        now, recovery, name = self._description(), request.recovery, self._settings.name
        if now.seen.held_for == recovery.id:
            if not recovery.has_begun:
                return Done()
        elif now.cluster_id == recovery.id:
            return Done()
        elif now.leader:
            raise InvalidRequest(f"{name} has meanwhile found the leader {now.leader}")
        elif now.seen != request.seen:
            raise InvalidRequest(f"{name} has changed since it was asked: the cluster or another command is at work")
        elif not now.is_server or now.seen.reach.epoch >= recovery.epoch:
            raise InvalidRequest(f"{name} cannot take part in this recovery")
        self._store(Record(recovery, Stage.HELD))
        if self._held is None:
            self._reopen()
        else:
            self._held.recovery = recovery
        return Done()

    async def _release(self, request: Release) -> Done:
        now = self._description()
        if now.cluster_id == request.id or (now.recovery and now.recovery.id == request.id and now.recovery.has_begun):
            raise InvalidRequest("the new epoch has begun, so the recovery can only be finished; repeat the command")
        if now.seen.held_for == request.id:
            remove_record(self._disk)
            self._events.info("recovery_cancelled")
            self._reopen()
        return Done()

    async def _begin(self, request: Begin) -> Done:
        if self._description().cluster_id != request.id:
            if self._held is None:
                raise InvalidRequest(f"another command has released {self._settings.name}")
            self._held.begin(request)
        return Done()

    async def _finish(self, request: Finish) -> Done:
        record, io, name = self._record, self._io, self._settings.name
        if io is None or self._description().cluster_id != request.recovery.id:
            raise Unavailable(f"{name} does not run in the new epoch")
        if request.is_for_leader:
            self._restore_roles(io, request)
            await self._confirm_backup(io)
        elif record is not None and record.recovery.id == request.recovery.id:
            self._store(replace(record, stage=Stage.FINISHED))
        return Done()

    def _restore_roles(self, io: NodeIo, request: Finish) -> None:
        """A standby had to vote to begin the epoch."""
        replica, first = io.node.replica, request.recovery.first
        if replica.role is not Role.LEADER:
            raise Unavailable(f"{replica.node} does not lead")
        if first in request.recovery.standbys and {first} < replica.raft.view.voting:
            replica.propose_change(Change(standbys=(Member(first),)))
            raise Unavailable(f"{first} is becoming a standby again")

    async def _confirm_backup(self, io: NodeIo) -> None:
        if problem := io.node.backup_agreement.verdict.problem:
            raise Unavailable(f"the backup is not confirmed: {problem}")
        if (log := io.backups.log) is None:
            return
        if (term := io.node.replica.term) != self._ticket[0]:
            self._ticket = term, log.request_confirmation()
        for _ in range(int(CONFIRMATION_S / _POLL_S)):
            if log.confirmed >= self._ticket[1]:
                return
            await asyncio.tasks.sleep(_POLL_S)
        self._ticket = self._ticket if log.report().problem == "" else (0, 0)
        raise Unavailable(f"the backup is not confirmed: {problem_of(log)}")
