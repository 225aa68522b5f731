"""Reads lists, sets, sorted sets and hashes a page at a time.

The `*_requests` functions yield the requests that build a copy of `key` at `target`. The source's error replies are raised.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, PAGE_ELEMENTS, reply_bytes
from raftkv.admin.redis_import.source import Reader, Request
from raftkv.admin.transfer.records import Element
from raftkv.errors import ReplyError

_LENGTH_COMMANDS: Final = {"HSCAN": "HLEN", "SSCAN": "SCARD", "ZSCAN": "ZCARD"}


def list_requests(source: Reader, key: bytes, target: bytes) -> Iterator[Request]:
    """Copy a list."""
    for items in _list_pages(source, key):
        yield ("RPUSH", target, *items)


def set_requests(source: Reader, key: bytes, target: bytes) -> Iterator[Request]:
    """Copy a set."""
    for members in _scan(source, "SSCAN", key, 1):
        yield ("SADD", target, *members)


def sorted_set_requests(source: Reader, key: bytes, target: bytes) -> Iterator[Request]:
    """Copy a sorted set. The scores stay text, so none is rounded."""
    for members_and_scores in _scan(source, "ZSCAN", key, 2):
        yield ("ZADD", target, *reversed(members_and_scores))


def hash_requests(source: Reader, key: bytes, target: bytes) -> Iterator[Request]:
    """Copy a hash, with the TTLs of its fields."""
    for fields_and_values in _scan(source, "HSCAN", key, 2):
        yield ("HSET", target, *fields_and_values)
        for expires_at_ms, fields in _field_expiry(source, key, fields_and_values[::2]).items():
            yield ("HPEXPIREAT", target, expires_at_ms, "FIELDS", len(fields), *fields)


def elements_of(source: Reader, key: bytes, kind: str) -> Iterator[Element]:
    """Yield the elements of `key`, which has the type `kind`."""
    if kind in ("list", "set"):
        for items in _list_pages(source, key) if kind == "list" else _scan(source, "SSCAN", key, 1):
            yield from zip(items)
        return
    for items in _scan(source, "HSCAN" if kind == "hash" else "ZSCAN", key, 2):
        expiring = _field_expiry(source, key, items[::2]) if kind == "hash" else {}
        times = {field: (b"%d" % ms,) for ms, fields in expiring.items() for field in fields}
        yield from (pair + times.get(pair[0], ()) for pair in zip(items[::2], items[1::2], strict=True))


def _list_pages(source: Reader, key: bytes) -> Iterator[list[bytes]]:
    """Read a list by position, up to the length that it has at the start."""
    start, length, pages = 0, source.call("LLEN", key), source.ordered_pages(key, "LLEN")
    while start < length and (page := pages.items(start)):
        start += len(page)
        pages.advance(len(page), reply_bytes(page))
        yield from split_page(page, 1)


def _field_expiry(source: Reader, key: bytes, fields: Sequence[bytes]) -> dict[int, list[bytes]]:
    """Group the `fields` that expire by their time in Unix ms. One that has just disappeared gets a time in the past."""
    try:
        times = source.call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
    except ReplyError as error:
        if "unknown command" in str(error).lower():  # the server predates TTLs of fields
            return {}
        raise
    found: dict[int, list[bytes]] = {}
    for field, expires_at_ms in zip(fields, times or [-2] * len(fields), strict=True):
        if expires_at_ms != -1:
            found.setdefault(max(expires_at_ms, 1), []).append(field)
    return found


def _scan(source: Reader, command: str, key: bytes, width: int) -> Iterator[list[bytes]]:
    """Yield the items that `command` finds in `key`, in parts. `width` items make one element."""
    cursor, size = b"0", source.page_size(key, _LENGTH_COMMANDS[command])
    while True:
        cursor, page = source.call(command, key, cursor, "COUNT", size.count)
        size.adjust(reply_bytes(page))
        yield from split_page(page, width)
        if cursor == b"0":
            return


def split_page(items: list[bytes], width: int) -> Iterator[list[bytes]]:
    """Split a page into parts that each fit one write. A scan may return far more than it was asked for."""
    start = size = 0
    for at in range(0, len(items), width):
        element_bytes = sum(map(len, items[at : at + width]))
        if at > start and (size + element_bytes > PAGE_BYTES or at - start >= width * PAGE_ELEMENTS):
            yield items[start:at]
            start, size = at, 0
        size += element_bytes
    if items:
        yield items[start:]
