"""Asks the nodes for a recovery, and watches them carry it out.

One request, `Recover`, decides it. The command keeps no state, so a repeated command watches what an interrupted one has
asked for.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from msgspec import Struct

from raftkv.admin.effects import changing
from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.recovery import decision
from raftkv.admin.recovery.decision import Choice, Survey
from raftkv.admin.recovery.findings import Findings, findings_of
from raftkv.admin.recovery.survey import describe, find_instances, find_nodes, read_backups
from raftkv.admin.reporter import SILENT, Reporter
from raftkv.codec.operator_requests import (
    DeclareLost,
    Describe,
    Description,
    Done,
    Finish,
    Hold,
    Recover,
    Release,
    Request,
)
from raftkv.codec.recovery import BackupChoice, Plan, Recovery
from raftkv.errors import BackupError, InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.net.addresses import Address
from raftkv.raft.types import NodeId
from raftkv.server.recovery.lost_voters import ALL_ABSENT

_POLL_S: Final = 0.2
_NOTICE_S: Final = 3.0
_ELECTION_S: Final = 5.0
"""How long a leader may take to notice that it has lost its majority."""
_REQUEST_S: Final = 10.0
_QUIET_S: Final = 3.0
"""How long a backup must stand still before unnamed members count as lost. A busy cluster uploads about every second."""
_REPEAT: Final = "The nodes go on by themselves; repeat the command to follow them"


@dataclass(frozen=True)
class Wish:
    """What the operator has asked for.

    Attributes:
        backup: the backup to consider, or None for none.
        asked: identifies a restore, so that only the same command finishes it. Empty for `raftkv recover`.
        lost: the nodes that are gone for good, or switched off.
        group: the group of a sharded cluster.
        lists_group: the given addresses are those of that group.
        timeout_s: how long to wait for a node that makes no progress.
        join: the host names that lead to the nodes, in place of a list.
    """

    backup: BackupChoice | None
    asked: str = ""
    lost: Collection[NodeId] = ()
    group: str = ""
    lists_group: bool = False
    timeout_s: float = 30.0
    join: Sequence[Address] = ()


class Recovered(Struct, frozen=True):
    """The members of the new epoch. The former members in `absent` did not take part. A `group` is suspended."""

    epoch: int
    voters: list[NodeId]
    standbys: list[NodeId]
    absent: list[NodeId]
    group: str


class Operation:
    """One run of the command, against the `listed` nodes."""

    def __init__(self, listed: PeerPorts, wish: Wish, reporter: Reporter = SILENT) -> None:
        self._listed = self._ports = listed
        self._wish = wish
        self._reporter = reporter
        self._lost = set(wish.lost)
        """Those of `wish`, and the members that have left the service's name."""

    async def run(self, confirm: Callable[[Findings | None], bool]) -> Recovered | None:
        """Return once the cluster is whole and backed up, or None if `confirm` returns False.

        `confirm` is called before anything changes, with None if an earlier command has asked for the recovery.

        Raises:
            InvalidRequest, Unavailable, BackupError: no epoch has begun, and the nodes run as before.
            Uncertain: the recovery may be under way.
        """
        survey, recovery = await self._survey()
        if recovery is None:
            backups, quiet_until_s = await self._read_backups(survey), time.monotonic() + _QUIET_S
            insists = self._wish.backup is not None and not self._wish.backup.is_newest
            choice = decision.choose(survey, backups, insists_on_backup=insists)
            if choice.holding.group and not self._wish.group:
                raise InvalidRequest(f"the cluster is sharded; give --group {choice.holding.group}")
            decision.check_programs(survey, choice)
            if not confirm(findings_of(survey, choice, self._wish.group)):
                return None
            if backups and survey.service_voters:
                await asyncio.sleep(quiet_until_s - time.monotonic())
                await self._check_quiet(survey, backups)
            with changing():  # an attempt that the nodes have abandoned has had no effect
                recovery = await self._await_epoch(await self._begin(survey, choice, backups))
        elif confirm(None):
            with changing():  # the effect of the earlier command must not be denied either
                recovery = await self._await_epoch(recovery)
        else:
            return None
        try:
            return await self._await_completion(recovery, survey)
        except (Unavailable, InvalidRequest) as error:
            raise Uncertain(f"{error}. {_REPEAT}") from error

    async def cancel(self) -> list[NodeId]:
        """Release the nodes that are held for a recovery which has not begun, and return them. Raises like `run`."""
        self._ports, survey = await self._find_nodes()
        for recovery in survey.holds.values():
            for name in decision.release_order(survey, recovery, self._wish.lost):
                await self._send(name, Release(recovery.id))
        return sorted(name for name, one in survey.answers.items() if one.is_held)

    # Asking.

    async def _find_nodes(self) -> tuple[PeerPorts, Survey]:
        if self._wish.join:
            return await find_instances(self._listed, self._wish.join)
        return await find_nodes(self._listed, self._wish.group, lists_group=self._wish.lists_group)

    def _former(self, survey: Survey) -> set[NodeId]:
        """Return the silent members that are not expected back."""
        replaced = survey.dispensable.difference(self._listed.cluster, survey.listed or ())
        return survey.gone | replaced.intersection(survey.silent)

    async def _survey(self) -> tuple[Survey, Recovery | None]:
        """Wait for the nodes that are starting, and for a leader that is stepping down."""
        wish, began_s, reported = self._wish, time.monotonic(), ""
        while True:
            self._ports, survey = await self._find_nodes()
            self._lost = {*wish.lost, *survey.gone}
            waited_s, awaited = time.monotonic() - began_s, _awaited(survey, self._lost | self._former(survey))
            has_leader = any(one.leader for one in survey.answers.values())
            if (recovery := decision.unfinished(survey, wish.asked, _now_ms())) is not None:
                return survey, recovery
            if not awaited or waited_s >= wish.timeout_s or (has_leader and waited_s >= _ELECTION_S):
                try:
                    decision.check_nodes(survey, self._lost)
                except Unavailable:
                    if waited_s >= min(wish.timeout_s, _ELECTION_S):
                        raise
                else:
                    return survey, None
            elif waited_s >= _NOTICE_S and awaited != reported:
                reported = awaited
                self._reporter.notice(f"waiting up to {wish.timeout_s:g} s for {awaited}")
            await asyncio.sleep(_POLL_S)

    async def _read_backups(self, survey: Survey) -> list[decision.Backup]:
        if (wanted := self._wish.backup) is None:
            return []
        try:
            backups = await read_backups(self._ports, survey, wanted, self._reporter)
        except BackupError as error:
            if wanted.location:
                raise
            raise BackupError(
                f"{error}\nTo give up any writes that only the backup has, give --ignore-backup"
            ) from error
        if wanted.location and not backups:
            group = f" of the group {wanted.group}" if wanted.group else ""
            raise BackupError(f"the nodes find no complete backup{group} in that location")
        return backups

    async def _check_quiet(self, survey: Survey, backups: list[decision.Backup]) -> None:
        """A cluster that no node can reach may still reach the backup."""
        if [one.holding for one in await self._read_backups(survey)] != [one.holding for one in backups]:
            raise Unavailable(
                "the backup has changed since it was read, so its cluster may still be running. Stop that cluster's "
                "nodes, or let --join lead to them, and repeat the command"
            )

    # Beginning.

    async def _begin(self, survey: Survey, choice: Choice, backups: list[decision.Backup]) -> Recovery:
        highest, now_ms = decision.highest(survey, backups), _now_ms()
        recovery = Recovery(
            secrets.token_bytes(16),
            max(highest.epoch + 1, now_ms // 1000),  # a silent node may have begun epochs that no other knows
            max([now_ms, *(one.holding.until_ms for one in backups)]),
            choice.first,
            {name: str(self._ports.cluster[name]) for name in survey.answers},
            (ALL_ABSENT, *self._wish.lost) if survey.service_voters else tuple(self._wish.lost),
            self._wish.asked,
            awaited=tuple(sorted(survey.answers)),
        )
        plan = Plan(
            {name: one.seen for name, one in survey.answers.items()},
            highest.index,
            choice.backup.choice if choice.backup and choice.backup.reader == choice.first else None,
            choice.uses_backup,
            {name: str(self._ports.cluster[name]) for name in survey.silent},
        )
        await self._send(choice.first, Recover(recovery, plan))
        return recovery

    async def _await_epoch(self, recovery: Recovery) -> Recovery:
        """Return `recovery` as its first node has begun it. The timeout runs only while that node is silent or waits."""
        if recovery.has_begun:
            return recovery
        first, timeout_s = recovery.first, self._wish.timeout_s
        active_s = reported_s = time.monotonic()
        with self._reporter.progress(f"preparing {first}") as progress:
            while True:
                try:
                    node = await self._ports.ask(first, Describe(), Description)
                except RaftkvError as error:  # its port is closed while it reopens its directory
                    obstacle = f"{first}: {error}"
                else:
                    if node.recovery is not None and node.recovery.id == node.cluster_id == recovery.id:
                        return node.recovery
                    if node.progress is None or node.seen.held_for != recovery.id:
                        raise await self._explain_end(recovery, node)
                    progress(*node.progress)
                    obstacle = node.waits_for and f"{node.waits_for}; start it, or run `raftkv recover --cancel`"
                if not obstacle:
                    active_s = time.monotonic()
                    if active_s - reported_s >= timeout_s:
                        reported_s = active_s
                        self._reporter.remark(f"{first} is still loading the data")
                elif time.monotonic() - active_s >= timeout_s:
                    raise Uncertain(f"{obstacle}. {_REPEAT}")
                await asyncio.sleep(_POLL_S)

    async def _explain_end(self, recovery: Recovery, first: Description) -> RaftkvError:
        """Return the error for an attempt that its `first` node no longer pursues, once the nodes run as before."""
        if first.recovery is None or first.recovery.id != recovery.id or not first.failure:
            return Uncertain(
                f"{first.name} no longer has this recovery: its disk is full or lost, or another command has taken it "
                "over. Repeat the command"
            )
        for name in sorted(recovery.peers.keys() - {first.name}):
            with suppress(RaftkvError):  # it then learns the end from the first node
                await self._send(name, Release(recovery.id), _ELECTION_S)
        return Unavailable(f"{first.name} has given up: {first.failure}. No epoch has begun")

    # Completing.

    async def _await_completion(self, recovery: Recovery, before: Survey) -> Recovered:
        self._reporter.notice(f"{recovery.first} has begun epoch {recovery.epoch}")
        leader = await self._await_members(
            recovery, self._ports.cluster.keys() - (self._former(before) - recovery.peers.keys())
        )
        for name in recovery.peers:
            with suppress(RaftkvError):  # another run would then only check the cluster again
                await self._ports.ask(name, Finish(recovery), Done)
        members = leader.configuration
        absent = sorted({*recovery.absent, *recovery.peers} - {one.id for one in members.members})
        group = "" if leader.holding is None else leader.holding.group
        return Recovered(recovery.epoch, sorted(members.voters), sorted(members.standbys), absent, group)

    async def _await_members(self, recovery: Recovery, names: Collection[NodeId]) -> Description:
        """Return the leader. Catching up takes time in proportion to the data, so the timeout runs only without that."""
        active_s, reported = time.monotonic(), ""
        while True:
            survey = await describe(self._ports, names)
            leader = _leader_of(survey, recovery)
            if leader is not None:
                await self._tell(survey, recovery)
            waits = {name: why for name, why in survey.silent.items() if name in recovery.peers}
            waits = {name: why for name, why in waits.items() if name not in self._lost}
            waits |= {name: one.status for name, one in survey.answers.items() if not _is_in_place(one, recovery)}
            reasons = "; ".join(f"{name}: {why}" for name, why in sorted(waits.items()))
            obstacle = f"not all nodes have joined it ({reasons})" if waits else _remaining_step(survey)
            if leader is not None and not obstacle:
                return leader
            if leader is not None and any(_is_catching_up(one, leader) for one in survey.answers.values()):
                active_s = time.monotonic()
            if time.monotonic() - active_s >= self._wish.timeout_s:
                raise Unavailable(f"the new epoch has begun, but {obstacle or 'it has no leader'}")
            if not reported and (reported := ", ".join(sorted(waits.keys() - {recovery.first}))):
                self._reporter.notice(f"waiting for {reported} to join")
            await asyncio.sleep(_POLL_S)

    async def _tell(self, survey: Survey, recovery: Recovery) -> None:
        """Tell the nodes what only the operator knows: which nodes are lost, and which have started late."""
        for name, node in survey.answers.items():
            known = node.recovery if node.recovery is not None and node.recovery.id == recovery.id else None
            lost = tuple(one for one in sorted(self._lost) if one in survey.silent and known and one in known.awaited)
            with suppress(Unavailable, Uncertain, InvalidRequest):  # it has changed, and is asked again
                if decision.may_join(node, recovery) and not (known and known.has_begun):
                    await self._ports.ask(name, Hold(recovery, node.seen), Done)
                elif lost and node.waits_for:
                    await self._ports.ask(name, DeclareLost(recovery.id, lost), Done)

    async def _send(self, name: NodeId, request: Request, timeout_s: float | None = None) -> None:
        """Repeat `request` until it has an answer. Raises `Uncertain` if an unanswered one may have arrived."""
        end_s = time.monotonic() + (self._wish.timeout_s if timeout_s is None else timeout_s)
        kind: type[RaftkvError] = Unavailable
        while True:
            try:
                await self._ports.ask(name, request, Done, _REQUEST_S)
                return
            except (Unavailable, Uncertain) as error:
                kind = Uncertain if isinstance(error, Uncertain) else kind
                if time.monotonic() >= end_s:
                    raise kind(f"{name}: {error}. Repeat the command") from error
            await asyncio.sleep(_POLL_S)


def _awaited(survey: Survey, lost: Collection[NodeId]) -> str:
    """Return the nodes that may still be starting."""
    if silent := sorted({*survey.silent, *survey.unknown}.difference(lost)):
        return ", ".join(silent)
    return f"{survey.service_voters} instances" if len(survey.answers) < survey.service_voters else ""


def _remaining_step(survey: Survey) -> str:
    """Return what the nodes, which have all joined, have yet to do."""
    nodes = survey.answers.values()
    if waits := [one.waits_for for one in sorted(nodes, key=lambda one: one.leader != one.name) if one.waits_for]:
        return waits[0]
    return "" if any(one.is_complete for one in nodes) else "no node completes it; use the command of their release"


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _leader_of(survey: Survey, recovery: Recovery) -> Description | None:
    return next(
        (one for one in survey.answers.values() if one.cluster_id == recovery.id and one.leader == one.name), None
    )


def _is_in_place(node: Description, recovery: Recovery) -> bool:
    return node.cluster_id == recovery.id and node.is_member and bool(node.leader)


def _is_catching_up(node: Description, leader: Description) -> bool:
    members = leader.configuration
    return node.leader == leader.name and node.name in members.learners and not node.is_member
