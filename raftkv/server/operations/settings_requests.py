"""Serves the operator's requests behind `raftkv config get`, `set` and `unset`. `admin.cluster_settings` sends them."""

import asyncio
from contextlib import closing
from typing import Final

from raftkv.backup.stores.stored_location import stored_form
from raftkv.codec.operator_requests import (
    CheckSettings,
    Done,
    MarkMoved,
    ReadSettings,
    SettingsReport,
    StoreSettings,
    Unmarked,
)
from raftkv.errors import Busy, InvalidRequest, Unavailable, Uncertain
from raftkv.kv.cluster_settings import NUMBERS, ClusterSettings
from raftkv.node.assembly import NodeAssembly
from raftkv.raft import Role
from raftkv.server.backup.export import Exports
from raftkv.server.backup.service import BackupService
from raftkv.server.config.effective_settings import as_reason, backup_key_hash, check_values, in_effect
from raftkv.server.config.settings import NodeSettings
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.server.runtime.monotonic import monotonic_ms
from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.support.slots import HOME

_POLL_S: Final = 0.01


class SettingsRequests:
    """Registers the handlers with `network`. `own` are the node's own settings."""

    def __init__(
        self,
        own: NodeSettings,
        node: NodeAssembly,
        backups: BackupService,
        exports: Exports,
        network: PeerNetwork,
        runtime: EventLoopRuntime,
    ) -> None:
        self._own = own
        self._node = node
        self._replica = node.replica
        self._backups = backups
        self._exports = exports
        self._network = network
        self._runtime = runtime
        network.operator.register(ReadSettings, self._read, needs_secret=False)
        network.operator.register(CheckSettings, self._check, needs_secret=False)
        network.operator.register(StoreSettings, self._store, needs_secret=False)
        network.operator.register(MarkMoved, self._mark_moved)

    async def _read(self, request: ReadSettings) -> SettingsReport:
        replica, own, backups = self._replica, self._own, self._backups
        configuration, shards = replica.raft.configuration, replica.machine.shards
        groups = () if (status := self._node.shards.status()) is None else status.groups
        dispensable = self._node.votes.dispensable()  # the command would wait for them at each of its steps
        return SettingsReport(
            group=HOME if shards is None else shards.group,
            leads=replica.role is Role.LEADER and replica.ready_to_serve and replica.versions.log_is_known,
            members={one.id: one.peer_address for one in configuration.members if one.id not in dispensable},
            voters=configuration.voters,
            groups={group.name: {one.name: one.peer for one in group.contacts} for group in groups},
            stored=self._node.settings.followed if own.restore_if_empty else replica.machine.settings,
            own_numbers={name: int(value) for name in NUMBERS if (value := getattr(own.tuning, name)) is not None},
            own_backup_to="" if own.backup_to is None else as_reason(stored_form(own.backup_to)),
            own_key=backup_key_hash(own),
            is_current=backups.is_current,
            has_verified_backup=backups.has_verified_backup(),
            backup_failure=as_reason(backups.failure()),
        )

    def _authorize(self, wanted: ClusterSettings) -> None:
        if self._own.restore_if_empty:
            raise InvalidRequest(f"{self._own.name} has restore_if_empty, so only its own settings apply")
        check_values(wanted)
        if _protected(wanted) != _protected(self._replica.machine.settings) and not self._network.has_secret:
            raise InvalidRequest(
                "only a holder of the cluster secret may change backup_to or backup_key_file, and this cluster has "
                "none; give the nodes a secret_file, or change their own settings"
            )

    async def _check(self, request: CheckSettings) -> Done:
        wanted = request.wanted
        self._authorize(wanted)
        settings, problem = await asyncio.to_thread(in_effect, self._own, wanted)
        if problem:
            raise InvalidRequest(problem)
        if request.visits_location and settings.backup_to is not None:
            if not self._replica.ready_to_serve:
                raise Unavailable(f"{self._own.name} is rebuilding its state")
            await self._check_vacant(settings.backup_to)
        return Done()

    async def _store(self, request: StoreSettings) -> Done:
        replica = self._replica
        self._authorize(request.wanted)
        if self._runtime.halted:
            raise Unavailable(f"{self._own.name} is stopping")
        entry = self._node.settings.propose(request.expected, request.wanted, monotonic_ms())
        self._node.driver.wake()
        while replica.applied_index < entry.index:
            if replica.term != entry.term or replica.role is not Role.LEADER or self._runtime.halted:
                raise Uncertain(f"{self._own.name} has ceased to lead before the change was committed")
            await asyncio.tasks.sleep(_POLL_S)
        if replica.term != entry.term:  # another leader's entry may have taken its place
            raise Uncertain(f"{self._own.name} has ceased to lead")
        return Done()

    async def _mark_moved(self, request: MarkMoved) -> Unmarked:
        stored = self._node.settings.followed
        if stored.moving_from is None:
            return Unmarked([])
        if request.expected != stored:
            raise Busy("another command has changed the settings meanwhile")
        reasons = await self._backups.move.watch(stored, abandons_old=request.abandons_old)
        return Unmarked([*map(as_reason, reasons)])

    async def _check_vacant(self, where: str) -> None:
        from raftkv.backup.upload.requests import CheckVacant

        has_ended = False
        with closing(self._backups.new_worker(where, lambda: has_ended)) as worker:
            try:
                await asyncio.to_thread(worker.call, CheckVacant(self._exports.describe_present()))
            finally:
                has_ended = True


def _protected(settings: ClusterSettings) -> tuple[object, ...]:
    """Return the values that decide who can read the backups."""
    return settings.backup_to, settings.key_fingerprint, settings.moving_from
