"""Counts what a cluster holds besides keys, so that an export can say what it lacks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.kv.acl.users import USERS
from raftkv.kv.coordination import rows, task_namespaces
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.slots import HOME_SLOT

_PREFIXES: Final = {
    "registry keys": [rows.REGISTRY_KEYS],
    "tasks": [namespace.tasks for namespace in task_namespaces.ALL],
    "locks": [rows.LOCKS],
    "leases": [rows.LEASES],
    "users": [USERS.prefix],
}


def left_out(snapshots: Iterable[Snapshot], kinds: Collection[str] = _PREFIXES.keys()) -> Iterator[str]:
    """Yield each of `kinds` that the cluster has, with its number."""
    for snapshot in snapshots:
        shards = decode_state(snapshot.get(SHARDS_ROW))
        if shards is None or HOME_SLOT in shards.slots:
            for kind in kinds:
                if count := sum(snapshot.count(prefix, rows.prefix_end(prefix)) for prefix in _PREFIXES[kind]):
                    yield f"{kind} ({count:,})"
