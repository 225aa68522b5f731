"""XINFO: what a stream, its consumer groups and their consumers are.

A stream is not kept in a radix tree here. What is told of one is what Redis has for a stream of this length that was written in one piece.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Annotated, Final

from msgspec import Meta

from raftkv.kv.arguments import INT64_MAX, integer, nameable
from raftkv.kv.command import HELP, MAX_KEY_BYTES, Command, Kind, Read, Spec, subcommand
from raftkv.kv.commands.local_specs import NONDETERMINISTIC, parse_unchanged
from raftkv.kv.commands.streams import shown
from raftkv.kv.keyspace import Keyspace
from raftkv.kv.replies import CommandError, Reply, fail
from raftkv.kv.types.stream import GREATEST_ID, LEAST_ID, Stream, entries, find, spell_id
from raftkv.kv.types.stream_groups import (
    UNKNOWN,
    Consumer,
    Group,
    all_consumers,
    all_groups,
    find_group,
    lag,
    owned,
    pending,
)

_DEFAULT_COUNT: Final = 10
_ENTRIES_PER_NODE: Final = 100
"""So many entries are in one node of Redis's tree."""


class DescribeStream(Read, frozen=True, array_like=True, gc=False, tag=220):
    """XINFO STREAM. With `count` the FULL form: so many entries, and pending ones of each group and consumer; 0 for all."""

    key: bytes
    count: Annotated[int, Meta(ge=0, le=INT64_MAX)] | None
    refusal: str

    def read(self, keys: Keyspace) -> Reply:
        stream = _stream(keys, self.key)
        if self.refusal:
            fail(self.refusal)
        nodes = -(-stream.length // _ENTRIES_PER_NODE)
        told: dict[Reply, Reply] = {
            b"length": stream.length,
            b"radix-tree-keys": nodes,
            b"radix-tree-nodes": nodes + 1,
            b"last-generated-id": spell_id(stream.last),
            b"max-deleted-entry-id": spell_id(stream.deleted),
            b"entries-added": stream.added,
            b"recorded-first-entry-id": spell_id(stream.first if stream.length else LEAST_ID),
        }
        if self.count is None:
            told[b"groups"] = sum(1 for _ in all_groups(keys, stream))
            for name, backwards in ((b"first-entry", False), (b"last-entry", True)):
                found = entries(keys, stream, LEAST_ID, GREATEST_ID, backwards=backwards)
                told[name] = next((shown(*entry) for entry in found), None)
            return told
        most = self.count or None
        told[b"entries"] = [shown(*entry) for entry in islice(entries(keys, stream, LEAST_ID, GREATEST_ID), most)]
        told[b"groups"] = [_whole_group(keys, group, most) for group in all_groups(keys, stream)]
        return told


class DescribeGroups(Read, frozen=True, array_like=True, gc=False, tag=221):
    """XINFO GROUPS."""

    key: bytes

    def read(self, keys: Keyspace) -> Reply:
        return [
            {
                b"name": group.name,
                b"consumers": group.consumers,
                b"pending": group.pending,
                b"last-delivered-id": spell_id(group.last),
                b"entries-read": _entries_read(group),
                b"lag": lag(group),
            }
            for group in all_groups(keys, _stream(keys, self.key))
        ]


class DescribeConsumers(Read, frozen=True, array_like=True, gc=False, tag=222):
    """XINFO CONSUMERS."""

    key: bytes
    group: bytes

    def read(self, keys: Keyspace) -> Reply:
        group = find_group(keys, _stream(keys, self.key), self.group)
        if group is None:
            return fail(
                f"No such consumer group '{nameable(self.group)}' for key name '{nameable(self.key)}'", "NOGROUP"
            )
        return [
            {b"name": each.name, b"pending": each.pending, b"idle": max(keys.now_ms - each.seen_ms, 0)}
            for each in all_consumers(keys, group)
        ]


def _stream(keys: Keyspace, key: bytes) -> Stream:
    return find(keys, key) or fail("no such key")


def _entries_read(group: Group) -> Reply:
    return None if group.read == UNKNOWN else group.read


def _whole_group(keys: Keyspace, group: Group, most: int | None) -> Reply:
    consumers = list(all_consumers(keys, group))
    names = {each.number: each.name for each in consumers}
    return {
        b"name": group.name,
        b"last-delivered-id": spell_id(group.last),
        b"entries-read": _entries_read(group),
        b"lag": lag(group),
        b"pel-count": group.pending,
        b"pending": [
            [spell_id(place), names[each.consumer], keys.to_wall_time(each.delivered_ms), each.deliveries]
            for place, each in islice(pending(keys, group, LEAST_ID, GREATEST_ID), most)
        ],
        b"consumers": [_whole_consumer(keys, group, each, most) for each in consumers],
    }


def _whole_consumer(keys: Keyspace, group: Group, consumer: Consumer, most: int | None) -> Reply:
    return {
        b"name": consumer.name,
        b"seen-time": keys.to_wall_time(consumer.seen_ms),
        b"pel-count": consumer.pending,
        b"pending": [
            [spell_id(place), keys.to_wall_time(each.delivered_ms), each.deliveries]
            for place, each in islice(owned(keys, group, consumer, LEAST_ID, GREATEST_ID), most)
        ],
    }


# Requests.


def _parse(args: Sequence[bytes]) -> Command:
    name = args[1].upper()
    if name == b"HELP":
        return parse_unchanged(args)
    if len(args[2]) > MAX_KEY_BYTES:
        fail(f"key is longer than {MAX_KEY_BYTES} bytes")
    match name:
        case b"GROUPS":
            return DescribeGroups(args[2])
        case b"CONSUMERS":
            return DescribeConsumers(args[2], args[3])
    count, refusal = None, ""
    try:
        count = _count(args)
    except CommandError as error:
        refusal = error.failure.message
    return DescribeStream(args[2], count, refusal)


def _count(args: Sequence[bytes]) -> int | None:
    """What FULL is to tell; None without it."""
    match [word.upper() for word in args[3:5]], len(args):
        case [], 3:
            return None
        case [b"FULL"], 4:
            return _DEFAULT_COUNT
        case [b"FULL", b"COUNT"], 6:
            count = integer(args[5])
            return count if count >= 0 else _DEFAULT_COUNT
    return fail(f"unknown subcommand or wrong number of arguments for '{nameable(args[1])}'. Try XINFO HELP.")


_KEY: Final = (2, 2, 1)

SPECS: Final = (
    Spec(
        name="xinfo",
        arity=-2,
        kind=Kind.READ,
        parse=_parse,
        summary="A container for commands that tell of a stream",
        group="stream",
        differs="radix-tree-keys and radix-tree-nodes are those of a stream that was written in one piece",
        subcommands=(
            subcommand(
                "CONSUMERS <key> <group>",
                4,
                "Tell of the consumers of a group",
                "readonly",
                keys=_KEY,
                tips=NONDETERMINISTIC,
            ),
            subcommand("GROUPS <key>", 3, "Tell of the consumer groups of a stream", "readonly", keys=_KEY),
            subcommand(
                "STREAM <key> [FULL [COUNT <count>]]",
                -3,
                "Tell of a stream; with FULL, also what is in it",
                "readonly",
                keys=_KEY,
            ),
            HELP,
        ),
    ),
)

COMMANDS: Final = (DescribeStream, DescribeGroups, DescribeConsumers)
