"""Brings a large stream up to date by reading only its new entries.

Entries never change, so the old ones need no reading unless the stream was replaced. Another stream can have the same
IDs and counters, and the feed gives only names. The source's counts of commands decide instead: a stream is still the
same if it has had more entries than all recent XADDs have added, and no command has put a whole key in place.
"""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from raftkv.admin.redis_import.follow.stream_groups import Counters
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.redis_import.source import Source
from raftkv.admin.redis_import.streams import parse_id
from raftkv.admin.transfer.destination import Request
from raftkv.admin.transfer.records import Element

_REPLACING: Final = ("copy", "move", "rename", "renamenx", "restore", "restore-asking", "xsetid")
"""XSETID can raise the number of entries added, and let an ID be used again."""


def is_same_stream(source: Source, counters: Counters, since: ServerInfo) -> bool:
    """Return whether the stream whose `counters` were just read cannot have been replaced after the INFO `since`."""
    now = ServerInfo(source.call("INFO", "commandstats"))
    appends = now.calls(["xadd"]).get("xadd", 0) - since.calls(["xadd"]).get("xadd", 0)
    return 0 <= appends < counters.added and not now.called_since(since, _REPLACING)


def end_changes(
    key: bytes, hashes: dict[bytes, int] | None, first: bytes, new_entries: Iterator[Element]
) -> Iterator[Request]:
    """Trim a stream to the ID `first`, and append to it. This updates the `hashes` of its entries, if they are known."""
    yield ("XTRIM", key, "MINID", first)
    if hashes:
        for entry_id in [*takewhile(lambda known: parse_id(known) < parse_id(first), hashes)]:
            del hashes[entry_id]
    for entry in new_entries:
        if hashes is not None:
            hashes[entry[0]] = hash(entry)
        yield ("XADD", key, *entry)
