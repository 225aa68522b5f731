"""The fast path for pipelined GETs: one loop over their rows, which the store's cache usually has."""

from collections.abc import Sequence
from functools import partial

from xxhash import xxh3_64_digest

from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import Reply
from raftkv.kv.rows.databases import Space
from raftkv.kv.rows.encoding import CHUNKED_STRING, HEADER, HEADER_BYTES, STRING, raise_truncated
from raftkv.kv.rows.store import Rows
from raftkv.kv.types import chunked_string


def read_strings(
    rows: Rows, gets: Sequence[Get], space: Space, clock_ms: int, max_bytes: int
) -> tuple[list[Reply], int]:
    """Return the replies to the leading `gets` in `space`, and the bytes read.

    Stop before a key that holds no string, and once more than `max_bytes` have been read.
    """
    replies: list[Reply] = []
    stored, values, read_bytes = rows.get, space.values, 0
    for get in gets:
        row = stored(values + xxh3_64_digest(get.key) + get.key)
        if row is None:
            replies.append(None)
            continue
        if len(row) < HEADER_BYTES:
            raise_truncated(row)
        kind, _, _, expiry_ms = HEADER.unpack_from(row)
        if kind == STRING:
            replies.append(None if expiry_ms and expiry_ms < clock_ms else row[HEADER_BYTES:])
        elif kind != CHUNKED_STRING:
            break
        elif 0 < expiry_ms < clock_ms:
            replies.append(None)
        else:
            data = chunked_string.join(row, partial(map, stored))
            replies.append(data)
            read_bytes += len(data)
        read_bytes += len(row)
        if read_bytes > max_bytes:
            break
    return replies, read_bytes
