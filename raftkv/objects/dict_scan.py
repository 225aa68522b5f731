"""Reads all items of a dict: at one moment for its views, or page by page for `scan`."""

from __future__ import annotations

from typing import Final

from raftkv.client.url import LONGEST_TIMEOUT_S
from raftkv.objects.base import Replicated

PAGE_ITEMS: Final = 500

Page = dict[bytes, bytes]


async def read_whole(owner: Replicated, *, with_values: bool) -> Page:
    """Return the fields of `owner` at one moment. Unless `with_values`, their values are empty.

    The read gets the call's timeout once for each page that the dict would fill, so no size makes it time out.
    """
    pages = await owner._client().hlen(owner.name) // PAGE_ITEMS
    client = (owner.within(min(owner._seconds() * (pages + 1), LONGEST_TIMEOUT_S)) if pages else owner)._client()
    return await client.hgetall(owner.name) if with_values else dict.fromkeys(await client.hkeys(owner.name), b"")


async def read_page(owner: Replicated, cursor: int) -> tuple[int | None, Page]:
    """Return the cursor of the next page, or None after the last, and the fields at `cursor`. The first is at 0."""
    cursor, page = await owner._client().hscan(owner.name, cursor, count=PAGE_ITEMS)
    return cursor or None, page
