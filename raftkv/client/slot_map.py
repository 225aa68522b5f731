"""`SlotMap`: what one client has learned about the groups, from any node's reply to RAFTKV.SHARDS.

A group's range only ever shrinks, so the narrowest report of each group is the newest. A stale map costs only redirects.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, Final

import msgspec

from raftkv.client.address import Address
from raftkv.client.replies import encode_request
from raftkv.support.slots import HOME, SLOTS

if TYPE_CHECKING:
    from raftkv.codec.status import ShardStatus

MAP_REQUEST: Final = encode_request((b"RAFTKV.SHARDS",))


class SlotMap:
    """The groups of a cluster. An unsharded cluster is the home group with all slots.

    Attributes:
        family: The id that all groups share, in hexadecimal; empty if it is not known.
        entry: The group of the first node that answered. It gets the commands that concern a node instead of keys.
        ranges: The slots of each group, in order. It is replaced, never changed.
        is_split: Whether there is more than one group.
        hints: The client addresses of each group, as the other groups have reported them.
    """

    def __init__(self) -> None:
        self.family = b""
        self.entry: str | None = None
        self.hints: dict[str, tuple[Address, ...]] = {}
        self.reset()

    def reset(self) -> None:
        """Drop the ranges, because a restore may have undone a split."""
        self._adopt({HOME: range(SLOTS)})

    def _adopt(self, ranges: dict[str, range]) -> None:
        self._index = [slots.start for slots in ranges.values()], [*ranges]
        self.ranges = ranges
        self.is_split = len(ranges) > 1

    def owner(self, slot: int) -> str:
        """Return the group that owns `slot`, or an ancestor of it if the map is stale."""
        starts, names = self._index
        return names[bisect_right(starts, slot) - 1]

    @property
    def default(self) -> str:
        """The group for a command that any group can serve."""
        return self.entry if self.entry is not None and self.entry in self.ranges else HOME

    def learn(self, status: ShardStatus) -> None:
        """Merge a status from `status_in`. If it contradicts the map, it replaces the map."""
        reported = ranges_in(status)
        merged = self.ranges | {
            name: min(slots, self.ranges.get(name, slots), key=len) for name, slots in reported.items()
        }
        if merged != self.ranges:
            merged = dict(sorted(merged.items(), key=lambda item: item[1].start))
            self._adopt(merged if _covers_all_slots(merged) else reported)
        self.hints |= {name: found for name, found in addresses_in(status).items() if name != status.group}


def status_in(answer: object) -> ShardStatus | None:
    """Return the status in a reply to RAFTKV.SHARDS; None unless it is a valid map."""
    if not isinstance(answer, bytes):
        return None
    from raftkv.codec.status import ShardStatus

    try:
        status = msgspec.json.decode(answer, type=ShardStatus)
        addresses_in(status)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None
    return status if _covers_all_slots(ranges_in(status)) else None


def ranges_in(status: ShardStatus | None) -> dict[str, range]:
    """Return the slots of each group. None stands for an unsharded cluster."""
    if status is None:
        return {HOME: range(SLOTS)}
    return {group.name: range(group.first, group.last + 1) for group in status.groups}


def addresses_in(status: ShardStatus) -> dict[str, tuple[Address, ...]]:
    """Return the known client addresses of each group."""
    return {one.name: tuple(Address.of(node.client) for node in one.nodes if node.client) for one in status.groups}


def _covers_all_slots(ranges: dict[str, range]) -> bool:
    starts, stops = [slots.start for slots in ranges.values()], [slots.stop for slots in ranges.values()]
    return HOME in ranges and all(ranges.values()) and [*starts, SLOTS] == [0, *stops]
