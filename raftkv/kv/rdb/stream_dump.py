"""Converts between the rows of a stream and the `StreamContent` that `kv.rdb.stream_format` encodes."""

from typing import Final

from raftkv.kv.rdb.stream_format import ConsumerContent, Delivered, GroupContent, StreamContent
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.stream import GREATEST_ID, LEAST_ID, Fields, Id, Stream, append, entries, find, open_stream, save
from raftkv.kv.types.stream_groups import (
    Group,
    Pending,
    all_consumers,
    all_groups,
    create_consumer,
    create_group,
    deliver,
    entries_read,
    pending,
    save_group,
)

_ENTRY_BYTES: Final = 16
"""The approximate encoded size of an entry, beyond its fields and values."""
_PENDING_BYTES: Final = 48
"""The approximate encoded size of a pending entry: two IDs and a time."""


def stream_content(keys: Keyspace, key: bytes, max_bytes: int) -> StreamContent:
    """Read the whole stream at `key`.

    Raises:
        CommandError: it is larger than `max_bytes`.
    """
    stream = find(keys, key)
    if stream is None:
        return StreamContent([], LEAST_ID, LEAST_ID, 0, [])
    size = 0
    found: list[tuple[Id, Fields]] = []
    for entry_id, fields in entries(keys, stream, LEAST_ID, GREATEST_ID):
        size += _ENTRY_BYTES + sum(map(len, fields))
        if size > max_bytes:
            fail(f"DUMP found more than {max_bytes} bytes; read the value in parts")
        found.append((entry_id, fields))
    groups = list(all_groups(keys, stream))
    if size + _PENDING_BYTES * sum(group.pending + group.consumers for group in groups) > max_bytes:
        fail(f"DUMP found more than {max_bytes} bytes; read the value in parts")
    contents = [group_content(keys, group) for group in groups]
    return StreamContent(found, stream.last, stream.deleted, stream.added, contents)


def group_content(keys: Keyspace, group: Group) -> GroupContent:
    """Read a consumer group, with its consumers and pending entries."""
    entry_ids: dict[bytes, list[Id]] = {}
    delivered: dict[Id, Delivered] = {}
    for entry_id, each in pending(keys, group, LEAST_ID, GREATEST_ID):
        entry_ids.setdefault(each.consumer, []).append(entry_id)
        delivered[entry_id] = Delivered(keys.to_wall_time(each.delivered_ms), each.deliveries)
    members = [
        ConsumerContent(each.name, keys.to_wall_time(each.seen_ms), entry_ids.get(each.number, []))
        for each in all_consumers(keys, group)
    ]
    return GroupContent(group.name, group.last, group.read, delivered, members)


def write_stream(changes: Changes, key: bytes, content: StreamContent) -> None:
    """Create the stream `content` at `key`, which must not exist.

    Raises:
        CommandError: the budget is exhausted.
    """
    sizes = [sum(map(len, fields)) for _, fields in content.entries]
    changes.budget.step(len(sizes) + 2 * sum(len(group.pending) for group in content.groups))
    changes.budget.write(key, sum(sizes))
    stream = open_stream(changes, key)
    for entry_id, fields in content.entries:
        append(changes, stream, entry_id, fields)
    stream.last, stream.deleted, stream.added = content.last, content.deleted, content.added
    save(changes, stream)
    for each in content.groups:
        _write_batch(changes, stream, each)


def _write_batch(changes: Changes, stream: Stream, content: GroupContent) -> None:
    read = entries_read(stream, content.last) if content.read is None else content.read
    group = create_group(changes, stream, content.name, content.last, read)
    for member in content.members:
        consumer = create_consumer(changes, group, member.name)
        consumer.seen_ms = changes.to_log_time(member.seen_ms)
        for entry_id in member.entry_ids:
            known = content.pending[entry_id]
            deliver(
                changes,
                group,
                consumer,
                entry_id,
                None,
                Pending(consumer.number, changes.to_log_time(known.ms), known.deliveries),
            )
    save_group(changes, group)
