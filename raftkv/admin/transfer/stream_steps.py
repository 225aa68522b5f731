"""The requests that build a stream one entry and one pending entry at a time.

An entry can be pending after it has left the stream, but XCLAIM creates only pending entries that exist. So entries and
pending entries are copied together in the order of their IDs, with a placeholder for each missing entry.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from typing import NamedTuple

from raftkv.admin.transfer.destination import Request
from raftkv.kv.rdb.stream_format import Delivered
from raftkv.kv.types.stream import Id, format_id


class Step(NamedTuple):
    """The request that adds an entry, or that makes it pending in one group."""

    entry_id: Id
    is_claim: bool
    request: Request


def empty_stream(target: bytes) -> Iterator[Request]:
    """Create a stream without entries and groups."""
    yield ("XGROUP", "CREATE", target, "import", "0", "MKSTREAM")
    yield ("XGROUP", "DESTROY", target, "import")


def claim(target: bytes, group: bytes, consumer: bytes, entry_id: Id, delivered: Delivered) -> Step:
    """Return the step that makes an entry pending for `consumer`."""
    options = ("TIME", delivered.ms, "RETRYCOUNT", delivered.deliveries, "FORCE", "JUSTID")
    return Step(entry_id, True, ("XCLAIM", target, group, consumer, 0, format_id(entry_id), *options))


def with_placeholders(target: bytes, *sequences: Iterator[Step]) -> Iterator[Request]:
    """Merge the entries and the claims of each group. Each of these `sequences` is ordered by ID."""
    steps = merge(*sequences, key=lambda step: (step.entry_id, step.is_claim))
    is_empty = True
    for entry_id, same_id in groupby(steps, key=lambda step: step.entry_id):
        found = list(same_id)
        requests = [step.request for step in found]
        if found[0].is_claim:
            text = b"%d-%d" % entry_id
            # Trimming, unlike XDEL, leaves the greatest deleted ID as it is.
            remove = ("XTRIM", target, "MAXLEN", 0) if is_empty else ("XDEL", target, text)
            requests = [("XADD", target, text, "", ""), *requests, remove]
        else:
            is_empty = False
        yield from requests
