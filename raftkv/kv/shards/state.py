"""What a group's log has decided about its slots, and what the group has learned about the others.

Every group owns one range of slots. A split passes one end of that range to a new group, and slots never move in any
other way. So the map is the set of completed splits, and two maps merge by union. The field order is a stored format.
"""

import enum
from collections.abc import Iterable
from functools import cached_property
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import StateDamaged
from raftkv.support.slots import HOME, SLOTS
from raftkv.support.text.advice import Advice

SHARDS_ROW: Final = b"mshards"
"""The encoded `ShardState`; absent unless sharding is enabled."""


class Phase(enum.StrEnum):
    """Where a group is in a split."""

    OPEN = "open"
    """It serves its slots."""
    CUT = "cut"
    """It has begun a split. It serves reads and defers writes."""
    WAITING = "waiting"
    """It is a new group that does not have its slots yet. It refuses reads and defers writes."""
    RETIRED = "retired"
    """It is a new group that will never get its slots."""


class Split(Struct, frozen=True, array_like=True, order=True):
    """The slots `first` to `last` have passed from `parent` to `child`, at `clock_ms` on the parent's log clock."""

    child: str
    parent: str
    first: int
    last: int
    clock_ms: int = 0


class GroupMember(Struct, frozen=True, array_like=True):
    """A node and its advertised addresses. `client` is empty if it is not known."""

    name: str
    incarnation: int
    peer: str
    client: str = ""


class Group(Struct, frozen=True, array_like=True):
    """A group's members, as of the entry `index` of its `epoch`. `has_opened` is whether it had logged OPEN by then."""

    name: str
    members: tuple[GroupMember, ...]
    has_opened: bool = False
    epoch: int = 0
    index: int = 0

    @property
    def recency(self) -> tuple[bool, int, int]:
        """Orders the records of one group: the greatest is the newest."""
        return self.has_opened, self.epoch, self.index


class Attempt(Struct, frozen=True, array_like=True):
    """A split that began with the CUT entry at `index`. The parent aborts it at `deadline_ms` on the log clock."""

    split: Split
    members: tuple[GroupMember, ...]
    index: int
    deadline_ms: int


class ShardState(Struct, frozen=True, array_like=True, dict=True):
    """The contents of `SHARDS_ROW`.

    Attributes:
        family: the home group's unique id, which all groups of a cluster share. Empty after a restore as a new
            cluster, until it resumes.
        group: this group's name: `HOME`, or the random id of the split that created it.
        splits: the completed splits that this group knows, sorted. They include all in which it took part.
        groups: the members of the other groups, sorted by name.
        attempt: the last split that this group began, or until then the one that created it.
        suspended: why the group serves nothing until `raftkv shard resume`; otherwise empty.
    """

    family: bytes
    group: str = HOME
    phase: Phase = Phase.OPEN
    splits: tuple[Split, ...] = ()
    groups: tuple[Group, ...] = ()
    attempt: Attempt | None = None
    suspended: str = ""

    @cached_property
    def ranges(self) -> dict[str, range]:
        """The slots of every known group, by name and in the order of the slots."""
        return ranges_of(self.splits) or {}

    @cached_property
    def slots(self) -> range:
        """The slots that this group owns. A new group has none until it opens."""
        return self.ranges.get(self.group, range(0))

    @cached_property
    def refusal(self) -> str:
        """Why the group serves nothing at present; otherwise empty. Part of a reply, and so a machine rule."""
        if self.phase is Phase.RETIRED:
            return f"the split that created group {self.group} was aborted; its nodes must join again with no data"
        if self.suspended:
            return f"group {self.group} {self.suspended}; {Advice.SHARD_RESUME.code()}"
        return f"group {self.group} is waiting for its slots" if self.phase is Phase.WAITING else ""

    @cached_property
    def defers_writes(self) -> bool:
        """Whether every command in an entry is deferred."""
        return self.phase in (Phase.CUT, Phase.WAITING) and not self.suspended

    @cached_property
    def is_paused(self) -> bool:
        """Whether entries leave the data as it is: nothing is cleaned up, and the lease clock stands still."""
        return self.phase is not Phase.OPEN or bool(self.suspended)

    @cached_property
    def unopened_children(self) -> tuple[str, ...]:
        """The groups that got slots from this one, and are not yet known to have opened. Their keys are kept."""
        opened = {group.name for group in self.groups if group.has_opened}
        return tuple(split.child for split in self.splits if split.parent == self.group and split.child not in opened)

    def owner(self, slot: int) -> str:
        """Return the group that owns `slot`, or an ancestor of it if the map is stale."""
        return next(name for name, slots in self.ranges.items() if slot in slots)

    def split_of(self, child: str) -> Split | None:
        """Return the completed split that created `child`, if this group knows one."""
        return next((split for split in self.splits if split.child == child), None)

    def overlaps(self, splits: Iterable[Split]) -> bool:
        """Return whether another group's `splits` contradict this map, or give away slots that this group owns."""
        merged = ranges_of({*self.splits, *splits})
        return merged is None or (bool(self.slots) and merged[self.group] != self.slots)


def remainder(slots: range, first: int, last: int) -> range | None:
    """Return what is left of `slots` without `first` to `last`; None unless those are one end, and not the whole."""
    if first == slots.start <= last < slots.stop - 1:
        return range(last + 1, slots.stop)
    return range(slots.start, first) if slots.start < first <= last == slots.stop - 1 else None


def ranges_of(splits: Iterable[Split]) -> dict[str, range] | None:
    """Return the slots of each group after `splits`, which may be in any order; None if they contradict each other."""
    ranges, waiting = {HOME: range(SLOTS)}, list(splits)
    while waiting:
        later = []
        for split in waiting:
            left = remainder(ranges.get(split.parent, range(0)), split.first, split.last)
            if left is None or split.child in ranges:
                later.append(split)
            else:
                ranges[split.parent], ranges[split.child] = left, range(split.first, split.last + 1)
        if len(later) == len(waiting):
            return None
        waiting = later
    return dict(sorted(ranges.items(), key=lambda item: item[1].start))


def encode_state(state: ShardState | None) -> bytes | None:
    """Return `SHARDS_ROW` for `state`."""
    return None if state is None else msgspec.msgpack.encode(state)


def decode_state(row: bytes | None) -> ShardState | None:
    """The inverse of `encode_state`. Raises `StateDamaged`."""
    try:
        return None if row is None else msgspec.msgpack.decode(row, type=ShardState)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StateDamaged(
            "the slot map in the state is corrupt; restart the node to fetch the state from a peer"
        ) from error
