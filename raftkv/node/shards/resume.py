"""Plans `raftkv shard resume`: one slot map from the states of all groups, which may be of different moments.

- Every group that any group knows of must be present, unless the operator declares it gone.
- An open child keeps its slots, whatever its parent remembers.
- A waiting child opens only if its parent's RELEASE is on record. Otherwise it retires before the parent resumes.
- No group gets slots that it has released, because it may have deleted their keys.

The states after any part of a plan give the rest of that plan, so an interrupted run can be repeated.
"""

from collections.abc import Collection, Mapping
from itertools import combinations

from msgspec import Struct

from raftkv.errors import InvalidRequest
from raftkv.kv.shards.state import Group, Phase, ShardState, Split, ranges_of
from raftkv.kv.shards.steps import Resume
from raftkv.node.shards.former_members import all_with_former_members
from raftkv.support.slots import HOME


class GroupState(Struct, frozen=True, array_like=True):
    """The reply to RAFTKV.SHARD STATE. `stored` is None unless sharding is enabled."""

    stored: ShardState | None
    record: Group
    unique_id: bytes

    @property
    def state(self) -> ShardState:
        """The state. A backup from before sharding was enabled is a home group that owns all slots."""
        return self.stored or ShardState(self.unique_id)


class ResumePlan(Struct, frozen=True):
    """The groups that get each step. Each step must be applied before the next one is proposed.

    Attributes:
        suspend: first, the groups that serve by a wrong map. An unsharded one must be enabled before that.
        retire: then the waiting children whose parents keep the slots.
        resume: then the groups that get `step`.
        unserved: the groups that are gone, and whose slots no other group can take.
    """

    suspend: tuple[str, ...]
    retire: tuple[str, ...]
    resume: tuple[str, ...]
    step: Resume
    unserved: tuple[str, ...]


def groups_known_to(state: ShardState) -> dict[str, Group]:
    """Return the groups that may own slots according to `state`, with their last known members."""
    known = {name: Group(name, ()) for name in state.ranges}
    if state.phase is Phase.CUT and state.attempt is not None:
        known[state.attempt.split.child] = Group(state.attempt.split.child, state.attempt.members)
    return known | {group.name: group for group in state.groups}


def plan_resume(found: Mapping[str, GroupState], gone: Collection[str] = ()) -> ResumePlan:
    """Return the plan for the groups `found`, by name. The nodes of the groups `gone` will never run again.

    Raises:
        InvalidRequest: the groups cannot resume; the message says what to do.
    """
    states = {name: one.state for name, one in found.items() if one.state.phase is not Phase.RETIRED}
    records = [group for state in states.values() for group in groups_known_to(state).values()]
    known = {group.name: group for group in sorted(records, key=lambda group: group.recency)}
    _check_complete(states, known.keys() - found.keys(), gone)
    family = _family({name: found[name] for name in states})
    splits = _splits(states)
    ranges = ranges_of(splits) or {}
    retire = sorted(states.keys() - ranges.keys())
    owners = {name: states[name] for name in ranges if name in states}
    wrong = [name for name, state in owners.items() if state.slots != ranges[name] or not {*state.splits} <= splits]
    records += [Group(one.attempt.split.child, one.attempt.members) for one in states.values() if one.attempt]
    youngest_first = [*(split.child for split in sorted(splits, key=lambda split: -split.clock_ms)), HOME]
    groups = all_with_former_members(
        [found[name].record if name in states else known[name] for name in youngest_first], records
    )
    return ResumePlan(
        suspend=tuple(name for name in wrong if not states[name].suspended),
        retire=tuple(retire),
        resume=tuple(name for name, state in owners.items() if state.suspended or name in wrong),
        step=Resume(family, tuple(sorted(splits)), groups),
        unserved=tuple(name for name in ranges if name not in states),
    )


def _check_complete(states: Mapping[str, ShardState], absent: set[str], gone: Collection[str]) -> None:
    if running := sorted(states.keys() & gone):
        raise InvalidRequest(f"group {running[0]} is still running; stop its nodes for good before you leave it out")
    if missing := sorted(absent.difference(gone)):
        raise InvalidRequest(
            f"every group is needed, and {', '.join(missing)} did not answer; start or restore it, and add one of its "
            f"nodes to --server. If its nodes will never run again with their data, give --without {missing[0]}"
        )
    for name, state in states.items():
        # A serving parent may be deciding at this moment, and the states were not read at one instant.
        if state.defers_writes and state.attempt is not None:
            parent = states.get(state.attempt.split.parent)
            if parent is not None and not parent.suspended and parent.split_of(state.attempt.split.child) is None:
                raise InvalidRequest(
                    f"group {name} takes part in a split that is not decided; try again after it, or stop the nodes of "
                    f"{state.attempt.split.child} if that group keeps waiting"
                )


def _family(found: Mapping[str, GroupState]) -> bytes:
    """Return the id of the cluster. Groups that were restored as a new cluster have none, and take home's unique id."""
    named = [one.state for one in found.values() if one.state.family]
    if not named:
        if HOME not in found:
            raise InvalidRequest("the home group is needed; start or restore it, and add one of its nodes to --server")
        return found[HOME].unique_id
    if other := next((state for state in named if state.family != named[0].family), None):
        raise InvalidRequest(f"the groups {named[0].group} and {other.group} belong to different clusters")
    # Only an interrupted run has told a group of the cluster about these very nodes.
    listed = {(one.name, one.incarnation) for state in named for group in state.groups for one in group.members}
    for name, one in found.items():
        if not one.state.family and listed.isdisjoint((node.name, node.incarnation) for node in one.record.members):
            raise InvalidRequest(
                f"group {name} was restored with --new-cluster, and group {named[0].group} belongs to another cluster; "
                "restore all groups with --new-cluster, or none"
            )
    return named[0].family


def _splits(states: Mapping[str, ShardState]) -> set[Split]:
    """Return the splits that stand: the claims, and those of the others without which the map is not valid."""
    recorded = {split for state in states.values() for split in state.splits}
    claims = {
        split
        for split in recorded
        if split.child in states
        and any(split in states[name].splits for name in (split.child, split.parent) if name in states)
    }
    for one, other in combinations(sorted(claims), 2):
        if _overlap(one, other):
            raise InvalidRequest(
                f"the groups {one.child} and {other.child} both own the slots {max(one.first, other.first)}-"
                f"{min(one.last, other.last)}; back up one of them, stop its nodes for good, and name it with --without"
            )
    splits = claims | {split for split in recorded if not any(_overlap(split, claim) for claim in claims)}
    while spare := [split for split in sorted(splits - claims) if _is_valid(splits - {split}, states)]:
        splits.remove(spare[0])
    if not _is_valid(splits, states):
        raise InvalidRequest(
            "the maps of the groups cannot be combined, because a group would get slots that it has released; leave "
            "out the other of two overlapping groups, or restore their parent from a backup from before both splits"
        )
    return splits


def _overlap(one: Split, other: Split) -> bool:
    return one.parent == other.parent and one.first <= other.last and other.first <= one.last


def _is_valid(splits: set[Split], states: Mapping[str, ShardState]) -> bool:
    """Return whether `splits` form a map that gives each open group only slots that it holds."""
    ranges = ranges_of(splits)
    return ranges is not None and all(
        name in ranges and ranges[name][0] in state.slots and ranges[name][-1] in state.slots
        for name, state in states.items()
        if state.slots
    )
