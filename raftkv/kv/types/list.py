"""The element rows of lists, and the operations that all list commands share.

Each element is a row keyed by the list's ID and a position::

    e  collection (12 bytes), position u64  ->  the element

Positions are consecutive from `Collection.first`; a row at any other position is never read. So any index is a single
lookup, and both ends grow and shrink without moving other elements. A new list starts in the middle of the 64-bit
range, so it never runs out of positions.

Inserting or removing in the middle moves the elements on the shorter side. Moving and searching visit each element and
delay all other writes, so this module limits their steps.

Functions that change a list leave `Changes.save` to the caller.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from operator import itemgetter
from typing import Final, NoReturn

from raftkv.errors import StateDamaged
from raftkv.kv.limits.cost_limits import UNCOUNTED_ELEMENT_BYTES
from raftkv.kv.limits.size_limits import SIZE_LIMITS
from raftkv.kv.replies import fail
from raftkv.kv.rows.store import ROW_VALUES, followed_by
from raftkv.kv.state.keyspace import SEEK_STEPS, Changes, Keyspace
from raftkv.kv.types.collection import Collection

MAX_LIST_STEPS: Final = SIZE_LIMITS.list_steps
"""Steps that one write may spend on searching, removing or moving at the newest version: one per element, plus one
per 512 bytes."""

MOVE_STEPS: Final = 4
"""Moving an element (a read, a delete and a write) costs this many times as much as visiting it."""

_STEP_SHIFT: Final = 9

MIDDLE: Final = 2**63

_FEW: Final = 1_000
"""Up to this many elements are deleted one by one. More are deleted as a range, whose tombstone slows later reads for a
while."""

_LOOKED_UP: Final = 4
"""A write looks up this many elements before it starts a scan, which costs far more. A queue's LREM seldom needs more."""

_POSITION: Final = struct.Struct(">Q")
_value: Final = itemgetter(ROW_VALUES)


def row_at(elements: Collection, index: int) -> bytes:
    """Return the row key for `index`, counted from the head, whether or not that element exists."""
    return elements.prefix + _POSITION.pack(elements.first + index)


def element(keys: Keyspace, elements: Collection, index: int) -> bytes:
    """Return the element at `index`, which must be in range.

    Raises:
        StateDamaged: its row is missing.
    """
    found = keys.long_row(row_at(elements, index))
    return _missing() if found is None else found


def between(keys: Keyspace, elements: Collection, start: int, stop: int, *, backwards: bool = False) -> Iterator[bytes]:
    """Iterate over the elements start <= index < stop, forwards or backwards.

    Raises:
        StateDamaged: a row is missing.
    """
    low, high = row_at(elements, start), row_at(elements, stop)
    if backwards:
        return _complete(map(_value, keys.elements(low, high, backwards=True)), start, stop)
    return _complete(keys.column(low, high, stop - start, ROW_VALUES), start, stop)


def _complete(values: Iterator[bytes], start: int, stop: int) -> Iterator[bytes]:
    """Iterate over `values`, and check that there are `stop - start` of them."""
    # Never read past the last row: finding the next one may mean skipping millions of tombstones.
    size = max(stop - start, 0)
    return followed_by(islice(values, size), lambda found: _missing() if found < size else ())


def bounded(
    changes: Changes, elements: Collection, *spans: tuple[int, int], backwards: bool = False, each: int = 1
) -> Iterator[bytes]:
    """Like `between` for several (start, stop) `spans`, but within the limit of one write.

    Each element costs `each` times the usual steps. It does not also count as a visit of `Changes.elements`.

    Raises:
        CommandError: the limit is exceeded.
        StateDamaged: a row is missing.
    """
    changes.budget.step(0)
    left = changes.limits.list_steps
    for start, stop in spans:
        for value in _walk(changes, elements, start, stop, backwards):
            steps = each * (1 + (len(value) >> _STEP_SHIFT))
            left -= steps
            if left < 0:
                _refuse(changes)
            changes.budget.step(steps)
            if len(value) > UNCOUNTED_ELEMENT_BYTES:
                changes.budget.visited(len(value))
            yield value


def _walk(changes: Changes, elements: Collection, start: int, stop: int, backwards: bool) -> Iterator[bytes]:
    """Like `between`, but charge only for one seek."""
    changes.budget.work(SEEK_STEPS)
    indices = range(stop - 1, start - 1, -1) if backwards else range(start, stop)
    for index in indices[:_LOOKED_UP]:
        found = changes.row(row_at(elements, index))
        yield _missing() if found is None else found
    if len(indices) > _LOOKED_UP:
        start, stop = (start, stop - _LOOKED_UP) if backwards else (start + _LOOKED_UP, stop)
        rows = changes.merged_rows(row_at(elements, start), row_at(elements, stop), backwards)
        yield from _complete(map(_value, rows), start, stop)


def expect(changes: Changes, count: int, each: int = 1) -> None:
    """Fail now if `bounded` would fail on `count` elements."""
    if count * each > changes.limits.list_steps:
        _refuse(changes)
    changes.budget.expect(count * each)


def _refuse(changes: Changes) -> NoReturn:
    changes.budget.refuse_command()
    limit = changes.limits.list_steps
    fail(f"the command would visit or move too many list elements; the limit for one write is {limit} steps")


def push(changes: Changes, elements: Collection, values: Sequence[bytes], *, left: bool) -> None:
    """Push `values` onto one end, one after another."""
    if not elements.count:
        elements.first = MIDDLE
    if left:
        elements.first -= len(values)
        _write(changes, elements, 0, values[::-1])
    else:
        _write(changes, elements, elements.count, values)
    elements.count += len(values)
    changes.pushed[elements.key] = None


def pop(changes: Changes, elements: Collection, count: int, *, left: bool) -> list[bytes]:
    """Remove and return up to `count` elements from one end, outermost first.

    Raises:
        CommandError: that is more than one write may visit.
    """
    count = min(count, elements.count)
    start = 0 if left else elements.count - count
    if count == 1:
        taken = [element(changes, elements, start)]
    else:
        expect(changes, count)
        taken = list(bounded(changes, elements, (start, start + count), backwards=not left))
    changes.budget.answer(sum(map(len, taken)))
    trim(changes, elements, start + count if left else 0, elements.count if left else start)
    return taken


def trim(changes: Changes, elements: Collection, start: int, stop: int) -> None:
    """Keep only the elements start <= index < stop. The cost is bounded however many are removed."""
    _drop(changes, elements, 0, start)
    _drop(changes, elements, stop, elements.count)
    elements.first += start
    elements.count = stop - start


def insert(changes: Changes, elements: Collection, index: int, value: bytes) -> None:
    """Insert `value` before the element at `index`, or append it if `index` is the length.

    Raises:
        CommandError: the shorter side has more elements than one write may move.
    """
    expect(changes, min(index, elements.count - index), MOVE_STEPS)
    if index < elements.count - index:
        moved = list(bounded(changes, elements, (0, index), each=MOVE_STEPS))
        elements.first -= 1
        _write(changes, elements, 0, [*moved, value])
    else:
        moved = list(bounded(changes, elements, (index, elements.count), each=MOVE_STEPS))
        _write(changes, elements, index, [value, *moved])
    elements.count += 1
    changes.pushed[elements.key] = None


def remove(changes: Changes, elements: Collection, removed: Sequence[int]) -> None:
    """Remove the elements at the sorted indices `removed`. The longest unaffected run stays in place, and both sides
    move towards it.

    Raises:
        CommandError: that is more than one write may move.
    """
    bounds = [-1, *removed, elements.count]
    before = max(range(len(bounds) - 1), key=lambda at: bounds[at + 1] - bounds[at])
    start, stop = bounds[before] + 1, bounds[before + 1]
    expect(changes, start + elements.count - stop, MOVE_STEPS)
    gone = set(removed)
    around = chain(range(start), range(stop, elements.count))
    found = bounded(changes, elements, (0, start), (stop, elements.count), each=MOVE_STEPS)
    moved = [value for index, value in zip(around, found, strict=True) if index not in gone]
    left, right = moved[: start - before], moved[start - before :]
    _write(changes, elements, before, left)
    _write(changes, elements, stop, right)
    trim(changes, elements, before, stop + len(right))


def _missing() -> NoReturn:
    raise StateDamaged("an element of a list is missing; restart the node to fetch the state from a peer")


def _write(changes: Changes, elements: Collection, index: int, values: Sequence[bytes]) -> None:
    """Write `values` at consecutive indices, starting at `index`."""
    for position, value in enumerate(values, elements.first + index):
        changes.put_element(elements, elements.prefix + _POSITION.pack(position), value)


def _drop(changes: Changes, elements: Collection, start: int, stop: int) -> None:
    """Delete the rows of the elements start <= index < stop."""
    if stop - start > _FEW:
        changes.drop_range(elements, row_at(elements, start), row_at(elements, stop))
        return
    changes.work(max(stop - start, 0))
    for index in range(start, stop):
        changes.put_element(elements, row_at(elements, index), None)
