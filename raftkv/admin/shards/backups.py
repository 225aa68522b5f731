"""The backup of a sharded cluster: a directory with an ordinary backup for each group, under the group's name."""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.copies import Check, copy_groups
from raftkv.backup.full.archive import delete_backup, read_manifest
from raftkv.backup.full.manifest import MANIFEST_FILE, Manifest, Source
from raftkv.backup.stores.location import Location
from raftkv.errors import BackupError, Unavailable
from raftkv.support.slots import HOME

_CHILD_NAME: Final = re.compile(r"g[0-9a-f]{8}")


def is_part(source: Source) -> bool:
    """Return whether a state is less than its whole cluster."""
    return source.shards is not None and [*source.shards.slots] != [source.shards.group]


def back_up_groups(
    admin: Admin, location: Location, take: Callable[[Admin, Callable[[Source], Location]], Manifest]
) -> dict[Location, Manifest]:
    """Back up all groups, or leave nothing. A cluster of one group goes to `location` itself.

    `take` backs up some nodes, to the place that its second argument returns.
    """
    made: dict[Location, Manifest] = {}

    def copy(nodes: Admin, check: Check) -> Source:
        def place(source: Source) -> Location:
            check(source)
            return location.child(source.shards.group) if source.shards and is_part(source) else location

        manifest = take(nodes, place)
        made[place(manifest.source)] = manifest
        return manifest.source

    try:
        copy_groups(admin, copy)
    except BaseException as error:
        for place in made:
            with suppress(BackupError):
                delete_backup(place)
        if made and isinstance(error, Unavailable):
            raise Unavailable(f"{error}. No backup was kept; --group NAME backs up a single group") from error
        raise
    return made


def group_backups(location: Location, names: list[str]) -> list[Location]:
    """Return the groups' backups among the entries `names` of `location`; none unless it holds a sharded cluster."""
    if MANIFEST_FILE in names:
        return []
    return [location.child(name) for name in sorted(names, reverse=True) if _is_group(location, names, name)]


def _is_group(location: Location, names: list[str], name: str) -> bool:
    """Return whether the entry `name` is a group's backup, even a corrupt one. Any directory may be called home."""
    if name == HOME:
        with suppress(BackupError):
            return is_part(read_manifest(location.child(name)).manifest.source)
        return any(map(_CHILD_NAME.fullmatch, names))
    return _CHILD_NAME.fullmatch(name) is not None
