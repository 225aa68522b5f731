"""Carries a recovery out: holds the nodes, has one begin the epoch, lets the others join, and checks the result.

The command keeps no state. The nodes' records let a repeated command finish what an interrupted one has begun.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NoReturn, TypeVar

from msgspec import Struct

from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.recovery import decision
from raftkv.admin.recovery.decision import Choice, Survey
from raftkv.admin.recovery.findings import Findings, findings_of
from raftkv.admin.recovery.survey import describe, find_nodes, read_backups
from raftkv.admin.reporter import SILENT, Reporter
from raftkv.codec.operator_requests import Begin, Describe, Description, Done, Finish, Hold, Release, Request
from raftkv.codec.recovery import BackupChoice, Recovery
from raftkv.errors import BackupError, InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.raft.types import NodeId

_POLL_S: Final = 0.2
_NOTICE_S: Final = 3.0
_ELECTION_S: Final = 5.0
"""How long a leader may take to notice that it has lost its majority."""
_REQUEST_S: Final = 10.0
_REPEAT: Final = "Repeat the command to finish the recovery"

_Result = TypeVar("_Result")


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
    """

    backup: BackupChoice | None
    asked: str = ""
    lost: Collection[NodeId] = ()
    group: str = ""
    lists_group: bool = False
    timeout_s: float = 30.0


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

    async def run(self, confirm: Callable[[Findings | None], bool]) -> Recovered | None:
        """Return once the cluster is whole and backed up, or None if `confirm` returns False.

        `confirm` is called before anything changes, with None if an earlier command only has to be finished.

        Raises:
            InvalidRequest, Unavailable, BackupError: no epoch has begun, and the nodes run as before.
            Uncertain: the command must be repeated.
        """
        survey, recovery = await self._survey()
        if recovery is None:
            backups = await self._read_backups(survey)
            insists = self._wish.backup is not None and not self._wish.backup.is_newest
            choice = decision.choose(survey, backups, insists_on_backup=insists)
            if choice.holding.group and not self._wish.group:
                raise InvalidRequest(f"the cluster is sharded; give --group {choice.holding.group}")
            if not confirm(findings_of(survey, choice, self._wish.group)):
                return None
            recovery = await self._begin(survey, choice, backups)
        elif not confirm(None):
            return None
        recovery = await self._await_epoch(recovery)
        try:
            return await self._complete(recovery)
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
        return await find_nodes(self._listed, self._wish.group, lists_group=self._wish.lists_group)

    async def _survey(self) -> tuple[Survey, Recovery | None]:
        """Wait for the nodes that are starting, and for a leader that is stepping down."""
        wish, began_s, reported = self._wish, time.monotonic(), ""
        while True:
            self._ports, survey = await self._find_nodes()
            waited_s, awaited = time.monotonic() - began_s, ", ".join(sorted(survey.silent.keys() - set(wish.lost)))
            has_leader = any(one.leader for one in survey.answers.values())
            if (recovery := decision.unfinished(survey, wish.asked, _now_ms())) is not None:
                return survey, recovery
            if not awaited or waited_s >= wish.timeout_s or (has_leader and waited_s >= _ELECTION_S):
                try:
                    decision.check_nodes(survey, wish.lost)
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

    # Beginning.

    async def _begin(self, survey: Survey, choice: Choice, backups: list[decision.Backup]) -> Recovery:
        highest, now_ms = decision.highest(survey, backups), _now_ms()
        recovery = Recovery(
            secrets.token_bytes(16),
            max(highest.epoch + 1, now_ms // 1000),  # a silent node may have begun epochs that no other knows
            max([now_ms, *(one.holding.until_ms for one in backups)]),
            choice.first,
            {name: str(self._ports.cluster[name]) for name in survey.answers},
            tuple(self._wish.lost),
            self._wish.asked,
        )
        backup = choice.backup.choice if choice.backup and choice.backup.reader == choice.first else None
        reach = survey.answers[choice.first].seen.reach
        begin = Begin(recovery.id, reach, highest.index, backup, choice.uses_backup, tuple(survey.silent))
        try:
            for name in decision.hold_order(survey, choice.first):
                await self._send(name, Hold(recovery, survey.answers[name].seen))
        except RaftkvError as error:
            await self._roll_back(recovery, error, may_have_begun=False)
        try:
            await self._send(choice.first, begin)
        except RaftkvError as error:
            await self._roll_back(recovery, error)
        return recovery

    async def _roll_back(self, recovery: Recovery, error: RaftkvError, *, may_have_begun: bool = True) -> NoReturn:
        """Release the nodes, and raise."""
        others, failures = sorted(recovery.peers.keys() - {recovery.first}), []
        for name in (recovery.first, *others):
            try:
                await self._send(name, Release(recovery.id), _ELECTION_S)
            except RaftkvError as failure:
                failures.append(failure)
                if may_have_begun and name == recovery.first:
                    break
        if failures:
            raise Uncertain(f"{error}. Nodes may still be held: repeat the command, or run `raftkv recover --cancel`")
        raise Unavailable(f"{error}. No epoch has begun") from error

    async def _await_epoch(self, recovery: Recovery) -> Recovery:
        """Return `recovery` as its first node has begun it."""
        if recovery.has_begun:
            return recovery
        first, reported_s = recovery.first, time.monotonic()
        with self._reporter.progress(f"preparing {first}") as progress:
            while True:
                try:
                    node = await self._retry(lambda: self._ports.ask(first, Describe(), Description), first)
                except RaftkvError as error:
                    raise Uncertain(f"{error}. {_REPEAT}") from error
                if node.recovery is not None and node.recovery.id == node.cluster_id == recovery.id:
                    return node.recovery
                if node.progress is None or node.seen.held_for != recovery.id:
                    reason = node.failure or "it was restarted, or another command has taken it over"
                    await self._roll_back(recovery, Unavailable(f"{first} has not begun the epoch: {reason}"))
                progress(*node.progress)
                if time.monotonic() - reported_s >= self._wish.timeout_s:
                    reported_s = time.monotonic()
                    self._reporter.remark(f"{first} is still loading the data")
                await asyncio.sleep(_POLL_S)

    # Completing.

    async def _complete(self, recovery: Recovery) -> Recovered:
        self._reporter.notice(f"{recovery.first} has begun epoch {recovery.epoch}")
        await self._await_members(recovery)

        async def finish_at_leader() -> Description:
            survey = await describe(self._ports, self._ports.cluster)
            if (leader := _leader_of(survey, recovery)) is None:
                raise Unavailable("the new epoch has no leader")
            await self._ports.ask(leader.name, Finish(recovery, is_for_leader=True), Done, _REQUEST_S)
            return leader

        leader = await self._retry(finish_at_leader)
        for name in recovery.peers:
            with suppress(RaftkvError):  # another run would then only check the cluster again
                await self._ports.ask(name, Finish(recovery), Done)
        members = leader.configuration
        absent = sorted({*recovery.absent, *recovery.peers} - {one.id for one in members.members})
        group = "" if leader.holding is None else leader.holding.group
        return Recovered(recovery.epoch, sorted(members.voters), sorted(members.standbys), absent, group)

    async def _await_members(self, recovery: Recovery) -> None:
        """Catching up takes time in proportion to the data, so the timeout runs only while no node does so."""
        active_s, reported = time.monotonic(), ""
        while True:
            survey = await describe(self._ports, self._ports.cluster)
            for name, node in survey.answers.items():
                if decision.may_join(node, recovery) and node.recovery != recovery and _leader_of(survey, recovery):
                    with suppress(Unavailable, Uncertain, InvalidRequest):  # it has changed, and is asked again
                        await self._ports.ask(name, Hold(recovery, node.seen), Done)
            waits = {name: why for name, why in survey.silent.items() if name in recovery.peers}
            waits = {name: why for name, why in waits.items() if name not in self._wish.lost}
            waits |= {name: one.status for name, one in survey.answers.items() if not _is_in_place(one, recovery)}
            if not waits:
                return
            leader = _leader_of(survey, recovery)
            if leader is not None and any(_is_catching_up(one, leader) for one in survey.answers.values()):
                active_s = time.monotonic()
            if time.monotonic() - active_s >= self._wish.timeout_s:
                reasons = "; ".join(f"{name}: {why}" for name, why in sorted(waits.items()))
                raise Unavailable(f"the new epoch has begun, but not all nodes have joined it ({reasons})")
            if (names := ", ".join(sorted(waits.keys() - {recovery.first}))) and not reported:
                reported = names
                self._reporter.notice(f"waiting for {names} to join")
            await asyncio.sleep(_POLL_S)

    # Requests, all of which can be repeated.

    async def _send(self, name: NodeId, request: Request, timeout_s: float | None = None) -> None:
        await self._retry(lambda: self._ports.ask(name, request, Done, _REQUEST_S), name, timeout_s)

    async def _retry(
        self, attempt: Callable[[], Awaitable[_Result]], name: str = "", timeout_s: float | None = None
    ) -> _Result:
        """A node's port is closed while it reopens its directory."""
        end_s = time.monotonic() + (self._wish.timeout_s if timeout_s is None else timeout_s)
        while True:
            try:
                return await attempt()
            except (Unavailable, Uncertain) as error:
                if time.monotonic() >= end_s:
                    raise Unavailable(f"{name}: {error}" if name else str(error)) from error
            await asyncio.sleep(_POLL_S)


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
