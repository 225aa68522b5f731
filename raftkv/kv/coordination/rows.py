"""The row layout of coordination state. Numbers are big-endian u64, so rows sort as their numbers do; records are
msgpack arrays.

::

    o# name                       ->  a counter
    oc                            ->  timers.Clocks
    ot clock, due_ms, kind, name  ->  (empty)            a timer
    oe lease                      ->  leases.Lease
    oa lease, kind, name          ->  (empty)            something that ends with the lease
    ok key                        ->  registry.Metadata
    ov key                        ->  the value
    oH                            ->  history.Extent
    oG                            ->  history.Gap
    oh revision, position         ->  history.Event
    ol name                       ->  locks.Lock
    oq length, name, ticket       ->  locks.Request
    of space, key                 ->  hash_feeds.Feed
    og feed, number               ->  hash_feeds.Change
    oT id                         ->  task_records.Task
    oA id                         ->  the task's arguments
    oO id                         ->  its result, or its last error
    oL lane                       ->  a list of task_lanes.Level
    oR lane, rank, position       ->  the id of a queued task
    oQ queue                      ->  the number of tasks in each state
    oS schedule                   ->  the last time that was fired
    os schedule                   ->  schedules.Use
    oX lease                      ->  (empty)            the lease runs a task that keeps crashing
    oV profile                    ->  task_profiles.Profile
    oW profile, name              ->  (empty)            the profile has this task name
    oJ queue                      ->  the profiles that have this queue
    oK queue, key                 ->  the number of slots that limited tasks have taken
    oP id                         ->  the ids of the task's parents
    oE parent, database, child    ->  whether that edge is pending; see task_dependencies
    oN profile                    ->  how many of its leases serve each database
    oD database, letter, name     ->  that database's rows T, A, O, L, R, Q, K, P, E, S and s; see task_namespaces

Lease ids, revisions and tickets count up from 1 and are never reused.
"""

from typing import Final

import msgspec

from raftkv.errors import StateDamaged
from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import Changes, Keyspace

COUNTERS: Final = ORDERED + b"#"
CLOCKS: Final = ORDERED + b"c"
TIMERS: Final = ORDERED + b"t"
LEASES: Final = ORDERED + b"e"
ATTACHMENTS: Final = ORDERED + b"a"
REGISTRY_KEYS: Final = ORDERED + b"k"
REGISTRY_VALUES: Final = ORDERED + b"v"
HISTORY_EXTENT: Final = ORDERED + b"H"
HISTORY_GAP: Final = ORDERED + b"G"
HISTORY: Final = ORDERED + b"h"
LOCKS: Final = ORDERED + b"l"
LOCK_REQUESTS: Final = ORDERED + b"q"
HASH_FEEDS: Final = ORDERED + b"f"
HASH_CHANGES: Final = ORDERED + b"g"
TASKS: Final = ORDERED + b"T"
TASK_ARGUMENTS: Final = ORDERED + b"A"
TASK_OUTCOMES: Final = ORDERED + b"O"
TASK_LANES: Final = ORDERED + b"L"
TASK_ORDER: Final = ORDERED + b"R"
TASK_COUNTS: Final = ORDERED + b"Q"
TASK_SCHEDULES: Final = ORDERED + b"S"
SCHEDULE_USES: Final = ORDERED + b"s"
TASK_SUSPECTS: Final = ORDERED + b"X"
TASK_PROFILES: Final = ORDERED + b"V"
TASK_PROFILE_NAMES: Final = ORDERED + b"W"
TASK_QUEUE_PROFILES: Final = ORDERED + b"J"
TASK_SLOTS: Final = ORDERED + b"K"
TASK_PARENTS: Final = ORDERED + b"P"
TASK_EDGES: Final = ORDERED + b"E"
TASK_PROFILE_DATABASES: Final = ORDERED + b"N"
TASK_DATABASES: Final = ORDERED + b"D"

HOME_TABLES_OF_VERSION_8: Final = (
    LEASES, ATTACHMENTS, REGISTRY_KEYS, REGISTRY_VALUES, HISTORY_EXTENT, HISTORY, LOCKS, LOCK_REQUESTS, TASKS,
    TASK_ARGUMENTS, TASK_OUTCOMES, TASK_LANES, TASK_ORDER, TASK_COUNTS, TASK_SCHEDULES, SCHEDULE_USES, TASK_SUSPECTS,
    TASK_PROFILES, TASK_PROFILE_NAMES, TASK_QUEUE_PROFILES, TASK_SLOTS,
)  # fmt: skip
"""Frozen, because the tables that a split drops enter the digest."""
HOME_TABLES: Final = (*HOME_TABLES_OF_VERSION_8, TASK_PROFILE_DATABASES, TASK_DATABASES, TASK_EDGES, HISTORY_GAP)
"""The rows that only the home group of a sharded cluster has: all but those that feeds use."""

_encoder: Final = msgspec.msgpack.Encoder()


class Table[Record]:
    """The rows under one prefix, which hold records of one type. With an empty prefix, names are whole row keys."""

    def __init__(self, prefix: bytes, record: type[Record]) -> None:
        self.prefix = prefix
        self._decoder = msgspec.msgpack.Decoder(record)

    def decode(self, row: bytes) -> Record:
        """The record in `row`. Raises `StateDamaged` if it is none: an error reply would differ between replicas."""
        try:
            return self._decoder.decode(row)
        except msgspec.DecodeError as error:
            raise StateDamaged(
                f"a row of the state is corrupt ({error}); restart the node to rebuild its state"
            ) from error

    def get(self, keys: Keyspace, name: bytes = b"") -> Record | None:
        """The record called `name`, if there is one."""
        row = keys.row(self.prefix + name)
        return None if row is None else self.decode(row)

    def put(self, changes: Changes, name: bytes, record: Record | None) -> None:
        """Store `record` under `name`; None deletes it."""
        changes.put_ordered(self.prefix + name, None if record is None else _encoder.encode(record))


def u64(number: int) -> bytes:
    """`number` as part of a row's name."""
    return number.to_bytes(8)


def prefix_end(prefix: bytes) -> bytes:
    """The first name after all that start with `prefix`; empty if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def counter(keys: Keyspace, name: bytes) -> int:
    """The last number that the counter `name` gave out, or 0."""
    return int.from_bytes(keys.row(COUNTERS + name) or b"")


def increment(changes: Changes, name: bytes) -> int:
    """The next number of the counter `name`."""
    number = counter(changes, name) + 1
    changes.put_row(COUNTERS + name, u64(number))
    return number


def signal(topic: bytes, name: bytes = b"") -> bytes:
    """A name that blocked clients wait for, as they do for a key. A Redis key of the same name only causes a needless
    wake-up."""
    return b"\x00raftkv:%b:%b" % (topic, name)
