"""The phase of a node that an operator has taken out of its cluster, for a recovery.

Invariants:

- A held node neither votes nor accepts entries, also after a restart. It refuses every peer, so no later epoch stops it.
- It begins only the epoch for which it is held at the moment of the commit, and only as that recovery's `first` node.
- It sets its data aside only once a node of that epoch has answered with data.
- It begins no epoch while a member that the operator has not asked runs with data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftkv.codec.handshake import OBSERVER, Hello
from raftkv.codec.operator_requests import Begin, Description
from raftkv.codec.origin import Origin
from raftkv.codec.recovery import Holding, Reach, Recovery
from raftkv.errors import BackupError, InvalidRequest, RaftkvError, Unavailable
from raftkv.events import EventLogger
from raftkv.server.operator_requests import OperatorRequests
from raftkv.server.peer_host import StartingHost
from raftkv.server.recovery.absent import check_all_asked
from raftkv.server.recovery.blocking import in_thread
from raftkv.server.recovery.descriptions import describe_data
from raftkv.server.recovery.epoch import build_online
from raftkv.server.recovery.record import Record, Stage, store_record
from raftkv.server.recovery.replacement import STAGING, begin_replacement, commit_replacement
from raftkv.server.recovery.survivor import open_survivor
from raftkv.server.settings import NodeSettings
from raftkv.server.startup.existing_cluster import listening_before_start
from raftkv.server.startup.join import observe
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.storage.start_record import load_history

_POLL_S: Final = 0.1


class HeldPhase(StartingHost):
    """A node that is held for `recovery`, in the locked directory `disk`. `stop` ends the phase."""

    def __init__(
        self, settings: NodeSettings, disk: OsDisk, recovery: Recovery, stop: asyncio.Event, events: EventLogger
    ) -> None:
        self.recovery = recovery
        """A later hold replaces it."""
        self.contact: Hello | None = None
        """The member through which the node joins, once it has set its data aside."""
        self.is_leaving = False
        """Whether the node has decided to begin or to join the epoch."""
        self._settings = settings
        self._disk = disk
        self._stop = stop
        self._events = events
        self._data = Description(settings.name)
        self._building: asyncio.Future[None] | None = None
        self._building_for = b""
        self._progress = 0, 0
        self._failure = b"", ""

    async def run(self, operator: OperatorRequests) -> bool:
        """Return True once the directory belongs to the new epoch, or False if `stop` was set first.

        Raises:
            StorageError, CannotListen: the disk failed, or the peer address cannot be used.
        """
        self._data = data = await asyncio.to_thread(self._inspect)
        if data.cluster_id == self.recovery.id and data.holding is not None:
            return True
        self._events.warning("recovery_waiting", reason=self.activity)
        try:
            async with listening_before_start(self._settings, self, operator):
                while not (self._stop.is_set() or self.is_leaving):
                    await self._poll()
        finally:
            if not self.is_leaving and self._building is not None:
                self._building_for = b""
                await asyncio.wait([self._building])
                self._building.exception()
        if self.is_leaving:
            await asyncio.to_thread(self._leave)
        return self.is_leaving

    @property
    def activity(self) -> str:
        """What the node waits for."""
        return (
            f"the node takes part in a recovery, which {self.recovery.first} begins. If the command was interrupted, "
            "repeat it, or run `raftkv recover --cancel`"
        )

    def describe(self) -> Description:
        """Return what the node holds, and how far it has come."""
        failed_for, failure = self._failure
        return replace(
            self._data,
            is_held=True,
            progress=self._progress if self._building is not None and self._is_wanted() else None,
            failure=failure if failed_for == self.recovery.id else "",
        )

    def begin(self, request: Begin) -> None:
        """Start to build the epoch. Raises `InvalidRequest`, or `Unavailable` while an earlier attempt ends."""
        recovery, name = self.recovery, self._settings.name
        if (request.id, name) != (recovery.id, recovery.first) or recovery.has_begun:
            raise InvalidRequest(f"another command has taken {name} over")
        if request.reach != self._data.seen.reach:
            raise InvalidRequest(f"the log of {name} has changed; repeat the command")
        if self._building is not None:
            if self._is_wanted():
                return
            raise Unavailable(f"{name} is still ending an earlier attempt")
        self._building_for, self._progress, self._failure = recovery.id, (0, 0), (b"", "")
        self._building = asyncio.ensure_future(self._build(recovery, request))

    async def _build(self, recovery: Recovery, request: Begin) -> None:
        arguments = self._settings, self._disk, recovery, request, self._events, self._note_progress
        begun, first_cluster_id = await in_thread(partial(build_online, *arguments, lambda: not self._is_wanted()))
        await check_all_asked(self._settings, begun, first_cluster_id, request.silent)

    def _is_wanted(self) -> bool:
        return self._building_for == self.recovery.id and not self._stop.is_set()

    def _note_progress(self, done: int, total: int) -> None:
        self._progress = done, total
        if not self._is_wanted():
            raise BackupError("the recovery was cancelled")

    async def _poll(self) -> None:
        if self._building is not None and self._building.done():
            error, self._building = self._building.exception(), None
            if error is None and self._is_wanted():
                self.is_leaving = True
                return
            if error is not None and self._is_wanted():
                self._failure = self._building_for, str(error) or repr(error)
                is_bug = not isinstance(error, RaftkvError)
                self._events.error("recovery_failed", reason=str(error), exc_info=error if is_bug else None)
        elif self._building is None and (recovery := self.recovery).has_begun:
            contact = await self._find_contact(recovery)
            if contact is not None and self.recovery.id == recovery.id and not self._stop.is_set():
                self.contact, self.is_leaving = contact, True
                return
        await asyncio.tasks.sleep(_POLL_S)

    async def _find_contact(self, recovery: Recovery) -> Hello | None:
        others = sorted(recovery.peers.keys() - {self._settings.name}, key=lambda name: name != recovery.first)
        for name in others:
            hello = await observe(self._settings, recovery.peers[name])
            if hello is not None and hello.cluster_id == recovery.id and hello.entries:
                return hello
        return None

    def _leave(self) -> None:
        if self._data.cluster_id == self.recovery.id:  # it was restarted before the first entry arrived
            return
        if self.contact is not None:
            begin_replacement(self._disk)
            store_record(OsDisk(self._disk.root / STAGING), Record(self.recovery, Stage.HELD))
        kept_in = commit_replacement(self._disk, has_data=self._data.holding is not None)
        self._events.warning("epoch_entered", epoch=self.recovery.epoch, first=self.recovery.first, kept_in=kept_in)

    def _inspect(self) -> Description:
        if (identity := load_identity(self._disk)) is None:
            return self._data
        try:
            with open_survivor(self._disk, identity, self._events) as data:
                history, evidence = load_history(self._disk)
                is_old = history.mark is not None or evidence is not None or self._settings.restored
                return describe_data(
                    data.identity,
                    data.machine,
                    data.stored.last,
                    data.configuration,
                    quarantined=data.stored.fenced,
                    may_lack_entries=is_old or data.stored.suspect is not None,
                )
        except RaftkvError as error:
            unknown = Holding(identity.cluster_id, identity.first_cluster_id, b"", Reach(identity.epoch))
            return replace(self._data, cluster_id=identity.cluster_id, holding=unknown, flaw=f"is damaged ({error})")

    # The network's host.

    def origin(self) -> Origin:
        holding = self._data.holding
        return Origin(b"" if holding is None else holding.founding)

    def entries(self) -> int:
        return self._data.seen.reach.index

    @property
    def on_foreign(self) -> Callable[[Hello], str]:
        return lambda caller: self._refusal

    def veto(self, caller: Hello) -> str | None:
        return None if caller.node == OBSERVER else self._refusal

    @property
    def _refusal(self) -> str:
        return f"{self._settings.name} takes part in a recovery; repeat that command, or run `raftkv recover --cancel`"
