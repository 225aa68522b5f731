"""Reads and changes the settings that a cluster stores, through the peer ports of all its groups.

A change is checked by every voter that answers, and needs a majority of each group that can follow it. A change of the
location then takes these steps, and repeating it finishes an interrupted one:

1. Each group stores the new location, and remembers the old one.
2. Each leader makes a full backup there. If that fails, the groups go back.
3. Once all are verified, the old location gets the file `moved` (`backup.moved`), and the groups forget it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final, TypeVar

from msgspec.structs import replace

from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.reporter import Reporter
from raftkv.codec.operator_requests import (
    CheckSettings,
    Done,
    MarkMoved,
    ReadSettings,
    SettingsReport,
    StoreSettings,
    Unmarked,
)
from raftkv.errors import BackupError, InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.net.addresses import Address
from raftkv.slots import HOME

REQUEST_S: Final = 5.0
STORE_REQUEST_S: Final = 90.0
"""For a request that makes the node ask the backup's store."""
FAILING_S: Final = 10.0
"""How long the backup to a new location may fail before the move is undone."""
_POLL_S: Final = 0.2

_Result = TypeVar("_Result")
Change = Callable[["GroupSettings"], ClusterSettings]


@dataclass(frozen=True)
class GroupSettings:
    """What the members of one group that answer have reported, by name."""

    ports: PeerPorts
    reports: dict[str, SettingsReport]
    leader: str

    @property
    def report(self) -> SettingsReport:
        """The leader's report."""
        return self.reports[self.leader]


async def _ask_all(ports: PeerPorts) -> tuple[dict[str, SettingsReport], list[RaftkvError]]:
    reports: dict[str, SettingsReport] = {}
    errors: list[RaftkvError] = []

    async def ask(name: str) -> None:
        try:
            reports[name] = await ports.ask(name, ReadSettings(), SettingsReport, REQUEST_S)
        except (Unavailable, InvalidRequest, Uncertain) as error:
            errors.append(error)

    await asyncio.gather(*map(ask, ports.cluster))
    return dict(sorted(reports.items())), errors


async def _read_group(ports: PeerPorts, name: str | None = None) -> GroupSettings:
    """Ask `ports`, and then the members that they name. Without `name`, take the group of the first that answers."""
    reports, errors = await _ask_all(ports)
    if not reports:
        raise next((error for error in errors if isinstance(error, InvalidRequest)), errors[0])
    name = name or next(iter(reports.values())).group
    reports = {node: report for node, report in reports.items() if report.group == name}
    members = {node: peer for report in reports.values() for node, peer in report.members.items()}
    missing = _parsed({node: peer for node, peer in members.items() if node not in reports and peer})
    further = ports.at({node: at for node, at in missing.items() if ports.cluster.get(node) != at})
    found = {node: report for node, report in (await _ask_all(further))[0].items() if report.group == name}
    ports, reports = ports.at(ports.cluster | {node: further.cluster[node] for node in found}), reports | found
    leaders = [node for node, report in reports.items() if report.leads]
    if len(leaders) != 1:
        raise Unavailable("no leader answers" if name == HOME else f"no leader of the group {name} answers")
    current = reports[leaders[0]].members
    return GroupSettings(ports, {node: report for node, report in reports.items() if node in current}, leaders[0])


def _parsed(peers: Mapping[str, str]) -> dict[str, Address]:
    return {name: Address.parse(peer, what=f"the peer address of {name}") for name, peer in peers.items()}


async def read_groups(ports: PeerPorts) -> list[GroupSettings]:
    """Return the settings of each group. Raises `Unavailable` if one has no leader that answers, or `InvalidRequest`."""
    groups = [await _read_group(ports)]
    for group in groups:
        for name, members in group.report.groups.items():
            if all(known.report.group != name for known in groups):
                groups.append(await _read_group(ports.at(_parsed(members)), name))
    return groups


class SettingsEditor:
    """Changes the stored settings. Each step may take `timeout_s`, apart from a running backup.

    The methods raise `InvalidRequest` or `BackupError` if nothing was changed, and `Unavailable` or `Uncertain` if they
    must be repeated.
    """

    def __init__(self, ports: PeerPorts, reporter: Reporter, timeout_s: float) -> None:
        self._ports = ports
        self._reporter = reporter
        self._timeout_s = timeout_s
        self._has_changed = False

    async def read(self) -> list[GroupSettings]:
        """Like `read_groups`, but wait for the leaders."""
        return await self._patiently(lambda: read_groups(self._ports))

    async def set_number(self, name: str, value: int | None) -> None:
        """Store `value`, or with None, go back to the nodes' own."""

        def change(group: GroupSettings) -> ClusterSettings:
            stored = group.report.stored
            numbers = {other: number for other, number in stored.numbers.items() if other != name}
            return replace(stored, numbers=numbers if value is None else numbers | {name: value})

        await self._change(change)
        if name.startswith("backup_") and value is not None and not any(map(_location_of, await self.read())):
            self._reporter.warn(f"{name} takes effect once the cluster has a backup_to")

    async def set_fingerprint(self, fingerprint: bytes) -> None:
        """Demand the passphrase with `fingerprint`, or with an empty one, that of a majority of the voters."""
        await self._change(lambda group: replace(group.report.stored, key_fingerprint=fingerprint))

    async def set_location(self, location: str) -> None:
        """Move the backup to `location`, which is in its stored form, or with an empty one, to the nodes' own."""
        before = {group.report.group: group.report.stored for group in await self.read()}

        def begin(group: GroupSettings) -> ClusterSettings:
            stored, to = group.report.stored, location or group.report.own_backup_to
            wanted = replace(stored, backup_to=location, dropped_backup_to="", moving_from=None)
            if not to or not (location or stored.backup_to or stored.moving_from is not None):
                return wanted
            left = {*(stored.moving_from or ()), _location_of(group)} - {"", to}
            return replace(wanted, moving_from=tuple(sorted(left)))

        def go_back(group: GroupSettings) -> ClusterSettings:
            earlier = before.get(group.report.group) or next(iter(before.values()))
            return replace(earlier, numbers=group.report.stored.numbers)

        await self._change(begin, visits_location=True)
        if failure := await self._wait_for_backups():
            await self._store(go_back)
            raise BackupError(f"backup_to was not changed, because the backup to the new location failed: {failure}")
        await self._patiently(self._mark_moved)
        await self._store(lambda group: replace(group.report.stored, moving_from=None))

    async def _change(self, change: Change, *, visits_location: bool = False) -> None:
        async def check_all() -> None:
            for group in await read_groups(self._ports):
                await self._check(group, change(group), visits_location=visits_location)

        await self._patiently(check_all)
        await self._store(change)

    async def _check(self, group: GroupSettings, wanted: ClusterSettings, *, visits_location: bool) -> None:
        voters, refusals = group.report.voters, []
        asked = [node for node in voters if node in group.reports]

        async def ask(node: str) -> None:
            try:
                await group.ports.ask(node, CheckSettings(wanted, visits_location), Done, STORE_REQUEST_S)
            except (InvalidRequest, BackupError) as error:
                refusals.append(str(error) if node in str(error).split() else f"{node}: {error}")

        await asyncio.gather(*map(ask, asked))
        if refusals and 2 * (len(asked) - len(refusals)) <= len(voters):
            raise InvalidRequest(f"nothing was changed: {min(refusals)}")
        for refusal in sorted(refusals):
            self._reporter.warn(refusal)

    async def _store(self, change: Change) -> None:
        """Return once all groups have the change and follow it, even one that a split has created meanwhile."""

        async def store_all() -> None:
            has_stored = True
            while has_stored:
                groups, has_stored = await read_groups(self._ports), False
                for group in groups:
                    if (wanted := change(group)) != group.report.stored:
                        self._has_changed = has_stored = True
                        request = StoreSettings(group.report.stored, wanted)
                        await group.ports.ask(group.leader, request, Done, REQUEST_S)
            if not all(group.report.is_current for group in groups):
                raise Unavailable("the leader does not follow the new settings yet")

        await self._patiently(store_all)

    async def _wait_for_backups(self) -> str:
        """Wait until each group that moves has a verified backup. Return why one keeps failing, if so."""
        sound_s = time.monotonic()
        while True:
            moving = [group.report for group in await self.read() if group.report.stored.moving_from is not None]
            if not (waiting := [report for report in moving if not report.has_verified_backup]):
                return ""
            if not (failure := max(report.backup_failure for report in waiting)):
                sound_s = time.monotonic()
            elif time.monotonic() - sound_s >= min(FAILING_S, self._timeout_s):
                return failure
            await asyncio.tasks.sleep(_POLL_S)

    async def _mark_moved(self) -> None:
        for group in await read_groups(self._ports):
            if group.report.stored.moving_from is not None:
                unmarked = await group.ports.ask(group.leader, MarkMoved(), Unmarked, STORE_REQUEST_S)
                for reason in unmarked.reasons:
                    self._reporter.warn(f"the old location is not marked as moved, so do not restore from it: {reason}")

    async def _patiently(self, attempt: Callable[[], Awaitable[_Result]]) -> _Result:
        end_s = time.monotonic() + self._timeout_s
        while True:
            try:
                return await attempt()
            except (Unavailable, Uncertain) as error:
                if time.monotonic() >= end_s:
                    if self._has_changed:
                        raise Uncertain(f"{error}. The change may be incomplete; repeat this command") from error
                    raise Unavailable(str(error)) from error
            await asyncio.tasks.sleep(_POLL_S)


def _location_of(group: GroupSettings) -> str:
    return group.report.stored.backup_to or group.report.own_backup_to
