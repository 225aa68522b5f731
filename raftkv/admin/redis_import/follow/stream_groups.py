"""Reads what a stream has besides its entries, and yields the requests that make the cluster's equal to the source's."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftkv.admin.redis_import.collections import split_page
from raftkv.admin.redis_import.source import Reader, as_dict
from raftkv.admin.redis_import.streams import parse_id, pending_of
from raftkv.admin.transfer.destination import Request
from raftkv.admin.transfer.stream_steps import claim
from raftkv.kv.rdb.stream_format import Delivered

_DELIVERY_TOLERANCE_MS: Final = 1000
"""Servers report idle times, so two readings of one delivery time differ."""


class Group(NamedTuple):
    """A consumer group. `pending` has the consumer and the delivery of each entry."""

    position: bytes
    entries_read: int
    consumers: set[bytes]
    pending: dict[bytes, tuple[bytes, Delivered]]


class Counters(NamedTuple):
    """A stream's length, last ID, number of entries ever added, greatest deleted ID, and first ID if it has entries."""

    length: int
    last: bytes
    added: int
    deleted: bytes
    first: bytes | None


def read_counters(server: Reader, key: bytes) -> Counters:
    """Return the counters of the stream `key`."""
    info = as_dict(server.call("XINFO", "STREAM", key))
    first = info[b"first-entry"][0] if info[b"first-entry"] else None
    return Counters(
        info[b"length"], info[b"last-generated-id"], info[b"entries-added"], info[b"max-deleted-entry-id"], first
    )


def count_group_items(server: Reader, key: bytes) -> int:
    """Return the number of consumers and pending entries that `read_groups` would hold in memory."""
    return sum(group[b"pending"] + group[b"consumers"] for group in map(as_dict, server.call("XINFO", "GROUPS", key)))


def read_groups(server: Reader, key: bytes) -> dict[bytes, Group]:
    """Return the groups of the stream `key`, by name."""
    groups = {}
    for group in map(as_dict, server.call("XINFO", "GROUPS", key)):
        name, read = group[b"name"], group[b"entries-read"]
        pending = {entry_id: (owner, delivered) for entry_id, owner, delivered in pending_of(server, key, name, b"+")}
        consumers = {as_dict(consumer)[b"name"] for consumer in server.call("XINFO", "CONSUMERS", key, name)}
        consumers.update(owner for owner, _ in pending.values())
        groups[name] = Group(group[b"last-delivered-id"], -1 if read is None else read, consumers, pending)
    return groups


def group_changes(key: bytes, old: dict[bytes, Group], new: dict[bytes, Group]) -> Iterator[Request]:
    """Turn the groups `old` into `new`. An entry that has left the stream cannot be claimed, so check the result."""
    for name in old.keys() - new.keys():
        yield ("XGROUP", "DESTROY", key, name)
    for name, group in new.items():
        if name not in old:
            yield ("XGROUP", "CREATE", key, name, "0")
        before = old.get(name, Group(b"", -1, set(), {}))
        for consumer in group.consumers - before.consumers:
            yield ("XGROUP", "CREATECONSUMER", key, name, consumer)
        for entry_ids in split_page([*before.pending.keys() - group.pending.keys()], 1):
            yield ("XACK", key, name, *entry_ids)
        for entry_id, (owner, delivered) in group.pending.items():
            if not _is_same_delivery(before.pending.get(entry_id), owner, delivered):
                yield claim(key, name, owner, parse_id(entry_id), delivered).request
        for consumer in before.consumers - group.consumers:
            yield ("XGROUP", "DELCONSUMER", key, name, consumer)
        if (before.position, before.entries_read) != (group.position, group.entries_read):
            yield ("XGROUP", "SETID", key, name, group.position, "ENTRIESREAD", group.entries_read)


def _is_same_delivery(known: tuple[bytes, Delivered] | None, owner: bytes, delivered: Delivered) -> bool:
    if known is None or (known[0], known[1].deliveries) != (owner, delivered.deliveries):
        return False
    return abs(known[1].ms - delivered.ms) <= _DELIVERY_TOLERANCE_MS
