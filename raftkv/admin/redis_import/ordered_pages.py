"""Reads a list or stream a page at a time. Their large elements may all come together, so no count is a safe limit.

The source therefore measures each page, with the read-only script `page.lua`. If it refuses that, the count is predicted.
"""

from collections.abc import Callable
from importlib.resources import files
from typing import Any, Final

from raftkv.admin.redis_import.page_sizes import MAX_CAUTIOUS_PAGES, PageSize
from raftkv.client.direct import Argument

SCRIPT: Final = files(__package__).joinpath("page.lua").read_bytes()
_STEP_ELEMENTS: Final = 8


class OrderedPages:
    """The pages of the list or stream `key`. The server's error replies are raised.

    Args:
        call: sends a request.
        size: gives the bytes of a page, and predicts its count.
        run_script: runs `SCRIPT` with a key and arguments, or returns None if the server refuses.
        length: the number of elements.

    Attributes:
        count: about how many elements a page has. With the script, that many of the latest elements fit in one.
    """

    def __init__(
        self,
        call: Callable[..., Any],
        key: bytes,
        size: PageSize,
        run_script: Callable[..., list[Any] | None] | None = None,
        length: int = 0,
    ) -> None:
        self._call = call
        self._key = key
        self._size = size
        self._run_script = run_script
        # Each LRANGE walks the list to its position, so a long list needs longer steps.
        self._list_step = max(_STEP_ELEMENTS, length // MAX_CAUTIOUS_PAGES)
        self.count = size.count

    def items(self, position: int, overlap: int = 0) -> list[bytes]:
        """Return the page of a list that begins `overlap` elements before `position`."""
        page = self._measured(self._list_step, "list", position - overlap)
        if page is None:
            page = self._call("LRANGE", self._key, position - overlap, position + self._size.count - 1)
        return page

    def entries(self, first: bytes, last: bytes) -> list[Any]:
        """Return the page of a stream that begins at the ID `first`, and does not go beyond `last`."""
        page = self._measured(_STEP_ELEMENTS, "stream", first, last)
        if page is None:
            page = self._call("XRANGE", self._key, first, last, "COUNT", self._size.count)
        return page

    def advance(self, count: int, page_bytes: int) -> None:
        """Take into account that the caller has got `count` new elements, of `page_bytes` in all."""
        if self._run_script is None:
            self._size.adjust(page_bytes * self._size.count // count)
            count = self._size.count
        self.count = count

    def _measured(self, *arguments: Argument) -> list[Any] | None:
        if self._run_script is None:
            return None
        page = self._run_script(self._key, self._size.target_bytes, *arguments)
        if page is None:
            self._run_script = None
        return page
