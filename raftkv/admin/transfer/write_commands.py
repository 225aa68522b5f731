"""The Redis commands that create the key of a record."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from raftkv.admin.transfer.records import Record
from raftkv.admin.transfer.stream_state import stream_state
from raftkv.kv.rdb.stream_format import StreamContent, encode_stream_dump
from raftkv.kv.types.stream import LEAST_ID, format_id

Words = tuple[bytes, ...]
_ADD: Final = {"list": b"RPUSH", "set": b"SADD"}


def set_command(record: Record) -> Words:
    """Return the command that writes the string `record`, with its TTL."""
    words = b"SET", record.key, record.value
    return (*words, b"PXAT", b"%d" % record.expires_at_ms) if record.expires_at_ms else words


def whole_key_commands(record: Record) -> list[Words]:
    """Return the commands that build a collection of one part, with its TTL."""
    key, expires_at_ms = record.key, record.expires_at_ms
    commands = [*collection_commands(key, record, [record])]
    return [*commands, (b"PEXPIREAT", key, b"%d" % expires_at_ms)] if expires_at_ms else commands


def collection_commands(key: bytes, first: Record, parts: Iterable[Record]) -> Iterator[Words]:
    """Yield the commands that build the collection `parts` at `key`."""
    kind, stream = first.type, stream_state(first)
    groups = stream.groups if stream else []
    if groups or not first.elements:  # only RESTORE creates pending entries that have left the stream
        yield b"RESTORE", key, b"0", encode_stream_dump(StreamContent([], LEAST_ID, LEAST_ID, 0, groups))
    for part in parts:
        if kind == "hash":
            yield b"HSET", key, *[word for field in part.elements for word in field[:2]]
            for field in part.elements:
                if len(field) > 2:
                    yield b"HPEXPIREAT", key, field[2], b"FIELDS", b"1", field[0]
        elif kind == "zset":
            yield b"ZADD", key, *[word for member, score in part.elements for word in (score, member)]
        elif kind == "stream":
            yield from ((b"XADD", key, *entry) for entry in part.elements)
        else:
            yield _ADD[kind], key, *chain.from_iterable(part.elements)
    if stream:
        counters = b"ENTRIESADDED", b"%d" % stream.added, b"MAXDELETEDID", format_id(stream.deleted)
        yield b"XSETID", key, format_id(stream.last), *counters


def exec_command(commands: Iterable[Words], watches: Sequence[Words] = ()) -> Words:
    """Return the transaction of `commands`. Each of `watches` is a key and the revision that it must have."""
    words = [b"RAFTKV.EXEC", b"%d" % len(watches), *chain.from_iterable(watches)]
    for command in commands:
        words.append(b"%d" % len(command))
        words += command
    return tuple(words)
