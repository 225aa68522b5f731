"""The log entries that change a group's `ShardState`.

A leader proposes a step as `Batch.step`, in an entry without commands. Steps bypass the sessions, because a split defers
all of their commands. A step that does not fit the state changes nothing, so it may be proposed twice or too late.

::

    parent    OPEN --Cut--> CUT --Release or Abort--> OPEN
                             |
    child                   Fork--> WAITING --Open--> OPEN
                                            --Retire--> RETIRED

Tags, field order and all conditions are machine rules.
"""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import InvalidRequest
from raftkv.kv.shards.state import Attempt, Group, GroupMember, Phase, ShardState, Split, ranges_of, remainder
from raftkv.support.slots import HOME_SLOT
from raftkv.support.text.advice import Advice

RESTORED: Final = "was restored from a backup"
RECOVERED: Final = "was recovered by force"
OVERLAPS: Final = "has met a group whose slot map contradicts its own"
REPLACED: Final = "was replaced by a restored or recovered copy, so the nodes of one must stop for good"
"""The values of `ShardState.suspended`."""


class Context(Struct, frozen=True):
    """The entry that holds a step, and the group's unique id."""

    index: int
    clock_ms: int
    unique_id: bytes


class _Step(Struct, frozen=True, array_like=True):
    def after(self, state: ShardState | None, at: Context) -> ShardState | None:
        """Return the state after this step. None means that sharding is not enabled.

        Raises:
            InvalidRequest: the step does not fit `state`. A leader calls this to refuse a request with the reason.
        """
        if state is None:
            raise InvalidRequest(f"sharding is not enabled; {Advice.SHARD_ENABLE.code()} first")
        return self._after(state, at)

    def _after(self, state: ShardState, at: Context) -> ShardState | None:
        raise NotImplementedError


class Enable(_Step, frozen=True, array_like=True, tag=1):
    """Make the cluster the home group, which owns all slots."""

    def after(self, state: ShardState | None, at: Context) -> ShardState:
        return state or ShardState(at.unique_id)


class Disable(_Step, frozen=True, array_like=True, tag=2):
    """Undo `Enable`."""

    def _after(self, state: ShardState, at: Context) -> None:
        _require_idle(state)
        if state.splits:
            raise InvalidRequest("sharding cannot be disabled after a split, because groups cannot be merged")


class Cut(_Step, frozen=True, array_like=True, tag=3):
    """Begin to pass the slots `first` to `last` to the standbys `members`, which become the group `child`."""

    child: str
    first: int
    last: int
    members: tuple[GroupMember, ...]
    pause_ms: int

    def _after(self, state: ShardState, at: Context) -> ShardState:
        _require_idle(state)
        slots = state.slots
        if state.unopened_children:
            raise InvalidRequest(f"group {state.unopened_children[0]}, from the last split, has not opened yet")
        if self.child in state.ranges or (state.attempt is not None and state.attempt.split.child == self.child):
            raise InvalidRequest(f"the name {self.child} has been used for a split before")
        if not self.members:
            raise InvalidRequest("a new group needs at least one node")
        if remainder(slots, self.first, self.last) is None:
            raise InvalidRequest(
                f"group {state.group} owns the slots {slots[0]}-{slots[-1]}; "
                "a split takes a range at either end, and leaves at least one slot"
            )
        if self.first <= HOME_SLOT <= self.last:
            raise InvalidRequest(f"slot {HOME_SLOT} holds the coordination data, and stays with the home group")
        split = Split(self.child, state.group, self.first, self.last)
        attempt = Attempt(split, self.members, at.index, at.clock_ms + self.pause_ms)
        return replace(state, phase=Phase.CUT, attempt=attempt)


class Release(_Step, frozen=True, array_like=True, tag=4):
    """Give up the slots that `child` has claimed, for good."""

    child: str

    def _after(self, state: ShardState, at: Context) -> ShardState:
        attempt = _attempt(state, Phase.CUT, self.child)
        _require_active(state)
        splits = _sorted(*state.splits, replace(attempt.split, clock_ms=at.clock_ms))
        groups = _newest(state.group, (*state.groups, Group(self.child, attempt.members)))
        return replace(state, phase=Phase.OPEN, splits=splits, groups=groups)


class Abort(_Step, frozen=True, array_like=True, tag=5):
    """Keep the slots that were meant for `child`."""

    child: str

    def _after(self, state: ShardState, at: Context) -> ShardState:
        _attempt(state, Phase.CUT, self.child)
        _require_active(state)
        return replace(state, phase=Phase.OPEN)


class Fork(_Step, frozen=True, array_like=True, tag=6):
    """Become `child`. Each of its nodes writes this entry itself, after CUT. `parent` is where to claim the slots."""

    child: str
    parent: Group

    def _after(self, state: ShardState, at: Context) -> ShardState:
        _attempt(state, Phase.CUT, self.child)
        groups = _newest(self.child, (*state.groups, self.parent))
        return replace(state, group=self.child, phase=Phase.WAITING, groups=groups)


class Open(_Step, frozen=True, array_like=True, tag=7):
    """Begin to serve, because the parent has committed RELEASE at `clock_ms`. The log clock advances to that time."""

    child: str
    clock_ms: int

    def _after(self, state: ShardState, at: Context) -> ShardState:
        split = _attempt(state, Phase.WAITING, self.child).split
        _require_active(state)
        return replace(state, phase=Phase.OPEN, splits=_sorted(*state.splits, replace(split, clock_ms=self.clock_ms)))


class Retire(_Step, frozen=True, array_like=True, tag=8):
    """Stop waiting for the slots, because the parent keeps them."""

    child: str

    def _after(self, state: ShardState, at: Context) -> ShardState:
        _attempt(state, Phase.WAITING, self.child)
        return replace(state, phase=Phase.RETIRED)


class Learn(_Step, frozen=True, array_like=True, tag=9):
    """Merge what another group of `family` knows. An overlap suspends this group, even one restored to before `Enable`.

    A suspended group records only addresses, so that `raftkv shard resume` finds every group.
    """

    family: bytes
    splits: tuple[Split, ...]
    groups: tuple[Group, ...]

    def after(self, state: ShardState | None, at: Context) -> ShardState:
        if state is None and not self.splits:
            raise InvalidRequest("sharding is not enabled")
        state = state or ShardState(at.unique_id)
        if not self.family or self.family != state.family:
            raise InvalidRequest("the other group belongs to a different cluster")
        state = replace(state, groups=_newest(state.group, (*state.groups, *self.groups)))
        if state.suspended or not state.slots:
            return state
        if state.overlaps(self.splits):
            return replace(state, suspended=OVERLAPS)
        return replace(state, splits=_sorted(*state.splits, *self.splits))


class Suspend(_Step, frozen=True, array_like=True, tag=10):
    """Serve nothing until `Resume`, because the state may have lost a split."""

    reason: str

    def _after(self, state: ShardState, at: Context) -> ShardState:
        return replace(state, suspended=self.reason)


class Resume(_Step, frozen=True, array_like=True, tag=11):
    """Serve again, with the map that an operator has gathered from every group. It replaces the stored one.

    A split in progress has succeeded if it is among `splits`, and is aborted otherwise.
    """

    family: bytes
    splits: tuple[Split, ...]
    groups: tuple[Group, ...]

    def _after(self, state: ShardState, at: Context) -> ShardState:
        if not state.suspended or state.phase is Phase.RETIRED:
            raise InvalidRequest(f"group {state.group} is not suspended")
        if not self.family or state.family not in (b"", self.family):
            raise InvalidRequest(f"group {state.group} belongs to a different cluster")
        slots = (ranges_of(set(self.splits)) or {}).get(state.group)
        if slots is None:
            raise InvalidRequest(f"the slot map contradicts itself, or gives group {state.group} no slots")
        held = state.slots
        if state.phase is Phase.WAITING and state.attempt is not None:
            held = range(state.attempt.split.first, state.attempt.split.last + 1)
        if slots[0] not in held or slots[-1] not in held:
            raise InvalidRequest(f"the slot map gives group {state.group} slots whose keys it does not have")
        groups = _newest(state.group, self.groups)
        return ShardState(self.family, state.group, Phase.OPEN, _sorted(*self.splits), groups, state.attempt)


Step = Enable | Disable | Cut | Release | Abort | Fork | Open | Retire | Learn | Suspend | Resume


def _require_active(state: ShardState) -> None:
    if state.suspended:
        raise InvalidRequest(state.refusal)


def _require_idle(state: ShardState) -> None:
    if state.suspended or state.phase is not Phase.OPEN:
        raise InvalidRequest(state.refusal or "a split is in progress")


def _attempt(state: ShardState, phase: Phase, child: str) -> Attempt:
    if state.phase is not phase or state.attempt is None or state.attempt.split.child != child:
        raise InvalidRequest(f"the split {child} is not in progress")
    return state.attempt


def _sorted(*splits: Split) -> tuple[Split, ...]:
    return tuple(sorted(set(splits)))


def _newest(own: str, groups: Iterable[Group]) -> tuple[Group, ...]:
    """Return the newest record of each group other than `own`."""
    by_name = {group.name: group for group in sorted(groups, key=lambda group: (group.name, group.recency))}
    return tuple(group for name, group in by_name.items() if name != own)
