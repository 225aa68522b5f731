"""Turns the state from a backup, or that of a surviving node, into the first state of a new epoch.

The cluster that was backed up went on to issue numbers that the backup does not know, and programs may still hold them.
So the log index (which is also the revision of a key), the registry's revision and all counters jump to one new *base*:
the time of the restore in Unix microseconds. No cluster issues a million of any of them per second, so each stays below
the current time, and a later restore of any backup starts above all numbers issued before it. They also stay below
2**53, so they are exact as floats.

All leases end, because their holders may have released what the backup still shows as held, and a waiter's old ticket
must not be granted after higher ones. Sessions end too, because their stored replies hold old numbers. An older
watch of a missing key fails as after a flush, because the backup does not know what became of the key.

A sharded group is suspended, because it may have given away slots since the backup.

This runs once, before the cluster has a second node. Other nodes receive the result as a snapshot, so it is not a
machine rule.
"""

from typing import Final

import msgspec

from raftkv.errors import BackupError
from raftkv.kv.batch import NO_OFFSETS, WallOffsets, encode_offsets
from raftkv.kv.cluster_settings import SETTINGS_ROW, decode_settings, encode_settings
from raftkv.kv.coordination import expiry, hash_feeds, history, tasks
from raftkv.kv.coordination.rows import COUNTERS, HISTORY, HISTORY_EXTENT, LEASES, prefix_end, u64
from raftkv.kv.rows import digest as digests
from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import (
    CLIENT_SESSIONS,
    CONFIGURATION_ROW,
    NODE_SESSIONS,
    OFFSETS_ROW,
    STATE_ROW,
    UNIQUE_ID_ROW,
)
from raftkv.kv.rows.store import Store, Writes
from raftkv.kv.shards.state import SHARDS_ROW, decode_state, encode_state
from raftkv.kv.shards.steps import RESTORED
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.state_machine import Position, encode_position, read_position
from raftkv.kv.unique_id import derive_unique_id
from raftkv.kv.versions import MACHINE_VERSION

COUNTER_NAMES: Final = (b"change", b"lease", b"task", b"ticket", hash_feeds.COUNTER)
"""These jump even if the backup lacks them, because the cluster may have begun to use them afterwards."""


def begin_restored_state(
    store: Store,
    now_us: int,
    configuration: bytes,
    *,
    new_cluster: bool = False,
    suspension: str = RESTORED,
    keeps_location: bool = False,
) -> Position:
    """Rewrite the state in `store` for a restore at the Unix time `now_us`, and return its new position.

    Args:
        store: holds exactly the rows of the backup. It is not flushed.
        now_us: becomes the base.
        configuration: the encoded configuration of the new cluster.
        new_cluster: give it a unique id of its own, because it is not a new epoch of the original.
        suspension: the reason for which a sharded group is suspended.
        keeps_location: keep a stored `backup_to`, because the result is known to take the original's place.

    Raises:
        BackupError: the state already has a number that is not below `now_us`, so a clock is or was wrong.
        StorageError: the store failed.
    """
    before = read_position(store)
    _end_leases(store, before)
    if (ahead_us := highest_number(store) - now_us) >= 0:
        raise BackupError(
            "this machine's clock is behind an earlier restore of the cluster; correct it and try again. If it is "
            f"correct, try again in {ahead_us // 60_000_000 + 1} min, or restore the cluster's continuous backup"
        )
    writes: Writes = dict.fromkeys(_counters(store), u64(now_us))
    # An empty history that begins at the base: every older watch position is reported as compacted.
    writes[HISTORY_EXTENT] = msgspec.msgpack.encode(history.Extent(revision=now_us, compacted=now_us))
    writes.update({space.cleared_row: u64(now_us) for space in SPACES})
    writes[CONFIGURATION_ROW] = configuration
    if new_cluster and store.get(UNIQUE_ID_ROW) is not None:
        writes[UNIQUE_ID_ROW] = derive_unique_id(configuration, now_us, before.term + 1, before.clock_ms)
    if before.offsets != NO_OFFSETS:  # a new machine may reuse a voter's name, but does not have its clock
        writes[OFFSETS_ROW] = encode_offsets(WallOffsets(before.offsets.cluster_ms))
    if (shards := decode_state(store.get(SHARDS_ROW))) is not None:
        if new_cluster:  # a copy must not contact the groups of the original
            shards = msgspec.structs.replace(shards, family=b"", groups=())
        writes[SHARDS_ROW] = encode_state(msgspec.structs.replace(shards, suspended=suspension))
    if (row := store.get(SETTINGS_ROW)) is not None:
        inherited = decode_settings(row).restored(new_cluster=new_cluster, keeps_location=keeps_location)
        writes[SETTINGS_ROW] = encode_settings(inherited)
    cleared = [(HISTORY, prefix_end(HISTORY))]
    for table in (NODE_SESSIONS, CLIENT_SESSIONS):
        cleared += [(table.sessions, table.sessions_end), (table.replies, table.replies_end)]
    digest = digests.advance(before.digest, u64(now_us), cleared, writes)
    writes[STATE_ROW] = encode_position(
        msgspec.structs.replace(before, index=now_us, term=before.term + 1, digest=digest)
    )
    store.write(writes, cleared)
    return read_position(store)


def highest_number(store: Store) -> int:
    """Return the highest index, revision or counter in the state."""
    position = read_position(store)
    revision = history.extent(Keyspace(store, position.clock_ms)).revision
    return max(position.index, revision, *map(int.from_bytes, _counters(store).values()))


def _counters(store: Store) -> dict[bytes, bytes]:
    counters = dict.fromkeys((COUNTERS + name for name in COUNTER_NAMES), b"")
    counters.update(store.scan(COUNTERS, prefix_end(COUNTERS)))
    return counters


def _end_leases(store: Store, position: Position) -> None:
    """End every lease. Running tasks are queued again, and the attempt does not count against them."""
    for row, _ in store.scan(LEASES, prefix_end(LEASES)):
        lease_id = int.from_bytes(row[len(LEASES) :])
        changes = Changes(store, position.index, position.clock_ms, MACHINE_VERSION)
        changes.term = position.term
        for task_id, task in list(tasks.held(changes, lease_id, 0)):
            tasks.release(changes, task_id, task)
        expiry.end_lease(changes, lease_id)
        store.write(changes.rows)
