"""Finds the nodes of the cluster or of one of its groups, and asks them what they and their backups hold."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftkv.admin.instances import ask_instances, ports_of
from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.recovery.decision import Backup, Survey
from raftkv.admin.reporter import Reporter
from raftkv.codec.operator_requests import BackupEnd, Describe, Description, ReadBackup
from raftkv.codec.recovery import BackupChoice
from raftkv.errors import BackupError, InvalidRequest, InvalidSettings, RaftkvError, Unavailable, Uncertain
from raftkv.raft.types import NodeId
from raftkv.server.config.settings import Address
from raftkv.support.slots import HOME

READ_BACKUP_S: Final = 600.0
"""The node's own limit on retries ends a reading long before this."""


async def describe(ports: PeerPorts, names: Collection[NodeId], former: Collection[NodeId] = ()) -> Survey:
    """Ask each of `names` once. Raises `InvalidRequest` if one refuses.

    A `former` instance counts as silent instead, because the platform may have given its address to another service.
    """

    async def ask(name: NodeId) -> Description | str:
        try:
            return await ports.ask(name, Describe(), Description)
        except (Unavailable, Uncertain) as error:
            return str(error)
        except InvalidRequest as error:
            if name not in former:
                raise
            return str(error)

    found = dict(zip(sorted(names), await asyncio.gather(*map(ask, sorted(names))), strict=True))
    return Survey(
        {name: one for name, one in found.items() if isinstance(one, Description)},
        {name: one for name, one in found.items() if isinstance(one, str)},
    )


async def find_instances(access: PeerPorts, join: Sequence[Address]) -> tuple[PeerPorts, Survey]:
    """Like `find_nodes`, for the unsharded cluster whose nodes are at the addresses of `join`."""
    found, silent = await ask_instances(access, join)
    ports, survey = await find_nodes(ports_of(access, found), "", lists_group=False, is_service=True)
    members = {str(address): name for name, address in ports.cluster.items()}
    listed = {*found, *(members[address] for address in silent if address in members)}
    unknown = {address: why for address, why in silent.items() if address not in members}
    return ports, Survey(survey.answers, survey.silent, listed, unknown)


async def find_nodes(
    listed: PeerPorts, group: str, *, lists_group: bool, is_service: bool = False
) -> tuple[PeerPorts, Survey]:
    """Return the nodes of `group`, or of the unsharded cluster, with their answers.

    Besides the `listed` nodes, those are asked that the newest data names, or if all are empty, those with data that have
    dialed them. `lists_group` says that the operator has listed the group's own nodes.
    """
    survey = await describe(listed, listed.cluster)
    ports = listed
    groups = {one.holding.group for one in survey.answers.values() if one.holding and one.holding.group}
    if groups and not group:
        known = groups.union(*({other.name for other in one.groups} for one in survey.answers.values()))
        raise InvalidRequest(f"the cluster is sharded; choose a group with --group: {', '.join(sorted(known))}")
    if group and not (lists_group and groups <= {group}):
        ports = listed.at(_members_of(group, survey, listed.cluster))
        survey = await describe(ports, ports.cluster)
    if not survey.holders and (callers := await _callers_of(ports, survey.answers)):
        ports = ports.at(ports.cluster | callers)
        survey = await describe(ports, ports.cluster)
    if more := _named_by(survey, ports.cluster):
        ports = ports.at(ports.cluster | more)
        survey = await describe(ports, ports.cluster, more.keys() if is_service else more.keys() & survey.dispensable)
    for one in survey.holders:
        if group and one.holding is not None and (one.holding.group or group) != group:
            raise InvalidRequest(f"{one.name} belongs to the group {one.holding.group}; list {group} in --cluster")
    return ports, survey


async def _callers_of(ports: PeerPorts, empty: Collection[NodeId]) -> dict[NodeId, Address]:
    """Return the further nodes with data that have dialed the nodes `empty`, as a standby does."""
    callers: dict[NodeId, str] = {}
    for name in empty:
        with suppress(Unavailable):
            callers |= (await ports.hello(name)).holders
    return {name: one for name, one in _parsed(callers).items() if name not in ports.cluster}


def _members_of(group: str, survey: Survey, listed: Mapping[NodeId, Address]) -> dict[NodeId, Address]:
    """Names are unique only within a group, so no listed node counts unless the data shows that it belongs."""
    own = [one for one in survey.holders if one.holding is not None and one.holding.group == group]
    records = [record for one in survey.holders for record in one.groups if record.name == group]
    members = {
        one.name: one.peer for record in sorted(records, key=lambda one: one.recency)[-1:] for one in record.members
    }
    if own:
        members = {one.id: one.peer_address for one in own[0].configuration.members}
        if (recovery := own[0].recovery) is not None and not own[0].is_finished:
            members |= recovery.peers
    if members:
        return _parsed(members) | {one.name: listed[one.name] for one in own}
    if group == HOME and not any(one.holding and one.holding.group for one in survey.holders):
        return dict(listed)
    raise InvalidRequest(f"no node knows the members of the group {group}; list them in --cluster")


def _named_by(survey: Survey, known: Mapping[NodeId, Address]) -> dict[NodeId, Address]:
    """Return the further nodes of the newest configuration and of any unfinished recovery."""
    named = {one.id: one.peer_address for holder in survey.holders[:1] for one in holder.configuration.members}
    for one in survey.answers.values():
        if one.recovery is not None and not one.is_finished:
            named = one.recovery.peers | named
    return {name: one for name, one in _parsed(named).items() if name not in known and one not in known.values()}


def _parsed(addresses: Mapping[NodeId, str]) -> dict[NodeId, Address]:
    parsed = {}
    for name, text in addresses.items():
        with suppress(InvalidSettings):  # a reader has no address
            parsed[name] = Address.parse(text, what=f"the address of {name}")
    return parsed


async def read_backups(ports: PeerPorts, survey: Survey, choice: BackupChoice, reporter: Reporter) -> list[Backup]:
    """Have the nodes read the location of `choice`, or the stored one, or else their own. The newest node is asked first.

    Raises:
        BackupError, InvalidRequest: no node has found a backup in one of the locations, and some could not look.
    """
    nodes = [*survey.holders, *(one for _, one in sorted(survey.answers.items()) if one.holding is None)]
    readers: dict[str, list[NodeId]] = {}
    stored = next((one.backup_to for one in nodes[:1] if one.is_backup_to_stored), "")
    for one in nodes:
        if location := choice.location or stored or one.backup_to:
            readers.setdefault(location, []).append(one.name)
    found = [await _read(ports, names, replace(choice, location=where), reporter) for where, names in readers.items()]
    return [one for one in found if one is not None]


async def _read(ports: PeerPorts, names: list[NodeId], choice: BackupChoice, reporter: Reporter) -> Backup | None:
    errors: list[RaftkvError] = []
    for name in names:
        try:
            end = await ports.ask(name, ReadBackup(choice), BackupEnd, READ_BACKUP_S)
        except InvalidRequest as error:
            errors.append(error)
        except RaftkvError as error:
            errors.append(BackupError(f"{name} cannot read the backup: {error}"))
        else:
            for warning in end.warnings:
                reporter.warn(warning)
            if end.holding is not None:
                return Backup(name, choice, end.holding)
    # On some machines the path may be an empty mount point, so their answers do not speak for a node that has failed.
    if len(errors) < len(names) and not (errors := [one for one in errors if isinstance(one, BackupError)]):
        return None
    raise errors[0]
