"""Decides a recovery from what the nodes and the backups have answered. This module is pure.

Invariants:

- No new epoch begins while a leader answers, or a majority that could elect one.
- None begins while silent nodes could be a cluster, unless the operator has declared them lost.
- The source is the newest data that was found, unless the operator has named a moment or a log.
- The data of two clusters is never compared.
- The source has every write that the program of an embedded node may have read.
- With --join, an address that the service's name still lists is never presumed to be lost.
- No attempt takes the nodes of another whose first node could still begin it, unless that node is declared lost.

A refusal is `Unavailable` if it may end by itself, and otherwise `InvalidRequest`.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftkv.admin.instances import SEVERAL_ADDRESSES
from raftkv.codec.operator_requests import Description
from raftkv.codec.recovery import BackupChoice, Holding, Reach, Recovery
from raftkv.errors import InvalidRequest, Unavailable
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, NodeId
from raftkv.server.recovery.lost_voters import demand_for, unfenced_voters

RESUMES_FOR_MS: Final = 86_400_000
"""After this long, a complete recovery counts as an ordinary cluster, even if no command has reported it."""
_OFFLINE: Final = "stop the nodes, and use --data-dir"


@dataclass(frozen=True)
class Survey:
    """The answers of one group's nodes, and why each of the others is `silent`.

    Attributes:
        listed: with --join, the nodes at the addresses of the service's name.
        unknown: why each of those addresses is silent at which no member is known.
    """

    answers: Mapping[NodeId, Description]
    silent: Mapping[NodeId, str] = field(default_factory=dict)
    listed: Collection[NodeId] | None = None
    unknown: Mapping[str, str] = field(default_factory=dict)

    @property
    def service_voters(self) -> int:
        """With --join, the nodes' setting `voters`. If it is 0, their name need not list all nodes that run.

        A node of release 3.0 reports 0, and needs the names of the lost members.
        """
        return 0 if self.listed is None else min((one.kept_voters for one in self.answers.values()), default=0)

    @property
    def dispensable(self) -> set[NodeId]:
        """The learners that a deployment may have replaced long ago, according to the newest data."""
        return {name for one in self.holders[:1] for name in one.dispensable}

    @property
    def gone(self) -> set[NodeId]:
        """The members of a service that do not answer, and that its name no longer lists."""
        if self.unknown or not self.service_voters:
            return set()
        return {*self.silent, *_unfenced(self)}.difference(self.listed or ())

    @property
    def holders(self) -> list[Description]:
        """The nodes with data, the newest first. Among equals, a voter precedes a standby."""
        found = [one for _, one in sorted(self.answers.items()) if one.holding is not None]
        return sorted(found, key=lambda one: (one.seen.reach, one.name in one.configuration.voters), reverse=True)

    @property
    def holds(self) -> dict[bytes, Recovery]:
        """The recoveries for which nodes are held, by id."""
        held = [one.recovery for one in self.answers.values() if one.is_held and one.recovery is not None]
        return {one.id: one for one in sorted(held, key=lambda one: one.has_begun)}


@dataclass(frozen=True)
class Backup:
    """What the node `reader` has found in a location."""

    reader: NodeId
    choice: BackupChoice
    holding: Holding


@dataclass(frozen=True)
class Choice:
    """The node `first` begins the epoch, with the data `holding`: its own, unless it `uses_backup`."""

    first: NodeId
    holding: Holding
    backup: Backup | None
    uses_backup: bool


def unfinished(survey: Survey, asked: str, now_ms: int) -> Recovery | None:
    """Return the recovery that is under way or unreported, and that a command which was `asked` for this only watches."""
    nodes = survey.answers.values()
    for one in nodes:
        recovery = one.recovery
        if recovery is None or asked not in ("", recovery.asked):
            continue
        if one.progress is not None:
            return recovery
        has_leader = any(other.cluster_id == recovery.id and other.leader for other in nodes)
        is_recent = not one.is_finished and now_ms - recovery.begun_ms < RESUMES_FOR_MS
        if (
            recovery.has_begun
            and has_leader
            and (is_recent or one.waits_for or any(_is_left_behind(other, recovery) for other in nodes))
        ):
            return recovery
    return None


def _is_left_behind(node: Description, recovery: Recovery) -> bool:
    return node.is_held and may_join(node, recovery)


def may_join(node: Description, recovery: Recovery) -> bool:
    """Return whether `node` may be told to join the begun `recovery`. Only an operator's hold gives data up."""
    if node.holding is None:
        return node.is_held or not (node.cluster_id == recovery.id or node.leader)
    return node.is_held and node.holding.reach.epoch < recovery.epoch


def check_nodes(survey: Survey, lost: Collection[NodeId]) -> None:
    """Raise unless the nodes allow a new epoch."""
    nodes, holders = list(survey.answers.values()), survey.holders
    cancel = ". Some nodes are held; `raftkv recover --cancel` releases them" if survey.holds else ""
    for one in nodes:
        if one.leader:
            advice = cancel or '. To replace its data, follow "Restore" in docs/operations/backup.md'
            raise Unavailable(f"the cluster has the leader {one.leader}, so it needs no new epoch{advice}")
        if one.progress is not None:
            raise InvalidRequest(f"{one.name} is beginning an epoch for another command{cancel}")
    listed = {name: why for name, why in survey.silent.items() if name in (survey.listed or ()) and name not in lost}
    if silent := {**listed, **survey.unknown}:
        raise Unavailable(
            f"--join leads to addresses that do not answer, and may have the data ({_reasons(silent)}). Let "
            f"those instances start, or stop them and wait until the name omits them. {SEVERAL_ADDRESSES}"
        )
    if not nodes:
        raise Unavailable(f"no node answers ({_reasons(survey.silent)})")
    for one in nodes:
        if not (one.is_server or one.is_in_use):
            what = "is ephemeral, has restore_if_empty, or is an embedded node of release 3.0"
            raise InvalidRequest(f"{one.name} {what}; stop it, or {_OFFLINE}")
    for hold in survey.holds.values():
        if hold.first in survey.answers and not _has_begun(hold, survey):  # it may have answered before it had the plan
            raise Unavailable(f"{hold.first} has not ended an earlier attempt{cancel}")
    _check_one_cluster(holders)
    if holders and (electors := _electors(holders)):
        raise Unavailable(
            f"{', '.join(electors)} have their data and are a majority, so nothing is lost; `raftkv doctor` says why "
            f"they have no leader{cancel}"
        )
    if demand := demand_for(_unfenced(survey), lost):
        raise Unavailable(demand)
    if 2 * len(nodes) <= survey.service_voters:  # the instances that the name omits could be recovered as well
        raise Unavailable(
            f"--join leads only to {', '.join(survey.answers)}, and the nodes have voters={survey.service_voters}. "
            "Start that many instances, and let the name list them all, also those that are not ready"
        )


def _has_begun(recovery: Recovery, survey: Survey) -> bool:
    """A held node may not know what another one shows by being in the epoch."""
    return recovery.has_begun or any(one.cluster_id == recovery.id for one in survey.answers.values())


def _reasons(silent: Mapping[str, str]) -> str:
    return "; ".join(f"{name}: {why}" for name, why in silent.items())


def _check_one_cluster(holders: Sequence[Description]) -> None:
    data = [(one.name, one.holding) for one in holders if one.holding is not None]
    for name, holding in data:
        for other_name, other in data:
            is_rival = holding.reach.epoch == other.reach.epoch and holding.cluster_id != other.cluster_id
            if is_rival or not holding.is_related_to(other):
                raise InvalidRequest(
                    f"{name} and {other_name} hold the data of different clusters; stop the nodes whose data you give "
                    "up, move their directories away, and start them again"
                )


def _electors(holders: Sequence[Description]) -> list[NodeId]:
    """Return the voters of the newest configuration that have their data, if they are a quorum."""
    newest = holders[0]
    view = View(newest.configuration)
    voters = [
        one.name
        for one in holders
        if one.can_vote and one.cluster_id == newest.cluster_id and one.name in view.voting
        if view.knows(one.name, one.incarnation)
    ]
    return sorted(voters) if voters and view.agreed(dict.fromkeys(voters, 1)) >= 1 else []


def _unfenced(survey: Survey) -> set[NodeId]:
    """Return the silent nodes that could be a cluster: enough voters, or the first node of an earlier attempt."""
    holders = [one for one in survey.holders if one.configuration.voters]
    configurations = [one.configuration for one in holders if one.cluster_id == holders[0].cluster_id]
    listed = Configuration(voters=(*survey.answers, *survey.silent))
    voters = {name for one in configurations or [listed] for name in unfenced_voters(one, survey.answers)}
    return voters | {one.first for one in survey.holds.values() if one.first not in survey.answers}


def choose(survey: Survey, backups: Sequence[Backup], *, insists_on_backup: bool = False) -> Choice:
    """Return the source of the new epoch. `check_nodes` has passed."""
    known = [(one.name, one.holding) for one in survey.holders if one.holding is not None]
    known += [(f"the backup in {one.choice.location}", one.holding) for one in backups]
    for name, holding in known[len(survey.holders) :]:
        if (other := next((other for other, data in known if not data.is_related_to(holding)), None)) is not None:
            raise InvalidRequest(
                f"{name} and {other} are of different clusters. To keep the nodes' data, run `raftkv recover "
                "--ignore-backup`; to keep the backup's, start all nodes empty"
            )
    backup = max(backups, key=lambda one: one.holding.reach, default=None)
    node = next((one for one in survey.holders if not (one.flaw or insists_on_backup)), None)
    if node is not None and node.holding is not None and (backup is None or node.holding.reach >= backup.holding.reach):
        return Choice(node.name, node.holding, backup, uses_backup=False)
    if backup is None:
        raise InvalidRequest(
            "no node has usable data, and no backup was found. If the nodes should have data, mount their volumes and "
            "restart them; `raftkv backup restore` takes the location of a backup"
        )
    return Choice(backup.reader, backup.holding, backup, uses_backup=True)


def check_programs(survey: Survey, choice: Choice) -> None:
    """Raise if `choice` may lack a write that the program of an embedded node has read.

    A backup holds only committed entries. A node's log of a later term may lack some (Raft paper, figure 8).
    """
    source = choice.holding
    for one in survey.answers.values():
        own = one.holding
        is_contained = (
            own is not None
            and own.cluster_id == source.cluster_id
            and own.reach <= source.reach
            and (choice.uses_backup or own.reach.term == source.reach.term)
        )
        if one.is_in_use and not is_contained:
            raise InvalidRequest(
                f"{one.name} is embedded, and its program may have read writes that "
                f"{'this backup' if choice.uses_backup else choice.first} lacks. To give them up, stop that program, "
                "and start it with an empty data directory"
            )


def highest(survey: Survey, backups: Sequence[Backup]) -> Reach:
    """Return the highest epoch and the highest index that any node, backup or earlier attempt has used."""
    reaches = [*(one.seen.reach for one in survey.answers.values()), *(one.holding.reach for one in backups)]
    reaches += [Reach(one.epoch) for one in survey.holds.values()]
    return Reach(max(one.epoch for one in reaches), 0, max(one.index for one in reaches))


def release_order(survey: Survey, recovery: Recovery, lost: Collection[NodeId]) -> list[NodeId]:
    """Return the nodes to release. Its first node precedes the others, because it can then no longer begin."""
    if _has_begun(recovery, survey):
        raise InvalidRequest("the new epoch has begun, so the recovery can only be finished; repeat its command")
    if demand := demand_for({recovery.first}.difference(survey.answers), lost):
        raise Unavailable(demand)
    names = [name for name, one in survey.answers.items() if one.seen.held_for == recovery.id or name == recovery.first]
    return sorted(names, key=lambda name: (name != recovery.first, name))
