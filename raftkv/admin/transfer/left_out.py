"""Counts what a cluster holds besides keys, so that an export can say what it lacks."""

from collections.abc import Iterable, Iterator
from typing import Final

from raftkv.admin.transfer.snapshot import Snapshot, keyspace_of
from raftkv.kv.acl.users import DEFAULT, READ_ONLY_DEFAULT, USERS
from raftkv.kv.cluster_settings import NO_SETTINGS, SETTINGS_ROW, decode_settings
from raftkv.kv.coordination import rows, tasks
from raftkv.kv.coordination.task_namespaces import ALL, OF_DATABASE, SHARED
from raftkv.kv.coordination.task_records import State
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.support.slots import HOME_SLOT

_PREFIXES: Final = {
    "registry keys": [rows.REGISTRY_KEYS],
    "tasks": [namespace.tasks for namespace in ALL],
    "locks": [rows.LOCKS],
    "leases": [rows.LEASES],
    "users": [USERS.prefix],
}


def left_out(snapshots: Iterable[Snapshot], *, has_registry: bool) -> Iterator[str]:
    """Yield each kind of thing that the cluster has and a whole export lacks, with its number."""
    for snapshot in filter(_is_home, snapshots):
        for kind, prefixes in _PREFIXES.items():
            count = sum(snapshot.count(prefix, rows.prefix_end(prefix)) for prefix in prefixes)
            if kind == "users" and USERS.get(keyspace_of(snapshot), DEFAULT) == READ_ONLY_DEFAULT:
                count -= 1
            if count and not (has_registry and kind == "registry keys"):
                yield f"{kind} ({count:,})"
        if decode_settings(snapshot.get(SETTINGS_ROW)) != NO_SETTINGS:
            yield "stored settings"


def unfinished_tasks(snapshots: Iterable[Snapshot], db: int | None) -> int:
    """Count the tasks of `db`, or of all databases, that have yet to finish. Each stored schedule is one."""
    namespaces = ALL if db is None else (OF_DATABASE[db], SHARED)
    return sum(
        sum(by_state[: State.DONE])
        for snapshot in filter(_is_home, snapshots)
        for _, by_state in tasks.counts(keyspace_of(snapshot), namespaces)
    )


def _is_home(snapshot: Snapshot) -> bool:
    shards = decode_state(snapshot.get(SHARDS_ROW))
    return shards is None or HOME_SLOT in shards.slots
