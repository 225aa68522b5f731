"""raftkv's own hash commands, on which `ReplicatedDict` builds `compare_and_set`, `modify` and `watch`.

::

    RAFTKV.HCAS key field value [IFEQ old | IFSHA256 digest] [KEEPTTL | PX ms]   ->  1, or [the current value]
    RAFTKV.HTRACK key [PX ms]                                                    ->  cursor
    RAFTKV.HWATCH key cursor timeout_ms                                          ->  [cursor, [[field, value or nil], …]], or nil
    RAFTKV.HWATCH key cursor NAMES                                               ->  [cursor, [field, …], more]

The rules of the change feed are in `kv.coordination.hash_feeds`.
"""

import hashlib
from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import Meta

from raftkv.kv.arguments import INT64_MAX, SYNTAX_ERROR
from raftkv.kv.command import Command, Read, Write
from raftkv.kv.commands.declaration import Family
from raftkv.kv.commands.hashes import ExpireFields, open_for_writing
from raftkv.kv.commands.local_wait import LocalWait, Natural, number, options
from raftkv.kv.coordination import hash_feeds
from raftkv.kv.key_events import EventClass, Events, Outcome
from raftkv.kv.replies import NO_ARRAY, Reply, fail
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.hash_set import check_names, put_named, value_of
from raftkv.kv.types.hash_ttl import persist_fields

FAMILY: Final = Family("hash")


_MAX_RETURNED_BYTES: Final = 4 << 10
"""A failed RAFTKV.HCAS returns a longer value as an empty array, because the session stores every reply."""
_MAX_LIFETIME_MS: Final = 1 << 40


class CompareAndSetField(Write, frozen=True, array_like=True, gc=False, tag=440):
    """RAFTKV.HCAS. `expected` is the old value, its SHA-256 in hexadecimal if `hashed`, or None for a missing field."""

    logged_as: ClassVar[str] = "RAFTKV.HCAS"
    since_version: ClassVar[int] = 2

    key: bytes
    field: bytes
    value: bytes
    expected: bytes | None
    hashed: bool
    keeps_ttl: bool

    def apply(self, changes: Changes) -> Reply:
        collection = open_for_writing(changes, self.key, (self.field,))
        found = value_of(changes, collection, self.field)
        compared = hashlib.sha256(found).hexdigest().encode() if self.hashed and found is not None else found
        if compared != self.expected:
            return [found] if len(found or b"") <= _MAX_RETURNED_BYTES else []
        put_named(changes, collection, self.field, self.value)
        if not self.keeps_ttl:
            persist_fields(changes, collection, (self.field,))
        changes.save(collection)
        return 1

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.HASH, "hset")


class CompareAndSetExpiringField(CompareAndSetField, frozen=True, array_like=True, gc=False, tag=580):
    """RAFTKV.HCAS with PX. The field expires `ttl_ms` after it was set."""

    logged_as: ClassVar[str] = "RAFTKV.HCAS"
    since_version: ClassVar[int] = 3

    ttl_ms: Annotated[int, Meta(ge=1, le=INT64_MAX)]

    def apply(self, changes: Changes) -> Reply:
        reply = CompareAndSetField.apply(self, changes)
        if reply == 1:
            ExpireFields(self.key, (self.field,), self.ttl_ms, True, 0, False).apply(changes)
        return reply

    def events(self, outcome: Outcome) -> Events:
        yield from outcome.edited(EventClass.HASH, "hset")
        yield from outcome.edited(EventClass.HASH, "hexpire")


class TrackHash(Write, frozen=True, array_like=True, gc=False, tag=441):
    """RAFTKV.HTRACK."""

    since_version: ClassVar[int] = 2
    grows = False

    key: bytes

    def apply(self, changes: Changes) -> Reply:
        return hash_feeds.track(changes, self.key, hash_feeds.LIFETIME_MS)


class TrackHashFor(Write, frozen=True, array_like=True, gc=False, tag=443):
    """RAFTKV.HTRACK with PX."""

    logged_as: ClassVar[str] = "RAFTKV.HTRACK"
    since_version: ClassVar[int] = 9
    grows = False

    key: bytes
    lifetime_ms: Annotated[int, Meta(ge=1, le=_MAX_LIFETIME_MS)]

    def apply(self, changes: Changes) -> Reply:
        return hash_feeds.track(changes, self.key, self.lifetime_ms)


def _parse_track(args: Sequence[bytes]) -> Command:
    lifetime = options(args[2:], valued=(b"PX",)).get(b"PX")
    if lifetime is None:
        return TrackHash(args[1])
    return TrackHashFor(args[1], number(lifetime, "PX", 1, _MAX_LIFETIME_MS))


FAMILY.declare(
    "raftkv.htrack",
    -2,
    "write fast",
    _parse_track,
    "Record the changes of a hash for an hour",
    key_flags="RW access",
)


class HashChanges(Read, frozen=True, array_like=True, gc=False):
    """One attempt of RAFTKV.HWATCH."""

    key: bytes
    cursor: int

    def read(self, keys: Keyspace) -> Reply:
        cursor, found = hash_feeds.read(keys, self.key, self.cursor)
        return [cursor, [[change.field, change.value] for change in found]] if found else NO_ARRAY


class ChangedFields(Read, frozen=True, array_like=True, gc=False, tag=581):
    """RAFTKV.HWATCH with NAMES, for caches. It never waits, and says whether there are more changes."""

    since_version: ClassVar[int] = 3

    key: bytes
    cursor: Natural

    def read(self, keys: Keyspace) -> Reply:
        cursor, found = hash_feeds.read(keys, self.key, self.cursor)
        # A feed notices only at its end that the whole hash was replaced.
        more = hash_feeds.read(keys, self.key, cursor)[1] if found else []
        for change in (*found, *more):
            keys.visit(change.size_bytes)
        return [cursor, [change.field for change in found], int(bool(more))]


class WatchHash(LocalWait, frozen=True, array_like=True, gc=False, tag=442):
    """RAFTKV.HWATCH."""

    key: bytes
    cursor: Natural

    @property
    def sources(self) -> tuple[bytes, ...]:
        return hash_feeds.signal_for(self.key), self.key

    def as_read(self) -> Read:
        return HashChanges(self.key, self.cursor)


def _parse_compare_and_set(args: Sequence[bytes]) -> Command:
    check_names("field", args[2:3])
    given = options(args[4:], flags=(b"KEEPTTL",), valued=(b"IFEQ", b"IFSHA256", b"PX"))
    hashed = b"IFSHA256" in given
    if (hashed and b"IFEQ" in given) or (b"PX" in given and b"KEEPTTL" in given):
        fail(SYNTAX_ERROR)
    expected = given[b"IFSHA256"].lower() if hashed else given.get(b"IFEQ")
    if b"PX" in given:
        return CompareAndSetExpiringField(
            args[1], args[2], args[3], expected, hashed, False, number(given[b"PX"], "PX", 1)
        )
    return CompareAndSetField(args[1], args[2], args[3], expected, hashed, b"KEEPTTL" in given)


FAMILY.declare(
    "raftkv.hcas", -4, "write denyoom fast", _parse_compare_and_set, "Set a field if it has the expected value"
)


def _parse_watch(args: Sequence[bytes]) -> Command:
    if args[3].upper() == b"NAMES":
        return ChangedFields(args[1], number(args[2], "the cursor"))
    return WatchHash(number(args[3], "the timeout in milliseconds"), False, args[1], number(args[2], "the cursor"))


FAMILY.declare("raftkv.hwatch", 4, "readonly blocking no_multi", _parse_watch, "Wait for the changes of a tracked hash")
