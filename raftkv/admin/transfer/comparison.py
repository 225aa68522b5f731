"""Finds out whether a key in the cluster already equals the one to import, as after an interrupted import.

Equal keys have the same type, content and expiry times. For a stream, the content includes its last ID, the positions of
its groups and their pending entries. A key that the user may not read is not equal. A collection is read a part at a
time, and takes 8 bytes of memory per element.
"""

import time
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final, NamedTuple

from raftkv.admin.transfer.destination import KEY_ERRORS, Destination, Request
from raftkv.admin.transfer.records import PART_ELEMENTS, REGISTRY, Element, Record
from raftkv.admin.transfer.stream_state import stream_state
from raftkv.kv.algorithms.floats import parse_score
from raftkv.kv.rdb.stream_format import GroupContent
from raftkv.kv.types.stream import format_id

_CHECKS_AT_ONCE: Final = 4
_BUCKETS: Final = 16


class Equality(NamedTuple):
    """How far expiry times may differ, and whether a stream's last ID and groups are compared."""

    expiry_tolerance_ms: int
    stream_state: bool


_USUAL: Final = Equality(expiry_tolerance_ms=1000, stream_state=True)
"""Redis before 7.0 reports only the time that is left, so two readings of one expiry time differ."""


class _Check(NamedTuple):
    """A read, and what `view` of its reply must be."""

    request: Request
    expected: object
    view: Callable[[Any], object] = lambda reply: reply


def are_equal(destination: Destination, records: Sequence[Record], equality: Equality = _USUAL) -> list[bool]:
    """Return for each of the whole keys `records` whether the cluster has an equal one."""
    checks = [[*_checks(record, [record], equality)] for record in records]
    results = iter(_run(destination, [*chain.from_iterable(checks)]))
    return [all([*islice(results, len(each))]) for each in checks]


def is_equal(destination: Destination, parts: Iterator[Record], equality: Equality = _USUAL) -> bool:
    """Return whether the cluster has a key equal to `parts`. They are read only up to the first difference."""
    first = next(parts)
    checks = _checks(first, chain([first], parts), equality)
    while some := [*islice(checks, _CHECKS_AT_ONCE)]:
        if not all(_run(destination, some)):
            return False
    return True


def _run(destination: Destination, checks: Sequence[_Check]) -> list[bool]:
    replies = destination.read([check.request for check in checks])
    return [
        not isinstance(reply, KEY_ERRORS) and check.view(reply) == check.expected
        for check, reply in zip(checks, replies, strict=True)
    ]


def _checks(first: Record, parts: Iterable[Record], equality: Equality) -> Iterator[_Check]:
    """Yield the checks of a key. A key of another type fails them with WRONGTYPE."""
    key, expires_at_ms = first.key, first.expires_at_ms
    if first.type == REGISTRY:
        request = "RAFTKV.REGISTRY.RANGE", key
        yield _Check(request, [(first.value, 0)], lambda reply: [(entry[1], entry[5]) for entry in reply[2]])
        return
    if expires_at_ms:
        yield _Check(("PEXPIRETIME", key), True, lambda ms: abs(ms - expires_at_ms) <= equality.expiry_tolerance_ms)
    else:
        yield _Check(("PEXPIRETIME", key), -1)
    if first.type == "string":
        yield _Check(("GETRANGE", key, 0, len(first.value)), first.value)  # one byte more, however long the value is
    elif first.type == "list":
        yield from _list_checks(key, parts)
    elif first.type == "stream":
        yield from _stream_checks(first, parts, equality)
    else:
        yield from _member_checks(first, parts)


def _list_checks(key: bytes, parts: Iterable[Record]) -> Iterator[_Check]:
    length = 0
    for part in parts:
        items = [element[0] for element in part.elements]
        yield _Check(("LRANGE", key, length, length + len(items) - 1), items)
        length += len(items)
    yield _Check(("LLEN", key), length)


def _member_checks(first: Record, parts: Iterable[Record]) -> Iterator[_Check]:
    """Check a set, sorted set or hash. A file or a scan may repeat a member, so the distinct ones are counted."""
    key, kind, now_ms = first.key, first.type, time.time_ns() // 1_000_000
    hashes = [array("q") for _ in range(_BUCKETS)]
    for part in parts:
        members = {each[0]: each for each in part.elements if len(each) < 3 or int(each[2]) > now_ms}
        for hashed in map(hash, members):
            hashes[hashed % _BUCKETS].append(hashed)
        if members:
            yield from _part_checks(key, kind, members)
    length = {"set": "SCARD", "zset": "ZCARD", "hash": "HLEN"}[kind]
    yield _Check((length, key), sum(len(set(bucket)) for bucket in hashes))


def _part_checks(key: bytes, kind: str, members: dict[bytes, Element]) -> Iterator[_Check]:
    elements = members.values()
    if kind == "set":
        yield _Check(("SMISMEMBER", key, *members), [1] * len(members))
    elif kind == "zset":
        scores = [parse_score(each[1]) for each in elements]
        yield _Check(("ZMSCORE", key, *members), scores)
    else:
        yield _Check(("HMGET", key, *members), [each[1] for each in elements])
        times = [int(each[2]) if len(each) > 2 else -1 for each in elements]
        yield _Check(("HPEXPIRETIME", key, "FIELDS", len(members), *members), times)


def _stream_checks(first: Record, parts: Iterable[Record], equality: Equality) -> Iterator[_Check]:
    key, length, last = first.key, 0, b"0-0"
    for part in parts:
        if entries := [[entry[0], [*entry[1:]]] for entry in part.elements]:
            length, last = length + len(entries), part.elements[-1][0]
            yield _Check(("XRANGE", key, part.elements[0][0], last, "COUNT", len(entries)), entries)
    if not equality.stream_state:
        yield _Check(("XLEN", key), length)
        return
    state = stream_state(first)
    last, groups = (format_id(state.last), state.groups) if state else (last, [])
    yield _Check(("XINFO", "STREAM", key), (length, last), lambda reply: _pick(reply, b"length", b"last-generated-id"))
    yield _Check(
        ("XINFO", "GROUPS", key),
        {(group.name, format_id(group.last), len(group.pending)) for group in groups},
        lambda reply: {_pick(group, b"name", b"last-delivered-id", b"pending") for group in reply},
    )
    for group in groups:
        yield from _pending_checks(key, group)


def _pending_checks(key: bytes, group: GroupContent) -> Iterator[_Check]:
    owners = sorted((entry_id, member.name) for member in group.members for entry_id in member.entry_ids)
    for at in range(0, len(owners), PART_ELEMENTS):
        page = [(format_id(one), name, group.pending[one].deliveries) for one, name in owners[at : at + PART_ELEMENTS]]
        request = "XPENDING", key, group.name, page[0][0], "+", len(page)
        yield _Check(request, page, lambda reply: [(entry[0], entry[1], entry[3]) for entry in reply])


def _pick(reply: dict[bytes, Any], *names: bytes) -> tuple[object, ...]:
    return tuple(reply[name] for name in names)
