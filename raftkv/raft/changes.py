"""Membership changes, as functions from one configuration to the next (thesis, chapter 4).

The voters change in two steps (joint consensus). `begin` returns a joint configuration, in which a decision needs a
majority of the old voters and a majority of the new ones. Once that is committed, `end` returns the final
configuration. Any number of voters can therefore change at once, and two disjoint groups can never both decide. A
change that affects only learners or addresses takes one step.

This module knows nothing about logs or peers. The leader decides whether a change is safe to start now.
"""

from collections import Counter

from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import Busy, InvalidRequest, InvariantBroken
from raftkv.raft.types import Configuration, Member, NodeId


class Change(Struct, frozen=True, kw_only=True):
    """An atomic membership change. Members that are not named keep their role.

    An existing member keeps its incarnation and address if they are omitted (0 and ""). Giving a different incarnation
    replaces the member: the name passes to a new node and the old node no longer counts. To change only an address,
    list the member under its current role with the new address.
    """

    voters: tuple[Member, ...] = ()
    """Nodes that become voters now. They must be members that have caught up."""
    joining: tuple[Member, ...] = ()
    """Nodes that become learners and are promoted once they have caught up. An existing voter stays a voter."""
    learners: tuple[Member, ...] = ()
    """Like `joining`, but an existing voter loses its vote until it is promoted again."""
    standbys: tuple[Member, ...] = ()
    """Nodes that become learners and are never promoted automatically."""
    removed: tuple[NodeId, ...] = ()
    lease_reads: bool | None = None
    """Whether to enable lease reads; None leaves the setting unchanged."""
    autopilot_paused: bool | None = None
    """Whether to pause the autopilot; None leaves the setting unchanged."""

    def described(self) -> dict[str, object]:
        """Return the change as fields for a log event."""
        roles = {"voters": self.voters, "joining": self.joining, "learners": self.learners, "standbys": self.standbys}
        facts: dict[str, object] = {
            role: [member.id for member in members] for role, members in roles.items() if members
        }
        if self.removed:
            facts["removed"] = list(self.removed)
        switches = {"lease_reads": self.lease_reads, "autopilot_paused": self.autopilot_paused}
        return facts | {name: value for name, value in switches.items() if value is not None}


def begin(configuration: Configuration, change: Change) -> Configuration:
    """Return the first configuration of `change`: a joint one if the voters change, otherwise the final one.

    Raises:
        Busy: `configuration` is joint, so an earlier change is still in progress.
        InvalidRequest: The change contradicts itself or the current membership.
    """
    if configuration.outgoing:
        raise Busy("another membership change is in progress; wait until it is complete")
    named = (*change.voters, *change.joining, *change.learners, *change.standbys)
    _check_names(configuration, change, named)
    members = {member.id: member for member in configuration.members}
    replaced = set()
    for member in named:
        known = members.get(member.id, Member(member.id))
        merged = Member(member.id, member.incarnation or known.incarnation, member.peer_address or known.peer_address)
        if not merged.peer_address:
            raise InvalidRequest(f"{member.id} is a new member and needs a peer address")
        if member.id in configuration.voters and merged.incarnation != known.incarnation:
            replaced.add(member.id)
        members[member.id] = merged

    joining, standbys = _names(change.joining + change.learners), _names(change.standbys)
    stay = set(configuration.voters) - replaced - standbys - _names(change.learners) - set(change.removed)
    voters = stay | _names(change.voters)
    learners = ((set(configuration.learners) | joining | standbys) - set(change.removed)) - voters
    if not voters:
        raise InvalidRequest("the change would leave no voters; keep one, or promote a node that has caught up")
    return _drop_removed_members(
        replace(
            configuration,
            members=tuple(sorted(members.values())),
            voters=tuple(sorted(voters)),
            outgoing=configuration.voters if replaced or voters != set(configuration.voters) else (),
            learners=tuple(sorted(learners)),
            standbys=tuple(sorted(((set(configuration.standbys) | standbys) - joining) & learners)),
            replaced=tuple(sorted(replaced)),
            lease_reads=configuration.lease_reads if change.lease_reads is None else change.lease_reads,
            autopilot_paused=configuration.autopilot_paused
            if change.autopilot_paused is None
            else change.autopilot_paused,
        )
    )


def end(configuration: Configuration) -> Configuration:
    """Return the final configuration that follows the joint `configuration`.

    Raises:
        InvariantBroken: `configuration` is not joint.
    """
    if not configuration.outgoing:
        raise InvariantBroken("a configuration that is not joint has no joint phase to leave")
    return _drop_removed_members(replace(configuration, outgoing=(), replaced=()))


def _drop_removed_members(configuration: Configuration) -> Configuration:
    """Return `configuration` without the members that are neither voters nor learners."""
    staying = {*configuration.voters, *configuration.outgoing, *configuration.learners}
    return replace(configuration, members=tuple(member for member in configuration.members if member.id in staying))


def _check_names(configuration: Configuration, change: Change, named: tuple[Member, ...]) -> None:
    counts = Counter([*(member.id for member in named), *change.removed])
    twice = [name for name, count in counts.items() if count > 1]
    if twice:
        raise InvalidRequest(f"{', '.join(sorted(twice))}: named twice in one change; list each node once")
    unknown = set(change.removed).difference(member.id for member in configuration.members)
    if unknown:
        members = ", ".join(member.id for member in configuration.members)
        raise InvalidRequest(f"cannot remove {', '.join(sorted(unknown))}: not a member; the members are {members}")


def _names(members: tuple[Member, ...]) -> set[NodeId]:
    return {member.id for member in members}
