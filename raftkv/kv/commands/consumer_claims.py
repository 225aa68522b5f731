"""Commands on what is pending in a consumer group: XPENDING, XCLAIM, XAUTOCLAIM.

How long an entry has been idle is told by the clock of the log, which all replicas share. An entry that the stream no longer has is not
claimed: it ceases to be pending. Who claims nothing is not heard of, and no consumer if he was not one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

from msgspec import Meta

from raftkv.kv.arguments import INT64_MAX, INT64_MIN, SYNTAX_ERROR, integer, nameable, parse_integer
from raftkv.kv.command import Command, Read, Write, machine_spec
from raftkv.kv.commands.consumer_groups import MOST_GIVEN, Room, group_of
from raftkv.kv.commands.local_specs import NONDETERMINISTIC
from raftkv.kv.commands.streams import Place, shown_at
from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.replies import NO_ARRAY, CommandError, Reply, fail, reply_bytes
from raftkv.kv.types.stream import (
    GREATEST_ID,
    LEAST_ID,
    MOST,
    Id,
    following_id,
    parse_bound,
    parse_id,
    preceding_id,
    spell_id,
)
from raftkv.kv.types.stream_groups import (
    Consumer,
    Pending,
    all_consumers,
    consumer_at,
    deliver,
    find_consumer,
    find_pending,
    owned,
    pending,
    release,
    save_group,
    seen_consumer,
)

_MOST_CLAIMED: Final = INT64_MAX // 16
"""XAUTOCLAIM takes no greater COUNT, as in Redis."""
_LOOKS_PER_CLAIM: Final = 10
"""So many pending entries are looked at for each that may be claimed."""

_Count = Annotated[int, Meta(ge=0, le=INT64_MAX)]
_Ms = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]


class Summary(Read, frozen=True, array_like=True, gc=False, tag=216):
    """XPENDING without a range: how much is pending, from which ID to which, and for whom."""

    key: bytes
    group: bytes

    def read(self, keys: Keyspace) -> Reply:
        group = group_of(keys, self.key, self.group)
        if not group.pending:
            return [0, None, None, NO_ARRAY]
        ends = [
            next(pending(keys, group, LEAST_ID, GREATEST_ID, backwards=backwards))[0] for backwards in (False, True)
        ]
        owners: list[Reply] = [[each.name, b"%d" % each.pending] for each in all_consumers(keys, group) if each.pending]
        return [group.pending, *map(spell_id, ends), owners]


class ListPending(Read, frozen=True, array_like=True, gc=False, tag=217):
    """XPENDING with a range: up to `count` entries that have been idle for so long, of one consumer or of all (None)."""

    key: bytes
    group: bytes
    start: Place
    end: Place
    count: _Count
    consumer: bytes | None
    idle_ms: _Ms

    def read(self, keys: Keyspace) -> Reply:
        group = group_of(keys, self.key, self.group)
        names: dict[bytes, bytes] = {}
        found = pending(keys, group, self.start, self.end)
        if self.consumer is not None:
            consumer = find_consumer(keys, group, self.consumer)
            if consumer is None:
                return []
            found = owned(keys, group, consumer, self.start, self.end)
        told: list[Reply] = []
        for place, each in found if self.count else ():
            idle_ms = keys.now_ms - each.delivered_ms
            if self.idle_ms and idle_ms < self.idle_ms:
                continue
            if each.consumer not in names:
                names[each.consumer] = consumer_at(keys, group, each.consumer).name
            told.append([spell_id(place), names[each.consumer], max(idle_ms, 0), each.deliveries])
            if len(told) == self.count:
                break
        return told


class Claim(Write, frozen=True, array_like=True, gc=False, tag=218):
    """XCLAIM. The entries are said to have been delivered so long ago (`idle_ms`) or then (`delivered_ms`), or now if both are None; and so
    often (`deliveries`), or once more. `force` claims also what is not pending."""

    key: bytes
    group: bytes
    consumer: bytes
    least_idle_ms: _Ms
    places: tuple[Place, ...]
    idle_ms: _Ms | None
    delivered_ms: _Ms | None
    deliveries: _Ms | None
    force: bool
    only_ids: bool
    last: Place
    refusal: str

    def apply(self, changes: Changes) -> Reply:
        group = group_of(changes, self.key, self.group)
        if self.refusal:
            fail(self.refusal)
        group.last = max(group.last, self.last)
        consumer: Consumer | None = None
        claimed: list[Reply] = []
        for place in self.places:
            before = find_pending(changes, group, place)
            entry = shown_at(changes, group.stream, place)
            if entry is None:
                if before is not None:
                    release(changes, group, place, before)
            elif before is not None or self.force:
                if before is not None and _is_busy(before, changes.clock_ms, self.least_idle_ms):
                    continue
                consumer = consumer or seen_consumer(changes, group, self.consumer)
                deliver(changes, group, consumer, place, before, self._now(changes, consumer, before))
                claimed.append(spell_id(place) if self.only_ids else entry)
        save_group(changes, group)
        changes.budget.answer(reply_bytes(claimed))
        return claimed

    def _now(self, changes: Changes, consumer: Consumer, before: Pending | None) -> Pending:
        """What is known of an entry when it has been claimed."""
        clock_ms = changes.clock_ms
        at_ms = self.delivered_ms if self.idle_ms is None else clock_ms - self.idle_ms
        if self.idle_ms is None and at_ms is not None and at_ms >= 0:
            at_ms = changes.to_log_time(at_ms)
        if at_ms is None or not 0 <= at_ms <= clock_ms:
            at_ms = clock_ms
        deliveries = 1 if before is None else before.deliveries
        if self.deliveries is not None and self.deliveries >= 0:
            deliveries = self.deliveries
        elif not self.only_ids:
            deliveries += 1
        return Pending(consumer.number, at_ms, deliveries)


class AutoClaim(Write, frozen=True, array_like=True, gc=False, tag=219):
    """XAUTOCLAIM."""

    key: bytes
    group: bytes
    consumer: bytes
    least_idle_ms: _Ms
    start: Place
    count: Annotated[int, Meta(ge=1, le=_MOST_CLAIMED)]
    only_ids: bool

    def apply(self, changes: Changes) -> Reply:
        group = group_of(changes, self.key, self.group)
        consumer: Consumer | None = None
        claimed: list[Reply] = []
        deleted: list[Reply] = []
        following = LEAST_ID
        looks = min(self.count * _LOOKS_PER_CLAIM, MOST_GIVEN)
        room = Room(changes)
        for place, before in pending(changes, group, self.start, GREATEST_ID):
            if not looks or not room or len(claimed) + len(deleted) == self.count:
                following = place
                break
            looks -= 1
            entry = shown_at(changes, group.stream, place)
            room.use(entry)
            if entry is None:
                release(changes, group, place, before)
                deleted.append(spell_id(place))
            elif not _is_busy(before, changes.clock_ms, self.least_idle_ms):
                consumer = consumer or seen_consumer(changes, group, self.consumer)
                now = Pending(consumer.number, changes.clock_ms, before.deliveries + (not self.only_ids))
                deliver(changes, group, consumer, place, before, now)
                claimed.append(spell_id(place) if self.only_ids else entry)
        save_group(changes, group)
        changes.budget.answer(reply_bytes(claimed))
        return [spell_id(following), claimed, deleted]


def _is_busy(before: Pending, clock_ms: int, least_idle_ms: int) -> bool:
    return least_idle_ms > 0 and clock_ms - before.delivered_ms < least_idle_ms


# Requests.


def _start(data: bytes) -> Id:
    place, is_open = parse_bound(data, 0)
    found = following_id(place) if is_open else place
    return fail("invalid start ID for the interval") if found is None else found


def _parse_pending(args: Sequence[bytes]) -> Command:
    if len(args) == 3:
        return Summary(args[1], args[2])
    if not 6 <= len(args) <= 9:
        fail(SYNTAX_ERROR)
    at, idle_ms = 3, 0
    if args[3].upper() == b"IDLE":
        at, idle_ms = 5, integer(args[4])
        if len(args) < 8:
            fail(SYNTAX_ERROR)
    count = max(integer(args[at + 2]), 0)
    start = _start(args[at])
    last, is_open = parse_bound(args[at + 1], MOST)
    end = preceding_id(last) if is_open else last
    if end is None:
        return fail("invalid end ID for the interval")
    consumer = args[at + 3] if len(args) > at + 3 else None
    return ListPending(args[1], args[2], start, end, count, consumer, idle_ms)


def _parse_claim(args: Sequence[bytes]) -> Command:
    least_idle_ms = parse_integer(args[4])
    if least_idle_ms is None:
        return _refused_claim(args, "Invalid min-idle-time argument for XCLAIM")
    places: list[Id] = []
    for spelled in args[5:]:
        try:
            places.append(parse_id(spelled))
        except CommandError:
            break
    numbers: dict[bytes, int] = {}
    flags: set[bytes] = set()
    last = LEAST_ID
    at = 5 + len(places)
    while at < len(args):
        option, more = args[at].upper(), at + 1 < len(args)
        if option in (b"FORCE", b"JUSTID"):
            flags.add(option)
        elif option in (b"IDLE", b"TIME", b"RETRYCOUNT") and more:
            at += 1
            number = parse_integer(args[at])
            if number is None:
                return _refused_claim(args, f"Invalid {option.decode()} option argument for XCLAIM")
            if option != b"RETRYCOUNT":
                numbers.pop(b"IDLE", None)
                numbers.pop(b"TIME", None)
            numbers[option] = number
        elif option == b"LASTID" and more:
            at += 1
            try:
                last = parse_id(args[at])
            except CommandError as error:
                return _refused_claim(args, error.failure.message)
        else:
            return _refused_claim(args, f"Unrecognized XCLAIM option '{nameable(args[at])}'")
        at += 1
    idle_ms, delivered_ms, deliveries = (numbers.get(name) for name in (b"IDLE", b"TIME", b"RETRYCOUNT"))
    force, only_ids = (name in flags for name in (b"FORCE", b"JUSTID"))
    return Claim(
        args[1],
        args[2],
        args[3],
        least_idle_ms,
        tuple(places),
        idle_ms,
        delivered_ms,
        deliveries,
        force,
        only_ids,
        last,
        "",
    )


def _refused_claim(args: Sequence[bytes], refusal: str) -> Command:
    """What is wrong is told if the group is there."""
    return Claim(args[1], args[2], args[3], 0, (), None, None, None, False, False, LEAST_ID, refusal)


def _parse_auto_claim(args: Sequence[bytes]) -> Command:
    least_idle_ms = parse_integer(args[4])
    if least_idle_ms is None:
        return fail("Invalid min-idle-time argument for XAUTOCLAIM")
    start = _start(args[5])
    count, only_ids = 100, False
    at = 6
    while at < len(args):
        option = args[at].upper()
        if option == b"COUNT" and at + 1 < len(args):
            at += 1
            found = parse_integer(args[at])
            if found is None or not 1 <= found <= _MOST_CLAIMED:
                return fail("COUNT must be > 0")
            count = found
        elif option == b"JUSTID":
            only_ids = True
        else:
            fail(SYNTAX_ERROR)
        at += 1
    return AutoClaim(args[1], args[2], args[3], least_idle_ms, start, count, only_ids)


_GROUP: Final = "stream"

SPECS: Final = (
    machine_spec(
        "xpending",
        -3,
        _parse_pending,
        "Return what is pending in a consumer group",
        _GROUP,
        "readonly",
        tips=NONDETERMINISTIC,
    ),
    machine_spec(
        "xclaim",
        -6,
        _parse_claim,
        "Make a consumer the owner of entries that are pending",
        _GROUP,
        "write fast",
        tips=NONDETERMINISTIC,
    ),
    machine_spec(
        "xautoclaim",
        -6,
        _parse_auto_claim,
        "Make a consumer the owner of entries that have been pending for long",
        _GROUP,
        "write fast",
        tips=NONDETERMINISTIC,
        differs=f"looks at no more than {MOST_GIVEN:,} pending entries at once",
    ),
)

COMMANDS: Final = (Summary, ListPending, Claim, AutoClaim)
