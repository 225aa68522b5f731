"""The requests that turn the cluster's version of a large collection into the source's.

The cluster's version is known by a 64-bit hash of each element, so no values stay in memory. Each function updates
those hashes as it yields the requests.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from raftkv.admin.redis_import.collections import split_page
from raftkv.admin.transfer.destination import Request
from raftkv.admin.transfer.records import Element, Record, in_parts
from raftkv.admin.transfer.write_commands import collection_commands

_REMOVE: Final = {"hash": "HDEL", "set": "SREM", "zset": "ZREM"}
_ANCHORS: Final = 4
"""How many occurrences of a list's middle element are tried as its new position."""


def element_hash(kind: str, element: Element) -> int:
    """Return the hash of an element. Servers format scores differently, and Python's hashes of floats collide."""
    return hash(repr(float(element[1]))) if kind == "zset" else hash(element)


def member_changes(key: bytes, kind: str, hashes: dict[bytes, int], elements: Iterable[Element]) -> Iterator[Request]:
    """Make a hash, set or sorted set hold `elements`, which may repeat members."""
    removed = set(hashes)

    def changed() -> Iterator[Element]:
        for element in elements:
            member, hashed = element[0], element_hash(kind, element)
            removed.discard(member)
            if hashes.get(member) != hashed:
                hashes[member] = hashed
                yield element

    for part in in_parts(Record(key, type=kind), changed()):
        if part.elements:
            part.elements = tuple({element[0]: element for element in part.elements}.values())
            yield from collection_commands(key, part, [part])
    for member in removed:
        del hashes[member]
    for members in split_page([*removed], 1):
        yield (_REMOVE[kind], key, *members)


def entry_changes(key: bytes, hashes: dict[bytes, int], entries: Iterable[Element]) -> Iterator[Request]:
    """Make a stream hold `entries`. If it was replaced by one with other old entries, the cluster refuses an XADD."""
    removed = dict.fromkeys(hashes)
    first = None
    for entry in entries:
        first = first or entry[0]
        removed.pop(entry[0], None)
        if hashes.get(entry[0]) != hash(entry):
            hashes[entry[0]] = hash(entry)
            yield ("XADD", key, *entry)
    trimmed = len(hashes) if first is None else [*hashes].index(first)
    if trimmed:  # unlike XDEL, this leaves the greatest deleted ID as it is
        yield ("XTRIM", key, "MAXLEN", len(hashes) - trimmed)
    for entry_ids in split_page([*removed][trimmed:], 1):
        yield ("XDEL", key, *entry_ids)
    for entry_id in removed:
        del hashes[entry_id]


def list_changes(key: bytes, hashes: list[int], items: list[bytes]) -> Iterator[Request]:
    """Make a list hold `items`. It keeps the unchanged run around its middle, which in a queue is nearly all."""
    new = [*map(hash, items)]
    length, old_start, start = _common_run(hashes, new)
    hashes[:] = new
    yield ("LTRIM", key, old_start, old_start + length - 1) if length else ("DEL", key)
    for page in split_page(items[:start][::-1], 1):
        yield ("LPUSH", key, *page)
    for page in split_page(items[start + length :], 1):
        yield ("RPUSH", key, *page)


def _common_run(old: list[int], new: list[int]) -> tuple[int, int, int]:
    """Return the length of a long run that both lists have, and where it starts in each."""
    suffix = _common_prefix(old[::-1], new[::-1])
    runs = [(_common_prefix(old, new), 0, 0), (suffix, len(old) - suffix, len(new) - suffix)]
    middle = len(old) // 2
    places = (at for at, hashed in enumerate(new) if old and hashed == old[middle])
    for at in islice(places, _ANCHORS):
        before = _common_prefix(old[:middle][::-1], new[:at][::-1])
        runs.append((before + _common_prefix(old[middle:], new[at:]), middle - before, at - before))
    return max(runs)


def _common_prefix(old: Sequence[int], new: Sequence[int]) -> int:
    for at, (one, other) in enumerate(zip(old, new, strict=False)):
        if one != other:
            return at
    return min(len(old), len(new))
