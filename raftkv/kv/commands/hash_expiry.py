"""Commands on how long single fields of a hash live: HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT, HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME,
HPERSIST. Redis has them since 7.4. Each answers a number for each field."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Annotated, Final

from msgspec import Meta

from raftkv.kv.arguments import INT64_MAX, expiry, integer, invalid_expiry, parse_integer
from raftkv.kv.command import Command, Read, Spec, Write, machine_spec
from raftkv.kv.commands.expiry import CONDITIONS, is_allowed
from raftkv.kv.encoding import HASH
from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.replies import Reply, fail
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.hash_set import remove_named
from raftkv.kv.types.hash_ttl import due_ms, is_due, let_expire

_NO_FIELD: Final = -2
_NO_EXPIRY: Final = -1
_NOT_ALLOWED: Final = 0
_DONE: Final = 1
_DELETED: Final = 2
STEPS_PER_FIELD: Final = 15
"""As many steps (`kv.cost_limits`) as it takes to change when a field is due."""
MOST_FIELDS: Final = 10_000
"""So many fields one command may name that changes when they are due."""
LATEST_MS: Final = 2**46 - 1
"""No field is due later, in ms since the epoch, as in Redis."""


class ExpireFields(Write, frozen=True, array_like=True, gc=False, tag=223):
    """HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT: let `fields` live for `ms` from now, or until `ms` since the epoch, if the bits of
    `condition` allow it. No time left deletes them. `in_seconds` says which command it was."""

    key: bytes
    fields: tuple[bytes, ...]
    ms: Annotated[int, Meta(ge=0, le=INT64_MAX)]
    from_now: bool
    condition: int
    in_seconds: bool

    def apply(self, changes: Changes) -> Reply:
        due = self.ms + changes.clock_ms if self.from_now else changes.to_log_time(self.ms)
        if changes.to_wall_time(due) > LATEST_MS:
            invalid_expiry(f"h{'' if self.in_seconds else 'p'}expire{'' if self.from_now else 'at'}")
        collection = changes.collection(self.key, HASH)
        if collection is None:
            return [_NO_FIELD] * len(self.fields)
        there = _present(changes, collection, self.fields)
        replies: list[Reply] = []
        gone: list[bytes] = []
        for field in self.fields:
            changes.budget.step(STEPS_PER_FIELD)
            if field not in there:
                replies.append(_NO_FIELD)
            elif not is_allowed(self.condition, due_ms(changes, collection, field), due):
                replies.append(_NOT_ALLOWED)
            elif due <= changes.clock_ms:
                there.remove(field)
                gone.append(field)
                replies.append(_DELETED)
            else:
                let_expire(changes, collection, field, due)
                replies.append(_DONE)
        if not remove_named(changes, collection, gone) and _DONE in replies:
            changes.save(collection)
        return replies


class FieldTimes(Read, frozen=True, array_like=True, gc=False, tag=224):
    """HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME: how long `fields` have left, or, unless `from_now`, when they are due. Seconds are rounded
    up."""

    key: bytes
    fields: tuple[bytes, ...]
    from_now: bool
    milliseconds: bool

    def read(self, keys: Keyspace) -> Reply:
        collection = keys.collection(self.key, HASH)
        if collection is None:
            return [_NO_FIELD] * len(self.fields)
        there = _present(keys, collection, self.fields)
        replies: list[Reply] = []
        for field in self.fields:
            due = due_ms(keys, collection, field) if field in there else 0
            if due:
                told_ms = max(due - keys.now_ms, 0) if self.from_now else keys.to_wall_time(due)
                replies.append(told_ms if self.milliseconds else (told_ms + 999) // 1000)
            else:
                replies.append(_NO_EXPIRY if field in there else _NO_FIELD)
        return replies


class PersistFields(Write, frozen=True, array_like=True, gc=False, tag=225):
    """HPERSIST: let `fields` live for ever."""

    key: bytes
    fields: tuple[bytes, ...]

    def apply(self, changes: Changes) -> Reply:
        collection = changes.collection(self.key, HASH)
        if collection is None:
            return [_NO_FIELD] * len(self.fields)
        there = _present(changes, collection, self.fields)
        replies: list[Reply] = []
        for field in self.fields:
            changes.budget.step(STEPS_PER_FIELD)
            if field in there and due_ms(changes, collection, field):
                let_expire(changes, collection, field, 0)
                replies.append(_DONE)
            else:
                replies.append(_NO_EXPIRY if field in there else _NO_FIELD)
        if _DONE in replies:
            changes.save(collection)
        return replies


def _present(keys: Keyspace, collection: Collection, fields: Sequence[bytes]) -> set[bytes]:
    """Those of `fields` that are there, and not due. Each is looked at once; reading its value, which may be long, counts as for others."""
    there = set()
    for field in dict.fromkeys(fields):
        value = keys.long_row(collection.hashed(field))
        keys.visit_value(0 if value is None else len(value))
        if value is not None and not is_due(keys, collection, field):
            there.add(field)
    return there


def _fields(
    args: Sequence[bytes], at: int, not_counted: str = "Number of fields must be a positive integer"
) -> tuple[bytes, ...]:
    """The fields that ``FIELDS count field …`` names, which begins at `at` and ends with the request. `not_counted` is what is said of a
    count that is none."""
    if len(args) < at + 3 or args[at].upper() != b"FIELDS":
        fail("Mandatory argument FIELDS is missing or not at the right position")
    count = parse_integer(args[at + 1])
    if count is None or count < 1:
        fail(not_counted)
    if count != len(args) - at - 2:
        fail("The `numfields` parameter must match the number of arguments")
    return tuple(args[at + 2 :])


def _not_too_many(fields: tuple[bytes, ...]) -> tuple[bytes, ...]:
    """`fields`, which a write changes: it would be refused when it had done most of its work if there were too many."""
    return (
        fields
        if len(fields) <= MOST_FIELDS
        else fail(f"one command changes when at most {MOST_FIELDS} fields expire; send several")
    )


def _parse_expire(name: str, unit_ms: int, *, from_now: bool) -> Callable[[Sequence[bytes]], Command]:
    def parse(args: Sequence[bytes]) -> Command:
        amount = integer(args[2])
        if amount < 0:
            fail("invalid expire time, must be >= 0")
        ms = expiry(amount, unit_ms, name)
        if ms > LATEST_MS:
            invalid_expiry(name)
        condition = CONDITIONS.get(args[3].upper(), 0)
        fields = _not_too_many(_fields(args, 4 if condition else 3, "Parameter `numFields` should be greater than 0"))
        return ExpireFields(args[1], fields, ms, from_now, condition, unit_ms == 1000)

    return parse


def _parse_times(*, from_now: bool, milliseconds: bool) -> Callable[[Sequence[bytes]], Command]:
    return lambda args: FieldTimes(args[1], _fields(args, 2), from_now, milliseconds)


def _writes(name: str, unit_ms: int, summary: str, *, from_now: bool) -> Spec:
    return machine_spec(
        name,
        -6,
        _parse_expire(name, unit_ms, from_now=from_now),
        summary,
        "hash",
        "write denyoom fast",
        differs=_BOUNDED,
    )


def _reads(name: str, summary: str, *, from_now: bool, milliseconds: bool) -> Spec:
    tips = ("nondeterministic_output",) if from_now else ()
    parse = _parse_times(from_now=from_now, milliseconds=milliseconds)
    return machine_spec(name, -5, parse, summary, "hash", "readonly fast", tips=tips, differs=_ORDER)


_ORDER: Final = "what is wrong with its arguments is told before that the key is no hash"
_BOUNDED: Final = f"at most {MOST_FIELDS:,} fields at once; {_ORDER}"

SPECS: Final = (
    _writes("hexpire", 1000, "Set the time to live of fields in seconds", from_now=True),
    _writes("hpexpire", 1, "Set the time to live of fields in milliseconds", from_now=True),
    _writes("hexpireat", 1000, "Set when fields expire, in seconds since the epoch", from_now=False),
    _writes("hpexpireat", 1, "Set when fields expire, in milliseconds since the epoch", from_now=False),
    _reads("httl", "Get the time to live of fields in seconds", from_now=True, milliseconds=False),
    _reads("hpttl", "Get the time to live of fields in milliseconds", from_now=True, milliseconds=True),
    _reads("hexpiretime", "Get when fields expire, in seconds since the epoch", from_now=False, milliseconds=False),
    _reads(
        "hpexpiretime", "Get when fields expire, in milliseconds since the epoch", from_now=False, milliseconds=True
    ),
    machine_spec(
        "hpersist",
        -5,
        lambda args: PersistFields(args[1], _not_too_many(_fields(args, 2))),
        "Let fields live for ever",
        "hash",
        "write fast",
        differs=_BOUNDED,
    ),
)

COMMANDS: Final = (ExpireFields, FieldTimes, PersistFields)
