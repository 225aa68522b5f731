"""Completes a recovery on the nodes that run in its epoch, whether or not the command still watches.

A recovery is complete once each awaited node has become a member, a standby has its role again, and the backup has the
new epoch. Every node that took part works towards that, so it survives restarts and a change of the leader. A node that
finds it complete records that, and the others learn it from that node.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftkv.codec.operator_requests import Description, Done, Finish, Hold
from raftkv.codec.recovery import Recovery
from raftkv.errors import RaftkvError, Unavailable
from raftkv.node.router.backup.waits import problem_of
from raftkv.raft import Role
from raftkv.raft.changes import Change
from raftkv.raft.types import Member, NodeId
from raftkv.server.config.settings import NodeSettings
from raftkv.server.operations.operator_client import ask_node
from raftkv.server.recovery.descriptions import describe_others
from raftkv.server.recovery.record import Record, RecordFile, Stage
from raftkv.server.wiring import NodeIo
from raftkv.support.events import EventLogger

_POLL_S: Final = 0.05
_ROUND_S: Final = 0.2
CONFIRMATION_S: Final = 2.0
"""How long one `check_at_leader` waits for the backup."""


def _has_completed(node: Description, recovery: Recovery) -> bool:
    return node.recovery is not None and node.recovery.id == recovery.id and (node.is_complete or node.is_finished)


class Completion:
    """The part of the running node `io` in the recovery that has begun its epoch."""

    def __init__(self, settings: NodeSettings, file: RecordFile, io: NodeIo, events: EventLogger) -> None:
        self._settings = settings
        self._file = file
        self._io = io
        self._raft = io.node.replica.raft
        self._events = events
        self._obstacle = "the node is starting"
        self._ticket = 0, 0
        """A term, and the ticket for the backup's confirmation in it."""

    @property
    def record(self) -> Record | None:
        """The record of the recovery that has begun the node's epoch, if the node has one."""
        record = self._file.record
        return record if record is not None and record.recovery.id == self._io.network.info.cluster_id else None

    def awaited(self) -> list[NodeId]:
        """Return the nodes that have yet to join the epoch."""
        return [] if (record := self.record) is None or record.is_done else self._awaited(record.recovery)

    def waits_for(self) -> str:
        """Return why the recovery is not complete; empty if it is, or if there is none."""
        if (record := self.record) is None or record.is_done:
            return ""
        if awaited := self.awaited():
            return f"{', '.join(awaited)} {'has' if len(awaited) == 1 else 'have'} not joined the new epoch"
        return self._obstacle

    async def run(self) -> None:
        """Return once the recovery is complete."""
        while (record := self.record) is not None and not record.is_done:
            await asyncio.tasks.sleep(_POLL_S if record.stage is Stage.HELD else _ROUND_S)
            try:
                await self._advance()
            except RaftkvError as error:
                self._obstacle = str(error)

    def stop_awaiting(self, names: Collection[NodeId]) -> None:
        """Durably go on without `names`. Raises `StorageError`."""
        if (record := self.record) is not None and not set(names).isdisjoint(record.recovery.awaited):
            awaited = tuple(name for name in record.recovery.awaited if name not in names)
            self._file.store(replace(record, recovery=replace(record.recovery, awaited=awaited)))

    def _awaited(self, recovery: Recovery) -> list[NodeId]:
        configuration = self._raft.membership.at(self._raft.committed)
        voters = configuration.outgoing or configuration.voters
        is_full = 0 < self._io.node.votes.kept() <= len(voters)
        joined = (*voters, *(configuration.learners if is_full else configuration.standbys))
        return [name for name in recovery.awaited if name not in joined]

    async def _advance(self) -> None:
        if (record := self.record) is None or not self._raft.persisted_index:
            return
        if record.stage is Stage.HELD:
            self._file.store(replace(record, stage=Stage.ENTERED))
        recovery = replace(record.recovery, awaited=tuple(self._awaited(record.recovery)))
        self.stop_awaiting(set(record.recovery.awaited).difference(recovery.awaited))  # they may be removed later
        addresses = {one.id: one.peer_address for one in self._raft.configuration.members}
        others = await describe_others(self._settings, addresses)
        if not any(_has_completed(one, recovery) for one in others.values()):
            if (leader := self._raft.leader) is None:
                raise Unavailable("the new epoch has no leader")
            if leader in others:
                await self._inform(others[leader], addresses[leader], recovery)
            if recovery.awaited:
                return
            if leader == self._settings.name:
                await self.check_at_leader(recovery)
            else:
                address = addresses.get(leader, "")
                await ask_node(self._settings, leader, address, Finish(recovery, is_for_leader=True), Done)
        if (record := self.record) is not None:
            self._file.store(replace(record, is_complete=True))
            self._events.info("recovery_completed", epoch=recovery.epoch)

    async def _inform(self, leader: Description, address: str, recovery: Recovery) -> None:
        """Give the record to a leader that has joined by itself, because `raftkv health` asks only the leader."""
        if leader.cluster_id == recovery.id and (leader.recovery is None or leader.recovery.id != recovery.id):
            with suppress(RaftkvError):
                await ask_node(self._settings, leader.name, address, Hold(recovery, leader.seen), Done)

    async def check_at_leader(self, recovery: Recovery) -> None:
        """Take the leader's steps. Raises `Unavailable` until they are done."""
        replica, first = self._io.node.replica, recovery.first
        if replica.role is not Role.LEADER:
            raise Unavailable(f"{replica.node} does not lead")
        if first in recovery.standbys and {first} < self._raft.view.voting:  # it had to vote to begin the epoch
            replica.propose_change(Change(standbys=(Member(first),)))
            raise Unavailable(f"{first} is becoming a standby again")
        await self._confirm_backup()

    async def _confirm_backup(self) -> None:
        io = self._io
        if problem := io.node.backup_agreement.verdict.problem:
            raise Unavailable(f"the backup is not confirmed: {problem}")
        if (log := io.backups.log) is None:
            return
        self._obstacle = f"the backup is not confirmed: {problem_of(log)}"
        if (term := io.node.replica.term) != self._ticket[0]:
            self._ticket = term, log.request_confirmation()
        ticket = self._ticket[1]  # several nodes ask at once
        for _ in range(int(CONFIRMATION_S / _POLL_S)):
            if log.confirmed >= ticket:
                return
            await asyncio.tasks.sleep(_POLL_S)
        self._ticket = self._ticket if log.report().problem == "" else (0, 0)
        raise Unavailable(f"the backup is not confirmed: {problem_of(log)}")
