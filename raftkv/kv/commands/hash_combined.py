"""HSETEX, HGETEX and HGETDEL, which each combine two commands of `kv.commands.hashes`.

Where Redis 8.8 and Valkey 9.1 differ, in error texts and in the events of a time that has passed, they follow Redis.
"""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import Meta, Struct

from raftkv.kv.arguments import invalid_expiry, parse_integer, printable
from raftkv.kv.command import MAX_REPLY_BYTES, Command, Trait, Write
from raftkv.kv.commands import hashes
from raftkv.kv.commands.declaration import Family
from raftkv.kv.key_events import Event, EventClass, Events, Outcome
from raftkv.kv.replies import Reply, fail
from raftkv.kv.rows.encoding import HASH
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.hash_set import check_names, put_fields, remove_present, value_of
from raftkv.kv.types.hash_ttl import due_ms, is_expired, persist_fields, set_field_expiry

FAMILY: Final = Family("hash")

_UNITS_MS: Final = {b"EX": 1000, b"PX": 1, b"EXAT": 1000, b"PXAT": 1}
_REPLY_LIMIT: Final = f"at most {MAX_REPLY_BYTES >> 20} MiB of values"


class Expiry(Struct, frozen=True, array_like=True, gc=False):
    """A TTL if `from_now`, and otherwise a Unix time."""

    ms: Annotated[int, Meta(ge=0, le=hashes.LATEST_MS)]
    from_now: bool

    def has_passed(self, wall_ms: int) -> bool:
        """Return whether it deletes its fields when it is applied at `wall_ms`."""
        return self.ms <= (0 if self.from_now else wall_ms)

    def on_log_clock(self, changes: Changes, name: str) -> int:
        """Return when the fields expire. The command `name` fails if that is too late."""
        expiry_ms = self.ms + changes.clock_ms if self.from_now else changes.to_log_time(self.ms)
        if changes.to_wall_time(expiry_ms) > hashes.LATEST_MS:
            invalid_expiry(name)
        return expiry_ms


def deletes(expiry: Expiry | None, changes: Changes) -> bool:
    """Return whether `expiry` deletes its fields in this entry."""
    return expiry is not None and expiry.has_passed(changes.to_wall_time(changes.clock_ms))


class SetFieldsWith(Write, frozen=True, array_like=True, gc=False, tag=226):
    """HSETEX. `fields` alternates names and values. `must_exist` is True for FXX and False for FNX."""

    logged_as: ClassVar[str] = "HSETEX"
    since_version: ClassVar[int] = 7

    key: bytes
    fields: tuple[bytes, ...]
    must_exist: bool | None
    keeps_ttl: bool
    expiry: Expiry | None

    def apply(self, changes: Changes) -> Reply:
        expiry_ms = self.expiry.on_log_clock(changes, "hsetex") if self.expiry else 0
        pairs = dict(zip(self.fields[::2], self.fields[1::2], strict=False))
        if self.must_exist is not None:
            found = changes.collection(self.key, HASH)
            if any((_live_value(changes, found, name) is not None) != self.must_exist for name in pairs):
                return 0
        if deletes(self.expiry, changes):
            hashes.DeleteFields(self.key, tuple(pairs)).apply(changes)
            return 1
        collection = hashes.open_for_writing(changes, self.key, pairs)
        put_fields(changes, collection, pairs)
        if expiry_ms:
            _set_expiry(changes, collection, [*pairs], expiry_ms)
        elif not self.keeps_ttl:
            persist_fields(changes, collection, pairs)
        changes.save(collection)
        return 1

    def events(self, outcome: Outcome) -> Events:
        if not outcome.reply:
            return
        yield Event(EventClass.HASH, "hset", self.key)
        if self.expiry:
            yield Event(EventClass.HASH, "hdel" if self.expiry.has_passed(outcome.wall_ms) else "hexpire", self.key)
        if any(after is None for _, after in outcome.written.values()):
            yield Event(EventClass.GENERIC, "del", self.key)


class GetAndExpireFields(Write, frozen=True, array_like=True, gc=False, tag=227):
    """HGETEX."""

    logged_as: ClassVar[str] = "HGETEX"
    since_version: ClassVar[int] = 7
    grows = False

    key: bytes
    fields: tuple[bytes, ...]
    persists: bool
    expiry: Expiry | None

    def apply(self, changes: Changes) -> Reply:
        if deletes(self.expiry, changes):
            return GetAndDeleteFields(self.key, self.fields).apply(changes)
        collection = changes.collection(self.key, HASH)
        expiry_ms = self.expiry.on_log_clock(changes, "hgetex") if self.expiry else 0
        values = _values_to_return(changes, collection, self.fields)
        if collection is not None and (expiry_ms or self.persists):
            changed = [name for name in values if expiry_ms or due_ms(changes, collection, name)]
            if changed:
                _set_expiry(changes, collection, changed, expiry_ms)
                changes.save(collection)
        return [values.get(name) for name in self.fields]

    def events(self, outcome: Outcome) -> Events:
        if self.expiry is None:
            return outcome.edited(EventClass.HASH, "hpersist")
        return outcome.edited(EventClass.HASH, "hdel" if self.expiry.has_passed(outcome.wall_ms) else "hexpire")


class GetAndDeleteFields(Write, frozen=True, array_like=True, gc=False, tag=228):
    """HGETDEL. A field that is named twice is missing the second time."""

    logged_as: ClassVar[str] = "HGETDEL"
    since_version: ClassVar[int] = 7
    grows = False
    pops = True

    key: bytes
    fields: tuple[bytes, ...]

    def apply(self, changes: Changes) -> Reply:
        collection = changes.collection(self.key, HASH)
        values = _values_to_return(changes, collection, [*dict.fromkeys(self.fields)])
        if collection is not None and values:
            remove_present(changes, collection, [*values])
            changes.save(collection)
        return [values.pop(name, None) for name in self.fields]

    def events(self, outcome: Outcome) -> Events:
        return outcome.edited(EventClass.HASH, "hdel")


def _live_value(changes: Changes, collection: Collection | None, name: bytes) -> bytes | None:
    if collection is None or is_expired(changes, collection, name):
        return None
    return value_of(changes, collection, name)


def _values_to_return(changes: Changes, collection: Collection | None, names: Sequence[bytes]) -> dict[bytes, bytes]:
    """Return those of the fields `names` that exist, and charge for a reply with their values."""
    values: dict[bytes, bytes] = {}
    size_bytes = 0
    for name in names:
        value = values[name] if name in values else _live_value(changes, collection, name)
        if value is not None:
            values[name] = value
            size_bytes += len(value) + 8
            if size_bytes > changes.limits.reply_bytes:
                fail(f"the fields have more than {changes.limits.reply_bytes} bytes of values; ask for fewer")
    changes.budget.answer(size_bytes)
    return values


def _set_expiry(changes: Changes, collection: Collection, names: list[bytes], expiry_ms: int) -> None:
    changes.budget.step(changes.limits.steps_per_field_ttl * len(names))
    for name in names:
        set_field_expiry(changes, collection, name, expiry_ms)


class _Options:
    """The arguments of HSETEX or HGETEX after the key, which may come in any order. The arity ensures that FIELDS is among them."""

    def __init__(self, args: Sequence[bytes], *, sets: bool) -> None:
        self._args, self._sets = args, sets
        self._name, self._ttl_flag = ("hsetex", b"KEEPTTL") if sets else ("hgetex", b"PERSIST")
        self.fields: tuple[bytes, ...] = ()
        self.must_exist: bool | None = None
        self.has_ttl_flag = False
        self.expiry: Expiry | None = None
        at = 2
        while at < len(args):
            at = self._parse_option(at)

    def _parse_option(self, at: int) -> int:
        """Parse the option that begins `at`, and return the position after it."""
        word = self._args[at].upper()
        if word == b"FIELDS":
            return self._parse_fields(at + 1)
        if word in _UNITS_MS or word == self._ttl_flag:
            return self._parse_ttl(word, at + 1)
        if not self._sets or word not in (b"FNX", b"FXX"):
            fail(f"unknown argument: {printable(self._args[at])}")
        if self.must_exist is not None:
            fail("Only one of FXX or FNX arguments can be specified")
        self.must_exist = word == b"FXX"
        return at + 1

    def _parse_fields(self, at: int) -> int:
        if self.fields:
            fail("FIELDS keyword specified multiple times")
        if at == len(self._args):
            fail(f"wrong number of arguments for '{self._name}' command")
        count = parse_integer(self._args[at])
        if count is None or count < 1:
            fail("invalid number of fields")
        end = at + 1 + count * (2 if self._sets else 1)
        if end > len(self._args):
            fail("wrong number of arguments")
        self.fields = tuple(self._args[at + 1 : end])
        return end

    def _parse_ttl(self, word: bytes, at: int) -> int:
        if self.expiry or self.has_ttl_flag:
            fail(f"Only one of EX, PX, EXAT, PXAT or {self._ttl_flag.decode()} arguments can be specified")
        if word == self._ttl_flag:
            self.has_ttl_flag = True
            return at
        if at == len(self._args):
            fail("missing expire time")
        ms = hashes.parse_field_expiry(self._args[at], _UNITS_MS[word], self._name)
        self.expiry = Expiry(ms, from_now=not word.endswith(b"AT"))
        return at + 1


def _parse_hsetex(args: Sequence[bytes]) -> Command:
    given = _Options(args, sets=True)
    check_names("field", hashes.check_field_count(given.fields[::2]))
    return SetFieldsWith(args[1], given.fields, given.must_exist, given.has_ttl_flag, given.expiry)


def _parse_hgetex(args: Sequence[bytes]) -> Command:
    given = _Options(args, sets=False)
    return GetAndExpireFields(args[1], hashes.check_field_count(given.fields), given.has_ttl_flag, given.expiry)


FAMILY.declare(
    "hsetex",
    -6,
    "write denyoom fast",
    _parse_hsetex,
    "Set the values of fields, with one expiry and one condition",
    since="8.0.0",
    key_flags="RW update",
    differs=f"at most {hashes.MAX_EXPIRY_FIELDS:,} fields at once; {hashes.FIELD_LIMIT}; with a time that has passed, "
    "a missing key causes no `new` or `del` event",
)
FAMILY.declare(
    "hgetex",
    -5,
    "write fast",
    _parse_hgetex,
    "Get the values of fields and change their expiry",
    since="8.0.0",
    traits=Trait.RETURNS_VALUES,
    differs=f"{_REPLY_LIMIT}; {hashes.EXPIRY_LIMIT}",
)
FAMILY.declare(
    "hgetdel",
    -5,
    "write fast",
    lambda args: GetAndDeleteFields(args[1], hashes.parse_fields(args, 2)),
    "Get the values of fields and delete the fields",
    since="8.0.0",
    key_flags="RW access delete",
    traits=Trait.RETURNS_VALUES,
    differs=f"{_REPLY_LIMIT}; {hashes.ERROR_ORDER}",
)
