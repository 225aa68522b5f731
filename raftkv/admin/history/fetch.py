"""Runs a query at the nodes of a cluster, and keeps its answer in a file."""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import IO, Final

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.servers import in_resolution_order
from raftkv.backup.history.nodes import ask_nodes
from raftkv.backup.history.protocol import Item, Page, Request

TIMEOUT_S: Final = 15.0

_IN_MEMORY_BYTES: Final = 64 << 20
NUMBER_BYTES: Final = 8


def query[Result](
    admin: Admin,
    request: Request,
    consume: Callable[[Iterator[Item]], Result],
    *,
    timeout_s: float = TIMEOUT_S,
    stale: bool = False,
) -> Result:
    """Return what `consume` makes of the items of `request`. See `ask_nodes` for the retries and the errors."""

    def read(pages: Iterator[Page]) -> Result:
        with admin.reporter.progress("replaying") as bar:
            return consume(_items(pages, bar))

    return ask_nodes(admin.settings, request, read, timeout_s=timeout_s, stale=stale, order=in_resolution_order)


def _items(pages: Iterator[Page], progress: Callable[[int, int], None]) -> Iterator[Item]:
    for page in pages:
        progress(page.done, page.total)
        yield from page.items


class Spool:
    """The complete answer to a query, in an unnamed temporary file if it is large. It can be iterated repeatedly.

    The file holds the number of items, and then each item after its length.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.count = 0

    def fill(self, items: Iterator[Item]) -> None:
        """Replace the content with `items`."""
        self._file.seek(NUMBER_BYTES)
        self.count = 0
        for item in items:
            data = msgspec.msgpack.encode(item)
            self._file.write(len(data).to_bytes(NUMBER_BYTES))
            self._file.write(data)
            self.count += 1
        self._file.seek(0)
        self._file.write(self.count.to_bytes(NUMBER_BYTES))

    def __iter__(self) -> Iterator[Item]:
        file, decode = self._file, msgspec.msgpack.Decoder(Item).decode
        size = file.seek(0, os.SEEK_END)
        file.seek(0)
        for _ in range(int.from_bytes(file.read(NUMBER_BYTES))):
            yield decode(file.read(min(int.from_bytes(file.read(NUMBER_BYTES)), size)))


@contextmanager
def spooled(admin: Admin, request: Request) -> Iterator[Spool]:
    """Fetch the whole answer first, so that what is done with it depends on no single node. Raises like `query`."""
    with tempfile.SpooledTemporaryFile(_IN_MEMORY_BYTES) as file:
        spool = Spool(file)
        query(admin, request, spool.fill)
        yield spool
