"""Decides how a list goes back without losing later elements, where that is unambiguous.

An element keeps its position while others are pushed and popped (`kv.types.list`). So two versions of one list can be
aligned, and a new list shows at which end it has grown. Elements are compared by digests of 8 bytes.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from xxhash import xxh3_64_digest

from raftkv.backup.history.later import Written
from raftkv.backup.history.protocol import Elements, Words
from raftkv.backup.history.values import Rebuilt, Version, Versions
from raftkv.kv.types.list import MIDDLE


class Ends(NamedTuple):
    """How many elements at the `head` and at the `tail` of the old list are pushed onto the same end of the present."""

    head: int
    tail: int


def merge(versions: Versions) -> Ends | Rebuilt | None:
    """Return how the list goes back, or None if that is ambiguous."""
    old, new, _, after, written = versions
    if after:
        return _undo_change(old, after, new, written)
    if old is None:
        return None
    if new is None:
        ends: Ends | None = _older_end(old, old.length) or Ends(old.length, 0)
    elif _digests(old) in _digests(new):
        return Ends(0, 0)
    elif new.continues(old):
        return _missing_ends(old, new) or _if_only_removed(old, new)
    else:
        smaller, larger = sorted((old, new), key=lambda version: version.length)
        is_disjoint = {*map(hash, smaller.items())}.isdisjoint(map(hash, larger.items()))
        ends = _older_end(new, old.length) if is_disjoint else None
    return None if ends and _were_pushed(old, ends, written) else ends


def _undo_change(
    old: Version | None, after: Version, new: Version | None, written: Written | None
) -> Ends | Rebuilt | None:
    """Undo a write that left the list as `after`."""
    if old and _contains(old, after) and (ends := _missing_ends(old, after)):
        if new and _contains(new, old):
            return Ends(0, 0)
        if _were_pushed(old, ends, written):
            return None
        if new is None or not _has_grown(ends, after, new):
            return ends
    if old and written and written.removed and any(map(written.removed.occurrences, old.items())):
        return None
    return _spliced(old, after, new) if new and _contains(new, after) else None


def _were_pushed(old: Version, ends: Ends, written: Written | None) -> bool:
    """Return whether any element of `ends` has been pushed again since, perhaps by an earlier rewind."""
    return written is not None and any(item in written for item in _at_ends(old, ends))


def _at_ends(old: Version, ends: Ends) -> Iterator[bytes]:
    return chain(old.items(0, ends.head), old.items(old.length - ends.tail))


def returning(items: Iterable[bytes], written: Written | None) -> Iterator[bytes]:
    """Iterate over those of `items` that no later LREM has named."""
    removed = written and written.removed
    return (item for item in items if not (removed and removed.occurrences(item)))


def count_returning(old: Version, ends: Ends, written: Written | None) -> int | None:
    """Return how many elements of `ends` are `returning`, or None if an LREM would have removed only some duplicates."""
    if not (written and (removed := written.removed)):
        return sum(ends)
    named = Counter(filter(removed.occurrences, old.items()))
    missing = [*filter(removed.occurrences, _at_ends(old, ends))]
    return None if any(named[item] > removed.occurrences(item) for item in missing) else sum(ends) - len(missing)


def steps(old: Version, ends: Ends, left: bool, step: tuple[int, int]) -> Iterator[list[bytes]]:
    """Split one of the `ends` in the order of pushing, into batches of up to `step` elements and bytes."""
    batch: list[bytes] = []
    size = 0
    for item in old.items(0, ends.head, backwards=True) if left else old.items(old.length - ends.tail):
        if batch and (len(batch) >= step[0] or size + len(item) > step[1]):
            yield batch
            batch, size = [], 0
        batch.append(item)
        size += len(item)
    if batch:
        yield batch


def unfinished(versions: Versions, step: tuple[int, int]) -> Ends | None:
    """Return what remains to be pushed, if the list ends exactly with whole `steps` of an earlier rewind."""
    old, new, _, after, written = versions
    if old is None or new is None:
        return None
    if after:
        planned = [_missing_ends(old, after)] if _contains(old, after) else []
    else:
        planned = [Ends(old.length, 0), Ends(0, old.length)]
    present = _digests(new)
    for ends in filter(None, planned):
        head, tail = (_count_pushed(steps(old, ends, left, step), left, present, written) for left in (True, False))
        rest = Ends(ends.head - head, ends.tail - tail)
        if rest == ends:
            continue
        pushed = Counter(map(hash, returning(_at_ends(old, ends), written)))
        pushed.subtract(map(hash, returning(_at_ends(old, rest), written)))
        if not (written and any(written.elements[name] > count for name, count in pushed.items())):
            return rest
    return None


def _count_pushed(batches: Iterable[list[bytes]], left: bool, present: bytearray, written: Written | None) -> int:
    """Return the elements in the most `batches` with which the list of the digests `present` begins or ends."""
    pushed, count, found = b"", 0, 0
    for batch in batches:
        digests = [*map(xxh3_64_digest, returning(batch, written))]
        pushed, count = b"".join(digests[::-1]) + pushed if left else pushed + b"".join(digests), count + len(batch)
        if len(pushed) > len(present):
            break
        if pushed and (present.startswith(pushed) if left else present.endswith(pushed)):
            found = count
    return found


def count_changes(old: Version | None, new: Version) -> Elements:
    """Count the elements that `new` gains and loses if `old` takes its place."""
    surplus = Counter(map(hash, old.items() if old else ()))
    surplus.subtract(map(hash, new.items()))
    restored = sum(count for count in surplus.values() if count > 0)
    return Elements(restored=restored, deleted=restored - surplus.total())


def _span(version: Version) -> range:
    return range(version.collection.first, version.collection.first + version.length)


def _digests(version: Version, start: int = 0, stop: int | None = None) -> bytearray:
    digests = bytearray()
    for item in version.items(start, stop):
        digests += xxh3_64_digest(item)
    return digests


def _older_end(grown: Version, count: int) -> Ends | None:
    """Place `count` elements before all of `grown`, if it has grown at one end only."""
    span = _span(grown)
    if span.start >= MIDDLE:
        return Ends(count, 0)
    return Ends(0, count) if span.stop <= MIDDLE else None


def _has_grown(ends: Ends, after: Version, new: Version) -> bool:
    """Return whether later elements may be where those of `ends` belong."""
    if not new.continues(after):
        return _older_end(new, sum(ends)) != ends
    then, now = _span(after), _span(new)
    return bool((ends.head and now.start < then.start) or (ends.tail and now.stop > then.stop))


def _missing_ends(old: Version, new: Version) -> Ends | None:
    """Return what `new` lacks of `old`, or None if they differ at a position that both have."""
    then, now = _span(old), _span(new)
    start, stop = max(then.start, now.start), min(then.stop, now.stop)
    if _digests(old, start - then.start, stop - then.start) != _digests(new, start - now.start, stop - now.start):
        return None
    return Ends(*(min(max(count, 0), old.length) for count in (now.start - then.start, then.stop - now.stop)))


def _contains(whole: Version, part: Version) -> bool:
    return whole.continues(part) and _missing_ends(part, whole) == Ends(0, 0)


def _if_only_removed(old: Version, new: Version) -> Rebuilt | None:
    remaining = old.items()
    if all(item in remaining for item in new.items()):
        return Rebuilt(Elements(restored=old.length - new.length), old.commands)
    return None


def _spliced(old: Version | None, after: Version, new: Version) -> Rebuilt:
    """Return `new` with `old` in the place of `after`, which it contains."""
    start = _span(after).start - _span(new).start

    def commands() -> Iterator[Words]:
        items = chain(new.items(0, start), old.items() if old else (), new.items(start + after.length))
        return ((b"RPUSH", item) for item in items)

    counts = count_changes(old, after)
    counts.kept = new.length - after.length
    return Rebuilt(counts, commands)
