"""Reads the state of every group, for backups and exports, so that each slot is in exactly one copy.

Each copy says which slots its group owned at that moment. The next group is one that owns a slot without a copy. A
split in between therefore neither hides nor repeats a key.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import pairwise

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup, at_group, group_named, naming_group, require_groups
from raftkv.backup.full.manifest import GroupMap, Source
from raftkv.errors import BackupError, ReplyError
from raftkv.support.slots import SLOTS

Check = Callable[[Source], None]
"""Raises if a node offers a state that is not the wanted one."""


def copy_groups(
    admin: Admin, copy: Callable[[Admin, Check], Source], slots: range = range(SLOTS), without: Collection[str] = ()
) -> None:
    """Call `copy` with `admin`, and then with the nodes of other groups until all `slots` have a copy.

    The slots of the groups `without` need none.
    """
    first = copy(admin, partial(_check, None)).shards
    maps, groups = [first] if first else [], list[FoundGroup]()
    while maps and (name := missing_group(maps, slots, without)):
        if all(group.name != name for group in groups):
            groups = require_groups(admin)
        with naming_group(name):
            maps += filter(None, [copy(at_group(admin, group_named(groups, name)), partial(_check, name)).shards])


def _check(name: str | None, source: Source) -> None:
    found = source.shards
    if name is not None and (found is None or found.group != name):
        raise ReplyError(f"CLUSTERDOWN {source.node} has left the group")
    if found is not None and found.group not in found.slots:
        raise ReplyError(f"CLUSTERDOWN group {found.group} does not have its slots yet")


def slots_in(found: GroupMap) -> range:
    """Return the slots that a copy holds."""
    first, last = found.slots.get(found.group, (0, -1))
    return range(first, last + 1)


def missing_group(maps: Sequence[GroupMap], slots: range = range(SLOTS), without: Collection[str] = ()) -> str | None:
    """Return the owner of the first of `slots` that is in none of the copies `maps`, if there is such a slot.

    The groups `without` count as copied.

    Raises:
        BackupError: The copies do not fit together.
    """
    ordered, slot = sorted(maps, key=lambda one: slots_in(one).start), slots.start
    for one, other in pairwise(ordered):
        if one.family != other.family:
            raise BackupError(f"the groups {one.group} and {other.group} belong to different clusters")
        if slots_in(other).start in slots_in(one):
            raise BackupError(f"the groups {one.group} and {other.group} both hold slot {slots_in(other).start}")
    # A range only shrinks, so the narrowest is the newest.
    known = [
        [range(one.slots[name][0], one.slots[name][1] + 1) for one in maps if name in one.slots] for name in without
    ]
    skipped = [min(ranges, key=len) for ranges in known if ranges]
    for held in sorted((*map(slots_in, ordered), *skipped), key=lambda held: held.start):
        slot = held.stop if slot in held else slot
    if slot not in slots:
        return None
    owners = {name for one in maps for name, (first, last) in one.slots.items() if first <= slot <= last}
    if not (owners := owners - {one.group for one in maps}):
        raise BackupError(f"no group holds slot {slot}")
    return min(owners)
