"""Reads all items of a dict: at one moment for its views, or page by page for `scan`."""

import re
from collections.abc import Iterable
from typing import Final

from raftkv.client.url import LONGEST_TIMEOUT_S
from raftkv.errors import InvalidArguments
from raftkv.objects.base import BlockingObject, Replicated
from raftkv.objects.dict_keys import to_field

PAGE_ITEMS: Final = 500
_MATCHED_BYTES: Final = 256
"""The node matches this much of a prefix, because it compiles the pattern for each page."""

Page = dict[bytes, bytes]


def read_locally(owner: Replicated, *, with_values: bool) -> Iterable[Page] | None:
    """Like `read_whole`, in pages, from the state of a node in this process; None if there is none to read.

    An asyncio dict leaves this to the node's threads, so that its event loop keeps running.
    """
    node = owner._where.node
    if node is None or not isinstance(owner, BlockingObject):
        return None
    pages: Iterable[Page] | None = node.state.read_hash(owner._key, with_values=with_values)
    return pages


async def read_whole(owner: Replicated, *, with_values: bool) -> Page:
    """Return the fields of `owner` at one moment. Unless `with_values`, their values are empty.

    The read gets the call's timeout once for each page that the dict would fill, so no size makes it time out.
    """
    pages = await owner._client().hlen(owner.name) // PAGE_ITEMS
    client = (owner.within(min(owner._seconds() * (pages + 1), LONGEST_TIMEOUT_S)) if pages else owner)._client()
    with owner._reading_whole():
        return await client.hgetall(owner.name) if with_values else dict.fromkeys(await client.hkeys(owner.name), b"")


async def read_page(owner: Replicated, cursor: int, prefix: str = "") -> tuple[int | None, Page]:
    """Return the cursor of the next page, or None after the last, and the fields at `cursor`. The first is at 0."""
    if not isinstance(prefix, str):
        raise InvalidArguments(f"prefix has type {type(prefix).__name__}; it must be a string")
    start = to_field(prefix)
    pattern = re.sub(rb"[\\*?\[]", rb"\\\g<0>", start[:_MATCHED_BYTES]) + b"*" if start else None
    cursor, page = await owner._client().hscan(owner.name, cursor, match=pattern, count=PAGE_ITEMS)
    if len(start) > _MATCHED_BYTES:
        page = {field: value for field, value in page.items() if field.startswith(start)}
    return cursor or None, page
