"""Reads a stream and its consumer groups a page at a time."""

from collections.abc import Iterator
from typing import Final

from raftkv.admin.redis_import.ordered_pages import OrderedPages
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, PageSize, reply_bytes
from raftkv.admin.redis_import.source import Reader, Request, as_dict, now_ms
from raftkv.admin.transfer.records import Element
from raftkv.admin.transfer.stream_steps import Step, claim, empty_stream, with_placeholders
from raftkv.kv.rdb.stream_format import ConsumerContent, Delivered, GroupContent, StreamContent, encode_stream_dump

_MAX_ID_PART: Final = (1 << 64) - 1
_FIRST_PENDING_ENTRIES: Final = 250
"""Every round reads them, and only the name of a consumer can make one large."""


def stream_requests(source: Reader, key: bytes, target: bytes) -> Iterator[Request]:
    """Yield the requests that copy the stream `key` to `target`, up to the last ID that it has at the start."""
    # The groups are read first, so that none has advanced beyond the entries that are copied.
    groups = [as_dict(group) for group in source.call("XINFO", "GROUPS", key)]
    info = as_dict(source.call("XINFO", "STREAM", key))
    last = info[b"last-generated-id"]
    yield from empty_stream(target)
    for group in groups:
        yield ("XGROUP", "CREATE", target, group[b"name"], "0")
        for consumer in source.call("XINFO", "CONSUMERS", key, group[b"name"]):
            yield ("XGROUP", "CREATECONSUMER", target, group[b"name"], as_dict(consumer)[b"name"])
    claims = [_claims(source, key, target, group[b"name"], last) for group in groups if group[b"pending"]]
    yield from with_placeholders(target, _entries(source, key, target, last), *claims)
    counters: Request = ()
    if b"entries-added" in info:  # since Redis 7.0
        counters = ("ENTRIESADDED", info[b"entries-added"], "MAXDELETEDID", info[b"max-deleted-entry-id"])
    yield ("XSETID", target, last, *counters)
    for group in groups:
        read = group.get(b"entries-read")
        counter = () if read is None else ("ENTRIESREAD", read)
        yield ("XGROUP", "SETID", target, group[b"name"], group[b"last-delivered-id"], *counter)


def entries_of(source: Reader, key: bytes, last: bytes = b"+") -> Iterator[Element]:
    """Yield the entries of the stream `key` up to the ID `last`."""
    return entries_after(source.ordered_pages(key, "XLEN"), b"0-0", last)


def entries_after(pages: OrderedPages, known: bytes, last: bytes) -> Iterator[Element]:
    """Yield the entries after the ID `known`, up to the ID `last`."""
    start = _after(known, last)
    while start and (page := pages.entries(start, last)):
        pages.advance(len(page), sum(reply_bytes(fields) for _, fields in page))
        yield from ((entry_id, *fields) for entry_id, fields in page)
        start = _after(page[-1][0], last)


def state_of(source: Reader, key: bytes) -> bytes:
    """Return what a comparison needs of `Record.stream`: the last ID, and the groups with their pending entries."""
    groups = []
    for group in map(as_dict, source.call("XINFO", "GROUPS", key)):
        pending: dict[tuple[int, int], Delivered] = {}
        consumers: dict[bytes, ConsumerContent] = {}
        for entry_id, consumer, delivered in pending_of(source, key, group[b"name"], b"+"):
            pending[parse_id(entry_id)] = delivered
            consumers.setdefault(consumer, ConsumerContent(consumer, 0, [])).entry_ids.append(parse_id(entry_id))
        position = parse_id(group[b"last-delivered-id"])
        groups.append(GroupContent(group[b"name"], position, -1, pending, [*consumers.values()]))
    last = parse_id(as_dict(source.call("XINFO", "STREAM", key))[b"last-generated-id"])
    return encode_stream_dump(StreamContent([], last, (0, 0), 0, groups))


def _entries(source: Reader, key: bytes, target: bytes, last: bytes) -> Iterator[Step]:
    for entry in entries_of(source, key, last):
        yield Step(parse_id(entry[0]), False, ("XADD", target, *entry))


def _claims(source: Reader, key: bytes, target: bytes, group: bytes, last: bytes) -> Iterator[Step]:
    for entry_id, consumer, delivered in pending_of(source, key, group, last):
        yield claim(target, group, consumer, parse_id(entry_id), delivered)


def pending_of(source: Reader, key: bytes, group: bytes, last: bytes) -> Iterator[tuple[bytes, bytes, Delivered]]:
    """Yield the ID, the consumer and the delivery of each pending entry of `group`, up to the ID `last`."""
    start: bytes | None = b"-"
    size = PageSize(free_bytes=PAGE_BYTES)
    size.count = _FIRST_PENDING_ENTRIES
    while start and (page := source.call("XPENDING", key, group, start, last, size.count)):
        size.adjust(reply_bytes([entry[1] for entry in page]))
        read_at_ms = now_ms()
        for entry_id, consumer, idle_ms, deliveries in page:
            # An entry that XNACK has released has the consumer "" and the idle time -1. Anyone may claim it at once.
            delivered_ms = read_at_ms - idle_ms if idle_ms >= 0 else 0
            yield entry_id, consumer, Delivered(max(delivered_ms, 0), deliveries)
        start = _after(page[-1][0], last)


def _after(entry_id: bytes, last: bytes) -> bytes | None:
    """Return the ID that follows `entry_id`, or None at `last`. Servers before Redis 6.2 have no exclusive ranges."""
    if entry_id in (last, b"%d-%d" % (_MAX_ID_PART, _MAX_ID_PART)):
        return None
    ms, sequence = parse_id(entry_id)
    return b"%d-%d" % ((ms, sequence + 1) if sequence < _MAX_ID_PART else (ms + 1, 0))


def parse_id(entry_id: bytes) -> tuple[int, int]:
    """Return the two numbers of an entry's ID."""
    ms, _, sequence = entry_id.partition(b"-")
    return int(ms), int(sequence)
