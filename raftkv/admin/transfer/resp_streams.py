"""The requests that create a snapshot's stream in Redis.

One RESTORE creates the consumer groups exactly, but its payload has to fit in memory, and in one request. So large groups
are built step by step, as an import from a server builds them. The idle times of their consumers then start again.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from raftkv.admin.transfer.destination import Request
from raftkv.admin.transfer.records import Record
from raftkv.admin.transfer.snapshot import stream_parts
from raftkv.admin.transfer.stream_steps import Step, claim, empty_stream, with_placeholders
from raftkv.admin.transfer.write_commands import collection_commands
from raftkv.kv.rdb.stream_format import Delivered
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types.stream import GREATEST_ID, LEAST_ID, Stream, entries, find, format_id
from raftkv.kv.types.stream_groups import Group, all_consumers, all_groups, consumer_at, pending

MAX_RESTORED_ITEMS: Final = 20_000
"""The most groups, consumers and pending entries that one RESTORE creates."""


def stream_requests(keys: Keyspace, record: Record) -> Iterator[Request]:
    """Read the stream that `record` names from `keys`, and yield the requests that create it without its TTL."""
    keys.select(record.db)
    if (stream := find(keys, record.key)) is None:
        return
    if sum(1 + group.consumers + group.pending for group in all_groups(keys, stream)) > MAX_RESTORED_ITEMS:
        yield from _step_by_step(keys, record.key, stream)
        return
    parts = stream_parts(keys, record)
    first = next(parts)
    yield from collection_commands(record.key, first, chain([first], parts))


def _step_by_step(keys: Keyspace, key: bytes, stream: Stream) -> Iterator[Request]:
    yield from empty_stream(key)
    for group in all_groups(keys, stream):
        yield "XGROUP", "CREATE", key, group.name, "0"
        for consumer in all_consumers(keys, group):
            yield "XGROUP", "CREATECONSUMER", key, group.name, consumer.name
    claims = [_claims(keys, key, group) for group in all_groups(keys, stream) if group.pending]
    yield from with_placeholders(key, _entries(keys, key, stream), *claims)
    yield "XSETID", key, format_id(stream.last), "ENTRIESADDED", stream.added, "MAXDELETEDID", format_id(stream.deleted)
    for group in all_groups(keys, stream):
        yield "XGROUP", "SETID", key, group.name, format_id(group.last), "ENTRIESREAD", group.read


def _entries(keys: Keyspace, key: bytes, stream: Stream) -> Iterator[Step]:
    for entry_id, fields in entries(keys, stream, LEAST_ID, GREATEST_ID):
        yield Step(entry_id, False, ("XADD", key, format_id(entry_id), *fields))


def _claims(keys: Keyspace, key: bytes, group: Group) -> Iterator[Step]:
    for entry_id, entry in pending(keys, group, LEAST_ID, GREATEST_ID):
        delivered = Delivered(max(keys.to_wall_time(entry.delivered_ms), 0), entry.deliveries)
        yield claim(key, group.name, consumer_at(keys, group, entry.consumer).name, entry_id, delivered)
