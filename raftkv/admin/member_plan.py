"""Previews a membership change: the voters and the fault tolerance before, during and after it.

The configurations are computed by the same functions that the leader uses (`raftkv.raft.changes`). This module does no
I/O.
"""

from collections.abc import Collection, Sequence

from msgspec import Struct

from raftkv.admin.cluster import MAX_CAUGHT_UP_LAG
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest
from raftkv.raft.changes import Change, begin, end
from raftkv.raft.quorum import majority
from raftkv.raft.types import Configuration, Member

_SEEN, _SUCCESSOR = 1, 2
"""Placeholder incarnations for current members and for their replacements. The real values do not matter here."""


class Phase(Struct, frozen=True):
    """The membership during one phase of a change.

    Attributes:
        others: The nodes that receive the log without voting.
        may_fail: How many voter failures the cluster survives if all voters are up.
        may_still_fail: How many more it survives, given the voters that are down now. Negative if there is no quorum.
    """

    phase: str
    voters: list[str]
    others: list[str]
    may_fail: int
    may_still_fail: int


class Plan(Struct, frozen=True):
    """A previewed membership change: its steps, its phases in order, and any warnings."""

    steps: list[str]
    phases: list[Phase]
    warnings: list[str]


def configuration_of(status: ClusterStatus) -> Configuration:
    """Return the configuration that `status` describes."""

    def those(*roles: str) -> tuple[str, ...]:
        return tuple(node.name for node in status.nodes if node.membership in roles)

    members = tuple(Member(node.name, _SEEN, node.peer or "") for node in status.nodes)
    return Configuration(members, those("voter"), learners=those("learner", "standby"), standbys=those("standby"))


def change_of(steps: Sequence[tuple[str, str]], standbys: Collection[str]) -> Change:
    """Convert `steps`, the (verb, member) pairs of RAFTKV.CHANGE, to a `Change`. A replaced standby stays a standby."""
    roles: dict[str, list[Member]] = {"add": [], "replace": [], "promote": [], "demote": []}
    for verb, argument in steps:
        name, _, address = argument.partition("=")
        if verb in roles:
            role = "demote" if verb == "replace" and name in standbys else verb
            roles[role].append(Member(name, _SUCCESSOR if verb == "replace" else 0, address))
    return Change(
        voters=tuple(roles["promote"]),
        joining=(*roles["add"], *roles["replace"]),
        standbys=tuple(roles["demote"]),
        removed=tuple(name for verb, name in steps if verb == "remove"),
    )


def make_plan(status: ClusterStatus, steps: Sequence[tuple[str, str]]) -> Plan:
    """Return the plan for applying `steps` to the cluster in `status`.

    Raises:
        Busy, InvalidRequest: The cluster would reject the change; the message says why.
    """
    now = configuration_of(status)
    for verb, argument in steps:
        if verb == "leases":
            continue
        name = argument.partition("=")[0]
        known = any(member.id == name for member in now.members)
        if (verb == "add") is known:
            raise InvalidRequest(f"cannot {verb} {name}: it is {'already' if known else 'not'} a member")
    during = begin(now, change_of(steps, now.standbys))
    after = end(during) if during.outgoing else during
    alive = {node.name for node in status.nodes if node.is_trusted}
    joined = {argument.partition("=")[0] for verb, argument in steps if verb in ("add", "replace")}
    phases = [_phase("now", now, alive)]
    if during.outgoing:
        phases.append(_phase("during the change", during, alive))
    phases.append(_phase("after it", after, alive))
    if joined:
        voting = {member for member in joined if member not in after.standbys}
        others = tuple(name for name in after.learners if name not in voting)
        caught_up = Configuration(
            after.members, tuple(sorted({*after.voters, *voting})), learners=others, standbys=after.standbys
        )
        phases.append(_phase("when new nodes have caught up", caught_up, alive | joined))
    return Plan([f"{verb} {argument}" for verb, argument in steps], phases, _warnings(status, now, phases, steps))


def _phase(name: str, configuration: Configuration, alive: set[str]) -> Phase:
    halves = [half for half in (configuration.voters, configuration.outgoing) if half]
    return Phase(
        name,
        sorted({*configuration.voters, *configuration.outgoing}),
        sorted(set(configuration.learners) - set(configuration.outgoing)),
        min(len(half) - majority(len(half)) for half in halves),
        min(len(alive.intersection(half).difference(configuration.replaced)) - majority(len(half)) for half in halves),
    )


def _warnings(
    status: ClusterStatus, now: Configuration, phases: Sequence[Phase], steps: Sequence[tuple[str, str]]
) -> list[str]:
    """Return warnings about the risks and needless costs of the change."""
    warnings = []
    last = phases[-1]
    nodes = {node.name: node for node in status.nodes}
    dead = [node.name for node in status.nodes if node.role == "unreachable" and node.name in last.voters]
    if dead:
        warnings.append(f"{', '.join(dead)} cannot be reached now, and would remain among the voters")
    if any(phase.may_still_fail < 0 for phase in phases[1:]):
        warnings.append("too few voters are up: the cluster will reject this change")
    elif any(phase.may_still_fail == 0 for phase in phases[1:]) and phases[0].may_still_fail > 0:
        warnings.append("during or after the change, one more voter failure would make the cluster unavailable")
    if last.may_fail < phases[0].may_fail:
        warnings.append(
            f"this change lowers the number of failures that the cluster survives from {phases[0].may_fail} to "
            f"{last.may_fail}"
        )
    if len(last.voters) % 2 == 0:
        warnings.append(
            f"{len(last.voters)} voters survive no more failures than {len(last.voters) - 1}, and each write needs "
            "one more acknowledgement"
        )
    for verb, name in steps:
        if verb == "promote" and name in nodes and (nodes[name].lag or 0) > MAX_CAUGHT_UP_LAG:
            warnings.append(f"{name} is {nodes[name].lag} entries behind and must catch up first")
        if verb in ("remove", "demote") and name == status.leader:
            warnings.append(
                f"{name} is the leader: it will transfer leadership after the change, which clients notice as a short "
                "delay"
            )
    return warnings
