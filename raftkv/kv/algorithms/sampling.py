"""Deterministic random sampling of the elements of a hash, set or sorted set.

The node that receives a request draws one seed and puts it in the command, so every replica makes the same choices.
Further numbers are hashes of the seed and a counter. A library generator could change between versions.

To choose one element, seek to a random hash and take one of the next `WINDOW` elements, wrapping around. That is
uniform for up to `WINDOW` elements, and approximately uniform beyond, as the gaps between hashes average out over a
window. Names crafted for their hashes can bias it. To choose many elements, scan them all with selection sampling,
which is uniform (Knuth, The Art of Computer Programming, volume 2, 3.4.2, algorithm S). Other writes wait for a log entry, so
there the scan covers only a stretch of a large collection, which begins at a random hash. The elements of a packed
collection are chosen by position, so every choice from it is uniform.
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from xxhash import xxh3_64_intdigest

from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.collection import Collection
from raftkv.kv.types.hash_set import name_of, rows_at, rows_of

WINDOW: Final = 128
"""One element is chosen among this many that follow a random hash."""

_SPARSE: Final = WINDOW // 2
"""Elements are drawn one by one if fewer than 1 in this many is wanted, since a draw visits half a
window on average."""

MAX_SKIPPED: Final = 100_000
"""The most elements that a sample in a log entry visits without choosing them. A machine rule, since version 2."""

_HASHES: Final = 1 << 64
_pair = struct.Struct(">QQ")
_u64 = struct.Struct(">Q")

Element = tuple[bytes, bytes]
"""An element's row key and value."""


class Draws:
    """A deterministic sequence of random numbers from the seed `number`."""

    def __init__(self, number: int) -> None:
        self._number = number
        self._drawn = 0

    def below(self, bound: int) -> int:
        """Return the next number in range(bound), where bound <= 2**64."""
        self._drawn += 1
        return xxh3_64_intdigest(_pair.pack(self._number, self._drawn)) % bound


def draw_one(keys: Keyspace, collection: Collection, draws: Draws) -> Element:
    """Return a random element of the non-empty `collection`."""
    if collection.packed:
        return rows_at(keys, collection, [draws.below(collection.count)])[0]
    around = _from_random_hash(keys, collection, draws)
    skipped = draws.below(min(WINDOW, collection.count))
    return next(islice(around, skipped, None))


def _from_random_hash(keys: Keyspace, collection: Collection, draws: Draws) -> Iterator[Element]:
    """Iterate over all elements, starting at a random hash and wrapping around."""
    start = collection.prefix + _u64.pack(draws.below(_HASHES))
    return chain(keys.elements(start, collection.end), keys.elements(collection.prefix, start))


def draw_some(keys: Keyspace, collection: Collection, count: int, draws: Draws) -> list[Element]:
    """Return `count` distinct random elements, or all if there are no more than that."""
    if count >= collection.count:
        keys.expect(collection.count)
        return list(rows_of(keys, collection))
    if collection.packed:
        return rows_at(keys, collection, _positions(collection.count, count, draws))
    skipped = min(count * _SPARSE, collection.count) - count
    if skipped > MAX_SKIPPED and isinstance(keys, Changes) and keys.rules.limits_skipped_elements:
        keys.expect(count + MAX_SKIPPED)
        return list(_selected(_from_random_hash(keys, collection, draws), count + MAX_SKIPPED, count, draws))
    if count * _SPARSE < collection.count:
        found: dict[bytes, Element] = {}
        for _ in range(2 * count):
            element = draw_one(keys, collection, draws)
            found[element[0]] = element
            if len(found) == count:
                return list(found.values())
    keys.expect(count)
    keys.collects_nothing()
    selected = _selected(rows_of(keys, collection), collection.count, count, draws)
    return list(keys.collected(selected, lambda element: sum(map(len, element))))


def _positions(total: int, count: int, draws: Draws) -> list[int]:
    """Choose `count` distinct numbers in range(total) by Floyd's algorithm, and return them in ascending order."""
    chosen: set[int] = set()
    for last in range(total - count, total):
        position = draws.below(last + 1)
        chosen.add(last if position in chosen else position)
    return sorted(chosen)


def _selected(elements: Iterator[Element], left: int, count: int, draws: Draws) -> Iterator[Element]:
    """Choose `count` of the next `left` elements."""
    for element in elements:
        if draws.below(left) < count:
            yield element
            count -= 1
            if not count:
                return
        left -= 1


def draw_signed(keys: Keyspace, collection: Collection | None, count: int, draws: Draws) -> list[Element]:
    """Sample with Redis's meaning of `count`: distinct elements if it is positive, with repeats if it is negative.

    Raises:
        CommandError: the elements drawn with repeats exceed the reply size limit.
    """
    if collection is None or not count:
        return []
    if count > 0:
        return draw_some(keys, collection, count, draws)
    return within_reply_limit(keys, _draw_with_repeats(keys, collection, -count, draws))


def draw_excluding(
    keys: Keyspace, collection: Collection, count: int, draws: Draws, excluded: set[bytes]
) -> list[Element]:
    """Like `draw_signed`, among the elements whose names are not `excluded`."""
    if len(excluded) == collection.count:
        return []
    drawn = draw_some(keys, collection, abs(count) + len(excluded), draws)
    pool = [element for element in drawn if name_of(element[0]) not in excluded]
    if count < 0:
        return within_reply_limit(keys, (pool[draws.below(len(pool))] for _ in range(-count)))
    return [pool[position] for position in _positions(len(pool), min(count, len(pool)), draws)]


def within_reply_limit(keys: Keyspace, drawn: Iterable[Element]) -> list[Element]:
    """Collect the elements `drawn` with repeats. Raises like `draw_signed`."""
    elements: list[Element] = []
    size = 0
    for row, value in drawn:
        elements.append((row, value))
        size += len(row) + len(value)
        if size > keys.limits.reply_bytes:
            fail(f"the random elements exceed the reply limit of {keys.limits.reply_bytes} bytes; use a smaller count")
    return elements


def _draw_with_repeats(keys: Keyspace, collection: Collection, count: int, draws: Draws) -> Iterator[Element]:
    if collection.packed and count < collection.count:
        yield from rows_at(keys, collection, [draws.below(collection.count) for _ in range(count)])
        return
    if count * _SPARSE < collection.count:
        for _ in range(count):
            yield draw_one(keys, collection, draws)
        return
    elements = list(rows_of(keys, collection))
    for _ in range(count):
        keys.visit()
        yield elements[draws.below(len(elements))]
